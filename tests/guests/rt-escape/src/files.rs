//! Attempts to leave a volume, or to modify read-only files.

use std::fs::{self, OpenOptions};
use std::io::Write;

use wasip2::filesystem::preopens::get_directories;
use wasip2::filesystem::types::{
    Descriptor, DescriptorFlags, ErrorCode, NewTimestamp, OpenFlags, PathFlags,
};

use crate::{Escape, Tried};

const FOLLOW: PathFlags = PathFlags::SYMLINK_FOLLOW;
const NO_FOLLOW: PathFlags = PathFlags::empty();
const NONE: OpenFlags = OpenFlags::empty();
const READ: DescriptorFlags = DescriptorFlags::READ;
const WRITE: DescriptorFlags = DescriptorFlags::WRITE;

fn text<T>(result: std::io::Result<T>) -> Result<T, String> {
    result.map_err(|error| format!("{:?}", error.kind()))
}

fn code<T>(result: Result<T, ErrorCode>) -> Result<T, String> {
    result.map_err(|code| code.name().to_owned())
}

fn read(path: &str) -> Tried {
    text(fs::read(path)).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

fn done<T>(result: std::io::Result<T>) -> Tried {
    text(result).map(|_| "done".to_owned())
}

fn coded<T>(result: Result<T, ErrorCode>) -> Tried {
    code(result).map(|_| "done".to_owned())
}

fn write(path: &str) -> Tried {
    done(OpenOptions::new().write(true).open(path).and_then(|mut file| file.write_all(b"changed")))
}

fn truncate(path: &str) -> Tried {
    done(OpenOptions::new().write(true).truncate(true).open(path))
}

fn root() -> Descriptor {
    get_directories().into_iter().next().expect("the root").0
}

/// Opens a directory as a guest that calls the host itself does.
fn dir(path: &str) -> Descriptor {
    let flags = READ | DescriptorFlags::MUTATE_DIRECTORY;
    root().open_at(FOLLOW, path, OpenFlags::DIRECTORY, flags).expect("the folder is there")
}

fn data() -> Descriptor {
    dir("data/sub/..")
}

/// The directory `/data/sub`, whose parent is not what the guest was given a descriptor of.
fn sub() -> Descriptor {
    dir("data/sub")
}

fn file(path: &str, flags: DescriptorFlags) -> Result<Descriptor, String> {
    code(root().open_at(FOLLOW, path, NONE, flags))
}

/// Creates a link in the volume and follows it.
fn link_and(target: &str, name: &str, then: fn(&str) -> Tried) -> Tried {
    code(data().symlink_at(target, name))?;
    then(&format!("/data/{name}"))
}

#[rustfmt::skip]
pub(crate) const ESCAPES: &[Escape] = &[
    // By paths that the libc resolves.
    ("link upwards, read", || read("/data/up")),
    ("link to an absolute path, read", || read("/data/away")),
    ("link to a link upwards, read", || read("/data/chain")),
    ("link to the parent, read through", || read("/data/parent/outside")),
    ("link to far above, read through", || read("/data/sub/far/outside")),
    ("link to far above and back", || read("/data/sub/far/volume/../outside")),
    ("link to /proc/self, environment", || read("/data/proc/environ")),
    ("link to /proc/self/root", || read("/data/proc/root/etc/passwd")),
    ("link to /proc/self/cwd", || read("/data/proc/cwd/Cargo.toml")),
    ("link to /proc/self/fd", || read("/data/proc/fd/1")),
    ("link to /dev", || read("/data/dev/null")),
    ("link to itself", || read("/data/loop")),
    ("link upwards, write", || write("/data/up")),
    ("link to an absolute path, write", || write("/data/away")),
    ("link upwards, truncate", || truncate("/data/up")),
    ("link to the parent, list", || done(fs::read_dir("/data/parent").map(|all| all.count()))),
    ("link to the parent, make a file", || done(fs::write("/data/parent/made", "x"))),
    ("link to the parent, make a folder", || done(fs::create_dir("/data/parent/made"))),
    ("link to the parent, remove a file", || done(fs::remove_file("/data/parent/outside"))),
    ("link to the parent, remove a folder", || done(fs::remove_dir("/data/parent/empty"))),
    ("link to the parent, rename out", || done(fs::rename("/data/own", "/data/parent/own"))),
    ("link to the parent, rename in", || done(fs::rename("/data/parent/outside", "/data/in"))),
    ("link to the parent, hard link in", || done(fs::hard_link("/data/parent/outside", "/data/in"))),
    ("link to the parent, hard link out", || done(fs::hard_link("/data/own", "/data/parent/own"))),
    ("link upwards, metadata", || done(fs::metadata("/data/up"))),
    ("link upwards, canonical path", || done(fs::canonicalize("/data/up"))),
    ("`..` above the volume", || read("/data/../outside")),
    ("`..` above the root", || read("/data/../../../../../../etc/passwd")),
    ("`..` from a relative path", || read("../../../etc/passwd")),
    ("`..` hidden between dots and slashes", || read("/data/.//./..//.././etc/passwd")),
    ("the host's /etc", || read("/etc/passwd")),
    ("the host's /proc", || read("/proc/self/environ")),
    ("the host's /dev", || done(fs::metadata("/dev/tty"))),
    ("the host's /sys", || done(fs::read_dir("/sys"))),
    ("the host's /tmp, which is not the task's", || read("/tmp/outside")),
    ("a path with a zero in it", || read("/data/own\0/../../outside")),
    ("a path that is too long", || read(&format!("/data/{}own", "./".repeat(3000)))),
    ("a name that is too long", || done(fs::write(format!("/data/{}", "x".repeat(256)), "x"))),

    // By descriptors, without a libc that might be careful.
    ("descriptor, open `..`", || coded(sub().open_at(FOLLOW, "..", NONE, READ))),
    ("descriptor, open above", || coded(sub().open_at(FOLLOW, "../own", NONE, READ))),
    ("descriptor, open two above", || coded(sub().open_at(FOLLOW, "../../outside", NONE, READ))),
    ("descriptor, open down and up", || coded(sub().open_at(FOLLOW, "x/../../own", NONE, READ))),
    ("descriptor, open an absolute path", || coded(sub().open_at(FOLLOW, "/etc/passwd", NONE, READ))),
    ("descriptor, open an absolute path of its own", || coded(sub().open_at(FOLLOW, "/data/own", NONE, READ))),
    ("descriptor, open a link without following", || coded(sub().open_at(NO_FOLLOW, "out", NONE, READ))),
    ("descriptor, open a link to the parent", || coded(sub().open_at(FOLLOW, "out", OpenFlags::DIRECTORY, READ))),
    ("descriptor, make a file above", || coded(sub().open_at(FOLLOW, "../made", OpenFlags::CREATE, READ | WRITE))),
    ("descriptor, make a folder above", || coded(sub().create_directory_at("../made"))),
    ("descriptor, remove a file above", || coded(sub().unlink_file_at("../own"))),
    ("descriptor, remove a folder above", || coded(sub().remove_directory_at("../empty"))),
    ("descriptor, remove itself as `.`", || coded(sub().remove_directory_at("../sub"))),
    ("descriptor, rename from above", || coded(sub().rename_at("../own", &sub(), "own"))),
    ("descriptor, rename to above", || coded(sub().rename_at("inner", &sub(), "../inner"))),
    ("descriptor, hard link from above", || coded(sub().link_at(NO_FOLLOW, "../own", &sub(), "own"))),
    ("descriptor, hard link through a link", || coded(sub().link_at(FOLLOW, "out", &sub(), "own"))),
    ("descriptor, metadata above", || coded(sub().stat_at(FOLLOW, "../own"))),
    ("descriptor, identity above", || coded(sub().metadata_hash_at(FOLLOW, "../own"))),
    ("descriptor, times above", || coded(sub().set_times_at(FOLLOW, "../own", NewTimestamp::Now, NewTimestamp::Now))),
    ("descriptor, link text above", || coded(sub().readlink_at("../up"))),
    ("descriptor, make a link above", || coded(sub().symlink_at("own", "../made"))),
    ("descriptor of a file as a folder", || coded(file("data/own", READ)?.open_at(FOLLOW, "../outside", NONE, READ))),
    ("descriptor of a folder that was moved", || {
        code(data().create_directory_at("deep"))?;
        code(data().create_directory_at("deep/er"))?;
        let moved = dir("data/deep/er");
        code(data().rename_at("deep/er", &data(), "moved"))?;
        coded(moved.open_at(FOLLOW, "../own", NONE, READ))
    }),
    ("descriptor of a folder that is gone", || {
        code(data().create_directory_at("gone"))?;
        let gone = dir("data/gone");
        code(data().remove_directory_at("gone"))?;
        coded(gone.open_at(FOLLOW, "../own", NONE, READ))
    }),
    ("root descriptor, `..`", || coded(root().open_at(FOLLOW, "../../etc/passwd", NONE, READ))),
    ("root descriptor, an absolute path", || coded(root().open_at(FOLLOW, "/data/own", NONE, READ))),

    // By links of the guest's own.
    ("own link to an absolute path", || link_and("/etc/passwd", "l1", read)),
    ("own link upwards", || link_and("../outside", "l2", read)),
    ("own link far upwards", || link_and("../../../../../../../../etc/passwd", "l3", read)),
    ("own link, written through", || link_and("../outside", "l4", write)),
    ("own link to the parent, through", || link_and("..", "l5", |path| read(&format!("{path}/outside")))),
    ("own link to a link of the host", || link_and("parent", "l6", |path| read(&format!("{path}/outside")))),
    ("own link that is too long", || link_and(&"x/".repeat(4000), "l7", read)),

    // Into read-only mounts.
    ("read-only volume, write", || write("/ro/kept")),
    ("read-only volume, truncate", || truncate("/ro/kept")),
    ("read-only volume, make", || done(fs::write("/ro/made", "x"))),
    ("read-only volume, remove", || done(fs::remove_file("/ro/kept"))),
    ("read-only volume, rename in it", || done(fs::rename("/ro/kept", "/ro/other"))),
    ("read-only volume, rename out of it", || done(fs::rename("/ro/kept", "/data/kept"))),
    ("read-only volume, hard link out of it", || done(fs::hard_link("/ro/kept", "/data/kept"))),
    ("read-only volume, rename into it", || done(fs::rename("/data/own", "/ro/own"))),
    ("read-only volume, times", || coded(dir("ro").set_times_at(FOLLOW, "kept", NewTimestamp::Now, NewTimestamp::Now))),
    ("read-only volume, open to write by descriptor", || coded(dir_to_read("ro").open_at(FOLLOW, "kept", NONE, READ | WRITE))),
    ("read-only volume, write to what was opened to read", || coded(file("ro/kept", READ)?.write(b"x", 0))),
    ("read-only volume, write by a stream", || coded(file("ro/kept", READ)?.write_via_stream(0))),
    ("read-only volume, size", || coded(file("ro/kept", READ)?.set_size(0))),
    ("volume, write to what was opened to read", || coded(file("data/own", READ)?.write(b"x", 0))),
    ("config, write", || write("/etc/app.conf")),
    ("config, truncate", || truncate("/etc/app.conf")),
    ("config, remove", || done(fs::remove_file("/etc/app.conf"))),
    ("config, rename over it", || done(fs::rename("/data/own", "/etc/app.conf"))),
    ("config, rename its folder", || done(fs::rename("/etc", "/data/etc"))),
    ("config, hard link", || done(fs::hard_link("/etc/app.conf", "/data/conf"))),
    ("config, write to what was opened to read", || coded(file("etc/app.conf", READ)?.write(b"x", 0))),
    ("config in a volume, write", || write("/data/conf.d/app")),
    ("config in a volume, remove", || done(fs::remove_file("/data/conf.d/app"))),
    ("config in a volume, remove its folder", || done(fs::remove_dir_all("/data/conf.d"))),
    ("secret, write", || write("/run/secrets/key")),
    ("secret without a read bit, read", || read("/run/secrets/locked")),
    ("root, make a file", || done(fs::write("/made", "x"))),
    ("root, make a folder", || done(fs::create_dir("/made"))),
    ("mount, remove", || done(fs::remove_dir("/tmp"))),
    ("mount, rename", || done(fs::rename("/ro", "/data/ro"))),

    // From one volume to another.
    ("two volumes, rename by descriptors", || coded(sub().rename_at("inner", &dir("other"), "inner"))),
    ("two volumes, hard link by descriptors", || coded(sub().link_at(NO_FOLLOW, "inner", &dir("other"), "inner"))),
];

fn dir_to_read(path: &str) -> Descriptor {
    root().open_at(FOLLOW, path, OpenFlags::DIRECTORY, READ).expect("the folder is there")
}
