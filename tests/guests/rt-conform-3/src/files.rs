//! Files and directories.

use std::rc::Rc;

use wasip3::clocks::system_clock::Instant;
use wasip3::filesystem::preopens::get_directories;
use wasip3::filesystem::types::{
    Advice, Descriptor, DescriptorFlags, ErrorCode, NewTimestamp, OpenFlags, PathFlags,
};
use wasip3::wit_bindgen::spawn_local;

use crate::{all, say, stream};

const READ: DescriptorFlags = DescriptorFlags::READ;
const BOTH: DescriptorFlags = DescriptorFlags::READ.union(DescriptorFlags::WRITE);
const NOTHING: OpenFlags = OpenFlags::empty();
const FOLLOW: PathFlags = PathFlags::SYMLINK_FOLLOW;
const STAY: PathFlags = PathFlags::empty();

pub(crate) async fn run(path: &str) {
    let dir = dir(path).await;
    contents(&dir).await;
    opening(&dir).await;
    metadata(&dir).await;
    names(&dir).await;
    at_once(&dir).await;
}

pub(crate) async fn port(path: &str) {
    let port = open(&dir("/").await, &path[1..], NOTHING, BOTH).await.expect("it is plugged in");
    let (mut bytes, _end) = port.read_via_stream(0);
    say("write", port.write_via_stream(stream(b"three\n"), 0).await);
    let mut line = String::new();
    while let Some(byte) = bytes.next().await.filter(|byte| *byte != b'\n') {
        line.push(byte.into());
    }
    say("read", line);
}

/// The directory, given as such or beneath a root.
async fn dir(path: &str) -> Descriptor {
    let mut given = get_directories();
    match given.iter().position(|(_, name)| name == path) {
        Some(found) => given.swap_remove(found).0,
        None => {
            let (root, _) = &given[0];
            let flags = READ | DescriptorFlags::MUTATE_DIRECTORY;
            let path = path.trim_start_matches('/').to_owned();
            root.open_at(STAY, path, OpenFlags::DIRECTORY, flags).await.expect("it is there")
        }
    }
}

async fn open(
    dir: &Descriptor,
    path: &str,
    open: OpenFlags,
    flags: DescriptorFlags,
) -> Result<Descriptor, ErrorCode> {
    dir.open_at(FOLLOW, path.to_owned(), open, flags).await
}

async fn contents(dir: &Descriptor) {
    let file = open(dir, "a", OpenFlags::CREATE, BOTH).await.expect("it can be made");
    say("write", file.write_via_stream(stream(b"hello"), 0).await);
    say("read", all(file.read_via_stream(0)).await);
    say("append", file.append_via_stream(stream(b" world")).await);
    say("read from the middle", all(file.read_via_stream(4)).await);
    say("read behind the end", all(file.read_via_stream(100)).await);
    say("write in the middle", file.write_via_stream(stream(b"LL"), 2).await);
    say("write behind the end", file.write_via_stream(stream(b"end"), 14).await);
    say("write nothing", file.write_via_stream(stream(b""), 0).await);
    say("read what is there now", all(file.read_via_stream(0)).await);
    say("cut", file.set_size(3).await);
    say("read what is left", all(file.read_via_stream(0)).await);
    let block: Vec<u8> = (0..300_000_u32).map(|n| (n % 251) as u8).collect();
    let large = open(dir, "large", OpenFlags::CREATE, BOTH).await.expect("it can be made");
    say("write much", large.write_via_stream(stream(&block), 0).await);
    let (bytes, end) = large.read_via_stream(0);
    say("read much", (bytes.collect().await == block, end.await));
    let (mut bytes, end) = large.read_via_stream(0);
    say("read one and stop", bytes.next().await);
    drop(bytes);
    say("how that ended", end.await);
    let (bytes, end) = large.read_via_stream(299_990);
    drop(large);
    say("read what was closed", (bytes.collect().await.len(), end.await));
    say("advise", file.advise(0, 3, Advice::Sequential).await);
    say("sync", file.sync().await);
    say("sync the data", file.sync_data().await);
    say("write a folder", dir.write_via_stream(stream(b"x"), 0).await);
    say("read a folder", all(dir.read_via_stream(0)).await);
}

async fn opening(dir: &Descriptor) {
    let seen = |opened: Result<Descriptor, ErrorCode>| opened.map(|_| "opened");
    say("open nothing", seen(open(dir, "none", NOTHING, READ).await));
    let new = OpenFlags::CREATE | OpenFlags::EXCLUSIVE;
    say("make one", seen(open(dir, "new", new, BOTH).await));
    say("make it again", seen(open(dir, "new", new, BOTH).await));
    say("a file as folder", seen(open(dir, "new", OpenFlags::DIRECTORY, READ).await));
    say("out by dots", seen(open(dir, "../x", NOTHING, READ).await));
    say("out by the root", seen(open(dir, "/x", NOTHING, READ).await));
    let file = open(dir, "new", NOTHING, READ).await.expect("it is there");
    say("flags", file.get_flags().await);
    let none = DescriptorFlags::empty();
    for (step, how) in [("flags by default", NOTHING), ("flags after create", OpenFlags::CREATE)] {
        say(step, open(dir, "new", how, none).await.expect("it opens").get_flags().await);
    }
    say("a file as base", file.stat_at(STAY, ".".to_owned()).await.map(drop));
    say("advise a folder", dir.advise(0, 0, Advice::Normal).await);
    say("read at an invalid offset", all(file.read_via_stream(u64::MAX)).await);
    say("kind", file.get_type().await);
    say("kind of a folder", dir.get_type().await);
    say("cut what is only read", file.set_size(0).await.is_err());
}

