//! The layout of a task's files: read-only files, their parent directories, and the mounts.

mod hide;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::SystemTime;

use skep_api::{Device, SCRATCH_DEFAULT};
use skep_runtime_base::MemoryBudget;
use skep_storage::Space;
use wasmtime_wasi::filesystem::{Dir, FsPerms, OpenMode};
use wasmtime_wasi::p2::bindings::filesystem::types::DescriptorType;

use super::memory::MemoryFs;
use super::mounted_file::MountedFile;
use super::open_files::FileQuota;
use super::overlay::{Cover, Overlay};
use super::port::Port;
use super::writable::WritableLayer;
use crate::{FileData, ImageFiles, Network, PlanDir, PlanDirSource, PlanFile, StartError};

/// A task's tree. It is immutable; only the contents of its mounts change.
#[derive(Clone)]
pub(crate) struct Tree {
    root: Directory,
    mounts: Vec<Mount>,
    started: SystemTime,
    open_files: Arc<FileQuota>,
    /// Keeps the mounted files of the image on disk.
    _image: Option<ImageFiles>,
    layer: Option<Arc<WritableLayer>>,
}

/// A read-only file, a serial port, or a file of the host.
pub(crate) struct VirtualFile {
    pub(crate) data: FileData,
    pub(crate) mode: u32,
    /// Its number, unique in the tree.
    pub(crate) number: u64,
    pub(super) port: Option<Port>,
    pub(super) mounted: Option<MountedFile>,
}

impl VirtualFile {
    fn new(data: FileData, mode: u32, number: u64) -> Self {
        Self { data, mode, number, port: None, mounted: None }
    }

    pub(super) const fn kind(&self) -> DescriptorType {
        match self.port {
            Some(_) => DescriptorType::CharacterDevice,
            None => DescriptorType::RegularFile,
        }
    }
}

/// A mounted directory, which virtual files may cover.
#[derive(Clone)]
pub(crate) struct Mount {
    pub(crate) source: MountSource,
    pub(crate) read_only: bool,
    /// Unlike a read-only volume, an image has no writer elsewhere.
    pub(super) is_image: bool,
}

/// The source of a mount.
#[derive(Clone)]
pub(crate) enum MountSource {
    Host(Dir, Arc<Space>),
    Memory(Arc<MemoryFs>),
    /// Its mount is read-only, because only the task itself writes there.
    Overlay(Arc<Overlay>),
}

/// A virtual directory. A mount at its path is visible beneath it.
#[derive(Clone, Default)]
pub(crate) struct Directory {
    pub(crate) entries: BTreeMap<String, Node>,
    mount: Option<usize>,
    /// Whether it exists even if it is empty, as the working directory does.
    stays: bool,
}

#[derive(Clone)]
pub(crate) enum Node {
    Directory(Directory),
    File(Arc<VirtualFile>),
}

/// A path within a mount.
pub(crate) struct MountPath {
    pub(crate) mount: usize,
    pub(crate) path: Vec<String>,
}

