//! The back end of native-tls in a task. The node does the cryptography, through `skep:tls/client`.
//!
//! As with OpenSSL, a write that would block must be repeated with the same bytes.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io::{self, ErrorKind, Read, Write};
use std::iter::FromIterator;
use std::{error, fmt};

use crate::{Protocol, TlsAcceptorBuilder, TlsConnectorBuilder};

/// One TLS record.
const CHUNK_MAX: usize = 16 * 1024;
const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";
const BASE64: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// The interface's types, as the component model lays them out in memory.
mod host {
    /// An address and a length.
    pub type List = [usize; 2];
    /// A `result`: whether it has failed, then its value or a [`Failure`].
    pub type Outcome = [usize; 5];

    pub const HANDSHAKING: u8 = 0;
    pub const CLOSED: u8 = 2;
    pub const COMMON_NAME: u8 = 2;

    #[derive(Default)]
    #[repr(C)]
    pub struct Optional<T>(pub bool, pub T);

    #[derive(Default)]
    #[repr(C)]
    pub struct Settings {
        pub server_name: Optional<List>,
        pub node_authorities: bool,
        pub authorities: Optional<List>,
        pub accepts_distrust: bool,
        pub name_check: u8,
        pub identity: Optional<[List; 2]>,
        pub protocols: List,
        /// Whether the minimum and the maximum are TLS 1.3.
        pub versions: [bool; 2],
        pub ciphers: Optional<List>,
    }

    #[derive(Default)]
    #[repr(C)]
    pub struct Failure {
        pub kind: u8,
        pub message: List,
        pub alert: Optional<u8>,
    }

    #[derive(Default)]
    #[repr(C)]
    pub struct Progress {
        pub plaintext: List,
        pub reply: List,
        pub state: u8,
        pub failure: Optional<Failure>,
    }

    #[derive(Default)]
    #[repr(C)]
    pub struct Details {
        pub version: u8,
        pub cipher_names: [List; 2],
        pub protocol: Optional<List>,
        pub certificates: List,
        pub distrust: Optional<Failure>,
    }

    #[link(wasm_import_module = "skep:tls/client@0.1.0")]
    extern "C" {
        #[link_name = "[static]session.start"]
        pub fn start(settings: &Settings, result: &mut Outcome);
        #[link_name = "[method]session.receive"]
        pub fn receive(session: usize, bytes: *const u8, length: usize, result: &mut Progress);
        #[link_name = "[method]session.send"]
        pub fn send(session: usize, bytes: *const u8, length: usize, result: &mut Outcome);
        #[link_name = "[method]session.close"]
        pub fn close(session: usize, result: &mut List);
        #[link_name = "[method]session.details"]
        pub fn details(session: usize, result: &mut Optional<Details>);
        #[link_name = "[resource-drop]session"]
        pub fn release(session: usize);
    }
}

fn lend<T>(items: &[T]) -> host::List {
    [items.as_ptr() as usize, items.len()]
}

fn own<T>([address, length]: host::List) -> Vec<T> {
    if length == 0 {
        return Vec::new();
    }
    // SAFETY: the host has filled exactly this much memory from the program's allocator.
    unsafe { Vec::from_raw_parts(address as *mut T, length, length) }
}

fn value_of([has_failed, first, second, third, _]: host::Outcome) -> Result<host::List, Error> {
    if has_failed == 0 { Ok([first, second]) } else { Err(Error::of_host([second, third])) }
}

#[derive(Clone, Debug)]
pub struct Error(String);

impl Error {
    fn of_host(message: host::List) -> Self {
        Self(String::from_utf8_lossy(&own(message)).into_owned())
    }

