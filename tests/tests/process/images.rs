//! Files in images, and credential helpers.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result};
use skep_tests::{
    Access, Daemon, PASSWORD, Registry, Setup, USER, files_below, guest, http, wait_for,
};

#[test]
fn image_files_are_writable_and_fill_new_volumes() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let site = daemon.dir().join("site");
    fs::create_dir(&site)?;
    fs::write(site.join("page"), "hello")?;
    let files = format!("{}:/srv", site.display());
    let wasm = guest("files")?.display().to_string();
    daemon.skep(&["image", "load", &wasm, "-t", "site:1", "--files", &files])?.ok()?;
    let skep = |line: &str| daemon.skep(&Vec::from_iter(line.split_whitespace()))?.ok();
    for (name, flags, expected) in [
        ("layer", "--mount target=/srv/data", ["ls /srv: data/ page", "page: hello!\n"]),
        ("fixed", "--read-only --mount type=tmpfs,target=/tmp", ["ReadOnly", "page: hello\n"]),
        ("filled", "--mount source=a,target=/srv", ["ls /srv: page", "page: hello!\n"]),
        ("again", "--mount source=a,target=/srv", ["ls /srv: page", "page: hello!!\n"]),
        ("nocopy", "--mount source=b,target=/srv,volume-nocopy", ["1 bytes", "page: !\n"]),
        ("root", "--mount target=/", ["ls /srv: error", "cat /srv/page: error"]),
    ] {
        skep(&format!(
            "service create -d --name {name} {flags} site:1 \
             ls /srv append /srv/page ! cat /srv/page write /dev/stdout logged wait"
        ))?;
        let logs = || skep(&format!("service logs --raw {name}"));
        let text = wait_for("its output", logs, |text| text.contains("waits"))?;
        assert!(expected.iter().chain(&["logged"]).all(|line| text.contains(line)), "{text}");
    }
    wait_for("a note", || skep("service ps layer"), |text| text.contains("wrote outside"))?;
    assert!(!skep("service ps filled")?.contains("wrote outside"));
    let layers = || -> Result<usize> {
        let files = files_below(daemon.dir())?;
        Ok(files.iter().filter(|path| path.to_string_lossy().contains(".layer-")).count())
    };
    assert_eq!(layers()?, 1);
    skep("service rm layer")?;
    wait_for("the layer's removal", || Ok(layers().ok()), |count| *count == Some(0)).map(drop)
}

#[test]
fn a_loaded_image_is_compiled_once_before_any_task_needs_it() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let compiled_once = || {
        let metrics = http::get_unix(&daemon.socket(), "/metrics")?.body;
        Ok(metrics.contains("skep_start_duration_seconds_count{phase=\"compile\"} 1\n"))
    };
    daemon.load_uncompiled("hello-http", "web:1")?;
    wait_for("a compilation", compiled_once, |compiled| *compiled)?;
    daemon.skep(&["service", "create", "-d", "--name", "web", "web:1"])?.ok()?;
    daemon.wait_running("web", 1)?;
    assert!(compiled_once()?);
    Ok(())
}

const HELPER: &str = r#"#!/bin/sh
case $1 in
store) cat > "$0.json" ;;
erase) rm "$0.json" ;;
get) cat "$0.json" 2> /dev/null || { echo credentials not found; exit 1; } ;;
esac
"#;

#[test]
fn a_credential_helper_keeps_the_registry_password() -> Result<()> {
    let (registry, home) = (Registry::start(Access::Password)?, tempfile::tempdir()?);
    let (helper, config) =
        (home.path().join("docker-credential-test"), r#"{"credsStore": "test"}"#);
    fs::write(&helper, HELPER)?;
    fs::set_permissions(&helper, fs::Permissions::from_mode(0o755))?;
    fs::write(home.path().join("config.json"), config)?;
    let client_env = vec![
        ("PATH".to_owned(), format!("{}:{}", home.path().display(), std::env::var("PATH")?)),
        ("DOCKER_CONFIG".to_owned(), home.path().display().to_string()),
    ];
    let daemon = Daemon::start_with(Setup { client_env, ..Setup::default() })?;
    let (host, image) = (format!("127.0.0.1:{}", registry.port()), registry.image("web:1"));
    daemon.load("files", &image)?;
    daemon
        .skep_input(&["login", "-u", USER, "--password-stdin", &host], PASSWORD.as_bytes())?
        .ok()?;
    assert_eq!(fs::read_to_string(home.path().join("config.json"))?, config);
    daemon.skep(&["image", "push", &image])?.ok()?;
    daemon.skep(&["logout", &host])?.ok()?;
    let refused = daemon.skep(&["image", "push", &image])?.refused()?;
    assert!(refused.contains("it requires credentials"), "{refused}");
    Ok(())
}

#[test]
fn logout_removes_every_entry_for_a_host_and_an_empty_docker_config_means_the_default() -> Result<()>
{
    let home = tempfile::tempdir()?;
    let file = home.path().join(".docker/config.json");
    fs::create_dir(home.path().join(".docker"))?;
    let auths = r#"{"auths": {"a.test": {}, "https://a.test/v2/": {}, "b.test": {}}}"#;
    fs::write(&file, auths)?;
    let mut logout = std::process::Command::new(skep_tests::binary()?);
    logout.args(["logout", "http://a.test/"]).env("HOME", home.path()).env("DOCKER_CONFIG", "");
    assert!(logout.current_dir(home.path()).output()?.status.success());
    let left: serde_json::Value = serde_json::from_slice(&fs::read(&file)?)?;
    assert_eq!(left, serde_json::json!({"auths": {"b.test": {}}}));
    Ok(())
}

#[test]
fn a_task_whose_only_image_copy_is_damaged_fails_after_a_restart() -> Result<()> {
    let mut daemon = Daemon::start_swarm()?;
    daemon.load("hello-http", "web:1")?;
    daemon.skep(&["service", "create", "-d", "--name", "web", "web:1"])?.ok()?;
    daemon.wait_running("web", 1)?;
    daemon.kill()?;
    let wasm = fs::read(guest("hello-http")?)?;
    let blobs = files_below(&daemon.data().join("images/blobs"))?;
    let blob = blobs.iter().find(|blob| fs::read(blob).is_ok_and(|bytes| bytes == wasm));
    fs::write(blob.context("the component's blob")?, "damaged")?;
    fs::remove_dir_all(daemon.data().join("cache"))?;
    daemon.restart()?;
    let has_failed = |task: &serde_json::Value| {
        let error = task["Status"]["Err"].as_str().unwrap_or_default();
        task["Status"]["State"] == "failed" && error.contains("no manager has an undamaged copy")
    };
    wait_for("a failed task", || daemon.tasks("web"), |tasks| tasks.iter().any(has_failed))?;
    daemon.load("hello-http", "web:1")?;
    daemon.wait_running("web", 1).map(drop)
}