/// The result of a lookup.
pub(crate) enum Found<'a> {
    /// The path does not exist and cannot be created.
    Missing,
    /// A parent in the path is a file.
    NotDirectory,
    File(&'a Arc<VirtualFile>),
    /// A virtual directory, and the path in the mount beneath it.
    Directory(&'a Directory, Option<MountPath>),
    /// A path in a mount that nothing virtual covers.
    MountPath(MountPath),
}

impl Tree {
    /// The tree for a plan. The working directory always exists.
    pub(crate) fn new(
        files: Vec<PlanFile>,
        dirs: Vec<PlanDir>,
        cwd: &str,
    ) -> Result<Self, StartError> {
        let mut tree = Self {
            root: Directory::default(),
            mounts: Vec::new(),
            started: SystemTime::now(),
            open_files: Arc::default(),
            _image: None,
            layer: None,
        };
        tree.directory(&components(cwd)?, cwd)?.stays = true;
        for dir in dirs {
            let path = dir.path.clone();
            if let PlanDirSource::HostDir(_, space) = &dir.source
                && space.is_file
            {
                let mounted = Some(MountedFile { space: space.clone(), read_only: dir.read_only });
                // The host has its content, mode and identity.
                let empty = VirtualFile::new(FileData::Public(Arc::default()), 0, u64::MAX);
                tree.insert(path, VirtualFile { mounted, ..empty })?;
                continue;
            }
            let number = tree.mounts.len();
            tree.mounts.push(Mount::new(dir));
            let mount = &mut tree.directory(&components(&path)?, &path)?.mount;
            if mount.replace(number).is_some() {
                return Err(StartError::Conflict(path));
            }
        }
        for (number, file) in files.into_iter().enumerate() {
            let PlanFile { path, mode, data } = file;
            tree.insert(path, VirtualFile::new(data, mode, number as u64))?;
        }
        tree.create_covered_directories();
        Ok(tree)
    }

    /// Adds the files of the task's serial ports, which its network leads to.
    pub(crate) fn add_ports(
        &mut self,
        devices: &[Device],
        network: &Arc<dyn Network>,
    ) -> Result<(), StartError> {
        for (index, device) in devices.iter().enumerate().filter(|(_, it)| it.unit().is_none()) {
            let file = VirtualFile {
                data: FileData::Public(Arc::default()),
                mode: 0o666,
                // The plan's files count from zero.
                number: u64::MAX - index as u64,
                port: Some(Port::new(index, device, network.clone())),
                mounted: None,
            };
            self.insert(device.target.clone(), file)?;
        }
        if !devices.is_empty() {
            self.create_covered_directories();
        }
        Ok(())
    }

    fn insert(&mut self, path: String, file: VirtualFile) -> Result<(), StartError> {
        let names = components(&path)?;
        let Some((name, parents)) = names.split_last() else {
            return Err(StartError::Conflict(path));
        };
        match self.directory(parents, &path)?.entries.entry((*name).to_owned()) {
            Entry::Occupied(_) => Err(StartError::Conflict(path)),
            Entry::Vacant(entry) => {
                entry.insert(Node::File(Arc::new(file)));
                Ok(())
            }
        }
    }

    /// Lets the task write over the image's files that are added from now on.
    pub(crate) fn set_layer(&mut self, layer: Option<Arc<WritableLayer>>) {
        self.layer = layer;
    }

    /// Lets the task write over the image's directory that is mounted at the top-level `name`.
    pub(crate) fn overlay_mount(&mut self, name: &str) {
        if let Some(layer) = &self.layer
            && let Some(Node::Directory(directory)) = self.root.entries.get(name)
            && let Some(mount) = directory.mount
        {
            let path = format!("/{name}");
            self.mounts[mount] = directory.overlay(layer, ("", path), Some(&self.mounts[mount]));
        }
    }

    /// The same tree, with the same mounts and quota, on top of an image's files and with its own
    /// changes to them. Like any mount, one at `/` hides what the image has there. `component` is
    /// the one of an app that sees this tree, or empty.
    pub(crate) fn with_image_files(mut self, component: &str, files: Option<&ImageFiles>) -> Self {
        let lower = files.map(|files| &files.mount);
        let at = (component, String::new());
        let overlay = self.layer.as_ref().map(|layer| self.root.overlay(layer, at, lower));
        if let Some(mount) = overlay.or_else(|| lower.cloned())
            && self.root.mount.is_none_or(|mount| self.mounts[mount].is_image)
        {
            self.root.mount = Some(self.mounts.len());
            self.mounts.push(mount);
            self._image = files.cloned();
        }
        self
    }

    /// Gives each virtual directory inside a mount a real one, so that the task can write next to
    /// a config, a secret or a nested mount, and in its working directory.
    fn create_covered_directories(&self) {
        let mut pending = vec![Vec::new()];
        while let Some(path) = pending.pop() {
            let Found::Directory(directory, below) = self.find(&path) else { continue };
            if let Some(place) = below {
                self.mounts[place.mount].create_directory(&place.path);
            }
            for name in directory.entries.keys() {
                pending.push([path.as_slice(), std::slice::from_ref(name)].concat());
            }
        }
    }

    /// Counts tmpfs content and stream buffers against the node's memory.
    pub(crate) fn charge_to(&self, memory: &Arc<MemoryBudget>) {
        self.open_files.charge_to(memory);
        for mount in &self.mounts {
            if let MountSource::Memory(tmpfs) = &mount.source {
                tmpfs.charge_to(memory);
            }
        }
    }

    /// The mounts.
    pub(crate) fn mounts(&self) -> &[Mount] {
        &self.mounts
    }

    /// The host's directory that is mounted at the top-level `path`, without anything that covers it.
    pub(crate) fn host_directory(&self, path: &str) -> std::io::Result<cap_std::fs::Dir> {
        if let Some(Node::Directory(directory)) =
            self.root.entries.get(path.trim_start_matches('/'))
            && let Some(mount) = directory.mount
            && let MountSource::Host(_, space) = &self.mounts[mount].source
        {
            return space.directory();
        }
        Err(std::io::ErrorKind::NotFound.into())
    }

    /// Whether any in-memory mount has content, or the layer, whose state is partly in memory.
    pub(crate) fn has_data_in_memory(&self) -> bool {
        self.layer.as_ref().is_some_and(|layer| layer.is_used())
            || self
                .mounts
                .iter()
                .any(|it| matches!(&it.source, MountSource::Memory(fs) if !fs.is_empty()))
    }

    /// Counts the host's files that the task's instances have open.
    pub(crate) fn open_files(&self) -> &Arc<FileQuota> {
        &self.open_files
    }

    /// The timestamp of virtual files.
    pub(crate) fn started(&self) -> SystemTime {
        self.started
    }

    /// Looks up an absolute path.
    pub(crate) fn find(&self, path: &[String]) -> Found<'_> {
        let mut directory = &self.root;
        let mut below = directory.mount.map(|mount| (mount, 0));
        let place = |below: Option<(usize, usize)>| {
            below.map(|(mount, depth)| MountPath { mount, path: path[depth..].to_vec() })
        };
        for (depth, name) in path.iter().enumerate() {
            match directory.entries.get(name) {
                Some(Node::Directory(inner)) => {
                    directory = inner;
                    // Beneath a directory without a mount of its own, the outer mount stays
                    // visible.
                    below = inner.mount.map(|mount| (mount, depth + 1)).or(below);
                }
                Some(Node::File(file)) if depth + 1 == path.len() => return Found::File(file),
                Some(Node::File(_)) => return Found::NotDirectory,
                None => return place(below).map_or(Found::Missing, Found::MountPath),
            }
        }
        match (directory.entries.is_empty(), place(below)) {
            // The root stays virtual: the guest holds a descriptor of it from the start.
            (true, Some(place)) if directory.mount.is_some() && !path.is_empty() => {
                Found::MountPath(place)
            }
            (_, place) => Found::Directory(directory, place),
        }
    }

    /// The names in a virtual directory, without those of the mount beneath it.
    pub(crate) fn names(&self, path: &[String]) -> Vec<(String, DescriptorType)> {
        let Found::Directory(directory, _) = self.find(path) else { return Vec::new() };
        let kind = |node: &Node| match node {
            Node::Directory(_) => DescriptorType::Directory,
            Node::File(file) => file.kind(),
        };
        directory.entries.iter().map(|(name, node)| (name.clone(), kind(node))).collect()
    }

    fn directory(&mut self, path: &[&str], whole: &str) -> Result<&mut Directory, StartError> {
        let mut directory = &mut self.root;
        for name in path {
            let node = directory.entries.entry((*name).to_owned());
            match node.or_insert_with(|| Node::Directory(Directory::default())) {
                Node::Directory(inner) => directory = inner,
                Node::File(_) => return Err(StartError::Conflict(whole.to_owned())),
            }
        }
        Ok(directory)
    }
}

