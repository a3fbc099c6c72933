//! Compares an overlay with a real directory, through a guest's calls.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use proptest::prelude::*;
use skep_api::Bytes;
use skep_storage::{DiskReserve, KEPT_LAYER_PREFIX, Space};
use wasmtime::component::ResourceTable;
use wasmtime_wasi::filesystem::{WasiFilesystemCtx, WasiFilesystemCtxView};
use wasmtime_wasi::p2::FsResult;
use wasmtime_wasi::p2::bindings::clocks::wall_clock::Datetime;
use wasmtime_wasi::p2::bindings::filesystem::preopens::Host as _;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, DescriptorType, ErrorCode, HostDescriptor, NewTimestamp, OpenFlags,
};

use super::{Arc, PathFlags, WritableLayer};
use crate::host::files::{Fd, Files, FilesView, Tree, modes};
use crate::{FileData, FileTree, ImageFiles, PlanDir, PlanDirSource, PlanFile};

const FOLLOW: PathFlags = PathFlags::SYMLINK_FOLLOW;
const CALLS: &[&str] = &[
    "read", "write", "patch", "create", "mkdir", "rmdir", "unlink", "rename", "rename", "link",
    "symlink", "stat", "hold", "reread",
];

struct Guest {
    wasi: WasiFilesystemCtx,
    table: ResourceTable,
    files: Files,
    /// The file that it keeps open.
    held: Option<u32>,
    layer: Option<Arc<WritableLayer>>,
}

fn image(path: &Path) {
    for directory in ["a/a", "a/c", "b"] {
        fs::create_dir_all(path.join(directory)).unwrap();
    }
    for file in ["a/a/a", "a/b", "b/a", "c"] {
        fs::write(path.join(file), format!("image's {file}")).unwrap();
    }
    for (link, target) in [("b/b", "../a"), ("b/c", "a"), ("a/a/b", "../../tmp")] {
        std::os::unix::fs::symlink(target, path.join(link)).unwrap();
    }
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap()
}

impl Guest {
    fn new(tree: Arc<Tree>) -> Self {
        let (wasi, table) = Default::default();
        Self { wasi, table, files: Files::new(tree), held: None, layer: None }
    }

    fn on_layer(root: &Path, mut tree: Tree) -> Self {
        image(&root.join("image"));
        let size = Bytes::mib(1);
        let space = Space::shared(root, DiskReserve::Bytes(Bytes(0))).unwrap();
        let space = space.of_subdirectory(root.join("layer"), size);
        let layer = Some(WritableLayer::new(space, "layer".into(), size, Box::new(())));
        tree.set_layer(layer.clone());
        let files = ImageFiles::open(&root.join("image"), Arc::new(())).unwrap();
        Self { layer, ..Self::new(Arc::new(tree.with_image_files("", Some(&files)))) }
    }

    /// The next task on the kept layer in `root`. With `shared`, its predecessor still runs.
    fn on_kept_layer(root: &Path, image: &str, shared: Option<Arc<WritableLayer>>) -> Self {
        let layer = shared.or_else(|| {
            let (name, size) = (format!("{KEPT_LAYER_PREFIX}a"), Bytes::mib(1));
            let space = Space::shared(root, DiskReserve::Bytes(Bytes(0))).unwrap();
            let space = space.of_subdirectory(root.join(&name), size);
            Some(WritableLayer::new(space, name, size, Box::new(())))
        });
        let mut tree = Tree::new(vec![], vec![], "/").unwrap();
        tree.set_layer(layer.clone());
        let files = ImageFiles::open(&root.join(image), Arc::new(())).unwrap();
        Self { layer, ..Self::new(Arc::new(tree.with_image_files("", Some(&files)))) }
    }

    async fn call(&mut self, call: &str, path: &str, other: &str) -> Result<String, ErrorCode> {
        let result = Box::pin(self.try_call(call, path.into(), other.into())).await;
        result.map_err(|error| error.downcast().unwrap())
    }