    fn new<T>(text: &str) -> Result<T, Self> {
        Err(Self(text.to_owned()))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl error::Error for Error {}

/// A chain and its key, in PEM format.
#[derive(Clone)]
pub struct Identity([Vec<u8>; 2]);

impl Identity {
    pub fn from_pkcs12(_: &[u8], _: &str) -> Result<Self, Error> {
        Error::new("native-tls cannot read PKCS #12 in a task; use `Identity::from_pkcs8`")
    }

    pub fn from_pkcs8(chain: &[u8], key: &[u8]) -> Result<Self, Error> {
        Certificate::from_pem(chain).map(|_| Self([chain.to_vec(), key.to_vec()]))
    }
}

/// In DER format. The node parses it when a session starts.
#[derive(Clone)]
pub struct Certificate(Vec<u8>);

impl Certificate {
    pub fn from_der(der: &[u8]) -> Result<Self, Error> {
        // Callers tell the formats apart by this error.
        match der.first() {
            Some(0x30) => Ok(Self(der.to_vec())),
            _ => Error::new("the certificate is not in DER format"),
        }
    }

    pub fn from_pem(pem: &[u8]) -> Result<Self, Error> {
        let first = Self::stack_from_pem(pem)?.into_iter().next();
        first.map_or_else(|| Error::new("the certificate is not in PEM format"), Ok)
    }

    pub fn stack_from_pem(pem: &[u8]) -> Result<Vec<Self>, Error> {
        let decode = |block: &str| {
            let text = block.split(END).next().unwrap_or_default().bytes();
            let digits = Vec::from_iter(text.filter_map(|c| BASE64.iter().position(|it| *it == c)));
            let bytes = (0..digits.len() * 6 / 8).map(|index| {
                let (at, skipped) = (index * 8 / 6, index * 8 % 6);
                ((digits[at] << 6 | digits[at + 1]) >> (4 - skipped)) as u8
            });
            Self::from_der(&Vec::from_iter(bytes))
        };
        String::from_utf8_lossy(pem).split(BEGIN).skip(1).map(decode).collect()
    }

    pub fn to_der(&self) -> Result<Vec<u8>, Error> {
        Ok(self.0.clone())
    }

    fn to_pem(&self) -> String {
        let mut text = format!("\n{BEGIN}\n");
        for line in self.0.chunks(48) {
            for group in line.chunks(3) {
                let bits =
                    (0..3).fold(0, |all, at| all << 8 | *group.get(at).unwrap_or(&0) as usize);
                let digit = |at: usize| BASE64[bits >> (18 - 6 * at) & 63] as char;
                text.extend((0..4).map(|at| if at <= group.len() { digit(at) } else { '=' }));
            }
            text.push('\n');
        }
        text + END + "\n"
    }
}

#[derive(Clone)]
pub struct TlsConnector {
    node_authorities: bool,
    authorities: Vec<u8>,
    identity: Option<Identity>,
    protocols: Vec<Vec<u8>>,
    versions: [bool; 2],
    accepts_distrust: bool,
    checks_name: bool,
    use_sni: bool,
}

impl fmt::Debug for TlsConnector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsConnector")
    }
}

impl TlsConnector {
    pub fn new(builder: &TlsConnectorBuilder) -> Result<Self, Error> {
        let to_1_2 = |it: Protocol| (it as u8).cmp(&(Protocol::Tlsv12 as u8));
        let (minimum, maximum) =
            (builder.min_protocol.map(to_1_2), builder.max_protocol.map(to_1_2));
        if maximum.is_some_and(|it| it.is_lt()) {
            return Error::new("a task needs TLS 1.2 or later");
        }
        let file = std::env::var_os("SSL_CERT_FILE").filter(|_| !builder.disable_built_in_roots);
        let mut authorities = (file.as_ref().map_or(Ok(Vec::new()), std::fs::read))
            .map_err(|error| Error(format!("cannot read SSL_CERT_FILE: {error}")))?;
        authorities
            .extend(builder.root_certificates.iter().flat_map(|it| it.0.to_pem().into_bytes()));
        let mut protocols = Vec::new();
        #[cfg(feature = "alpn")]
        protocols.extend(builder.alpn.iter().map(|it| it.as_bytes().to_vec()));
        Ok(Self {
            node_authorities: file.is_none() && !builder.disable_built_in_roots,
            authorities,
            identity: builder.identity.as_ref().map(|it| it.0.clone()),
            protocols,
            versions: [minimum.is_some_and(|it| it.is_gt()), maximum.map_or(true, |it| it.is_gt())],
            accepts_distrust: builder.accept_invalid_certs,
            checks_name: !builder.accept_invalid_certs && !builder.accept_invalid_hostnames,
            use_sni: builder.use_sni,
        })
    }

