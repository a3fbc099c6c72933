//! Files and directories.

use std::fs::{self, File, FileTimes, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::time::{Duration, SystemTime};

use crate::{done, say};

pub(crate) fn run(base: &str) {
    std::env::set_current_dir(base).expect("the folder is there");
    contents();
    opening();
    metadata();
    dirs();
    renaming();
    linking();
    paths();
    open_and_gone();
}

fn text(path: &str) -> io::Result<String> {
    fs::read(path).map(|bytes| bytes.escape_ascii().to_string())
}

fn contents() {
    done("write", fs::write("a", "hello"));
    say("read", text("a"));
    let append = || OpenOptions::new().append(true).open("a")?.write_all(b" world");
    done("append", append());
    say("read what was appended", text("a"));
    let append = || {
        let mut file = OpenOptions::new().append(true).read(true).open("a")?;
        file.seek(SeekFrom::Start(0))?;
        file.write_all(b"!")?;
        file.stream_position()
    };
    say("append after a seek", append());
    say("read that", text("a"));
    let overwrite = || {
        let mut file = OpenOptions::new().write(true).read(true).open("a")?;
        file.seek(SeekFrom::Start(2))?;
        file.write_all(b"LL")?;
        file.seek(SeekFrom::Current(-4))?;
        let mut all = String::new();
        file.read_to_string(&mut all)?;
        Ok(all)
    };
    say("overwrite, seek back, read", overwrite());
    let past = || {
        let mut file = OpenOptions::new().write(true).open("a")?;
        file.seek(SeekFrom::End(3))?;
        file.write_all(b"end")?;
        file.stream_position()
    };
    say("write behind the end", past());
    say("read the hole", text("a"));
    let cut = |len| OpenOptions::new().write(true).open("a")?.set_len(len);
    done("cut", cut(3));
    say("read what is left", text("a"));
    done("grow", cut(6));
    say("read what it grew by", text("a"));
    let read_past = || {
        let mut file = File::open("a")?;
        file.seek(SeekFrom::Start(100))?;
        let mut buffer = [0; 4];
        file.read(&mut buffer)
    };
    say("read behind the end", read_past());
    let before = || File::open("a")?.seek(SeekFrom::Current(-1));
    say("seek before the start", before());
    let large = || {
        let block: Vec<u8> = (0..300_000_u32).map(|n| (n % 251) as u8).collect();
        fs::write("large", &block)?;
        Ok((fs::read("large")? == block).to_string())
    };
    say("a large file", large());
    say("copy", fs::copy("large", "copied"));
    say("read an empty file", fs::write("empty", "").and_then(|()| text("empty")));
    done("sync", File::open("large").and_then(|file| file.sync_all()));
    done("sync the data", File::open("large").and_then(|file| file.sync_data()));
    done("flush", File::create("empty").and_then(|mut file| file.flush()));
}

fn opening() {
    let open = |options: &mut OpenOptions, path| options.open(path).map(|_| "opened");
    let new = OpenOptions::new;
    say("open what is not there", open(new().read(true), "nothing"));
    say("open to write what is not there", open(new().write(true), "nothing"));
    say("make a new one", open(new().write(true).create_new(true), "new"));
    say("make it again", open(new().write(true).create_new(true), "new"));
    say("make it if it is not there", open(new().write(true).create(true), "new"));
    say("open with no access", open(&mut new(), "new"));
    say("cut without write access", open(new().read(true).truncate(true), "new"));
    say("open a folder to read", open(new().read(true), "."));
    say("open a folder to write", open(new().write(true), "."));
    say("read a folder", fs::read(".").map(|_| "read"));
    let write = || File::open("new")?.write(b"x").map(|_| "written");
    say("write to what was opened to read", write());
    let read = || OpenOptions::new().write(true).open("new")?.read(&mut [0; 4]);
    say("read what was opened to write", read());
    say("duplicate", File::open("new").and_then(|file| file.try_clone()).map(|_| "done"));
}

fn metadata() {
    let kind = |path| {
        fs::metadata(path).map(|meta| {
            format!("folder {}, file {}, link {}", meta.is_dir(), meta.is_file(), meta.is_symlink())
        })
    };
    say("kind of a file", kind("a"));
    say("kind of a folder", kind("."));
    say("kind of nothing", kind("nothing"));
    say("length", fs::metadata("a").map(|meta| meta.len()));
    say("length when open", File::open("a").and_then(|f| f.metadata()).map(|meta| meta.len()));
    say("kind, not following", fs::symlink_metadata("a").map(|meta| meta.is_file()));
    say("exists", fs::exists("a"));
    say("exists not", fs::exists("nothing"));
    say("permissions", fs::metadata("a").map(|meta| meta.permissions().readonly()));
    let recent = |time: io::Result<SystemTime>| {
        let since = time?.elapsed().map_err(io::Error::other)?;
        Ok(since < Duration::from_secs(3600))
    };
    say("modified lately", fs::metadata("a").and_then(|meta| recent(meta.modified())));
    say("accessed lately", fs::metadata("a").and_then(|meta| recent(meta.accessed())));
    let when = SystemTime::UNIX_EPOCH + Duration::new(1_000_000_000, 5_000);
    let set = || {
        let file = OpenOptions::new().write(true).open("a")?;
        file.set_times(FileTimes::new().set_modified(when).set_accessed(when))?;
        Ok(file.metadata()?.modified()? == when && fs::metadata("a")?.accessed()? == when)
    };
    say("set times", set());
    let set = || {
        let file = OpenOptions::new().write(true).open("a")?;
        file.set_times(FileTimes::new().set_modified(when + Duration::from_secs(1)))?;
        Ok(file.metadata()?.accessed()? == when)
    };
    say("set one time", set());
    say(
        "a write changes the time",
        fs::write("a", "x").and_then(|()| recent(fs::metadata("a")?.modified())),
    );
}

fn list(path: &str) -> io::Result<String> {
    let mut names = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let sign = if kind.is_dir() {
            "/"
        } else if kind.is_file() {
            ""
        } else {
            "?"
        };
        names.push(format!("{}{sign}", entry.file_name().to_string_lossy()));
    }
    names.sort();
    Ok(names.join(" "))
}