    async fn try_call(&mut self, call: &str, path: String, other: String) -> FsResult<String> {
        let wasi = WasiFilesystemCtxView { ctx: &mut self.wasi, table: &mut self.table };
        let mut view = FilesView { wasi, files: &mut self.files };
        let root = view.get_directories().unwrap()[0].0.rep();
        let (root, done) = (|| Fd::new_borrow(root), |()| String::new());
        let (open, flags) = match call {
            "mkdir" => return view.create_directory_at(root(), path).await.map(done),
            "rmdir" => return view.remove_directory_at(root(), path).await.map(done),
            "unlink" => return view.unlink_file_at(root(), path).await.map(done),
            "rename" => return view.rename_at(root(), path, root(), other).await.map(done),
            "link" => {
                return view
                    .link_at(root(), PathFlags::empty(), path, root(), other)
                    .await
                    .map(done);
            }
            "symlink" => return view.symlink_at(root(), other, path).await.map(done),
            "readlink" => return view.readlink_at(root(), path).await,
            "chmod" => {
                let [mark, mode] = [modes::SET_MODE, u64::from_str_radix(&other, 8).unwrap()]
                    .map(|seconds| NewTimestamp::Timestamp(Datetime { seconds, nanoseconds: 0 }));
                return view.set_times_at(root(), FOLLOW, path, mark, mode).await.map(done);
            }
            "mode" => {
                let links = view.stat_at(root(), FOLLOW, path).await?.link_count;
                return Ok(format!("{:o}", (links >> modes::SHIFT) & 0o777));
            }
            "inode" => {
                return Ok(view.metadata_hash_at(root(), FOLLOW, path).await?.lower.to_string());
            }
            "stat" => {
                let stat = view.stat_at(root(), PathFlags::empty(), path).await?;
                let is_file = stat.type_ != DescriptorType::Directory;
                return Ok(format!(
                    "{:?}",
                    is_file.then_some((stat.type_, stat.size, stat.link_count))
                ));
            }
            "reread" => return read(&mut view, self.held.ok_or(ErrorCode::BadDescriptor)?).await,
            "write" => (OpenFlags::CREATE | OpenFlags::TRUNCATE, DescriptorFlags::WRITE),
            "create" => (OpenFlags::CREATE | OpenFlags::EXCLUSIVE, DescriptorFlags::WRITE),
            "patch" | "scatter" => (OpenFlags::empty(), DescriptorFlags::WRITE),
            _ => (OpenFlags::empty(), DescriptorFlags::READ),
        };
        let handle = view.open_at(root(), FOLLOW, path, open, flags).await?.rep();
        let result = match call {
            "read" | "hold" => read(&mut view, handle).await,
            "scatter" => view
                .write(Fd::new_borrow(handle), vec![1; 2], other.parse().unwrap())
                .await
                .map(|_| String::new()),
            _ => view.write(Fd::new_borrow(handle), other.into(), 0).await.map(|_| String::new()),
        };
        let is_file = view.get_type(Fd::new_borrow(handle)).await? == DescriptorType::RegularFile;
        let closed =
            if call == "hold" && is_file { self.held.replace(handle) } else { Some(handle) };
        if let Some(handle) = closed {
            HostDescriptor::drop(&mut view, Fd::new_own(handle)).unwrap();
        }
        result
    }
}

/// The start of a file, or the names in a directory.
async fn read(view: &mut FilesView<'_>, handle: u32) -> FsResult<String> {
    let Ok(mut listing) = view.listing(Fd::new_borrow(handle)).await else {
        return Ok(
            String::from_utf8_lossy(&view.read(Fd::new_borrow(handle), 16, 0).await?.0).into()
        );
    };
    let mut names = Vec::new();
    while let Some(entry) = listing.next().await? {
        names.push(entry.name + if entry.type_ == DescriptorType::Directory { "/" } else { "" });
    }
    names.sort();
    Ok(names.join(" "))
}