impl Directory {
    /// The mount for this directory that keeps the changes to `lower` in `layer`.
    fn overlay(
        &self,
        layer: &Arc<WritableLayer>,
        at: (&str, String),
        lower: Option<&Mount>,
    ) -> Mount {
        let lower = match lower.map(|mount| &mount.source) {
            Some(MountSource::Host(directory, _)) => Some(directory.dir.clone()),
            _ => None,
        };
        let (mut covered, mut pending) = (Vec::new(), vec![(".".to_owned(), self)]);
        while let Some((parent, directory)) = pending.pop() {
            for (name, node) in &directory.entries {
                let path = format!("{parent}/{name}");
                match node {
                    Node::Directory(inner) if inner.mount.is_none() => {
                        covered.push((path.clone(), Cover::Directory));
                        pending.push((path, inner));
                    }
                    _ => covered.push((path, Cover::Mount)),
                }
            }
        }
        let source = MountSource::Overlay(Overlay::new(layer.clone(), at, lower, covered));
        Mount { source, read_only: true, is_image: true }
    }
}

impl Mount {
    pub(super) fn new(dir: PlanDir) -> Self {
        let source = match dir.source {
            PlanDirSource::HostDir(host, space) => {
                let perms = if dir.read_only { FsPerms::ReadOnly } else { FsPerms::ReadWrite };
                let mode =
                    if dir.read_only { OpenMode::READ } else { OpenMode::READ | OpenMode::WRITE };
                MountSource::Host(Dir::new(host.into_std_file(), perms, mode, false), space)
            }
            PlanDirSource::Memory(size) => {
                let size = if size.0 == 0 { SCRATCH_DEFAULT } else { size };
                MountSource::Memory(MemoryFs::new(size))
            }
        };
        Self { source, read_only: dir.read_only, is_image: false }
    }

