//! The client-only build against a daemon. `cargo xtask soak client` builds it and runs this.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use skep_tests::{Daemon, free_port, guest, http};

#[test]
#[ignore = "needs the client-only build"]
fn the_client_only_build_deploys_and_names_what_it_cannot_do() -> Result<()> {
    let client = std::env::var_os("SKEP_CLIENT_BIN").context("SKEP_CLIENT_BIN is not set")?;
    let daemon = Daemon::start_swarm()?;
    let skep = |line: &str| {
        let mut command = Command::new(&client);
        command.env("SKEP_HOST", daemon.host()).env("HOME", daemon.dir().join("home"));
        daemon.run(command.current_dir(daemon.dir()).args(line.split(' ')))
    };
    let port = free_port()?;
    fs::copy(guest("hello-http")?, daemon.dir().join("web.wasm"))?;
    let compose =
        format!("name: app\nservices:\n  web: {{build: web.wasm, ports: ['{port}:80']}}\n");
    fs::write(daemon.dir().join("compose.yaml"), compose)?;

    skep("stack deploy --build")?.ok()?;
    assert_eq!(http::get(port, "/")?.status, 200);
    assert_eq!(skep("service inspect --format {{.Spec.Name}} app_web")?.ok()?, "app_web\n");
    skep("stack logs")?.ok()?;
    skep("store create app/default")?.ok()?;
    skep("store export app/default -o export.db")?.ok()?;
    skep("store import app/copy export.db")?.ok()?;
    for line in ["daemon", "up", "down", "backup verify --key-file key"] {
        let error = skep(line)?.refused()?;
        ensure!(error.contains("client-only build"), "{line}: {error}");
    }
    skep("stack rm")?.ok()?;
    Ok(())
}
