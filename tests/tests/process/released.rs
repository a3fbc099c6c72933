//! The data directories and backups that released binaries wrote (`tests/golden/write-release.sh`).

mod migrated;

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use skep_tests::{Daemon, Receiver, Setup, Visitor, binary, free_port, http, repository, wait_for};
use tempfile::TempDir;

use crate::pages::write_files;
use crate::problems::hmac;
use crate::source_apps::shell;

/// Release 0.1.0.
const FIRST: &str = "9f6a239";
/// Release 0.2.0, which added records, stores and tenants.
const SECOND: &str = "a78b6a10";
/// Release 0.3.0, which added replicated stores and continuous backups.
const THIRD: &str = "609ef7a0";
/// Release 0.4.0, which added interpreted apps and their editor.
const FOURTH: &str = "89de8261";
/// Release 0.5.0, which added revisions, pins, webhooks, saves, and incremental backups with branches.
const FIFTH: &str = "d984dade";
/// Release 0.6.0, which added blobs, composition, loans, external servers, moves and standalone tasks.
const SIXTH: &str = "0208b475";
/// Release 0.7.0, the last that kept typed values inside names, labels and texts.
const SEVENTH: &str = "c2285ece";
/// Release 0.8.0, the first with today's protocol.
const EIGHTH: &str = "bd7a9ce2";
/// The ports on the machine at which the loans and external services of those three expect their server.
const SERVER_PORTS: [u16; 3] = [19677, 19777, 19877];

/// Checks a daemon against the unpacked files of a release.
type Check = fn(&Daemon, &Path) -> Result<()>;

/// Each interpreted service with its file, and a source that responds with `built`.
const APPS: [(&str, &str, &str); 2] = [
    ("python", "app.py", "def app(_, start):\n    start('200 OK', [])\n    return [b'built']\n"),
    ("javascript", "app.js", "export default { fetch: () => new Response('built') };\n"),
];

#[test]
fn the_first_releases_data_directory_opens_whole() -> Result<()> {
    migrated::check_cache(FIRST)?;
    let files = unpack(FIRST)?;
    let daemon = open(files.path())?;
    migrated::check_unchanged(FIRST, &daemon, files.path())?;
    check(&daemon, files.path())
}

#[test]
fn the_first_releases_backup_is_restored_whole() -> Result<()> {
    let files = unpack(FIRST)?;
    check(&restore(files.path())?, files.path())
}

#[test]
fn the_second_releases_data_directory_opens_whole() -> Result<()> {
    migrated::check_cache(SECOND)?;
    let files = unpack(SECOND)?;
    let daemon = open(files.path())?;
    migrated::check_unchanged(SECOND, &daemon, files.path())?;
    check(&daemon, files.path())?;
    check_records(&daemon, files.path())?;
    check_store(&daemon, "notes", "19379")?;
    check_store(&daemon, "bea_notes", "19380")
}

#[test]
fn the_second_releases_backup_and_store_export_are_restored_whole() -> Result<()> {
    check_backup_and_export(&unpack(SECOND)?)
}

#[test]
fn the_third_releases_backups_target_and_three_data_directories_open_whole() -> Result<()> {
    check_three_nodes(THIRD, check_third_release, |_, _| Ok(()))
}

#[test]
fn the_fourth_releases_data_opens_whole_with_its_interpreted_apps_and_edits() -> Result<()> {
    check_three_nodes(FOURTH, check_fourth_release, |_, _| Ok(()))
}

#[test]
fn the_fifth_releases_revisions_saves_pin_webhook_and_branch_open_whole() -> Result<()> {
    check_three_nodes(FIFTH, check_fifth_release, |manager, files| {
        check_pin(manager)?;
        check_webhook(manager, files, 19576)?;
        check_branch(manager, files)
    })
}

#[test]
fn the_sixth_releases_blobs_parts_loan_external_server_move_and_tasks_open_whole() -> Result<()> {
    check_three_nodes(SIXTH, check_sixth_release, |manager, files| {
        let port = publish_for_tenant(manager, "cyril", "cyril_caller")?;
        // That release lent its key without `allow`.
        let lent = || http::get(port, "/get/api/lent");
        wait_for("the refusal", lent, |it| it.body.starts_with("403"))?;
        manager.skep(&["invite", "update", "--upstream", "name=api,allow=/lent", "class"])?.ok()?;
        check_sixth_manager(manager, files, [19676, SERVER_PORTS[0], port])
    })
}

