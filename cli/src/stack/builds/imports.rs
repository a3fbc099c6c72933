//! Names the imports of a built component that Skep lacks, with what to use instead.

use std::collections::BTreeMap;

use skep_build::Artifact;

use crate::out;
use crate::stack::warnings;

const MESSAGING: &str =
    "use `wasmcloud:messaging` in version 0.2.0 or 0.3.0, or HTTP between services";
const SQL: &str = "use `spin:postgres`, `spin:mysql` or `spin:sqlite`";
const MODELS: &str = "call a model's server over HTTP, or use `fermyon:spin/llm`";
const GPU: &str = "a task has no GPU, so call a server that has one";
/// By the start of an import's name.
const ADVICE: [(&str, &str); 14] = [
    ("wasmcloud:nats/", MESSAGING),
    ("wasi:messaging/", MESSAGING),
    ("wasmcloud:postgres/", SQL),
    ("wasi:sql/", SQL),
    ("wasmcloud:secrets/", "give the service `secrets`, and read them with `wasi:config/store`"),
    ("wasmcloud:blobstore/", "use `wasi:blobstore`, or files in a volume"),
    ("wasmcloud:keyvalue/", "use `wasi:keyvalue`"),
    ("wasmcloud:bus/", "open a store by its name, or call a service by its name over HTTP"),
    ("wasi:keyvalue/watcher", MESSAGING),
    ("wasi:nn/", MODELS),
    ("wasi:webgpu/", GPU),
    ("wasi:graphics-context/", GPU),
    ("wasi:surface/", GPU),
    ("wasi:http/handler", "it is middleware, so put it before a handler in the compose file"),
];
/// Those of which Skep provides interfaces.
const NAMESPACES: [&str; 4] = ["fermyon", "skep", "spin", "wasi"];

/// `images` has the results of a build, by tag.
pub(super) fn warn_of_missing(images: &BTreeMap<String, Artifact>) {
    images.iter().for_each(|(tag, artifact)| warn(tag, artifact));
}

fn warn(tag: &str, artifact: &Artifact) {
    let Artifact::Component(bytes) = artifact else { return };
    let (imports, _) = skep_images::interfaces_of(bytes).unwrap_or_default();
    let mut missing = BTreeMap::<_, Vec<_>>::new();
    for (import, advice) in imports.iter().filter_map(|it| Some((it.as_str(), advice(it)?))) {
        missing.entry(advice).or_default().push(import);
    }
    for (advice, imports) in missing {
        let names = imports.join(", ");
        out::warn(warnings::missing_imports(tag, names, advice));
    }
}

/// `None` if a node may have it. The client-only build leaves its version to the deploy.
fn advice(import: &str) -> Option<&'static str> {
    #[cfg(feature = "node")]
    if skep_node::host_offers(import) {
        return None;
    }
    let (namespace, _) = import.split_once(':')?;
    match ADVICE.iter().find(|(start, _)| import.starts_with(start)) {
        Some((_, advice)) => Some(advice),
        None if NAMESPACES.contains(&namespace) || import.starts_with("wasmcloud:messaging/") => {
            cfg!(feature = "compiler")
                .then_some("use an interface and version that the manual's `Interfaces` lists")
        }
        None => Some("list another component that exports it under `x-skep.libraries`"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_import_gets_advice() {
        assert_eq!(advice("wasi:messaging/producer@0.2.0-draft"), Some(MESSAGING));
        assert_eq!(advice("wasmcloud:messaging/consumer@0.2.0"), None);
        assert!(advice("shop:prices/tax").is_some_and(|it| it.contains("another component")));
        assert_eq!(["wasi:http/types@0.2.3", "wasi_snapshot_preview1"].map(advice), [None; 2]);
    }
}