    pub fn connect<S: Read + Write>(&self, name: &str, stream: S) -> Handshake<S> {
        let protocols = Vec::from_iter(self.protocols.iter().map(|it| lend(it)));
        let identity = self.identity.as_ref().map(|it| [lend(&it.0[0]), lend(&it.0[1])]);
        let has_name = self.checks_name || (self.use_sni && !name.is_empty());
        let settings = host::Settings {
            server_name: host::Optional(has_name, lend(name.as_bytes())),
            node_authorities: self.node_authorities,
            authorities: host::Optional(!self.authorities.is_empty(), lend(&self.authorities)),
            accepts_distrust: self.accepts_distrust,
            name_check: if self.checks_name { host::COMMON_NAME } else { 0 },
            identity: host::Optional(identity.is_some(), identity.unwrap_or_default()),
            protocols: lend(&protocols),
            versions: self.versions,
            ..Default::default()
        };
        let mut outcome = Default::default();
        // SAFETY: the signature is that of the interface, and the lent lists outlive the call.
        unsafe { host::start(&settings, &mut outcome) };
        let [handle, _] = value_of(outcome).map_err(HandshakeError::Failure)?;
        let mut session = Session::default();
        session.handle = handle;
        session.receive(&[]);
        MidHandshakeTlsStream(TlsStream { stream, session }).handshake()
    }
}

#[derive(Clone)]
pub struct TlsAcceptor(Infallible);

impl TlsAcceptor {
    pub fn new(_: &TlsAcceptorBuilder) -> Result<Self, Error> {
        Error::new(
            "native-tls cannot accept connections in a task; use rustls, or a route with TLS",
        )
    }

    pub fn accept<S>(&self, _: S) -> Handshake<S> {
        match self.0 {}
    }
}

#[derive(Default)]
struct Session {
    handle: usize,
    state: u8,
    failure: Option<Error>,
    plaintext: VecDeque<u8>,
    /// Ciphertext that the connection has not taken yet.
    unsent: Vec<u8>,
    /// The length of a write that is encrypted, but not yet acknowledged to the caller.
    writing: usize,
    is_shut_down: bool,
}

impl Drop for Session {
    fn drop(&mut self) {
        // SAFETY: the signature is that of the interface, and only this value has the handle.
        unsafe { host::release(self.handle) }
    }
}

impl Session {
    fn receive(&mut self, bytes: &[u8]) {
        let mut progress = host::Progress::default();
        // SAFETY: the host only reads `bytes`, and fills `progress`.
        unsafe { host::receive(self.handle, bytes.as_ptr(), bytes.len(), &mut progress) };
        self.plaintext.extend(own::<u8>(progress.plaintext));
        self.unsent.extend(own::<u8>(progress.reply));
        self.state = progress.state;
        self.failure = progress.failure.0.then(|| Error::of_host(progress.failure.1.message));
    }

    /// The protocol that ALPN chose, and the server's chain.
    fn details(&self) -> (Option<Vec<u8>>, Vec<Certificate>) {
        let mut result = Default::default();
        // SAFETY: `result` has the layout of the interface's result.
        unsafe { host::details(self.handle, &mut result) };
        let host::Details { cipher_names, protocol, certificates, distrust, .. } = result.1;
        drop((cipher_names.map(own::<u8>), own::<u8>(distrust.1.message)));
        let chain = own(certificates).into_iter().map(|der| Certificate(own(der))).collect();
        (protocol.0.then(|| own(protocol.1)), chain)
    }
}

type Handshake<S> = Result<TlsStream<S>, HandshakeError<S>>;

pub enum HandshakeError<S> {
    Failure(Error),
    WouldBlock(MidHandshakeTlsStream<S>),
}

#[derive(Debug)]
pub struct MidHandshakeTlsStream<S>(TlsStream<S>);

impl<S> MidHandshakeTlsStream<S> {
    pub fn get_ref(&self) -> &S {
        &self.0.stream
    }

    pub fn get_mut(&mut self) -> &mut S {
        &mut self.0.stream
    }
}