#[test]
fn the_seventh_releases_host_address_delay_labels_and_provisioner_open_whole() -> Result<()> {
    let check = |daemon: &Daemon, files: &Path| {
        check_sixth_release(daemon, files)?;
        migrated::check_fields(SEVENTH, daemon, files)
    };
    check_three_nodes(SEVENTH, check, |manager, files| {
        let port = publish_for_tenant(manager, "cyril", "cyril_caller")?;
        check_sixth_manager(manager, files, [19776, SERVER_PORTS[1], port])
    })
}

#[test]
fn the_eighth_releases_data_opens_whole() -> Result<()> {
    let check = |daemon: &Daemon, files: &Path| {
        check_sixth_release(daemon, files)?;
        migrated::check_fields(EIGHTH, daemon, files)
    };
    check_three_nodes(EIGHTH, check, |manager, files| {
        let port = publish_for_tenant(manager, "cyril", "cyril_caller")?;
        check_sixth_manager(manager, files, [19876, SERVER_PORTS[2], port])
    })
}

#[test]
#[ignore = "needs the released binary: cargo xtask soak upgrade"]
fn a_releases_real_interpreters_run_and_take_edits_after_an_upgrade() -> Result<()> {
    let old = std::env::var_os("SKEP_OLD_BIN").context("SKEP_OLD_BIN is not set")?;
    for (service, file, source) in APPS {
        let setup = Setup { binary: Some(old.clone().into()), ..Setup::default() };
        let mut daemon = Daemon::start_with(setup)?;
        daemon.init_swarm()?;
        write_files(&daemon.dir().join("app"), &[(file.to_owned(), source.to_owned())])?;
        let create = format!("skep build -t app:1 app; skep service create --name {service} app:1");
        shell(&daemon, &create)?;
        let port = publish(&daemon, service)?;
        let expect = |text| wait_for(text, || http::get(port, "/"), |page| page.body == text);
        save(&daemon, service, file, &source.replace("built", "saved"))?;
        expect("saved")?;
        ensure!(daemon.stop()? == 0, "the release did not stop cleanly");
        daemon.set_binary(binary()?);
        daemon.restart()?;
        expect("saved")?;
        save(&daemon, service, file, &source.replace("built", "again"))?;
        expect("again")?;
    }
    Ok(())
}

fn publish(daemon: &Daemon, service: &str) -> Result<u16> {
    let port = free_port()?;
    daemon.skep(&["service", "update", &format!("--publish-add={port}:80"), service])?.ok()?;
    Ok(port)
}

fn publish_for_tenant(daemon: &Daemon, tenant: &str, service: &str) -> Result<u16> {
    let port = free_port()?;
    daemon.skep(&["tenant", "update", &format!("--ports={port}-{port}"), tenant])?.ok()?;
    daemon
        .skep(&["service", "update", "-d", &format!("--publish-add={port}:80"), service])?
        .ok()?;
    Ok(port)
}

/// Opens a service in the web UI's editor.
fn sources(daemon: &Daemon, service: &str) -> Result<(Visitor, Value)> {
    let user = Visitor::enter(&daemon.skep(&["ui"])?.ok()?)?;
    let sources = user.ask("GET", &format!("/api/sources?service={service}"), "")?;
    ensure!(sources.status == 200, "{sources:?}");
    Ok((user, sources.json()?))
}

fn save(daemon: &Daemon, service: &str, file: &str, text: &str) -> Result<()> {
    let (user, sources) = sources(daemon, service)?;
    let edit = json!({ "service": service, "base": sources["image"], "files": { file: text } });
    let saved = user.ask("POST", "/api/sources", &edit.to_string())?;
    ensure!(saved.status == 200, "{saved:?}");
    Ok(())
}