fn dirs() {
    done("make a folder", fs::create_dir("d"));
    done("make it again", fs::create_dir("d"));
    done("make one where a file is", fs::create_dir("a"));
    done("make one in nothing", fs::create_dir("nothing/d"));
    done("make one in a file", fs::create_dir("a/d"));
    done("make many", fs::create_dir_all("d/e/f/g"));
    done("make many again", fs::create_dir_all("d/e/f/g"));
    say("list", list("."));
    say("list a folder", list("d"));
    say("list an empty folder", list("d/e/f/g"));
    say("list a file", list("a"));
    say("list nothing", list("nothing"));
    done("remove a folder that is not empty", fs::remove_dir("d/e"));
    done("remove a folder as a file", fs::remove_file("d/e/f/g"));
    done("remove a file as a folder", fs::remove_dir("a"));
    done("remove a folder", fs::remove_dir("d/e/f/g"));
    done("remove nothing", fs::remove_file("nothing"));
    done("remove no folder", fs::remove_dir("nothing"));
    done("fill", (0..300).try_for_each(|n| fs::write(format!("d/{n:03}"), "")));
    say("list many", fs::read_dir("d").map(|entries| entries.count()));
    let while_listing = || {
        let mut removed = 0;
        for entry in fs::read_dir("d")? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                fs::remove_file(entry.path())?;
                removed += 1;
            }
        }
        Ok(removed)
    };
    say("remove while listing", while_listing());
    done("remove a tree", fs::remove_dir_all("d"));
    done("remove it again", fs::remove_dir_all("d"));
}