/// Every entry, as `skep cp` copies it.
fn exported(tree: &Arc<Tree>) -> Vec<String> {
    let mut archive = Vec::<u8>::new();
    FileTree(tree.clone(), None).export("/", &mut archive, &mut |_| ()).unwrap();
    let (mut archive, mut all) = (tar::Archive::new(&archive[..]), Vec::new());
    for mut entry in archive.entries().unwrap().map(Result::unwrap) {
        let content = std::io::read_to_string(&mut entry).unwrap();
        all.push(format!("{:?} {:?} {content}", entry.path(), entry.link_name()));
    }
    all
}

proptest! {
    #[test]
    fn random_calls_have_the_results_of_a_real_directory(
        calls in proptest::collection::vec(
            (proptest::sample::select(CALLS), "[a-d](/[a-d]){0,2}", "[a-d](/[a-d])?"),
            1..50,
        ),
    ) {
        let (root, runtime) = (tempfile::tempdir().unwrap(), runtime());
        let tree_of = |name: &str| FileTree::of_path(&root.path().join(name)).unwrap().0;
        let mut ours = Guest::on_layer(root.path(), Tree::new(vec![], vec![], "/").unwrap());
        image(&root.path().join("real"));
        let mut real = Guest::new(tree_of("real"));
        let original = exported(&real.files.tree);
        for (call, path, other) in &calls {
            let found = runtime.block_on(ours.call(call, path, other));
            let expected = runtime.block_on(real.call(call, path, other));
            // If both of its paths are wrong, a link may report either.
            if !(*call == "link" && found.is_err() && expected.is_err()) {
                prop_assert_eq!(found, expected, "{} {} {}", call, path, other);
            }
        }
        prop_assert_eq!(exported(&ours.files.tree), exported(&real.files.tree));
        prop_assert_eq!(exported(&tree_of("image")), original);
    }
}

proptest! {
    // Each case syncs its journal several times.
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_kept_layer_equals_a_real_directory_after_any_restarts(
        tasks in proptest::collection::vec(
            proptest::collection::vec(
                (proptest::sample::select(&CALLS[1..11]), "[a-d](/[a-d]){0,2}", "[a-d](/[a-d])?"),
                1..15,
            ),
            1..4,
        ),
    ) {
        let (root, runtime) = (tempfile::tempdir().unwrap(), runtime());
        ["image", "real"].iter().for_each(|name| image(&root.path().join(name)));
        let mut real = Guest::new(FileTree::of_path(&root.path().join("real")).unwrap().0);
        for calls in &tasks {
            let mut ours = Guest::on_kept_layer(root.path(), "image", None);
            for (call, path, other) in calls {
                let found = runtime.block_on(ours.call(call, path, other));
                let expected = runtime.block_on(real.call(call, path, other));
                prop_assert_eq!(found.is_ok(), expected.is_ok(), "{} {} {}", call, path, other);
            }
        }
        let last = Guest::on_kept_layer(root.path(), "image", None);
        prop_assert_eq!(exported(&last.files.tree), exported(&real.files.tree));
    }
}

/// A path, its content in the first image, after the task and in the second image, and the result.
/// An empty text is a missing file.
const REBUILD: [(&str, [&str; 4]); 10] = [
    ("a/created", ["", "task", "", "task"]),
    ("a/changed", ["1", "task", "1", "task"]),
    ("a/removed", ["1", "", "1", ""]),
    ("a/edited", ["1", "1", "2", "2"]),
    ("a/both", ["1", "task", "2", "2"]),
    ("a/added", ["", "task", "2", "2"]),
    ("a/returned", ["1", "", "2", "2"]),
    ("a/dropped", ["1", "1", "", ""]),
    ("a/ignored", ["1", "task", "", "task"]),
    (".skep-replaced/a/both", ["", "", "", "task"]),
];

fn write_column(root: &Path, column: usize) {
    fs::create_dir_all(root.join("a")).unwrap();
    for (path, texts) in REBUILD.iter().filter(|(_, texts)| !texts[column].is_empty()) {
        fs::write(root.join(path), texts[column]).unwrap();
    }
}