/// One test for all, because the three nodes keep their addresses, and a restore is refused while
/// they run. `check` also applies to a rebuilt swarm.
fn check_three_nodes(commit: &str, check: Check, check_manager: Check) -> Result<()> {
    migrated::check_cache(commit)?;
    let files = unpack(commit)?;
    check_backup_and_export(&files)?;
    let files = files.path();
    check(&rebuild(files)?, files)?;

    let start = |directory: &str, name: &str, host: u8| {
        let data = Some(files.join(directory));
        let mut args = vec![format!("--node-name={name}")];
        args.extend(SERVER_PORTS.map(|port| format!("--allow-host-port={port}")));
        let ingress = Some([127, 0, 0, host].into());
        Daemon::start_with(Setup { data, args, ingress, ..Setup::default() })
    };
    let manager = start("data", "released", 1)?;
    let _members = [start("data2", "member2", 2)?, start("data3", "member3", 3)?];
    let copies =
        || manager.skep(&["store", "ls", "-f", "name=ledger", "--format={{.Copies}}"])?.ok();
    wait_for("all copies", copies, |copies| copies == "3/3\n")?;
    migrated::check_unchanged(commit, &manager, files)?;
    check(&manager, files)?;
    continue_backups(&manager, files)?;
    check_manager(&manager, files)?;
    check_history(&manager, files)
}

fn continue_backups(manager: &Daemon, files: &Path) -> Result<()> {
    let [target, key] = ["target", "target.key"].map(|name| files.join(name).display().to_string());
    let recipient = skep_backup::SecretKey::parse(&fs::read_to_string(&key)?)?.public().to_string();
    let enable = ["backup", "enable", &target, "--recipient", &recipient, "--retention", "3650d"];
    let enabled = manager.skep(&enable)?;
    ensure!(enabled.code == 0 && !enabled.stderr.contains("new set"), "{enabled:?}");
    Ok(())
}

/// The upgraded nodes continue the release's backups in its set, without a new branch.
fn check_history(manager: &Daemon, files: &Path) -> Result<()> {
    let key = files.join("target.key").display().to_string();
    fs::write(manager.data().join("worker/volumes/files/_data/later"), "a later file")?;
    manager.skep(&["backup", "now"])?.ok()?;
    manager.skep(&["backup", "verify", "--key-file", &key])?.ok()?;
    manager.skep(&["backup", "status"])?.ok()?;
    let times = manager.skep(&["backup", "ls", "files", "--format={{.From}}"])?.ok()?;
    for (time, is_later) in [(times.lines().next(), true), (times.lines().last(), false)] {
        let time = time.context("a backup")?;
        let export = ["backup", "export-volume", "files", "--key-file", &key, "--to", time];
        let archive = manager.skep(&export)?.ok()?;
        assert!(archive.contains("the file") && archive.contains("a later file") == is_later);
    }
    Ok(())
}

fn check_third_release(daemon: &Daemon, files: &Path) -> Result<()> {
    check(daemon, files)?;
    check_records(daemon, files)?;
    check_store(daemon, "notes", "19379")?;
    check_store(daemon, "bea_notes", "19380")?;
    let note = daemon.data().join("worker/volumes/files/_data/note");
    assert_eq!(fs::read_to_string(note)?, "the file");
    let value = || daemon.skep(&["store", "get", "ledger/default", "key"])?.ok();
    wait_for("the replicated store", value, |value| value.trim() == "replicated")?;
    let sql = "INSERT INTO t VALUES (4); SELECT sum(n) FROM t";
    let sum = daemon.skep(&["store", "sql", "ledger/default", sql])?.ok()?;
    assert_eq!(sum.lines().last(), Some("7"));
    Ok(())
}

/// A stand-in for the interpreters serves the files of their images.
fn check_fourth_release(daemon: &Daemon, files: &Path) -> Result<()> {
    check_third_release(daemon, files)?;
    APPS.iter().try_for_each(|(service, file, _)| {
        let port = publish(daemon, service)?;
        let path = format!("/file/app/{file}");
        wait_for("the saved edit", || http::get(port, &path), |it| it.body.contains("saved"))?;
        assert_eq!(sources(daemon, service)?.1["kind"], *service);
        save(daemon, service, file, "again")?;
        wait_for("a new edit", || http::get(port, &path), |it| it.body == "again")?;
        daemon.skep(&["service", "rollback", "-d", service])?.ok()?;
        wait_for("the rollback", || http::get(port, &path), |it| it.body.contains("saved"))
            .map(drop)
    })
}

