//! Finds nodes without a compiler that no manager can compile for.
//!
//! Nodes describe themselves in two engine labels: `skep.engine`, such as
//! `wasmtime-48.0.8-2a-x86_64+v3`, and `skep.compiles_for`, a list of architectures.

use skep_api::NodeDescription;

/// The wasmtime version of Skep 0.1.0, which has neither label.
const UNLABELLED_WASMTIME: &str = "48.0.8";

/// What `node ls` says about `node`, if it cannot get compiled code.
pub(super) fn warning(node: &NodeDescription, managers: &[&NodeDescription]) -> Option<String> {
    let engine = Engine::of(node);
    let has_compiler = engine.compiles_for.is_some_and(|list| !list.is_empty());
    if has_compiler || managers.iter().any(|manager| Engine::of(manager).serves(&engine)) {
        return None;
    }
    let condition =
        if engine.compiles_for.is_none() { " unless it has its own compiler" } else { "" };
    Some(format!(
        "WARNING: no manager can compile for node {} (wasmtime {}). Its tasks keep running, but it \
         cannot start new images{condition}. Upgrade it to the managers' version of Skep, and run \
         the default build on a manager.",
        node.hostname.escape_debug(),
        engine.wasmtime.escape_debug(),
    ))
}

/// What is known of a node's engine.
struct Engine<'a> {
    wasmtime: &'a str,
    is_async: bool,
    architecture: Option<&'a str>,
    compiles_for: Option<&'a str>,
}

impl<'a> Engine<'a> {
    fn of(node: &'a NodeDescription) -> Self {
        let label = |name: &str| node.engine_labels.get(name).map(String::as_str);
        let part = |index| label("skep.engine")?.split(['-', '+']).nth(index);
        Self {
            wasmtime: part(1).unwrap_or(UNLABELLED_WASMTIME),
            is_async: part(2).is_some_and(|settings| settings.contains('a')),
            architecture: part(3),
            compiles_for: label("skep.compiles_for"),
        }
    }

    /// Whether it compiles for `worker`. What a node does not report is assumed to fit.
    fn serves(&self, worker: &Self) -> bool {
        let fits = self.compiles_for.zip(worker.architecture).is_none_or(|(list, wanted)| {
            list.split(',').any(|listed| listed == wanted) && (self.is_async || !worker.is_async)
        });
        fits && self.wasmtime == worker.wasmtime
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(engine: &str, compiles_for: &str) -> NodeDescription {
        let engine_labels = [
            ("skep.engine".to_owned(), format!("wasmtime-{engine}")),
            ("skep.compiles_for".to_owned(), compiles_for.to_owned()),
        ];
        NodeDescription { engine_labels: engine_labels.into(), ..NodeDescription::default() }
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
        for manager in
            [later, node("48.0.8-2a-x86_64", "x86_64"), node("48.0.8-2-aarch64", "aarch64")]
        {
            assert!(warning(&worker, &[&manager]).unwrap().contains("new images. Upgrade it"));
        }
    }
}
