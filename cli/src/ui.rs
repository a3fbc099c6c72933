//! `skep ui`: opens the web UI in a browser.

use std::io::IsTerminal;
use std::process::{Command, Stdio};

use skep_wire::pb;

use crate::client::Client;
use crate::error::CliResult;
use crate::out;

/// Opens the web UI at the swarm's host name, or else at the manager's own address.
pub(crate) async fn open(client: &Client) -> CliResult<()> {
    // A manager without a leader still serves its own UI.
    match client.operations().create_sign_in_code(pb::OpenPageRequest {}).await {
        Ok(opened) if !opened.get_ref().url.is_empty() => show(opened.into_inner()),
        _ => open_local(client).await,
    }
}

/// Opens the web UI at the manager's own address.
pub(crate) async fn open_local(client: &Client) -> CliResult<()> {
    show(client.node().open_page(pb::OpenPageRequest {}).await?.into_inner())
}

/// Prints the sign-in link, and opens a browser if there is a desktop.
fn show(pb::OpenPageResponse { url, code }: pb::OpenPageResponse) -> CliResult<()> {
    let address = format!("{url}/#{code}");
    out::line(&address)?;
    if !std::io::stdout().is_terminal() {
        return Ok(());
    }
    out::note(&format!(
        "This link works once and expires in ten minutes. You can also open {url} and \
             enter {code}"
    ));
    let opener = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let has_desktop =
        ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some());
    if cfg!(target_os = "macos") || has_desktop {
        let mut browser = Command::new(opener);
        browser.arg(&address).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        // Without a browser, the user can still click the address.
        let _ = browser.spawn();
    }
    Ok(())
}
