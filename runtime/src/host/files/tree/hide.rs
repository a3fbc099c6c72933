//! Narrows a task's tree to what one component of a Spin app sees.
//!
//! | hidden | the component gets |
//! |---|---|
//! | a secret, a config or a mounted file | nothing, nor the directories that only led to it |
//! | a mount in memory | an empty one of its own, within the same size limit |
//! | a volume at `/` or `/tmp` | a directory of its writable layer |
//! | another volume | an empty, read-only directory, so that data meant for the volume is not lost silently |

use std::collections::BTreeSet;

use skep_api::{Bytes, FileExposure};

use super::{Directory, MemoryFs, Mount, MountSource, Node, Tree, components};

impl Tree {
    /// The same tree without the `files` at these indices of the plan, and the `mounts` at these paths.
    pub(crate) fn without(&self, files: &BTreeSet<usize>, mounts: &BTreeSet<String>) -> Self {
        let mut tree = self.clone();
        mounts.iter().for_each(|path| tree.hide_mount(path));
        tree.root.remove_files(files);
        if !mounts.is_empty() {
            tree.create_covered_directories();
        }
        tree
    }

    fn hide_mount(&mut self, path: &str) {
        // The tree was created with this path.
        let Ok(names) = components(path) else { return };
        let Ok(directory) = self.directory(&names, path) else {
            if let Some((name, parents)) = names.split_last()
                && let Ok(parent) = self.directory(parents, path)
            {
                parent.entries.remove(*name);
            }
            return;
        };
        let Some(index) = directory.mount else { return };
        let (source, read_only) = match &self.mounts[index].source {
            MountSource::Memory(fs) => (fs.sibling(), self.mounts[index].read_only),
            _ if names.is_empty() || path == FileExposure::SCRATCH_DIR => {
                if let Ok(directory) = self.directory(&names, path) {
                    (directory.mount, directory.stays) = (None, true);
                }
                return;
            }
            _ => (MemoryFs::new(Bytes(0)), true),
        };
        self.mounts[index] =
            Mount { source: MountSource::Memory(source), read_only, is_image: false };
    }
}

impl Directory {
    fn remove_files(&mut self, hidden: &BTreeSet<usize>) {
        self.entries.retain(|_, node| match node {
            Node::File(file) => !hidden.contains(&(file.number as usize)),
            Node::Directory(inner) => {
                inner.remove_files(hidden);
                !inner.entries.is_empty() || inner.mount.is_some() || inner.stays
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use skep_storage::{DiskReserve, Space};
    use wasmtime_wasi::p2::bindings::filesystem::types::OpenFlags;

    use super::super::tests::{file, memory, show};
    use super::*;
    use crate::{PlanDir, PlanDirSource};

    #[test]
    fn hidden_files_leave_no_directory_behind() {
        let files = ["/run/secrets/key", "/app/key", "/data/key", "/etc/key", "/etc/kept"];
        let tree = Tree::new(files.map(file).into(), vec![memory("/data")], "/app").unwrap();
        let tree = tree.without(&[0, 1, 2, 3].into(), &[].into());
        for (path, found) in [
            ("/", "[app data etc] "),
            ("/run/secrets/key", "missing"),
            ("/app", "[] "),
            ("/data/key", "0:key"),
            ("/etc", "[kept] "),
        ] {
            assert_eq!(show(&tree, path), found, "{path}");
        }
    }

    #[test]
    fn a_hidden_tmpfs_has_its_own_content_and_the_same_limit() {
        let tmp = PlanDir { source: PlanDirSource::Memory(Bytes(10_000)), ..memory("/tmp") };
        let shared = Tree::new(Vec::new(), vec![tmp], "/").unwrap();
        let own = shared.without(&[].into(), &["/tmp".to_owned()].into());
        let create = |tree: &Tree| {
            let MountSource::Memory(fs) = &tree.mounts[0].source else { panic!("not in memory") };
            let flags = OpenFlags::CREATE | OpenFlags::EXCLUSIVE;
            fs.root().open(&["a".to_owned()], flags).unwrap()
        };
        assert!(!shared.has_data_in_memory());
        assert_eq!(create(&own).append(&[0; 8192]).ok(), Some(8192));
        assert!(shared.has_data_in_memory());
        assert!(create(&shared).append(&[0]).is_err());
    }

    #[test]
    fn no_path_leads_into_a_hidden_volume_or_mounted_file() {
        let host = tempfile::tempdir().unwrap();
        std::fs::write(host.path().join("file"), "").unwrap();
        let mount = |(path, name): (&str, &str)| {
            let opened = std::fs::File::open(host.path().join(name)).unwrap();
            let directory = cap_std::fs::Dir::from_std_file(opened);
            let space = Space::new(&directory, None, DiskReserve::Bytes(Bytes(0))).unwrap();
            PlanDir { source: PlanDirSource::HostDir(directory, space), ..memory(path) }
        };
        let all = [("/data", "."), ("/", "."), ("/tmp", "."), ("/etc/app.db", "file")];
        let tree = Tree::new(Vec::new(), all.map(mount).into(), "/").unwrap();
        let tree = tree.without(&[].into(), &all.map(|(path, _)| path.to_owned()).into());
        let found = ["/", "/tmp/file", "/file", "/data/file"].map(|path| show(&tree, path));
        assert_eq!(found, ["[data tmp] ", "missing", "missing", "0:file"]);
        assert!(matches!(
            tree.mounts[0],
            Mount { source: MountSource::Memory(_), read_only: true, .. }
        ));
    }
}
