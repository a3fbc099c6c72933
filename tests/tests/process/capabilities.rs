//! The capabilities that a node advertises, and those that a service needs.

use std::collections::BTreeSet;

use anyhow::Result;
use skep_tests::Daemon;

#[test]
fn a_node_shows_its_capabilities() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let format = "{{json .Description.Engine.SkepCapabilities}}";
    let shown = daemon.skep(&["node", "inspect", "--format", format, "self"])?.ok()?;
    let shown: BTreeSet<String> = serde_json::from_str(&shown)?;
    assert!(shown.contains("wasip3") && shown.contains("routes"), "{shown:?}");

    let pretty = daemon.skep(&["node", "inspect", "--pretty", "self"])?.ok()?;
    for line in ["Capabilities:", " - routes", " - trigger:http", " - wasi:logging/logging"] {
        assert!(pretty.lines().any(|shown| shown == line), "{line} in {pretty}");
    }
    assert!(!pretty.contains("skep.capabilities"), "{pretty}");
    Ok(())
}
