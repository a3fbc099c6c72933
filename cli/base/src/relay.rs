//! The remote end of an `ssh://` connection.

use tokio::io::AsyncWriteExt;

use crate::client::Client;
use crate::connection::Connection;
use crate::error::{CliError, CliResult, os_text};
use crate::out;
use crate::ssh::{FAILED, READY};

/// Connects to the daemon, and tells the ssh client either that [`relay`] follows or why it does
/// not. The client reports a failure, so that the user sees only one error.
async fn announce(client: &Client) -> CliResult<Connection> {
    match client.try_connect().await {
        Ok(daemon) => out::raw(READY).map(|()| daemon),
        Err(error) => {
            out::line(&format!("{FAILED}{}: {}", client.address(), os_text(&error)))?;
            Err(CliError::silent(1))
        }
    }
}

/// Relays standard input and output until the daemon closes the connection, then exits.
async fn relay(daemon: Connection) -> ! {
    let (mut responses, mut requests) = tokio::io::split(daemon);
    tokio::spawn(async move {
        // An error closes the connection just as the end of the input does.
        let _ = tokio::io::copy(&mut tokio::io::stdin(), &mut requests).await;
        requests.shutdown().await
    });
    let copied = tokio::io::copy(&mut responses, &mut tokio::io::stdout()).await;
    // Returning would wait for the blocking read of standard input.
    std::process::exit(i32::from(copied.is_err()))
}

/// `skep system dial-stdio`: connects standard input and output to the daemon.
pub async fn dial_stdio(client: &Client, announces: bool) -> CliResult<()> {
    let daemon = if announces { announce(client).await? } else { client.connect().await? };
    relay(daemon).await
}
