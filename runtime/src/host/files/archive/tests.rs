use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt, symlink};

use tar::EntryType::{self, Directory, Fifo, GNULongName, Link, Regular, Symlink};

use super::*;
use crate::{FileData, PlanFile};

/// A task with a volume at `/data`, a config inside it, `/tmp`, and a read-only `/fixed`.
struct Fixture {
    host: tempfile::TempDir,
    tree: FileTree,
    tokio: tokio::runtime::Runtime,
}

impl Fixture {
    fn new() -> Self {
        let host = tempfile::tempdir().unwrap();
        let volume = host.path().join("volume");
        fs::create_dir(&volume).unwrap();
        let volume =
            cap_std::fs::Dir::open_ambient_dir(volume, cap_std::ambient_authority()).unwrap();
        let size = Bytes::kib(256);
        let space = Space::new(&volume, Some(size), DiskReserve::Bytes(Bytes(0))).unwrap();
        let mount =
            |path: &str, source, read_only| PlanDir { path: path.into(), source, read_only };
        let mounts = vec![
            mount("/data", PlanDirSource::HostDir(volume, space), false),
            mount("/tmp", PlanDirSource::Memory(size), false),
            mount("/fixed", PlanDirSource::Memory(size), true),
        ];
        let data = FileData::Public(Arc::new(b"private".to_vec()));
        let files = vec![PlanFile { path: "/data/app.conf".into(), mode: 0o444, data }];
        let tree = FileTree(Arc::new(Tree::new(files, mounts, "/").unwrap()), None);
        Self { host, tree, tokio: tokio::runtime::Runtime::new().unwrap() }
    }

    fn import(&self, path: &str, mut archive: &[u8]) -> Result<(), Error> {
        self.tree.import(path, &mut archive, self.tokio.handle())
    }

    /// Warnings, then entries as `name=content`.
    fn export(&self, path: &str) -> Vec<String> {
        let (mut bytes, mut lines) = (Vec::new(), Vec::new());
        self.tree.export(path, &mut bytes, &mut |warning| lines.push(warning)).unwrap();
        for entry in tar::Archive::new(&bytes[..]).entries().unwrap() {
            let mut entry = entry.unwrap();
            let target = entry.link_name().unwrap().unwrap_or_default();
            let mut line = format!("{}={}", entry.path().unwrap().display(), target.display());
            entry.read_to_string(&mut line).unwrap();
            lines.push(line);
        }
        lines
    }
}

