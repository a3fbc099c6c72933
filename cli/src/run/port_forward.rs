//! `skep port-forward`: a port on this machine's loopback that leads to a task.
//!
//! One call holds the forward, and each connection is a further call.

use std::net::Ipv4Addr;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, TryFutureExt};
use skep_wire::pb;
use skep_wire::task_stream::{TaskStream, pieces};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use crate::client::Client;
use crate::error::{CliError, CliResult, os_text};
use crate::{args, out};

/// The connections at one time; further ones wait. The daemon allows a client 200 open calls.
const CONNECTIONS_MAX: usize = 192;

pub(crate) async fn run(client: &Client, args: args::PortForward) -> CliResult<()> {
    let (local, port) = ports(&args.ports)?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, local)).await.map_err(|error| {
        CliError::new(format!("cannot listen on 127.0.0.1:{local}: {}", os_text(&error)))
            .hint(format!("choose another local port, or write `0:{port}` for a free one"))
    })?;
    let mut start = pb::TaskStreamStart::default();
    start.target.clone_from(&args.target);
    (start.node, start.port) = (args.node.unwrap_or_default(), port.into());
    let forward = TaskStream::open(client.tasks(), start).await?;
    let (id, address) = (forward.opened.forward, listener.local_addr()?);
    out::line(&format!("Forwarding {address} to port {port} of {}", args.target))?;
    let (mut closed, mut open) = (Box::pin(forward.closed()), FuturesUnordered::new());
    loop {
        tokio::select! {
            biased;
            status = &mut closed => return Err(status.into()),
            Some(ended) = open.next() => if let Err(error) = ended {
                out::note(&format!("a connection failed: {error}"));
            },
            accepted = listener.accept(), if open.len() < CONNECTIONS_MAX => {
                open.push(connect(client, id, accepted?.0));
            }
        }
    }
}

async fn connect(client: &Client, forward: u64, mut socket: TcpStream) -> CliResult<()> {
    socket.set_nodelay(true)?;
    // Until the connection is complete, closing resets it. A truncated response must not look whole.
    rustix::net::sockopt::set_socket_linger(&socket, Some(Duration::ZERO))
        .map_err(std::io::Error::from)?;
    let start = pb::TaskStreamStart { forward, ..Default::default() };
    let failure = |status: tonic::Status| CliError::new(status.message());
    let stream = TaskStream::open(client.tasks(), start).await.map_err(failure)?;
    let (reader, mut writer) = socket.split();
    let (texts, mut received) = mpsc::channel::<pb::CommandText>(1);
    let relayed = stream.relay(pieces(reader), texts).map_err(failure);
    let writing = async {
        while let Some(text) = received.recv().await {
            writer.write_all(&text.data).await?;
        }
        Ok::<_, CliError>(writer.shutdown().await?)
    };
    tokio::try_join!(relayed, writing)?;
    Ok(rustix::net::sockopt::set_socket_linger(&socket, None).map_err(std::io::Error::from)?)
}

/// The local port and the task's.
fn ports(text: &str) -> CliResult<(u16, u16)> {
    let (local, port) = text.split_once(':').unwrap_or((text, text));
    let parsed = local.parse::<u16>().ok().zip(port.parse::<u16>().ok().filter(|port| *port != 0));
    parsed.ok_or_else(|| {
        CliError::new(format!("invalid port {text:?}: ports are numbers from 1 to 65535"))
            .hint("write PORT or LOCAL:PORT, such as 8080:80")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_local_port_defaults_to_the_tasks() {
        for (text, expected) in [("80", (80, 80)), ("8080:80", (8080, 80)), ("0:80", (0, 80))] {
            assert_eq!(ports(text).ok(), Some(expected));
        }
        for text in ["", "0", "80:0", ":80", "70000", "0.0.0.0:80:80", "80/udp"] {
            assert!(ports(text).is_err(), "{text}");
        }
    }
}
