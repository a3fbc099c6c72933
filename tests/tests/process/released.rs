//! A data directory and a backup that the first release wrote (`tests/golden/write-release.sh`).

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use skep_tests::{Daemon, Setup, free_port, http, repository, wait_for};
use tempfile::TempDir;

#[test]
fn the_first_releases_data_directory_opens_whole() -> Result<()> {
    let files = unpack()?;
    let data = files.path().join("data");
    let mut marker: Value = serde_json::from_slice(&fs::read(data.join("skep.json"))?)?;
    marker["listen_addr"] = json!(format!("127.0.0.1:{}", free_port()?));
    fs::write(data.join("skep.json"), marker.to_string())?;
    let daemon = Daemon::start_with(Setup { data: Some(data), ..Setup::default() })?;
    assert_eq!(daemon.skep(&["volume", "ls", "-q"])?.ok()?, "files\n");
    check(&daemon, files.path())
}

#[test]
fn the_first_releases_backup_is_restored_whole() -> Result<()> {
    let (files, daemon) = (unpack()?, Daemon::start()?);
    let (backup, own) = (files.path().join("backup"), format!("127.0.0.1:{}", free_port()?));
    let backup = backup.to_string_lossy();
    let init =
        ["swarm", "init", "--restore", &backup, "--advertise-addr", &own, "--listen-addr", &own];
    daemon.skep_input(&init, &fs::read(files.path().join("backup.key"))?)?.ok()?;
    check(&daemon, files.path())
}

fn unpack() -> Result<TempDir> {
    let (dir, mut tar) = (tempfile::tempdir()?, Command::new("tar"));
    tar.arg("-xmzf").arg(repository().join("tests/golden/release-9f6a239.tar.gz"));
    ensure!(tar.current_dir(dir.path()).status()?.success(), "tar failed");
    Ok(dir)
}

fn check(daemon: &Daemon, files: &Path) -> Result<()> {
    for list in ["services", "configs", "secrets", "networks"] {
        let before: Value = serde_json::from_slice(&fs::read(files.join(format!("{list}.json")))?)?;
        let now = http::get_unix(&daemon.socket(), &format!("/{list}"))?.json()?;
        ensure!(contains(&now, &before), "{list} were {before:#} and are {now:#}");
    }
    // An update is accepted only with the content that the secret has.
    let secret = http::get_unix(&daemon.socket(), "/secrets/key")?.json()?;
    let path = format!("/secrets/key/update?version={}", secret["Version"]["Index"]);
    for (content, status) in [("another", 400), ("the secret", 200)] {
        let spec = json!({ "Name": "key", "Data": BASE64_STANDARD.encode(content) });
        assert_eq!(http::post_unix(&daemon.socket(), &path, &spec)?.status, status);
    }
    let token = fs::read_to_string(files.join("token"))?;
    daemon.run(daemon.client().env("SKEP_TOKEN", token.trim()).args(["service", "ls"]))?.ok()?;

    let port = free_port()?;
    daemon.skep(&["service", "update", "-d", &format!("--publish-add={port}:80"), "web"])?.ok()?;
    wait_for("the service", || http::get(port, "/"), |seen| seen.body.contains("current")).map(drop)
}

/// Equality, except that objects may have gained fields.
fn contains(now: &Value, before: &Value) -> bool {
    match (now, before) {
        (_, Value::Object(fields)) => fields.iter().all(|(key, value)| contains(&now[key], value)),
        (Value::Array(now), Value::Array(before)) => {
            now.len() == before.len() && now.iter().zip(before).all(|(a, b)| contains(a, b))
        }
        _ => now == before,
    }
}