    /// Creates a directory whose parent exists. Failure is not an error: the name is taken or the
    /// mount is full, and the task learns that if it writes there.
    fn create_directory(&self, path: &[String]) {
        match &self.source {
            _ if self.read_only || path.is_empty() => {}
            MountSource::Overlay(_) => {}
            MountSource::Host(_, space) => {
                let _ = space.directory().and_then(|root| root.create_dir(path.join("/")));
            }
            MountSource::Memory(fs) => {
                let _ = fs.root().create_directory(path);
            }
        }
    }
}

/// The names in an absolute path that has no `..`.
pub(super) fn components(path: &str) -> Result<Vec<&str>, StartError> {
    let bad = || StartError::Path(path.to_owned());
    let names = path.strip_prefix('/').ok_or_else(bad)?.split('/');
    let names: Vec<_> = names.filter(|name| !name.is_empty() && *name != ".").collect();
    if names.contains(&"..") || path.contains('\0') { Err(bad()) } else { Ok(names) }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn file(path: &str) -> PlanFile {
        PlanFile { path: path.into(), mode: 0o444, data: FileData::Public(Arc::default()) }
    }

    pub(super) fn memory(path: &str) -> PlanDir {
        let source = PlanDirSource::Memory(skep_api::Bytes(0));
        PlanDir { path: path.into(), source, read_only: false }
    }

    pub(super) fn show(tree: &Tree, path: &str) -> String {
        let path: Vec<_> = components(path).unwrap().into_iter().map(str::to_owned).collect();
        let place = |place: MountPath| format!("{}:{}", place.mount, place.path.join("/"));
        match tree.find(&path) {
            Found::Missing => "missing".into(),
            Found::NotDirectory => "not a directory".into(),
            Found::File(file) => format!("file {}", file.number),
            Found::Directory(directory, below) => {
                let names: Vec<_> = directory.entries.keys().map(String::as_str).collect();
                format!("[{}] {}", names.join(" "), below.map(place).unwrap_or_default())
            }
            Found::MountPath(found) => place(found),
        }
    }

    #[test]
    fn the_upper_layer_wins_and_the_lower_shows_through() {
        let files = vec![file("/data/etc/app.json"), file("/run/secrets/key")];
        let dirs = vec![memory("/data"), memory("/data/cache"), memory("/tmp")];
        let tree = Tree::new(files, dirs, "/app").unwrap();
        for (path, found) in [
            ("/", "[app data run tmp] "),
            ("/app", "[] "),
            ("/data", "[cache etc] 0:"),
            ("/data/etc", "[app.json] 0:etc"),
            ("/data/etc/app.json", "file 0"),
            ("/data/etc/app.json/x", "not a directory"),
            ("/data/etc/other", "0:etc/other"),
            ("/data/x/y", "0:x/y"),
            ("/data/cache", "1:"),
            ("/data/cache/x", "1:x"),
            ("/tmp", "2:"),
            ("/run/secrets/key", "file 1"),
            ("/run/other", "missing"),
        ] {
            assert_eq!(show(&tree, path), found, "{path}");
        }
    }

    #[test]
    fn bad_plans_are_refused() {
        let refused = |files, dirs| Tree::new(files, dirs, "/").err().unwrap();
        let path = |path: &str| StartError::Path(path.into());
        let conflict = |path: &str| StartError::Conflict(path.into());
        assert_eq!(refused(vec![file("etc/x")], vec![]), path("etc/x"));
        assert_eq!(refused(vec![file("/a/../b")], vec![]), path("/a/../b"));
        assert_eq!(refused(vec![file("/a"), file("/a/b")], vec![]), conflict("/a/b"));
        assert_eq!(refused(vec![file("/a/b"), file("/a")], vec![]), conflict("/a"));
        assert_eq!(refused(vec![file("/a")], vec![memory("/a")]), conflict("/a"));
        assert_eq!(refused(vec![], vec![memory("/a"), memory("/a/")]), conflict("/a/"));
        assert_eq!(refused(vec![file("/")], vec![]), conflict("/"));
    }

    use proptest::prelude::*;

    fn place_name() -> impl Strategy<Value = String> {
        proptest::collection::vec("[ab]", 1..4).prop_map(|names| format!("/{}", names.join("/")))
    }

    proptest! {
        /// For any plan, a path resolves to the file of that name, or to the rest of the path in
        /// the nearest mount above it.
        #[test]
        fn a_path_leads_to_its_own_file_or_to_the_nearest_mount(
            files in proptest::collection::btree_set(place_name(), 0..4),
            dirs in proptest::collection::btree_set(place_name(), 0..4),
            asked in place_name(),
        ) {
            let (files, dirs): (Vec<_>, Vec<_>) = (files.into_iter().collect(), dirs.into_iter().collect());
            let planned = files.iter().map(|path| file(path)).collect();
            let Ok(tree) = Tree::new(planned, dirs.iter().map(|path| memory(path)).collect(), "/") else {
                return Ok(());
            };
            let path: Vec<_> = components(&asked).unwrap().into_iter().map(str::to_owned).collect();
            let covers = |dir: &&String| asked == **dir || asked.starts_with(&format!("{dir}/"));
            let nearest = dirs.iter().filter(covers).max_by_key(|dir| dir.len());
            let check = |place: &MountPath| {
                let reached = format!("{}/{}", dirs[place.mount], place.path.join("/"));
                prop_assert_eq!(reached.trim_end_matches('/'), &asked);
                prop_assert_eq!(Some(&dirs[place.mount]), nearest);
                Ok(())
            };
            match tree.find(&path) {
                Found::File(file) => prop_assert_eq!(&files[file.number as usize], &asked),
                Found::MountPath(place) => check(&place)?,
                Found::Directory(_, Some(place)) => check(&place)?,
                Found::Directory(_, None) | Found::Missing => prop_assert_eq!(nearest, None),
                Found::NotDirectory => {
                    let through = files.iter().any(|file| asked.starts_with(&format!("{file}/")));
                    prop_assert!(through);
                }
            }
        }
    }
}
