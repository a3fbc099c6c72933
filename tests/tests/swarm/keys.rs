//! Keys and certificates: autolock, and CA rotation while the swarm runs.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use skep_tests::swarm::{RECOVERY, Swarm, printed_join};
use skep_tests::{Setup, wait_for, wait_for_within};

const LOCKED: &str = "Swarm is encrypted and needs to be unlocked before it can be used.";

/// The unlock key that a command printed.
fn unlock_key(output: &str) -> Result<String> {
    let key = output.split_whitespace().find(|word| word.starts_with("SWMKEY-1-"));
    Ok(key.with_context(|| format!("no key in: {output}"))?.to_owned())
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let (entry, to) = (entry?, to);
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &target)?;
        } else if entry.file_type()?.is_file() {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

#[test]
fn behaviour_153_a_locked_manager_opens_with_the_key_and_with_nothing_else() -> Result<()> {
    let mut swarm = Swarm::form(3, 1)?;
    swarm["m1"].skep_input(&["config", "create", "c", "-"], b"x")?.ok()?;
    let output = swarm["m1"].skep(&["swarm", "unlock"])?.refused()?;
    ensure!(output.contains("swarm is not locked"), "{output}");
    let key = unlock_key(&swarm["m1"].skep(&["swarm", "update", "--autolock=true"])?.ok()?)?;
    let asked = swarm["m2"].skep(&["swarm", "unlock-key", "-q"])?.ok()?;
    ensure!(asked.trim() == key, "all managers tell the same key");

    // Each manager encrypts its own keys once it learns of it; then a restart locks it.
    for name in ["m2", "m3"] {
        let mut locked = false;
        let sealed = || {
            swarm[name].kill()?;
            swarm[name].restart()?;
            let output = swarm[name].skep(&["node", "ls"])?;
            locked = output.stderr.contains(LOCKED);
            Ok(locked)
        };
        wait_for_within(RECOVERY, "the manager to be locked", sealed, |locked| *locked)?;
    }
    let output = swarm["m2"].skep(&["node", "ls"])?.refused()?;
    ensure!(output.contains("skep swarm unlock"), "the way out is told: {output}");
    let info = swarm["m2"].skep(&["info"])?.ok()?;
    ensure!(info.contains("Swarm: locked"), "{info}");
    // Two of three are locked: there is no majority, and workers work.
    let wrong = format!("SWMKEY-1-{}", "A".repeat(43));
    let output = swarm["m2"].skep_input(&["swarm", "unlock"], wrong.as_bytes())?.refused()?;
    ensure!(output.contains("swarm could not be unlocked: invalid key provided"), "{output}");
    for name in ["m2", "m3"] {
        swarm[name].skep_input(&["swarm", "unlock"], key.as_bytes())?.ok()?;
    }
    swarm.wait_settled("m2")?;
    let listed = swarm["m3"].skep(&["config", "ls", "--format", "{{.Name}}"])?.ok()?;
    ensure!(listed == "c\n", "{listed}");

    copied_directory_opens_nothing(&mut swarm, &key)?;

    // Rotate the key, then remove it. A manager killed before it applied that unlocks with either
    // key, and then catches up.
    let other = swarm["m3"].skep(&["swarm", "unlock-key", "--rotate", "-q"])?.ok()?;
    ensure!(other.trim() != key, "another key");
    swarm["m1"].skep(&["swarm", "update", "--autolock=false"])?.ok()?;
    let opened = || {
        swarm["m3"].kill()?;
        swarm["m3"].restart()?;
        let locked = swarm["m3"].skep(&["node", "ls"])?.stderr.contains(LOCKED);
        if locked {
            let unlock = |key: &str| swarm["m3"].skep_input(&["swarm", "unlock"], key.as_bytes());
            let (new, old) = (unlock(&other)?, unlock(&key)?);
            ensure!(new.code == 0 || old.code == 0, "neither key: {new:?} {old:?}");
            swarm.wait_settled("m1")?;
        }
        Ok(locked)
    };
    wait_for_within(RECOVERY, "a manager to start unlocked again", opened, |locked| !locked)?;
    swarm.wait_settled("m1")?;
    Ok(())
}

#[test]
fn a_manager_that_was_not_taken_in_yet_is_locked_all_the_same() -> Result<()> {
    let mut swarm = Swarm::form_with(1, 0, &Setup::default(), &["--autolock"])?;
    let key = swarm["m1"].skep(&["swarm", "unlock-key", "-q"])?.ok()?;
    swarm.add("m2")?;
    let (token, remote) = (swarm.token("manager", "m1")?, swarm["m1"].manager_addr());
    // That address is unreachable, so it keeps retrying.
    let nowhere = ["swarm", "join", "--token", &token, "--advertise-addr", "192.168.99.200"];
    swarm["m2"].skep(&[&nowhere[..], &[&remote]].concat())?.refused()?;
    swarm["m2"].kill()?;
    swarm["m2"].restart()?;
    let output = swarm["m2"].skep(&["swarm", "leave"])?.refused()?;
    ensure!(output.contains("Swarm is encrypted and locked."), "{output}");
    let wrong = format!("SWMKEY-1-{}", "A".repeat(43));
    let output = swarm["m2"].skep_input(&["swarm", "unlock"], wrong.as_bytes())?.refused()?;
    ensure!(output.contains("swarm could not be unlocked: invalid key provided"), "{output}");
    swarm["m2"].skep_input(&["swarm", "unlock"], key.as_bytes())?.ok()?;
    let info = || swarm["m2"].skep(&["info"])?.ok();
    wait_for("its session", info, |info| info.contains("Swarm: active")).map(drop)
}

/// A manager's directory reveals nothing on another machine, even with the swarm unreachable.
fn copied_directory_opens_nothing(swarm: &mut Swarm, key: &str) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let data = dir.path().join("data");
    swarm["m3"].kill()?;
    copy(&swarm["m3"].data(), &data)?;
    swarm["m3"].restart()?;
    swarm["m3"].skep_input(&["swarm", "unlock"], key.as_bytes())?.ok()?;
    swarm.wait_settled("m1")?;
    let thief = Setup { data: Some(data), ..Setup::default() };
    swarm.add_with("thief", thief)?;
    let names = swarm.names();
    let others: Vec<&str> = names.iter().map(String::as_str).filter(|n| *n != "thief").collect();
    swarm.network().part(&["thief"], &others)?;
    for args in [&["node", "ls"][..], &["config", "ls"], &["swarm", "unlock-key"]] {
        let output = swarm["thief"].skep(args)?.refused()?;
        ensure!(output.contains(LOCKED), "{args:?}: {output}");
    }
    swarm["thief"].kill()?;
    swarm.network().heal()
}