#[tokio::test]
async fn a_new_image_replaces_only_the_kept_files_that_it_changes() {
    for overlaps in [false, true] {
        let root = tempfile::tempdir().unwrap();
        write_column(&root.path().join("first"), 0);
        write_column(&root.path().join("second"), 2);
        let mut old = Guest::on_kept_layer(root.path(), "first", None);
        for (path, [_, text, ..]) in &REBUILD[..9] {
            old.call(if text.is_empty() { "unlink" } else { "write" }, path, text).await.unwrap();
        }
        let old = overlaps.then_some(old);
        let shared = old.as_ref().and_then(|old| old.layer.clone());
        let mut new = Guest::on_kept_layer(root.path(), "second", shared);
        for (path, [.., expected]) in REBUILD {
            assert_eq!(new.call("read", path, "").await.unwrap_or_default(), expected, "{path}");
        }
        if let Some(mut old) = old {
            old.call("write", "late", "upload").await.unwrap();
            assert_eq!(new.call("read", "late", "").await.unwrap(), "upload");
        }
    }
}

/// With other names or fingerprints, a later release would not find the files that tasks have kept.
#[tokio::test]
async fn the_stored_form_of_a_kept_layer_is_stable() {
    let root = tempfile::tempdir().unwrap();
    image(&root.path().join("image"));
    let mut guest = Guest::on_kept_layer(root.path(), "image", None);
    for (call, path, other) in [("write", "c", "x"), ("unlink", "b/c", ""), ("rename", "a/c", "d")]
    {
        guest.call(call, path, other).await.unwrap();
    }
    let upper = root.path().join(".layer-a/99aa06d3014798d86001c324468d497f");
    assert_eq!(fs::read(upper.join("c")).unwrap(), b"x");
    let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/golden/level-11.layer-journal");
    if std::env::var_os("UPDATE_EXPECT").is_some() && !Path::new(golden).exists() {
        fs::copy(upper.with_extension("journal"), golden).unwrap();
    }
    assert_eq!(fs::read(upper.with_extension("journal")).unwrap(), fs::read(golden).unwrap());
}

#[test]
fn a_kept_volume_follows_its_image_by_the_same_rules() {
    let root = tempfile::tempdir().unwrap();
    let [first, volume, second] = [0, 1, 2].map(|column| {
        let path = root.path().join(column.to_string());
        write_column(&path, column);
        cap_std::fs::Dir::open_ambient_dir(path, cap_std::ambient_authority()).unwrap()
    });
    let [old, new] = [&first, &second].map(|image| crate::list_image(image).unwrap());
    for _attempt in 0..2 {
        crate::follow_image(&volume, &old, &second, &new).unwrap();
        for (path, [.., expected]) in REBUILD {
            assert_eq!(volume.read_to_string(path).unwrap_or_default(), expected, "{path}");
        }
    }
}

#[tokio::test]
async fn a_kept_layer_counts_the_names_of_earlier_tasks() {
    let root = tempfile::tempdir().unwrap();
    image(&root.path().join("image"));
    let mut created = 0;
    for _task in 0..3 {
        let mut guest = Guest::on_kept_layer(root.path(), "image", None);
        for _file in 0..30 {
            created += u32::from(guest.call("create", &created.to_string(), "").await.is_ok());
        }
    }
    assert_eq!(created, 63);
}