fn renaming() {
    for (path, content) in [("x", "x"), ("y", "y")] {
        done("write", fs::write(path, content));
    }
    for path in ["p/q", "r/s", "empty-dir"] {
        done("make", fs::create_dir_all(path));
    }
    done("rename", fs::rename("x", "z"));
    say("it is there", text("z"));
    say("it is not there", text("x"));
    done("rename over a file", fs::rename("z", "y"));
    say("it is that one", text("y"));
    done("rename to itself", fs::rename("y", "y"));
    done("rename nothing", fs::rename("nothing", "z"));
    done("rename into nothing", fs::rename("y", "nothing/z"));
    done("rename into a file", fs::rename("empty-dir", "y/z"));
    done("rename a file over a folder", fs::rename("y", "empty-dir"));
    done("rename a folder over a file", fs::rename("empty-dir", "y"));
    done("rename a folder over one that is not empty", fs::rename("p", "r"));
    done("rename a folder over an empty one", fs::rename("p", "empty-dir"));
    say("it is that one", list("empty-dir"));
    done("rename a folder into itself", fs::rename("r", "r/s/t"));
    done("rename a folder to another place", fs::rename("r/s", "empty-dir/s"));
    say("it is there", list("empty-dir"));
}

fn linking() {
    done("hard link", fs::hard_link("y", "link"));
    done("hard link over a file", fs::hard_link("y", "a"));
    done("hard link of nothing", fs::hard_link("nothing", "l"));
    done("hard link of a folder", fs::hard_link("r", "l"));
    done("write by one name", fs::write("link", "by the other"));
    say("read by the other", text("y"));
    done("remove one name", fs::remove_file("y"));
    say("the other is there", text("link"));
    say("read a link that is none", fs::read_link("link").map(|_| "read"));
}

fn paths() {
    say("dots", text("./empty-dir/../link"));
    say("slashes", text(".//link"));
    say("a file with a slash", text("link/"));
    say("a file as a folder", text("link/x"));
    say("dots through a file", text("link/../link"));
    say("dots through nothing", text("nothing/../link"));
    say("no path", text(""));
    let long = "n".repeat(255);
    say("the longest name", fs::write(&long, "long").and_then(|()| text(&long)));
    say("a longer name", fs::write("n".repeat(256), "long").map(|()| "written"));
    say(
        "odd names",
        ["ä ö", "a\nb", "-rf", "*", "\u{1F980}", "..."]
            .into_iter()
            .try_for_each(|name| fs::write(name, name))
            .and_then(|()| list("."))
            .map(|all| all.replace(&long, "LONG").escape_debug().to_string()),
    );
    done("remove the longest name", fs::remove_file(&long));
    let deep = "deep/".repeat(60);
    done("a deep folder", fs::create_dir_all(&deep));
    say(
        "a file in it",
        fs::write(format!("{deep}f"), "deep").and_then(|()| text(&format!("{deep}f"))),
    );
    done("remove the deep tree", fs::remove_dir_all("deep"));
    say("canonical", fs::canonicalize("./empty-dir/..").map(|_| "done"));
    say("current", std::env::current_dir().map(|path| path.is_absolute()));
}

fn open_and_gone() {
    let gone = || {
        let mut file =
            OpenOptions::new().read(true).write(true).create(true).truncate(true).open("g")?;
        file.write_all(b"still here")?;
        fs::remove_file("g")?;
        file.rewind()?;
        let mut text = String::new();
        file.read_to_string(&mut text)?;
        Ok(format!("{text}, {}, {}", file.metadata()?.len(), fs::exists("g")?))
    };
    say("a file that is gone", gone());
    let replaced = || {
        fs::write("old", "old")?;
        let mut file = File::open("old")?;
        fs::write("newer", "newer")?;
        fs::rename("newer", "old")?;
        let mut text = String::new();
        file.read_to_string(&mut text)?;
        Ok(format!("{text}, then {}", fs::read_to_string("old")?))
    };
    say("a file that was replaced", replaced());
    let two = || {
        let (mut one, mut other) = (File::create("two")?, File::open("two")?);
        one.write_all(b"seen by the other")?;
        let mut text = String::new();
        other.read_to_string(&mut text)?;
        Ok(text)
    };
    say("two that are open", two());
}
