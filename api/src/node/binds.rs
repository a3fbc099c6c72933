//! The host directories that a node allows tasks to bind, as [capabilities](crate::capability).
//!
//! Tenants can read a node's description, and its directories may name other tenants. Each
//! capability therefore has only the hash of a path.

use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};

use crate::{NodeDescription, capability};

const PREFIX: &str = "bind:";

impl NodeDescription {
    /// Declares all the directories that the node allows, after it has [advertised](Self::advertise).
    pub fn allow_binds(&mut self, directories: impl IntoIterator<Item = impl AsRef<Path>>) {
        self.capabilities.insert(capability::BINDS.to_owned());
        self.capabilities.extend(directories.into_iter().map(|it| name(it.as_ref())));
    }

    /// Whether the node has declared its directories, and `source` is in none of them. A template
    /// may expand to any path. On the node, a symbolic link can still lead into one.
    pub fn refuses_bind(&self, source: &str) -> bool {
        let allows_any = self.capabilities.iter().any(|it| it.starts_with(PREFIX));
        let is_allowed = |path: &Path| self.has(&name(path));
        self.has(capability::BINDS)
            && !(allows_any
                && (source.contains("{{") || Path::new(source).ancestors().any(is_allowed)))
    }
}

fn name(directory: &Path) -> String {
    let hash = Sha256::digest(PathBuf::from_iter(directory).as_os_str().as_encoded_bytes());
    let start = hash.iter().take(8).fold(0, |start, byte| (start << 8) | u64::from(*byte));
    format!("{PREFIX}{start:016x}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_refuses_only_what_is_outside_its_declared_directories() {
        let mut released = NodeDescription::default();
        released.advertise(&["wasip2"], &[], &[]);
        let (mut closed, mut open) = (released.clone(), released.clone());
        closed.allow_binds([""; 0]);
        open.allow_binds(["/srv/a,b/"]);
        assert!(open.has("bind:a22b00c7045879ca") && !format!("{open:?}").contains("srv"));
        for (source, is_refused) in [
            ("/srv/a,b", false),
            ("/srv//a,b/./app.yml", false),
            ("/srv/{{.Task.Slot}}", false),
            ("/srv/a,bc", true),
            ("/srv", true),
        ] {
            assert_eq!(open.refuses_bind(source), is_refused, "{source}");
            assert!(closed.refuses_bind(source) && !released.refuses_bind(source), "{source}");
        }
    }
}
