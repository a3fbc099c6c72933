//! Finds nodes without a compiler that no manager's own compiler serves.

use skep_api::{NodeDescription, Note};

use crate::warnings;

/// What `node ls` says about `node`, if it needs an upgrade.
pub(super) fn warning(node: &NodeDescription, managers: &[&NodeDescription]) -> Option<Note> {
    if node.engine.has_compiler() == Some(true)
        || managers.iter().any(|manager| manager.engine.compiles_for(&node.engine))
    {
        return None;
    }
    if managers.iter().any(|manager| manager.engine.keeps_compiler_for(&node.engine)) {
        return Some(warnings::kept_compiler(
            node.hostname.escape_debug(),
            node.engine.wasmtime_version().escape_debug(),
        ));
    }
    let condition =
        if node.engine.has_compiler().is_none() { " unless it has its own compiler" } else { "" };
    Some(warnings::no_compiler(
        node.hostname.escape_debug(),
        node.engine.wasmtime_version().escape_debug(),
        condition,
    ))
}

#[cfg(test)]
mod tests {
    use skep_api::NodeEngine;

    use super::*;

    fn node(engine: &str, compiles_for: &str) -> NodeDescription {
        let architectures = Vec::from_iter(compiles_for.split_terminator(','));
        let engine = NodeEngine::new(&format!("wasmtime-{engine}"), &architectures, &[]);
        NodeDescription { engine, ..NodeDescription::default() }
    }

    #[test]
    fn only_a_node_that_cannot_get_code_is_asked_to_upgrade() {
        let released = NodeDescription::default();
        let worker = node("48.0.8-2a-aarch64+lse", "");
        let current = node("48.0.8-2a-x86_64+v3", "x86_64,aarch64");
        let later = node("60.0.0-3a-x86_64", "x86_64,aarch64");
        assert_eq!(warning(&worker, &[&later, &current]), None);
        assert_eq!(warning(&released, &[&current]), None);
        assert_eq!(warning(&current, &[&later]), None);
        assert!(warning(&released, &[&later]).unwrap().contains("unless it has its own compiler"));
        let patched = node("48.0.12-2a-x86_64+v3", "x86_64,aarch64");
        for manager in [
            later,
            patched,
            node("48.0.8-2a-x86_64", "x86_64"),
            node("48.0.8-2-aarch64", "aarch64"),
        ] {
            assert!(warning(&worker, &[&manager]).unwrap().contains("new images. Upgrade it"));
        }
    }

    #[test]
    fn a_node_that_a_kept_compiler_serves_is_still_asked_to_upgrade() {
        let mut manager = node("60.0.0-3a-x86_64", "x86_64,aarch64");
        let kept = ["wasmtime-48.0.12-3ac-aarch64+lse".to_owned()];
        manager.engine = NodeEngine::new(&manager.engine.name, &["x86_64", "aarch64"], &kept);
        assert_eq!(manager.engine_labels()["skep.kept_compilers"], "wasmtime-48.0.12-3a-aarch64");
        let warning = warning(&node("48.0.12-3a-aarch64+dotprod", ""), &[&manager]).unwrap();
        assert!(warning.contains("no security fixes. Upgrade it"), "{warning}");
    }
}