#[tokio::test]
async fn the_layer_begins_with_the_first_write_and_lies_beneath_everything_else() {
    let root = tempfile::tempdir().unwrap();
    let data = FileData::Public(Arc::default());
    let config = PlanFile { path: "/etc/app/config".into(), mode: 0o444, data };
    let tmp =
        PlanDir { path: "/tmp".into(), source: PlanDirSource::Memory(Bytes(0)), read_only: false };
    let mut guest = Guest::on_layer(root.path(), Tree::new(vec![config], vec![tmp], "/").unwrap());
    let inode = guest.call("inode", "c", "").await;
    for (call, path, other, expected, exists) in [
        ("hold", "c", "", Ok("image's c"), false),
        ("mkdir", "a", "", Err(ErrorCode::Exist), false),
        ("mkdir", "a/.skep-0123456789abcdef", "", Err(ErrorCode::ReadOnly), false),
        ("write", "etc/app/config", "x", Err(ErrorCode::ReadOnly), false),
        ("rename", "c", "etc/app/config", Err(ErrorCode::ReadOnly), false),
        ("rename", "c", "tmp/c", Err(ErrorCode::CrossDevice), false),
        ("write", "a/a/b", "a link to a mount", Err(ErrorCode::ReadOnly), false),
        ("write", "dev/null", "x", Ok(""), false),
        ("read", "dev/null", "", Ok(""), false),
        ("read", "dev", "", Ok("null random stderr stdout urandom zero"), false),
        ("write", "etc/app/new", "x", Ok(""), true),
        ("read", "etc/app", "", Ok("config new"), true),
        ("patch", "c", "layer", Ok(""), true),
        ("reread", "", "", Ok("layer's c"), true),
        ("symlink", "out", "../image", Ok(""), true),
        ("read", "out/c", "", Err(ErrorCode::NotPermitted), true),
    ] {
        assert_eq!(
            guest.call(call, path, other).await,
            expected.map(str::to_owned),
            "{call} {path}"
        );
        assert_eq!(root.path().join("layer").exists(), exists, "{call} {path}");
    }
    assert_eq!(guest.call("inode", "c", "").await, inode);
    assert_ne!(
        guest.call("read", "dev/urandom", "").await,
        guest.call("read", "dev/urandom", "").await
    );
}

#[tokio::test]
async fn the_limit_counts_bytes_names_and_removed_files_that_are_open() {
    let root = tempfile::tempdir().unwrap();
    let mut guest = Guest::on_layer(root.path(), Tree::new(vec![], vec![], "/").unwrap());
    let (large, full) = ("x".repeat(600 << 10), Some(ErrorCode::InsufficientSpace));
    fs::write(root.path().join("image/large"), &large).unwrap();
    for (call, path, error) in [
        ("write", "one", None),
        ("patch", "large", full),
        ("hold", "one", None),
        ("unlink", "one", None),
        ("write", "two", full),
        ("hold", "c", None),
        ("write", "two", None),
    ] {
        assert_eq!(guest.call(call, path, &large).await.err(), error, "{call} {path}");
    }
    // The root and `two` are the first of 64 names.
    for number in 3..=65 {
        let created = guest.call("create", &number.to_string(), "").await;
        assert_eq!(created.err(), full.filter(|_| number == 65), "{number}");
    }
    assert_eq!(guest.call("mkdir", "c-locks", "").await, Err(ErrorCode::ReadOnly));
    guest.call("unlink", "3", "").await.unwrap();
    guest.call("mkdir", "65", "").await.unwrap();
}

#[tokio::test]
async fn writes_across_the_ends_of_blocks_stay_within_the_limit() {
    let root = tempfile::tempdir().unwrap();
    let mut guest = Guest::on_layer(root.path(), Tree::new(vec![], vec![], "/").unwrap());
    let mut offset = 4095;
    while guest.call("scatter", "c", &offset.to_string()).await.is_ok() {
        offset += 4 * 4096;
    }
    let used = root.path().join("layer/0/c").metadata().unwrap().blocks() * 512;
    assert!((900 << 10..=1 << 20).contains(&used), "{used}");
}

