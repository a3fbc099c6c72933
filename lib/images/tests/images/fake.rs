//! A scripted registry: raw responses on a real socket.

use std::io::{self, Read, Write};
use std::sync::Arc;

use base64::Engine as _;
use parking_lot::Mutex;
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

const CONFIG: &str = "application/vnd.wasm.config.v0+json";
pub(crate) const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

/// A received request.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) head: String,
    pub(crate) method: String,
    /// With the query.
    pub(crate) path: String,
    pub(crate) authorization: Option<String>,
    pub(crate) proxy_authorization: Option<String>,
    pub(crate) has_client_certificate: bool,
    pub(crate) range: Option<String>,
    pub(crate) body: Vec<u8>,
}

/// A registry on this machine.
pub(crate) struct Fake {
    pub(crate) host: String,
    seen: Arc<Mutex<Vec<Request>>>,
}

impl Fake {
    /// Responds to each request with the bytes from `answer`, then closes.
    pub(crate) async fn start(
        answer: impl Fn(&Request) -> Vec<u8> + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let host = listener.local_addr().expect("an address").to_string();
        let seen = Arc::new(Mutex::new(Vec::new()));
        let (log, answer) = (seen.clone(), Arc::new(answer));
        tokio::spawn(async move {
            while let Ok((mut socket, _)) = listener.accept().await {
                let (log, answer) = (log.clone(), answer.clone());
                tokio::spawn(async move {
                    let mut head = Vec::new();
                    while !head.ends_with(b"\r\n\r\n") {
                        match socket.read_u8().await {
                            // A TLS greeting.
                            Ok(0x16) if head.is_empty() => return,
                            Ok(byte) => head.push(byte),
                            Err(_) => return,
                        }
                    }
                    let mut request = parse(&String::from_utf8_lossy(&head));
                    if socket.read_exact(&mut request.body).await.is_err() {
                        return;
                    }
                    let bytes = answer(&request);
                    log.lock().push(request);
                    // The client may close early.
                    let _ = socket.write_all(&bytes).await;
                    let _ = socket.shutdown().await;
                });
            }
        });
        Self { host, seen }
    }

    /// Like [`Self::start`], over TLS. It asks for the certificate `client`, but does not need it.
    pub(crate) fn start_tls(
        server: &Certificate,
        client: &Certificate,
        answer: impl Fn(&Request) -> Vec<u8> + Send + 'static,
    ) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add(client.cert.der().clone()).expect("a certificate");
        let provider = Arc::new(skep_tls::provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
        let verifier = verifier.allow_unauthenticated().build().expect("valid");
        let key = PrivateKeyDer::try_from(server.signing_key.serialize_der()).expect("a key");
        let config =
            ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = config.expect("supported").with_client_cert_verifier(verifier);
        let config = config.with_single_cert(vec![server.cert.der().clone()], key);
        let config = Arc::new(config.expect("a matching key"));
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let host = listener.local_addr().expect("an address").to_string();
        let seen = Arc::new(Mutex::new(Vec::new()));
        let log = seen.clone();
        let serve = move |socket: std::net::TcpStream| -> io::Result<()> {
            let connection = ServerConnection::new(config.clone()).map_err(io::Error::other)?;
            let mut stream = StreamOwned::new(connection, socket);
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                let mut byte = [0];
                stream.read_exact(&mut byte)?;
                head.extend(byte);
            }
            let mut request = parse(&String::from_utf8_lossy(&head));
            stream.read_exact(&mut request.body)?;
            request.has_client_certificate = stream.conn.peer_certificates().is_some();
            let bytes = answer(&request);
            log.lock().push(request);
            stream.write_all(&bytes)?;
            stream.flush()
        };
        // Connections fail when a client tries plain HTTP or rejects the certificate.
        std::thread::spawn(move || {
            listener.incoming().flatten().for_each(|socket| drop(serve(socket)))
        });
        Self { host, seen }
    }

    /// The requests so far.
    pub(crate) fn seen(&self) -> Vec<Request> {
        self.seen.lock().clone()
    }
}

pub(crate) type Certificate = rcgen::CertifiedKey<rcgen::KeyPair>;

/// A self-signed certificate for 127.0.0.1.
pub(crate) fn certificate() -> Certificate {
    rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate")
}

pub(crate) fn redirect(location: &str) -> Vec<u8> {
    with_header("307 Temporary Redirect", &format!("location: {location}"), "")
}

