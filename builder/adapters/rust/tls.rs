//! The back end of native-tls in a task. The node does the cryptography, through `skep:tls/client`.
//!
//! As with OpenSSL, a write that would block must be repeated with the same bytes.

mod host;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io::{self, ErrorKind, Read, Write};
use std::{error, fmt};

use host::tls::{self, NameCheck, Settings, State, Verification, Version};

use crate::{Protocol, TlsAcceptorBuilder, TlsConnectorBuilder};

/// One TLS record.
const CHUNK_MAX: usize = 16 * 1024;
const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";
const BASE64: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

#[derive(Clone, Debug)]
pub struct Error(String);

impl Error {
    fn of_host(failure: tls::Failure) -> Self {
        Self(failure.message)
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

#[derive(Clone)]
pub struct Identity(tls::Identity);

impl Identity {
    pub fn from_pkcs12(_: &[u8], _: &str) -> Result<Self, Error> {
        Error::new("native-tls cannot read PKCS #12 in a task; use `Identity::from_pkcs8`")
    }

    pub fn from_pkcs8(chain: &[u8], key: &[u8]) -> Result<Self, Error> {
        Certificate::from_pem(chain)?;
        Ok(Self(tls::Identity { chain: chain.to_vec(), key: key.to_vec() }))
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
    settings: Settings,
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
        let version = |is_1_3| if is_1_3 { Version::Tls13 } else { Version::Tls12 };
        let (verification, name_check) =
            match (builder.accept_invalid_certs, builder.accept_invalid_hostnames) {
                (true, _) => (Verification::Reported, NameCheck::Off),
                (false, true) => (Verification::Required, NameCheck::Off),
                (false, false) => (Verification::Required, NameCheck::CommonName),
            };
        let settings = Settings {
            server_name: None,
            node_authorities: file.is_none() && !builder.disable_built_in_roots,
            authorities: Some(authorities).filter(|it| !it.is_empty()),
            verification,
            name_check,
            identity: builder.identity.as_ref().map(|it| it.0.0.clone()),
            protocols,
            minimum_version: version(minimum.is_some_and(|it| it.is_gt())),
            maximum_version: version(maximum.map_or(true, |it| it.is_gt())),
            ciphers: None,
        };
        Ok(Self { settings, use_sni: builder.use_sni })
    }

    pub fn connect<S: Read + Write>(&self, name: &str, stream: S) -> Handshake<S> {
        let has_name = self.settings.name_check != NameCheck::Off || (self.use_sni && !name.is_empty());
        let settings = Settings { server_name: has_name.then(|| name.to_owned()), ..self.settings.clone() };
        let host = tls::Session::start(&settings)
            .map_err(|failure| HandshakeError::Failure(Error::of_host(failure)))?;
        MidHandshakeTlsStream(TlsStream { stream, session: Session::open(host) }).handshake()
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

struct Session {
    host: tls::Session,
    state: State,
    failure: Option<Error>,
    plaintext: VecDeque<u8>,
    /// Ciphertext that the connection has not taken yet.
    unsent: Vec<u8>,
    /// The length of a write that is encrypted, but not yet acknowledged to the caller.
    writing: usize,
    is_shut_down: bool,
}

impl Session {
    fn open(host: tls::Session) -> Self {
        let mut session = Self {
            host,
            state: State::Handshaking,
            failure: None,
            plaintext: VecDeque::new(),
            unsent: Vec::new(),
            writing: 0,
            is_shut_down: false,
        };
        session.receive(&[]);
        session
    }

    fn receive(&mut self, bytes: &[u8]) {
        let progress = self.host.receive(bytes);
        self.plaintext.extend(progress.plaintext);
        self.unsent.extend(progress.reply);
        self.state = progress.state;
        self.failure = progress.failure.map(Error::of_host);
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
            while tls.session.state == State::Handshaking || tls.session.failure.is_some() {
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
        let details = self.session.host.details();
        Ok(details.and_then(|it| it.certificates.into_iter().next()).map(Certificate))
    }

    pub fn negotiated_alpn(&self) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.session.host.details().and_then(|it| it.protocol))
    }

    pub fn tls_server_end_point(&self) -> Result<Option<Vec<u8>>, Error> {
        Error::new("native-tls has no channel binding in a task")
    }

    pub fn shutdown(&mut self) -> io::Result<()> {
        if !std::mem::replace(&mut self.session.is_shut_down, true) {
            self.session.unsent.extend(self.session.host.close());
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
            if self.session.state == State::Closed {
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
            let count = bytes.len().min(CHUNK_MAX);
            let sent = self.session.host.send(&bytes[..count]).map_err(Error::of_host);
            self.session.unsent.extend(sent.map_err(io::Error::other)?);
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