/// The issuers of the nodes' certificates.
fn issuers(swarm: &Swarm) -> Result<BTreeSet<String>> {
    let nodes = swarm["m1"].nodes()?;
    let issuer = |node: &skep_tests::swarm::Seen| {
        node.all["Description"]["TLSInfo"]["CertIssuerPublicKey"].to_string()
    };
    Ok(nodes.iter().map(issuer).collect())
}

#[test]
fn behaviour_155_the_authority_is_replaced_while_the_swarm_runs() -> Result<()> {
    let mut swarm = Swarm::form(3, 2)?;
    let one = |issuers: &BTreeSet<String>| issuers.len() == 1 && !issuers.contains("null");
    let old = wait_for("one authority", || issuers(&swarm), one)?;
    let (root, token) = (swarm["m1"].skep(&["swarm", "ca"])?.ok()?, swarm.token("worker", "m1")?);
    swarm["m1"].skep(&["swarm", "ca", "--rotate", "-d"])?.ok()?;
    let renewed = |issuers: &BTreeSet<String>| one(issuers) && *issuers != old;
    wait_for_within(RECOVERY, "all nodes to have new certificates", || issuers(&swarm), renewed)?;
    let asked = || swarm["m2"].skep(&["swarm", "ca"])?.ok();
    wait_for("the new authority to be the one", asked, |output| *output != root)?;
    // Its fingerprint is part of the tokens.
    let output = swarm["m1"].skep(&["swarm", "join-token", "worker"])?.ok()?;
    swarm.add("w3")?;
    let error = swarm.join_with("w3", &token, &swarm["m1"].manager_addr())?.refused()?;
    ensure!(error.contains("remote CA does not match fingerprint"), "{error}");
    let join = printed_join(&output)?;
    let join: Vec<&str> = join.iter().map(String::as_str).collect();
    swarm["w3"].skep(&join)?.ok()?;
    // After a restart they still trust each other.
    for name in ["m1", "m2", "m3", "w1", "w2"] {
        swarm[name].kill()?;
    }
    for name in ["m1", "m2", "m3", "w1", "w2"] {
        swarm[name].restart()?;
    }
    swarm.wait_settled("m2")?;
    Ok(())
}
