//! The capabilities that a node advertises, and those that a service needs.

use std::collections::BTreeSet;

use anyhow::Result;
use skep_api::NodeDescription;
use skep_tests::Daemon;

#[test]
fn a_node_shows_its_capabilities_and_has_all_those_of_the_last_release() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let format = "{{json .Description.Engine.SkepCapabilities}}";
    let shown = daemon.skep(&["node", "inspect", "--format", format, "self"])?.ok()?;
    let shown: BTreeSet<String> = serde_json::from_str(&shown)?;

    let platforms = ["wasip2", "wasip2+apps", "wasip3", "wasip3+apps"].map(str::to_owned).into();
    let released = NodeDescription { level: 4, platforms, ..NodeDescription::default() };
    let lost: Vec<_> = released.capabilities().filter(|name| !shown.contains(*name)).collect();
    assert_eq!(lost, [""; 0]);

    let pretty = daemon.skep(&["node", "inspect", "--pretty", "self"])?.ok()?;
    for line in ["Capabilities:", " - routes", " - trigger:http", " - wasi:logging/logging"] {
        assert!(pretty.lines().any(|shown| shown == line), "{line} in {pretty}");
    }
    assert!(!pretty.contains("skep.capabilities"), "{pretty}");
    Ok(())
}
