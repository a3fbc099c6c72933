//! A guest that tries to escape. Network access is enforced and tested in the worker.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use skep_api::{Bytes, SecretBytes};
use skep_runtime::{FileData, Outcome, Plan, PlanDir, PlanFile, WritableLayer};
use skep_storage::{DiskReserve, Space};

use crate::bench::{Bench, LIMIT, Stage};
use crate::files::{file, memory, volume};

/// The fewest escapes that the guest must try.
const ATTEMPTS_MIN: usize = 60;

/// A volume with every kind of escaping link, and its surroundings.
fn trap(host: &Path) {
    let root = host.join("volume");
    for directory in ["volume/sub/inner", "ro", "other", "empty"] {
        std::fs::create_dir_all(host.join(directory)).unwrap();
    }
    for (path, text) in [("outside", "not for you"), ("volume/own", "own"), ("ro/kept", "kept")] {
        std::fs::write(host.join(path), text).unwrap();
    }
    let outside = host.join("outside");
    for (target, link) in [
        ("../outside", "up"),
        (outside.to_str().unwrap(), "away"),
        ("up", "chain"),
        ("..", "parent"),
        ("../..", "sub/far"),
        ("..", "sub/out"),
        ("/proc/self", "proc"),
        ("/dev", "dev"),
        ("loop", "loop"),
    ] {
        symlink(target, root.join(link)).unwrap();
    }
}

/// All files and directories around a volume, with their content, which must not change.
fn around(host: &Path) -> Vec<(String, Vec<u8>)> {
    let mut all = Vec::new();
    for directory in ["", "ro", "empty", "other"] {
        for entry in std::fs::read_dir(host.join(directory)).unwrap() {
            let entry = entry.unwrap();
            let name = format!("{directory}/{}", entry.file_name().to_string_lossy());
            all.push((name, std::fs::read(entry.path()).unwrap_or_default()));
        }
    }
    all.sort();
    all
}

#[tokio::test]
async fn no_way_leads_out_of_what_a_task_was_given() {
    let (bench, layers) = (Bench::new(), tempfile::tempdir().unwrap());
    check_escapes(&bench, None, &[]).await;
    let (path, size) = (layers.path().join("layer"), Bytes::mib(1));
    let space = Space::shared(layers.path(), DiskReserve::Bytes(Bytes(0))).unwrap();
    let space = space.of_subdirectory(path.clone(), size);
    let layer = WritableLayer::new(space, "layer".into(), size, Box::new(()));
    check_escapes(&bench, Some(layer), &["root, make a file"]).await;
    assert!(path.join("0/made").exists());
}

/// Only the attempts in `allowed` succeed.
async fn check_escapes(bench: &Bench, layer: Option<Arc<WritableLayer>>, allowed: &[&str]) {
    let host = tempfile::tempdir().unwrap();
    trap(host.path());
    let before = around(host.path());
    let read_only = |dir| PlanDir { read_only: true, ..dir };
    let stage = Stage {
        files: vec![
            file("/etc/app.conf", 0o444, "conf"),
            file("/data/conf.d/app", 0o444, "conf"),
            file("/run/secrets/locked", 0, "locked"),
            PlanFile {
                path: "/run/secrets/key".into(),
                mode: 0o400,
                data: FileData::Secret(SecretBytes::new(b"hunter2".to_vec())),
            },
        ],
        dirs: vec![
            volume("/data", &host.path().join("volume")),
            volume("/other", &host.path().join("other")),
            read_only(volume("/ro", &host.path().join("ro"))),
            memory("/tmp", Bytes::mib(1)),
        ],
        ..Stage::default()
    };
    let output = stage.output.clone();
    let plan = Plan { layer, ..stage.plan("rt-escape", &["files"]) };
    let component = bench.component("rt-escape").await;
    let sandbox = bench.runtime.start(&component, plan).unwrap();
    let outcome = tokio::time::timeout(LIMIT, sandbox.wait()).await.unwrap();
    let text = output.text();
    assert_eq!(outcome, Outcome::Exited(0), "{text}");
    let escaped: Vec<_> =
        text.lines().filter_map(|line| Some(line.split_once(": ESCAPED")?.0)).collect();
    assert_eq!(escaped, allowed, "{text}");
    let names: std::collections::BTreeSet<_> = text
        .lines()
        .filter_map(|line| line.rsplit_once(": refused "))
        .map(|(name, _)| name)
        .collect();
    assert_eq!(names.len() + allowed.len(), text.lines().count(), "each has a name of its own");
    assert!(names.len() >= ATTEMPTS_MIN, "only {} ways", names.len());
    assert_eq!(around(host.path()), before);
    assert_eq!(std::fs::read_to_string(host.path().join("volume/own")).unwrap(), "own");
}

#[tokio::test]
async fn a_directory_that_the_host_replaces_meanwhile_never_leads_out() {
    let host = tempfile::tempdir().unwrap();
    let root = host.path().join("volume");
    for (directory, text) in [("volume/real", "inside"), ("out", "not for you")] {
        std::fs::create_dir_all(host.path().join(directory)).unwrap();
        std::fs::write(host.path().join(directory).join("file"), text).unwrap();
    }
    symlink("../out", root.join("link")).unwrap();
    symlink("real", root.join("flip")).unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let flipping = std::thread::spawn({
        let (root, stop) = (root.clone(), stop.clone());
        move || {
            let mut flips = 0_u64;
            while !stop.load(Ordering::Relaxed) {
                let target = if flips.is_multiple_of(2) { "../out" } else { "real" };
                symlink(target, root.join("next")).unwrap();
                std::fs::rename(root.join("next"), root.join("flip")).unwrap();
                flips += 1;
            }
            flips
        }
    });
    let stage = Stage { dirs: vec![volume("/data", &root)], ..Stage::default() };
    let acts = ["flip", "/data/flip/file", "3000"];
    let (outcome, text) = Bench::new().run("rt-escape", &acts, stage).await;
    stop.store(true, Ordering::Relaxed);
    assert!(flipping.join().unwrap() > 0);
    assert_eq!(outcome, Outcome::Exited(0));
    assert!(text.starts_with("flip: refused "), "{text}");
}
