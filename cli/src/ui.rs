//! `skep ui`: the page that the manager serves, in a browser.

use std::io::IsTerminal;
use std::process::{Command, Stdio};

use skep_wire::pb;

use crate::client::Client;
use crate::error::CliResult;
use crate::out;

/// Has the manager let somebody in, says where, and opens a browser where there is a desktop.
pub(crate) async fn open(client: &Client) -> CliResult<()> {
    let opened = client.node().open_page(pb::OpenPageRequest {}).await?.into_inner();
    let pb::OpenPageResponse { url, code } = opened;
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
        // Where no browser can be opened, the address is there to be clicked.
        let _ = browser.spawn();
    }
    Ok(())
}