/// A guest with a layer, `/tmp`, and one volume at `/data` and read-only at `/ro`.
fn with_mounts(root: &Path) -> Guest {
    fs::create_dir(root.join("volume")).unwrap();
    let space = Space::shared(&root.join("volume"), DiskReserve::Bytes(Bytes(0))).unwrap();
    let volume = || PlanDirSource::HostDir(space.directory().unwrap(), space.clone());
    let dirs = [("/tmp", PlanDirSource::Memory(Bytes(0))), ("/data", volume()), ("/ro", volume())]
        .map(|(path, source)| PlanDir { path: path.into(), source, read_only: path == "/ro" });
    Guest::on_layer(root, Tree::new(vec![], dirs.into(), "/").unwrap())
}

#[tokio::test]
async fn a_mode_is_stored_with_the_owners_access_and_without_special_bits() {
    let root = tempfile::tempdir().unwrap();
    let mut guest = with_mounts(root.path());
    let on_disk = |path: &str| root.path().join(path).metadata().unwrap().mode() & 0o7777;
    let of_image = on_disk("image/c");
    for path in ["tmp/x", "data/x"] {
        guest.call("write", path, "x").await.unwrap();
    }
    assert_eq!(guest.call("mode", "c", "").await.unwrap(), "0", "only on request");
    guest.call("readlink", modes::SWITCH, "").await.unwrap();
    for (paths, expected) in [(["c", "tmp/x", "data/x"], "651"), (["a", "tmp", "data"], "751")] {
        for path in paths {
            guest.call("chmod", path, "7051").await.unwrap();
            assert_eq!(guest.call("mode", path, "").await.unwrap(), expected, "{path}");
        }
    }
    assert_eq!(guest.call("chmod", "ro/x", "777").await, Err(ErrorCode::ReadOnly));
    assert_eq!(["volume/x", "layer/0/c", "image/c"].map(on_disk), [0o651, 0o651, of_image]);
}

#[tokio::test]
async fn a_rename_from_memory_happens_completely_or_not_at_all() {
    let root = tempfile::tempdir().unwrap();
    let (mut guest, large) = (with_mounts(root.path()), "x".repeat(2 << 20));
    for (call, path, other, expected) in [
        ("mkdir", "tmp/d", "", Ok("")),
        ("write", "tmp/d/x", large.as_str(), Ok("")),
        ("rename", "tmp/d", "d", Err(ErrorCode::InsufficientSpace)),
        ("write", "tmp/d/x", "upload", Ok("")),
        ("rename", "tmp/d", "a", Err(ErrorCode::NotEmpty)),
        ("hold", "tmp/d/x", "", Ok("upload")),
        ("rename", "tmp/d", "d", Err(ErrorCode::CrossDevice)),
        ("hold", "c", "", Ok("image's c")),
        ("rename", "tmp/d", "d", Ok("")),
        ("read", "d/x", "", Ok("upload")),
        ("read", "tmp", "", Ok("")),
        ("read", ".", "", Ok("a/ b/ c d/ data/ ro/ tmp/")),
    ] {
        assert_eq!(
            guest.call(call, path, other).await,
            expected.map(str::to_owned),
            "{call} {path}"
        );
    }
}

#[tokio::test]
async fn each_mount_reports_its_own_size_and_only_the_disks_blocks_are_counted() {
    let root = tempfile::tempdir().unwrap();
    let mut guest = with_mounts(root.path());
    for path in ["x", "tmp/x"] {
        guest.call("write", path, &"x".repeat(1024)).await.unwrap();
    }
    guest.call("read", "c", "").await.unwrap();
    assert_eq!(guest.files.tree.open_files().blocks(), [1, 2]);
    let disk = rustix::fs::statvfs(root.path()).unwrap();
    let (disk, scratch) = (disk.f_blocks * disk.f_frsize, skep_api::SCRATCH_DEFAULT.0);
    for (path, total) in [(".", 1 << 20), ("tmp/x", scratch), ("data", disk), ("ro", disk)] {
        let text = guest.call("readlink", &format!(".skep-space/{path}"), "").await.unwrap();
        let found: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(found["total_bytes"], total, "{path}");
        assert_eq!(found["read_only"], path == "ro", "{path}");
        assert!((1..total).contains(&found["available_bytes"].as_u64().unwrap()), "{text}");
    }
}

