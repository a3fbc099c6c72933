//! A Cloudflare Worker with its bindings.

use anyhow::Result;
use skep_tests::{Cable, Daemon, Setup, free_port, http};

use crate::serial_ports::plug;
use crate::source_apps::{add_interpreter, shell};

/// The serial port shares its daemon and its image, which take most of the time.
#[test]
fn a_worker_has_its_bindings_and_a_command_streams_a_serial_port_in_javascript() -> Result<()> {
    let mut cable = Cable::new()?;
    let _quiet = plug(&mut cable)?;
    let args = vec!["--allow-device".to_owned(), cable.port().to_string()];
    let (daemon, port) = (Daemon::start_with(Setup { args, ..Setup::default() })?, free_port()?);
    daemon.init_swarm()?;
    add_interpreter(&daemon, "JavaScript")?;
    let deploy = format!("PORT={port} skep stack deploy --build -c compose.yaml worker");
    shell(&daemon, &format!("cp -R \"$APPS/worker\" worker; cd worker; {deploy}"))?;

    for (path, status, body, header) in [
        ("/api/check", 200, "checked", None),
        ("/docs/", 200, "docs\n", Some(("x-section", "docs"))),
        ("/docs/index.html?a", 307, "", Some(("location", "/docs/?a"))),
        ("/old/a/b", 301, "", Some(("location", "/docs/a/b"))),
        ("/caf%C3%A9", 302, "", Some(("location", "/%E6%97%A5%E6%9C%AC%E8%AA%9E"))),
        ("/caf%C3%A9", 302, "", Some(("x-section", "cafe"))),
        ("/guide", 200, "docs\n", None),
        ("/api/docs", 200, "docs\n", Some(("content-type", "text/html; charset=utf-8"))),
        ("/api/page", 200, "home\n", None),
        ("/private.txt", 200, "home\n", None),
        ("/..%2Fwrangler.json", 307, "", Some(("location", "/../wrangler.json"))),
        ("/../wrangler.json", 200, "home\n", None),
    ] {
        let answer = http::get(port, path)?;
        let found = header.and_then(|(name, _)| Some((name, answer.header(name)?)));
        assert_eq!((answer.status, answer.body.as_str(), found), (status, body, header), "{path}");
    }
    let page = http::get(port, "/")?;
    let tag = [("if-none-match", page.header("etag").unwrap_or_default())];
    assert_eq!(http::send(port, "GET", "/", &tag, b"")?.status, 304);
    let echo = http::send(port, "POST", "/api/node", &[], b"body")?;
    assert_eq!((echo.status, echo.body.as_str()), (201, "body"));

    shell(&daemon, "skep service run worker_web scheduled '0 3 * * 1'")?;
    assert_eq!(http::get(port, "/api/cron")?.body, "0 3 * * 1");

    let meter =
        format!("skep run --rm --device {}:/dev/meter worker:1 node meter.js", cable.port());
    assert_eq!(shell(&daemon, &meter)?, "true\nA\n");
    Ok(())
}
