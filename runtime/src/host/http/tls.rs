//! TLS for requests to `https://`, with the errors of `wasi:http`.

use skep_outbound::tls::Options;
use skep_runtime_base::Pipe;
use tokio_rustls::client::TlsStream;
use wasmtime_wasi_http::Error;

use crate::OutputStream;
use crate::host::outbound::tls;
use crate::host::stdio::LineWriter;
use crate::host::task::Task;
use crate::host::tls::{Failure, Kind};

/// Encrypts a connection, and verifies the server's certificate for `host`.
pub(super) async fn encrypt(
    pipe: Pipe,
    host: &str,
    port: u16,
    protocol: &'static str,
    task: &Task,
) -> Result<TlsStream<Pipe>, Error> {
    let roots = task.destinations.roots(host, port).map_err(|why| {
        log(task, host, port, &why);
        Error::ConfigurationError
    })?;
    let options = Options { protocol: Some(protocol), roots: &roots, ..Default::default() };
    tls::encrypt(pipe, host, options).await.map_err(|error| {
        log(task, host, port, &error.with_hint());
        match error {
            tls::Error::Name => Error::HttpRequestUriInvalid,
            tls::Error::NoRoots | tls::Error::NoPrivateRoots => Error::ConfigurationError,
            tls::Error::Connection(_) => Error::ConnectionTerminated,
            tls::Error::Handshake(Failure { kind, message, alert }) => match kind {
                Kind::Alert => {
                    Error::TlsAlertReceived { alert_id: alert, alert_message: Some(message) }
                }
                Kind::Protocol => Error::TlsProtocolError,
                _ => Error::TlsCertificateError,
            },
        }
    })
}

/// The errors of `wasi:http` have no place for a reason, so the task's log gets it.
fn log(task: &Task, host: &str, port: u16, why: &str) {
    let writer = LineWriter::new(OutputStream::Stderr, task.output.clone(), task.throttle.clone());
    if writer.wait().is_none() {
        writer.feed(format!("skep: TLS with {host}:{port} failed: {why}\n").as_bytes());
    }
}