/// The calls are those of the interpreters' SQLite.
#[test]
fn tasks_that_bind_a_database_alone_exclude_each_other() {
    let host = tempfile::tempdir().unwrap();
    let database = host.path().join("db");
    fs::write(&database, "").unwrap();
    let task = |name: &str, mut dirs: Vec<PlanDir>| {
        let file = cap_std::fs::Dir::from_std_file(fs::File::open(&database).unwrap());
        let space = Space::new(&file, None, DiskReserve::Bytes(Bytes(0))).unwrap();
        let source = PlanDirSource::HostDir(file, space);
        dirs.push(PlanDir { path: "/b/db".into(), source, read_only: name == "reader" });
        let tree = Tree::new(Vec::new(), dirs, "/").unwrap();
        let mut guest = Guest::on_layer(&host.path().join(name), tree);
        guest.files.guards_databases = true;
        guest
    };
    let memory = PlanDirSource::Memory(Bytes::mib(1));
    let memory = PlanDir { path: "/b".into(), source: memory, read_only: false };
    let mut tasks = [task("layer", vec![]), task("memory", vec![memory]), task("reader", vec![])];
    let (done, busy) = (Ok(()), Err(ErrorCode::Exist));
    runtime().block_on(async {
        for task in &mut tasks[..2] {
            task.call("mkdir", "b/db-locks", "").await.unwrap();
            task.call("write", "b/db-locks/0", "").await.unwrap();
            task.call("write", "b/db-locks/pending", "").await.unwrap();
        }
        for (task, call, suffix, expected) in [
            (0, "mkdir", "-locks/0.lock", done),
            (1, "mkdir", "-locks/0.lock", done),
            (1, "mkdir", "-locks/0.lock", busy),
            (0, "mkdir", ".lock", done),
            (1, "mkdir", ".lock", busy),
            (2, "mkdir", "-locks/pending.skep-read", Err(ErrorCode::NoEntry)),
            (2, "mkdir", ".skep-read", done),
            (0, "mkdir", "-locks/pending.lock", busy),
            (1, "rmdir", "-locks/0.lock", done),
            (0, "mkdir", "-locks/pending.lock", busy),
            (2, "rmdir", ".skep-read", done),
            (0, "mkdir", "-locks/pending.lock", done),
            (2, "mkdir", ".skep-read", busy),
            (1, "mkdir", "-locks/0.lock", done),
            (1, "mkdir", "-locks/pending.lock", busy),
            (1, "rmdir", "-locks/0.lock", done),
            (0, "rmdir", "-locks/pending.lock", done),
            (0, "rmdir", ".lock", done),
            (1, "mkdir", "-locks/0.lock", done),
            (1, "mkdir", ".lock", done),
        ] {
            let result = tasks[task].call(call, &format!("b/db{suffix}"), "").await;
            assert_eq!(result.map(drop), expected, "{task} {call} {suffix}");
        }
    });
}

#[test]
fn the_layer_names_the_files_that_it_still_has() {
    let host = tempfile::tempdir().unwrap();
    let mut guest = Guest::on_layer(host.path(), Tree::new(Vec::new(), Vec::new(), "/").unwrap());
    runtime().block_on(async {
        for (call, path, other, expected) in [
            ("read", "c", "", ""),
            ("mkdir", "d", "", ""),
            ("write", "d/.new", "1", "/d/.new"),
            ("patch", "c", "1", "/d/.new /c"),
            ("rename", "d/.new", "c", "/c"),
            ("rename", "c", "d/x", "/d/x"),
            ("rename", "d", "e", "/e/x"),
            ("unlink", "e/x", "", ""),
            ("mkdir", "db-locks", "", ""),
            ("write", "db-locks/0", "", ""),
        ] {
            guest.call(call, path, other).await.unwrap();
            let named = guest.layer.as_ref().unwrap().files.first();
            assert_eq!(named.join(" "), expected, "{call} {path}");
        }
    });
}