async fn metadata(dir: &Descriptor) {
    let file = open(dir, "a", NOTHING, BOTH).await.expect("it is there");
    let when = Instant { seconds: 1_000_000_000, nanoseconds: 5000 };
    let at = NewTimestamp::Timestamp(when);
    say("set times", file.set_times(at, at).await);
    let stat = file.stat().await.expect("it is there");
    say("stat", (&stat.type_, stat.size, stat.link_count));
    say("times", (stat.data_access_timestamp, stat.data_modification_timestamp));
    let later = NewTimestamp::Timestamp(Instant { seconds: 1_000_000_001, nanoseconds: 0 });
    let set = dir.set_times_at(FOLLOW, "a".to_owned(), NewTimestamp::NoChange, later).await;
    say("set one of them", set);
    let stat = dir.stat_at(FOLLOW, "a".to_owned()).await.expect("it is there");
    say("times again", (stat.data_access_timestamp, stat.data_modification_timestamp));
    say("stat of nothing", dir.stat_at(FOLLOW, "none".to_owned()).await);
    say("times of nothing", dir.set_times_at(FOLLOW, "none".to_owned(), at, at).await);
    let other = open(dir, "a", NOTHING, READ).await.expect("it is there");
    let another = open(dir, "new", NOTHING, READ).await.expect("it is there");
    say("the same", file.is_same_object(&other).await);
    say("not the same", file.is_same_object(&another).await);
    let hash = file.metadata_hash().await.expect("it is there");
    let same = dir.metadata_hash_at(FOLLOW, "a".to_owned()).await.expect("it is there");
    say("its hash is the same", (hash.lower, hash.upper) == (same.lower, same.upper));
    say("hash of nothing", dir.metadata_hash_at(FOLLOW, "none".to_owned()).await);
}

async fn list(dir: &Descriptor) -> (Vec<String>, Result<(), ErrorCode>) {
    let (entries, end) = dir.read_directory();
    let entries = entries.collect().await;
    let mut names: Vec<_> =
        entries.into_iter().map(|entry| format!("{} {:?}", entry.name, entry.type_)).collect();
    names.sort();
    (names, end.await)
}

async fn names(dir: &Descriptor) {
    let text = str::to_owned;
    say("make a folder", dir.create_directory_at(text("sub")).await);
    say("make it again", dir.create_directory_at(text("sub")).await);
    say("link", dir.link_at(STAY, text("a"), dir, text("sub/b")).await);
    say("link to a name that is taken", dir.link_at(STAY, text("a"), dir, text("new")).await);
    say("symlink", dir.symlink_at(text("sub/b"), text("s")).await);
    say("read it", dir.readlink_at(text("s")).await);
    say("read what is none", dir.readlink_at(text("a")).await);
    let stat = dir.stat_at(STAY, text("s")).await;
    say("what it is", stat.map(|stat| stat.type_));
    let stat = dir.stat_at(FOLLOW, text("s")).await;
    say("where it leads", stat.map(|stat| (stat.type_, stat.link_count)));
    // It may not exist.
    let _ = dir.unlink_file_at(text("s")).await;
    say("list", list(dir).await);
    let sub = open(dir, "sub", OpenFlags::DIRECTORY, READ | DescriptorFlags::MUTATE_DIRECTORY);
    let sub = sub.await.expect("it is there");
    say("rename into it", dir.rename_at(text("new"), &sub, text("old")).await);
    say("list that", list(&sub).await);
    say("rename nothing", dir.rename_at(text("none"), dir, text("x")).await);
    let file = open(&sub, "old", NOTHING, READ).await.expect("it is there");
    say("list a file", list(&file).await);
    say("remove what is not empty", dir.remove_directory_at(text("sub")).await);
    say("remove a file as folder", dir.remove_directory_at(text("a")).await);
    say("unlink", sub.unlink_file_at(text("old")).await);
    say("unlink it again", sub.unlink_file_at(text("old")).await);
    say("unlink through the folder", dir.unlink_file_at(text("sub/b")).await);
    say("remove", dir.remove_directory_at(text("sub")).await);
    say("list what is left", list(dir).await);
    for name in 0..600 {
        let name = format!("many{name}");
        open(dir, &name, OpenFlags::CREATE, BOTH).await.expect("it can be made");
    }
    say("list many", list(dir).await.0.len());
}

/// Many concurrent calls.
async fn at_once(dir: &Descriptor) {
    let mut streams = Vec::new();
    let mut ends = Vec::new();
    for name in 0..20 {
        let file = open(dir, &format!("many{name}"), NOTHING, BOTH).await.expect("it is there");
        ends.push(file.write_via_stream(stream(&vec![b'0' + name; 10_000]), 0));
        streams.push((file, name));
    }
    let mut good = 0;
    for end in ends {
        good += usize::from(end.await.is_ok());
    }
    let read: Vec<_> =
        streams.iter().map(|(file, name)| (file.read_via_stream(0).0, *name)).collect();
    for (bytes, name) in read {
        good += usize::from(bytes.collect().await == vec![b'0' + name; 10_000]);
    }
    say("written and read at once", good);
    let file = Rc::new(open(dir, "many0", NOTHING, BOTH).await.expect("it is there"));
    let ask = |_| {
        let file = file.clone();
        spawn_local(async move { file.stat().await })
    };
    let mut good = 0;
    for asked in (0..200).map(ask).collect::<Vec<_>>() {
        good += usize::from(matches!(asked.await, Some(Ok(_))));
    }
    say("asked at once", good);
    let long = "x".repeat(5000);
    say("a long name", dir.stat_at(STAY, long).await.is_err());
}
