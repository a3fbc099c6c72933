//! A minimal gRPC client, cheap enough for thousands of connections.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// A TLS connection to a manager.
#[derive(Clone)]
pub struct Connection(http2::SendRequest<Full<Bytes>>);

/// The responses to one call.
pub(crate) struct Responses {
    body: Incoming,
    received: Vec<u8>,
}

impl Connection {
    /// Connects and completes the handshakes.
    pub async fn open(manager: SocketAddr, tls: Arc<ClientConfig>) -> Result<Self> {
        let tcp = TcpStream::connect(manager).await?;
        tcp.set_nodelay(true)?;
        let stream = TlsConnector::from(tls).connect("swarm-manager".try_into()?, tcp).await?;
        let (sender, driver) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        tokio::spawn(driver);
        Ok(Self(sender))
    }

    pub(crate) async fn stream(&self, method: &str, request: &impl Message) -> Result<Responses> {
        let mut body = vec![0];
        body.extend(u32::try_from(request.encoded_len())?.to_be_bytes());
        request.encode(&mut body)?;
        let path = skep_wire::path_of(method).context("no such method")?;
        let request = hyper::Request::post(format!("http://managers{path}"))
            .header("content-type", "application/grpc")
            .body(Full::from(body))?;
        let response = self.0.clone().send_request(request).await?;
        match response.headers().get("grpc-message") {
            Some(message) => Err(anyhow!("{method}: {message:?}")),
            None => Ok(Responses { body: response.into_body(), received: Vec::new() }),
        }
    }

    /// Makes a call that has one response.
    pub async fn call<T: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<T> {
        let body = self.stream(method, request).await?.body.collect().await?.to_bytes();
        Ok(T::decode(body.get(5..).context("no response")?)?)
    }
}

impl Responses {
    /// The next encoded message. The end of the stream is an error.
    pub(crate) async fn next(&mut self) -> Result<Vec<u8>> {
        loop {
            if let Some(([_, length @ ..], rest)) = self.received.split_first_chunk::<5>()
                && let Some((message, rest)) =
                    rest.split_at_checked(u32::from_be_bytes(*length) as usize)
            {
                let message = message.to_vec();
                self.received = rest.to_vec();
                return Ok(message);
            }
            let frame = self.body.frame().await.context("the stream ended")??;
            let data = frame.into_data().map_err(|trailers| anyhow!("{trailers:?}"))?;
            self.received.extend_from_slice(&data);
        }
    }
}
