//! Web UI sessions of tenants.

use anyhow::{Context, Result};
use skep_tests::{Visitor, http, wait_for};

use super::Class;

#[test]
fn a_session_and_its_streams_end_with_the_tenants_access() -> Result<()> {
    let class = Class::start("")?;
    class.ann("image load app.wasm -t ann/app:1")?.ok()?;
    let service = class.ann("service create -d -q --name ann_web ann/app:1")?.ok()?;
    let logs = format!("/api/logs?service={}", service.trim());
    for (ending, undo) in [
        (None, None),
        (Some("tenant suspend ann"), Some("tenant resume ann")),
        (Some("tenant update --expires 100ms ann"), Some("tenant resume --expires never ann")),
        (Some("tenant rm --force ann"), None),
    ] {
        let visitor = Visitor::enter(&class.ann("ui")?.ok()?)?;
        let (live_status, live) = visitor.follow("/api/live")?;
        let (logs_status, logs) = visitor.follow(&logs)?;
        assert_eq!([live_status, logs_status], [200, 200]);
        match ending {
            Some(line) => drop(class.admin(line)?),
            None => drop(visitor.ask("DELETE", "/api/session", "")?),
        }
        live.events_until("event: over")?;
        logs.wait_for_end()?;
        undo.map(|line| class.admin(line)).transpose()?;
        assert_eq!(visitor.ask("GET", "/api/configs", "")?.status, 401, "{ending:?}");
    }
    Ok(())
}

#[test]
fn a_session_without_a_stream_ends_when_its_credential_is_revoked() -> Result<()> {
    let class = Class::start("")?;
    let visitor = Visitor::enter(&class.ann("ui")?.ok()?)?;
    let session = || visitor.ask("GET", "/api/session", "");
    assert!(session()?.body.contains("operator"));
    class.admin("access rm ann")?;
    wait_for("the session to end", session, |response| response.body == "null").map(drop)
}

#[test]
fn a_full_cookie_jar_does_not_block_a_session() -> Result<()> {
    let class = Class::start("")?;
    let url = class.admin("ui")?;
    let (origin, _) = url.split_once("/#").context("an address with a code")?;
    let port: u16 = origin.rsplit(':').next().context("a port")?.parse()?;
    let jar = format!("skep-{port}={}; ", "x".repeat(4000)).repeat(180);
    let headers = [("content-type", "application/json"), ("origin", origin), ("cookie", &jar)];
    let body = format!(r#"{{"code":"{}"}}"#, class.token);
    let response = http::send(port, "POST", "/api/session?key=k", &headers, body.as_bytes())?;
    let secret = response.header("skep-session").context("a secret")?;
    let path = format!("/api/configs?key=k&session={secret}");
    assert_eq!(http::send(port, "GET", &path, &headers, b"")?.status, 200);
    Ok(())
}