/// An artifact that a fake registry serves; tests alter it first.
pub(crate) struct Artifact {
    pub(crate) manifest: Vec<u8>,
    pub(crate) config: Vec<u8>,
    pub(crate) component: Vec<u8>,
}

impl Artifact {
    /// A good one.
    pub(crate) fn of(component: &[u8]) -> Self {
        let config = json!({
            "architecture": "wasm", "os": "wasip2", "layerDigests": [digest(component)],
        });
        Self::with_config(component, config.to_string().into_bytes())
    }

    pub(crate) fn with_config(component: &[u8], config: Vec<u8>) -> Self {
        let manifest = json!({
            "schemaVersion": 2, "mediaType": MANIFEST,
            "config": {"mediaType": CONFIG, "digest": digest(&config), "size": config.len()},
            "layers": [{
                "mediaType": "application/wasm",
                "digest": digest(component), "size": component.len(),
            }],
        });
        let manifest = manifest.to_string().into_bytes();
        Self { manifest, config, component: component.to_vec() }
    }

    /// The same with another value somewhere in its manifest.
    pub(crate) fn bend(mut self, pointer: &str, value: Value) -> Self {
        let mut manifest: Value = serde_json::from_slice(&self.manifest).expect("JSON");
        *manifest.pointer_mut(pointer).expect("there") = value;
        self.manifest = manifest.to_string().into_bytes();
        self
    }

    /// The layer as the manifest has it.
    pub(crate) fn layer(&self) -> Value {
        let manifest: Value = serde_json::from_slice(&self.manifest).expect("JSON");
        manifest["layers"][0].clone()
    }

    /// Responds like a registry that has it.
    pub(crate) fn answer(&self, request: &Request) -> Vec<u8> {
        let path = request.path.as_str();
        if path == "/v2/" {
            ok("application/json", b"{}")
        } else if path.contains("/manifests/") {
            ok(MANIFEST, &self.manifest)
        } else if path.ends_with(&digest(&self.config)) {
            ok("application/octet-stream", &self.config)
        } else if path.ends_with(&digest(&self.component)) {
            ok("application/octet-stream", &self.component)
        } else {
            status("404 Not Found", "{}")
        }
    }
}

pub(crate) fn digest(bytes: &[u8]) -> String {
    skep_api::Digest(Sha256::digest(bytes).into()).to_string()
}

/// A complete response.
pub(crate) fn ok(media_type: &str, body: &[u8]) -> Vec<u8> {
    announcing(media_type, body.len(), body)
}

/// A response that announces a wrong length.
pub(crate) fn announcing(media_type: &str, length: usize, body: &[u8]) -> Vec<u8> {
    let head = format!(
        "HTTP/1.1 200 OK\r\ncontent-type: {media_type}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n"
    );
    [head.as_bytes(), body].concat()
}

/// A response without a length: it ends with the connection.
pub(crate) fn endless(status: &str, body: &[u8]) -> Vec<u8> {
    let head = format!("HTTP/1.1 {status}\r\nconnection: close\r\n\r\n");
    [head.as_bytes(), body].concat()
}

pub(crate) fn status(status: &str, body: &str) -> Vec<u8> {
    with_header(status, "x-none: 0", body)
}

pub(crate) fn with_header(status: &str, header: &str, body: &str) -> Vec<u8> {
    let length = body.len();
    format!(
        "HTTP/1.1 {status}\r\n{header}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}"
    )
    .into_bytes()
}

pub(crate) fn basic(user: &str, password: &str) -> String {
    let engine = base64::engine::general_purpose::STANDARD;
    format!("Basic {}", engine.encode(format!("{user}:{password}")))
}

fn parse(head: &str) -> Request {
    let mut lines = head.lines();
    let mut words = lines.next().unwrap_or_default().split(' ');
    let mut word = || words.next().unwrap_or_default().to_owned();
    let (method, path) = (word(), word());
    let header = |name: &str| {
        let mut headers = lines.clone().filter_map(|line| line.split_once(": "));
        headers.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.to_owned())
    };
    let body = vec![0; header("content-length").map_or(0, |text| text.parse().expect("a number"))];
    Request {
        head: head.to_owned(),
        method,
        path,
        authorization: header("authorization"),
        proxy_authorization: header("proxy-authorization"),
        has_client_certificate: false,
        range: header("range"),
        body,
    }
}