fn check_fifth_release(daemon: &Daemon, files: &Path) -> Result<()> {
    check_fourth_release(daemon, files)?;
    assert_eq!(album(daemon)?, b"later\n");
    check_revisions(daemon)?;
    check_saves(daemon, files)
}

fn check_sixth_release(daemon: &Daemon, files: &Path) -> Result<()> {
    check_fifth_release(daemon, files)?;
    check_composed_blobs(daemon)?;
    let usage = daemon.skep(&["invite", "usage", "class"])?.ok()?;
    ensure!(usage.ends_with(" 1/5\n"), "{usage}");
    Ok(())
}

/// The ports are those of the webhook, of the server, and of the visitor's service that calls it.
fn check_sixth_manager(manager: &Daemon, files: &Path, ports: [u16; 3]) -> Result<()> {
    let [webhook_port, server_port, caller_port] = ports;
    check_pin(manager)?;
    check_webhook(manager, files, webhook_port)?;
    check_branch(manager, files)?;
    check_standalone_tasks(manager)?;
    let server = Receiver::default();
    server.listen(TcpListener::bind(("127.0.0.1", server_port))?);
    check_loan(manager, &server, caller_port)?;
    check_move_and_external_server(manager, &server, server_port)
}

/// The handler has its blob, and the middleware still refuses a write without the token.
fn check_composed_blobs(daemon: &Daemon) -> Result<()> {
    let port = publish(daemon, "media_web")?;
    wait_for("the blob", || http::get(port, "/get?note"), |it| it.body == "the blob")?;
    assert_eq!(http::send(port, "POST", "/put?note", &[], b"other")?.status, 401);
    let service = daemon.skep(&["service", "inspect", "media_web"])?.ok()?;
    ensure!(service.contains(r#""io.skep.part.middleware.1": "auth:1@sha256:"#), "{service}");
    Ok(())
}

fn check_standalone_tasks(manager: &Daemon) -> Result<()> {
    manager.wait_running("alone", 1)?;
    manager.wait_running("stopped", 0)?;
    manager.skep(&["start", "stopped"])?.ok()?;
    manager.wait_running("stopped", 1).map(drop)
}

/// The server gets the lent key, and the visitor's count continues.
fn check_loan(manager: &Daemon, server: &Receiver, port: u16) -> Result<()> {
    wait_for("the upstream", || http::get(port, "/get/api/lent"), |it| it.body.starts_with("200"))?;
    assert_eq!(server.requests("/lent")[0].headers["authorization"], "Bearer the-lent-key");
    let usage = || manager.skep(&["invite", "usage", "class"])?.ok();
    wait_for("the second request", usage, |usage| usage.ends_with(" 2/5\n")).map(drop)
}

/// A new task follows the moved data instead of the old copy, and reaches the external server.
fn check_move_and_external_server(
    manager: &Daemon,
    server: &Receiver,
    server_port: u16,
) -> Result<()> {
    let volumes = manager.skep(&["volume", "ls", "--all"])?.ok()?;
    ensure!(volumes.contains("old copy; the data is on member2"), "{volumes}");
    manager.skep(&["node", "update", "--availability=active", "member2"])?.ok()?;
    manager.skep(&["service", "update", "--force", "--update-monitor=1ms", "caller"])?.ok()?;
    let port = publish(manager, "caller")?;
    wait_for("the file", || http::get(port, "/read/data/note"), |it| it.body == "after the move")?;
    let path = format!("/get/server:{server_port}/external");
    wait_for("the external server", || http::get(port, &path), |it| it.body.starts_with("200"))?;
    ensure!(!server.requests("/external").is_empty());
    Ok(())
}

fn check_revisions(daemon: &Daemon) -> Result<()> {
    let messages = daemon.skep(&["stack", "history", "shop", "--format={{.Message}}"])?.ok()?;
    assert_eq!(messages, "second\nfirst\n");
    daemon.skep(&["stack", "rollback", "-d", "shop"])?.ok()?;
    let format = "--format={{.Spec.TaskTemplate.ContainerSpec.Env}}";
    assert_eq!(daemon.skep(&["service", "inspect", format, "shop_web"])?.ok()?, "[TASK=first]\n");
    Ok(())
}

/// The visitor signs in, and reads the file of each version.
fn check_saves(daemon: &Daemon, files: &Path) -> Result<()> {
    let token = fs::read_to_string(files.join("visitor.token"))?;
    let url = daemon.skep(&["ui"])?.ok()?;
    let address = url.split_once('#').context("an address")?.0;
    let visitor = Visitor::enter(&format!("{address}#{token}"))?;
    let listed = visitor.ask("GET", "/api/sources/versions?service=cyril_web", "")?.json()?;
    let mut texts = Vec::new();
    for version in listed["versions"].as_array().with_context(|| listed.to_string())? {
        let image = version["image"].as_str().context("an image")?;
        let path = format!("/api/sources?service=cyril_web&image={image}");
        texts.push(visitor.ask("GET", &path, "")?.json()?["files"][0]["text"].take());
    }
    assert_eq!(texts, ["two", "one", "starter"]);
    Ok(())
}

/// An update passes the pinned node by.
fn check_pin(manager: &Daemon) -> Result<()> {
    let format = "--format={{.Service}} {{.Target}} {{.Held}}";
    let target = || manager.skep(&["node", "targets", format, "released"])?.ok();
    manager.skep(&["service", "update", "-d", "--env-add=TASK=third", "shop_device"])?.ok()?;
    let (pinned, newest) =
        (target()?, manager.skep(&["stack", "history", "--format={{.ID}}", "shop"])?.ok()?);
    let newest = newest.lines().next().context("a revision")?;
    ensure!(pinned.ends_with(" pinned\n") && !pinned.contains(newest), "{pinned}");
    manager.skep(&["node", "unpin", "released"])?.ok()?;
    wait_for("the update", target, |target| target.contains(newest)).map(drop)
}

/// The webhook keeps its address and its signing key.
fn check_webhook(manager: &Daemon, files: &Path, port: u16) -> Result<()> {
    let receiver = Receiver::default();
    receiver.listen(TcpListener::bind(("127.19.0.9", port))?);
    manager.skep(&["webhook", "test", "pager"])?.ok()?;
    let signed = receiver.requests("/hook").pop().context("a request")?;
    let key = fs::read_to_string(files.join("webhook.key"))?;
    let key = BASE64_STANDARD.decode(key.trim().trim_start_matches("whsec_"))?;
    let (id, timestamp) = (&signed.headers["webhook-id"], &signed.headers["webhook-timestamp"]);
    let signature = hmac(&key, &format!("{id}.{timestamp}.{}", signed.body));
    assert_eq!(signed.headers["webhook-signature"], format!("v1,{signature}"));
    Ok(())
}

/// The branch is still open, and the command that it names restores the incremental snapshot.
fn check_branch(manager: &Daemon, files: &Path) -> Result<()> {
    let status = manager.skep(&["backup", "status"])?;
    ensure!(status.code == 1 && status.stdout.contains("Branched"), "{status:?}");
    let command = status.stderr.split('`').find_map(|it| it.strip_prefix("skep restore "));
    let key = files.join("target.key").display().to_string();
    let mut restore = vec!["restore"];
    restore.extend(command.context("a command")?.split(' '));
    restore.extend(["--force", "--key-file", &key]);
    manager.skep(&restore)?.ok()?;
    let digest = skep_api::Digest::of(&album(manager)?).hex();
    assert_eq!(fs::read_to_string(files.join("album.sha256"))?, format!("{digest}  -\n"));
    Ok(())
}

fn album(daemon: &Daemon) -> Result<Vec<u8>> {
    Ok(fs::read(daemon.data().join("worker/volumes/shop_photos/_data/album"))?)
}

fn check_backup_and_export(files: &TempDir) -> Result<()> {
    let daemon = restore(files.path())?;
    check(&daemon, files.path())?;
    check_records(&daemon, files.path())?;
    let export = files.path().join("export.db");
    let import = ["store", "import", "--force", "service:notes/default", &export.to_string_lossy()];
    daemon.skep(&import)?.ok()?;
    check_store(&daemon, "notes", "19379")
}

fn unpack(commit: &str) -> Result<TempDir> {
    let dir = tempfile::tempdir()?;
    let mut tar = Command::new("tar");
    tar.arg("-xmzf").arg(repository().join(format!("tests/golden/release-{commit}.tar.gz")));
    ensure!(tar.current_dir(dir.path()).status()?.success(), "tar failed");
    Ok(dir)
}

fn open(files: &Path) -> Result<Daemon> {
    let data = files.join("data");
    let mut marker: Value = serde_json::from_slice(&fs::read(data.join("skep.json"))?)?;
    marker["listen_addr"] = json!(format!("127.0.0.1:{}", free_port()?));
    fs::write(data.join("skep.json"), marker.to_string())?;
    let daemon = Daemon::start_with(Setup { data: Some(data), ..Setup::default() })?;
    assert_eq!(daemon.skep(&["volume", "ls", "-q"])?.ok()?, "files\n");
    Ok(daemon)
}

fn restore(files: &Path) -> Result<Daemon> {
    let daemon = Daemon::start()?;
    let backup = files.join("backup");
    let backup = backup.to_string_lossy();
    let own = format!("127.0.0.1:{}", free_port()?);
    let init =
        ["swarm", "init", "--restore", &backup, "--advertise-addr", &own, "--listen-addr", &own];
    let init = [&init[..], &["--keep-credentials"]].concat();
    daemon.skep_input(&init, &fs::read(files.join("backup.key"))?)?.ok()?;
    // A state file has no volumes, so the service waits for its own.
    let problems = || daemon.skep(&["problems", "--format={{.Kind}} {{.Object}}"])?.ok();
    wait_for("the missing volume", problems, |it| it.contains("volume-missing files"))?;
    daemon.skep(&["volume", "abandon", "files"])?.ok()?;
    Ok(daemon)
}

fn rebuild(files: &Path) -> Result<Daemon> {
    let daemon = Daemon::start()?;
    let [target, key] = ["target", "target.key"].map(|name| files.join(name).display().to_string());
    let own = format!("127.0.0.1:{}", free_port()?);
    let addresses = ["--advertise-addr", &own, "--listen-addr", &own];
    let mut restore =
        [&["backup", "restore", &target, "--key-file", &key, "--keep-credentials"][..], &addresses]
            .concat();
    // Only a time selects the later side of a branch.
    let time = fs::read_to_string(files.join("target.time")).ok();
    restore.extend(time.iter().flat_map(|time| ["--to", time.trim()]));
    daemon.skep(&restore)?.ok()?;
    Ok(daemon)
}

/// The tenant keeps its token, its quota and the host that the swarm's settings gave it.
fn check_records(daemon: &Daemon, files: &Path) -> Result<()> {
    let token = fs::read_to_string(files.join("tenant.token"))?;
    let as_tenant =
        |args: &[&str]| daemon.run(daemon.client().env("SKEP_TOKEN", token.trim()).args(args));
    assert_eq!(as_tenant(&["service", "ls", "--format={{.Name}}"])?.ok()?, "bea_notes\n");
    let tenant = as_tenant(&["tenant", "inspect", "--pretty", "bea"])?.ok()?;
    ensure!(tenant.contains("bea.example.test"), "{tenant}");
    let scaled = as_tenant(&["service", "scale", "-d", "bea_notes=4"])?;
    ensure!(scaled.code != 0 && scaled.stderr.contains("quota"), "{scaled:?}");
    Ok(())
}

/// The service's store holds the key and the row that were written with `mark`.
fn check_store(daemon: &Daemon, service: &str, mark: &str) -> Result<()> {
    let port = match service.split_once('_') {
        Some((tenant, _)) => publish_for_tenant(daemon, tenant, service)?,
        None => publish(daemon, service)?,
    };
    let value = || http::get(port, "/default/get/key");
    wait_for("the stored value", value, |seen| seen.body == format!("value-{mark}"))?;
    let rows = http::get(port, "/default/sql/SELECT+n+FROM+t")?;
    ensure!(rows.status == 200 && rows.body.contains(mark), "{rows:?}");
    Ok(())
}

fn check_lists(daemon: &Daemon, files: &Path) -> Result<()> {
    for list in ["services", "configs", "secrets", "networks"] {
        let before: Value = serde_json::from_slice(&fs::read(files.join(format!("{list}.json")))?)?;
        let now = http::get_unix(&daemon.socket(), &format!("/{list}"))?.json()?;
        ensure!(contains(&now, &before), "{list} were {before:#} and are {now:#}");
    }
    Ok(())
}

fn check(daemon: &Daemon, files: &Path) -> Result<()> {
    check_lists(daemon, files)?;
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