impl<S: Read + Write> MidHandshakeTlsStream<S> {
    pub fn handshake(mut self) -> Handshake<S> {
        let mut run = |tls: &mut TlsStream<S>| {
            while tls.session.state == host::HANDSHAKING || tls.session.failure.is_some() {
                tls.check()?;
                tls.flush()?;
                tls.pull()?;
            }
            tls.flush()
        };
        match run(&mut self.0) {
            Ok(()) => Ok(self.0),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                Err(HandshakeError::WouldBlock(self))
            }
            Err(error) => Err(HandshakeError::Failure(Error(error.to_string()))),
        }
    }
}

pub struct TlsStream<S> {
    stream: S,
    session: Session,
}

impl<S: fmt::Debug> fmt::Debug for TlsStream<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TlsStream").field(&self.stream).finish()
    }
}

impl<S> TlsStream<S> {
    pub fn get_ref(&self) -> &S {
        &self.stream
    }

    pub fn get_mut(&mut self) -> &mut S {
        &mut self.stream
    }
}

impl<S: Read + Write> TlsStream<S> {
    pub fn buffered_read_size(&self) -> Result<usize, Error> {
        Ok(self.session.plaintext.len())
    }

    pub fn peer_certificate(&self) -> Result<Option<Certificate>, Error> {
        Ok(self.session.details().1.into_iter().next())
    }

    pub fn negotiated_alpn(&self) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.session.details().0)
    }

    pub fn tls_server_end_point(&self) -> Result<Option<Vec<u8>>, Error> {
        Error::new("native-tls has no channel binding in a task")
    }

    pub fn shutdown(&mut self) -> io::Result<()> {
        if !std::mem::replace(&mut self.session.is_shut_down, true) {
            let mut alert = Default::default();
            // SAFETY: `alert` has the layout of the interface's result.
            unsafe { host::close(self.session.handle, &mut alert) };
            self.session.unsent.extend(own::<u8>(alert));
        }
        self.flush()
    }

    /// Fails if the session has, and tries to tell the server.
    fn check(&mut self) -> io::Result<()> {
        let Some(error) = self.session.failure.clone() else { return Ok(()) };
        let _ = self.push();
        Err(io::Error::new(ErrorKind::InvalidData, error))
    }

    fn push(&mut self) -> io::Result<()> {
        while !self.session.unsent.is_empty() {
            match self.stream.write(&self.session.unsent)? {
                0 => return Err(ErrorKind::WriteZero.into()),
                count => drop(self.session.unsent.drain(..count)),
            }
        }
        Ok(())
    }

    fn pull(&mut self) -> io::Result<()> {
        let mut bytes = [0; CHUNK_MAX];
        match self.stream.read(&mut bytes)? {
            0 => {
                Err(io::Error::new(ErrorKind::UnexpectedEof, "the server left without closing TLS"))
            }
            count => Ok(self.session.receive(&bytes[..count])),
        }
    }
}

impl<S: Read + Write> Read for TlsStream<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while !buffer.is_empty() && self.session.plaintext.is_empty() {
            self.check()?;
            if self.session.state == host::CLOSED {
                break;
            }
            // A reply, as to a key update, can wait. The next write reports a broken connection.
            if self.session.writing == 0 {
                let _ = self.push();
            }
            self.pull()?;
        }
        self.session.plaintext.read(buffer)
    }
}

impl<S: Read + Write> Write for TlsStream<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.len() < self.session.writing {
            return Err(io::Error::new(
                ErrorKind::InvalidInput,
                "a repeated write has fewer bytes",
            ));
        } else if self.session.writing == 0 && !bytes.is_empty() {
            self.check()?;
            let (count, mut outcome) = (bytes.len().min(CHUNK_MAX), Default::default());
            // SAFETY: `count` is within `bytes`, which the host only reads.
            unsafe { host::send(self.session.handle, bytes.as_ptr(), count, &mut outcome) };
            self.session.unsent.extend(own::<u8>(value_of(outcome).map_err(io::Error::other)?));
            self.session.writing = count;
        }
        self.push()?;
        Ok(std::mem::take(&mut self.session.writing))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.push()?;
        self.stream.flush()
    }
}
