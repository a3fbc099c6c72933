//! A copy of the manager's data directory, beside the original and in its place.

use skep_tests::Setup;

use super::*;

/// Copies the data of a stopped daemon, and gives the copy a port of its own.
fn copy(from: &Path, to: &Path) -> Result<Setup> {
    ensure!(Command::new("cp").arg("-a").arg(from).arg(to).status()?.success(), "cp failed");
    let path = to.join("skep.json");
    let mut marker: serde_json::Value = serde_json::from_slice(&fs::read(&path)?)?;
    let address = format!("127.0.0.1:{}", free_port()?);
    for field in ["listen_addr", "advertise_addr"] {
        marker[field] = address.as_str().into();
    }
    fs::write(path, marker.to_string())?;
    Ok(Setup { data: Some(to.to_owned()), ..Setup::default() })
}

#[test]
fn a_copy_of_the_manager_writes_to_its_set_only_in_its_place() -> Result<()> {
    let mut original = Daemon::start_swarm()?;
    let vault = Vault::new(&original)?;
    let set = |daemon: &Daemon, value: &str| {
        let line = format!("store set a/default owner {value}");
        wait_for("the store", || skep(daemon, &line), |done| done.code == 0)
    };
    let saved = |daemon: &Daemon| -> Result<String> {
        skep(daemon, "backup now")?.ok()?;
        skep(daemon, &format!("restore store a/default -f -o saved.db {}", vault.key()))?.ok()?;
        Ok(String::from_utf8_lossy(&fs::read(daemon.dir().join("saved.db"))?).into_owned())
    };
    skep(&original, &vault.enable())?.ok()?;
    skep(&original, "store create a/default")?.ok()?;
    skep(&original, "backup now")?.ok()?;
    original.stop()?;
    let setup = copy(&original.data(), Path::new(&vault.path("clone")))?;
    original.restart()?;
    set(&original, "plum")?;

    let mut clone = Daemon::start_with(setup)?;
    set(&clone, "quince")?;
    let refusal = "another copy of this swarm writes";
    wait_for("the refusal", || skep(&clone, "backup status"), |it| it.stderr.contains(refusal))?;
    assert!(saved(&original)?.contains("plum"));
    let status = skep(&original, "backup status")?;
    assert!(status.code == 0 && status.stderr.contains("a copy of this swarm"), "{status:?}");

    // The refusal outlasts the original, and a new set ends it.
    original.stop()?;
    clone.stop()?;
    clone.restart()?;
    wait_for("the refusal", || skep(&clone, "backup status"), |it| it.stderr.contains(refusal))?;
    assert!(skep(&clone, &vault.enable())?.stderr.contains("another swarm keeps set"));
    assert!(saved(&clone)?.contains("quince"));

    let moved = Daemon::start_with(copy(&original.data(), Path::new(&vault.path("moved")))?)?;
    set(&moved, "damson")?;
    assert!(saved(&moved)?.contains("damson"));
    let status = skep(&moved, "backup status")?;
    assert!(status.code == 0 && status.stderr.is_empty(), "{status:?}");
    Ok(())
}