/// Entries are a type, a name that is not validated, and the content or link target.
fn archive(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for &(kind, name, mut content) in entries {
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        if matches!(kind, Link | Symlink) {
            header.set_link_name(std::mem::take(&mut content)).unwrap();
        }
        header.set_entry_type(kind);
        header.set_size(content.len() as u64);
        header.set_mode(0o4750);
        header.set_mtime(1000);
        header.set_cksum();
        builder.append(&header, content.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

#[test]
fn hard_links_and_sparse_files_are_restored_within_the_same_size() {
    let Fixture { host, tokio, .. } = Fixture::new();
    let (old, new) = (tempfile::tempdir().unwrap(), host.path().join("volume"));
    fs::write(old.path().join("a"), "x".repeat(160 << 10)).unwrap();
    fs::hard_link(old.path().join("a"), old.path().join("b")).unwrap();
    let sparse = fs::File::create(old.path().join("sparse")).unwrap();
    sparse.set_len(2_000_000).unwrap();
    sparse.write_all_at(b"middle", 1_000_000).unwrap();
    let (original, mut bytes) = (FileTree::of_path(old.path()).unwrap(), Vec::new());
    original.space().unwrap().back_up_live(None, &mut bytes, &mut |it| panic!("{it}")).unwrap();

    let volume = cap_std::fs::Dir::open_ambient_dir(&new, cap_std::ambient_authority()).unwrap();
    let space = Space::new(&volume, Some(Bytes::kib(256)), DiskReserve::Bytes(Bytes(0))).unwrap();
    let tree = FileTree::of_directory(volume, space).unwrap();
    tree.restore(&mut &bytes[..], tokio.handle()).unwrap();
    for name in ["a", "b", "sparse"] {
        assert!(fs::read(new.join(name)).unwrap() == fs::read(old.path().join(name)).unwrap());
    }
    assert_eq!(fs::metadata(new.join("b")).unwrap().nlink(), 2);
}

#[test]
fn an_import_merges_and_is_exported_again() {
    let fixture = Fixture::new();
    let long = "ü".repeat(100);
    for root in ["/data/new", "/tmp"] {
        fixture.import(root, &archive(&[(Regular, "a/b", "old"), (Regular, "kept", "1")])).unwrap();
        let entries = [
            (Directory, "./", ""),
            (Regular, "./a/b", "first"),
            (Regular, "a/b", "last"),
            (Link, "copy", "./a/b"),
            (Directory, "empty/", ""),
            (GNULongName, "././@LongLink", &long),
            (Regular, "short", "2"),
        ];
        fixture.import(root, &archive(&entries)).unwrap();
        let expected = ["a=", "a/b=last", "copy=last", "empty=", "kept=1", &format!("{long}=2")];
        assert_eq!(fixture.export(root), expected, "{root}");
    }
    let file = fs::metadata(fixture.host.path().join("volume/new/a/b")).unwrap();
    assert_eq!((file.mode() & 0o7777, file.mtime()), (0o750, 1000));
}

#[test]
fn an_imported_database_gets_no_journal_of_the_one_that_it_replaces() {
    const DATABASE: &str = "SQLite format 3\0";
    let old = ["db", "db-journal", "db-shm", "db-wal"].map(|name| (Regular, name, "old"));
    let kept = "db-journal=old db-shm=old db-wal=old";
    for root in ["/data/d", "/tmp"] {
        let fixture = Fixture::new();
        for (entries, expected) in [
            (&[(Regular, "db", DATABASE)][..], ""),
            (&[(Regular, "db-wal", "new"), (Regular, "db", DATABASE)], "db-wal=new"),
            (&[(Regular, "db", "text")], kept),
            (&[(Regular, "db", DATABASE), (Fifo, "refused", "")], kept),
        ] {
            fixture.import(root, &archive(&old)).unwrap();
            let is_valid = entries.iter().all(|entry| entry.0 != Fifo);
            assert_eq!(fixture.import(root, &archive(entries)).is_ok(), is_valid);
            assert_eq!(fixture.export(root)[1..].join(" "), expected, "{root}");
        }
        for (end, expected) in [("notes", kept), ("format 3\0", "")] {
            let path = format!("{root}/db");
            let mut file = fixture.tokio.block_on(fixture.tree.create_file(&path)).unwrap();
            for piece in ["SQLite ", end] {
                fixture.tokio.block_on(file.write(piece.into())).unwrap();
            }
            assert_eq!(fixture.export(root)[1..].join(" "), expected, "{root}");
        }
    }
}

#[test]
fn an_export_spans_mounts_without_configs_or_link_targets() {
    let fixture = Fixture::new();
    fixture.import("/", &archive(&[(Symlink, "data/up", ".."), (Symlink, "tmp/a", "b")])).unwrap();
    let warning = "skipped \"/data/app.conf\": it is a config or a secret";
    assert_eq!(fixture.export("/"), [warning, "data=", "data/up=..", "fixed=", "tmp=", "tmp/a=b"]);
    assert!(!fixture.tree.is_directory("/data/up/volume").unwrap());
}

#[test]
fn an_export_skips_a_link_that_could_not_be_imported() {
    let fixture = Fixture::new();
    fixture.import("/data", &archive(&[(Directory, "a/", "")])).unwrap();
    symlink("/x", fixture.host.path().join("volume/a/b")).unwrap();
    let warning = r#"skipped "/data/a/b": it links to the absolute path "/x""#;
    assert_eq!(fixture.export("/data/a"), [warning]);
}

#[test]
fn a_rejected_archive_changes_nothing() {
    let fixture = Fixture::new();
    symlink("..", fixture.host.path().join("volume/up")).unwrap();
    fixture.import("/data", &archive(&[(Regular, "file", "old")])).unwrap();
    let (before, large) = (fixture.export("/"), "x".repeat(2 << 20));
    let valid = [
        (Regular, "data/file", "new"),
        (Symlink, "data/a/link", "../.."),
        (Regular, "tmp/a/b", ""),
    ];
    for (entry, reason) in [
        ((Regular, "data/../../x", ""), "must not contain `..`"),
        ((Regular, "/data/x", ""), "must be relative"),
        ((Regular, "data/up/x", ""), "is not a directory"),
        ((Regular, "data/a/link/x", ""), "is not a directory"),
        ((Regular, "data/a", ""), "a directory with that name"),
        ((Symlink, "data/x", "/x"), "relative targets"),
        ((Link, "data/x", "data/app.conf"), "not in the archive"),
        ((Fifo, "data/x", ""), "only files"),
        ((Regular, "data/app.conf", ""), "config or a secret"),
        ((Regular, "fixed/x", ""), "read-only"),
        ((Regular, "other/x", ""), "not in a volume"),
        ((Regular, "data/x", &large), "does not fit"),
        ((Regular, "tmp/x", &large), "does not fit"),
        ((GNULongName, "././@LongLink", &large), "a header exceeds"),
    ] {
        let error = fixture.import("/", &archive(&[&valid[..], &[entry]].concat())).unwrap_err();
        assert!(error.message.contains(reason), "{}: {error}", entry.1);
        assert_eq!(fixture.export("/"), before, "{}", entry.1);
    }
    for length in [0, 100, 513, 1024, 2048] {
        let error = fixture.import("/", &archive(&valid)[..length]).unwrap_err();
        assert!(error.message.contains("truncated"), "{length}: {error}");
        assert_eq!(fixture.export("/"), before, "{length}");
    }
    assert_eq!(fs::read_dir(&fixture.host).unwrap().count(), 1);
}

#[test]
fn a_path_resolves_within_the_task() {
    let task = Fixture::new();
    let entries = [
        (Regular, "a/b/f", "text"),
        (Symlink, "deep", "a/b"),
        (Symlink, "chain", "deep/f"),
        (Symlink, "loop", "loop"),
        (Symlink, "up", "../../.."),
    ];
    task.import("/data", &archive(&entries)).unwrap();
    for (path, expected) in [
        ("data/deep/f", Ok(("/data/a/b/f", None))),
        ("/data/deep/", Ok(("/data/a/b", None))),
        ("/data/deep/..", Ok(("/data/a", None))),
        ("/data/chain", Ok(("/data/chain", Some("/data/a/b/f")))),
        ("/data/loop", Ok(("/data/loop", Some("loop")))),
        ("/data/up/.", Ok(("/", None))),
        ("/data/up/volume", Err("does not exist")),
        ("/data/loop/", Err("too many levels")),
        ("/data/chain/", Err("not a directory")),
        ("/data/up/data/app.conf", Err("a config or a secret")),
    ] {
        match (task.tree.stat(path), expected) {
            (Ok(stat), Ok(paths)) => assert_eq!((&*stat.path, stat.link_target.as_deref()), paths),
            (Err(error), Err(text)) => assert!(error.message.contains(text), "{error}"),
            (found, _) => panic!("{path}: {found:?}"),
        }
    }
}

#[test]
fn a_named_export_has_an_entry_for_its_root() {
    let task = Fixture::new();
    task.import("/data", &archive(&[(Regular, "a/f", "text")])).unwrap();
    for (path, name, expected) in [
        ("/data/a/f", "f", "f"),
        ("/data/a", "b", "b b/f"),
        ("/data", ".", ". ./a ./a/f"),
        ("/", "/", "/ /data /data/a /data/a/f /fixed /tmp"),
    ] {
        let mut bytes = Vec::new();
        task.tree.export_as(path, name, &mut bytes, &mut drop).unwrap();
        let mut archive = tar::Archive::new(&bytes[..]);
        let entries = archive.entries().unwrap();
        let names = entries.map(|entry| entry.unwrap().path().unwrap().display().to_string());
        assert_eq!(Vec::from_iter(names).join(" "), expected);
    }
    assert!(task.tree.export_as("/data/gone", "gone", &mut io::sink(), &mut drop).is_err());
}

#[test]
fn a_single_file_is_replaced_only_by_a_complete_one() {
    // The mount has room for only one of them.
    let [old, new] = ["old", "SQLite format 3\0"].map(|it| it.repeat((160 << 10) / it.len()));
    for (root, name) in [("/data/d", "db"), ("/tmp", "db"), ("/data/d", "link")] {
        let (fixture, path) = (Fixture::new(), format!("{root}/{name}"));
        let entries = [(Regular, "db", &*old), (Regular, "db-wal", "log"), (Symlink, "link", "db")];
        fixture.import(root, &archive(&entries)).unwrap();
        let (before, tokio) = (fixture.export(root), &fixture.tokio);
        let begin = || {
            let mut file = tokio.block_on(fixture.tree.replace_file(&path)).unwrap();
            tokio.block_on(file.write(new.clone().into())).unwrap();
            file
        };
        let mut large = begin();
        let error = tokio.block_on(large.write(new.clone().into())).unwrap_err();
        assert!(error.message.contains(&format!("`{path}` does not fit")), "{error}");
        drop(large);
        assert!(fixture.export(root) == before, "{path}");

        tokio.block_on(begin().finish()).unwrap();
        let after = fixture.export(root);
        assert!(after[0] == format!("db={new}") && after.last() == before.last(), "{path}");
        assert!(name == "link" || after.len() == 2, "{path}");
        assert_eq!(fixture.tree.stat(&format!("{root}/db")).unwrap().mode & 0o777, 0o750);
        assert!(fixture.import(root, &archive(&[(Regular, "second", &old)])).is_err());
    }
}

#[test]
fn a_mounted_file_changes_only_when_its_replacement_is_complete() {
    let mut fixture = Fixture::new();
    let path = fixture.host.path().join("app.yml");
    fs::write(&path, "old").unwrap();
    let file = cap_std::fs::Dir::from_std_file(fs::File::open(&path).unwrap());
    let space = Space::new(&file, None, DiskReserve::Bytes(Bytes(0))).unwrap();
    let source = PlanDirSource::HostDir(file, space);
    let mount = PlanDir { path: "/etc/app.yml".into(), source, read_only: false };
    fixture.tree = FileTree(Arc::new(Tree::new(Vec::new(), vec![mount], "/").unwrap()), None);
    for (content, is_finished, expected) in
        [("dropped", false, "old"), ("longer", true, "longer"), ("new", true, "new")]
    {
        fixture.tokio.block_on(async {
            let mut file = fixture.tree.replace_file("/etc/app.yml").await.unwrap();
            file.write(content.into()).await.unwrap();
            if is_finished {
                file.finish().await.unwrap();
            }
        });
        assert_eq!(fs::read_to_string(&path).unwrap(), expected);
    }
    let error = fixture.import("/etc", &archive(&[(Regular, "app.yml", "x")])).unwrap_err();
    assert!(error.message.contains("it is a mounted file"), "{error}");
    assert_eq!(fixture.export("/etc"), ["app.yml=new"]);
}
