//! The same guest on two hosts: Skep, and wasmtime-wasi with real directories and the real
//! loopback, as in `wasmtime run`. Results must match, except as listed.

use std::path::Path;

use skep_api::Bytes;
use skep_runtime::Outcome;
use wasmtime::component::{Component, Linker, ResourceTable};
use wasmtime::{Config, Engine, Store};
use wasmtime_wasi::filesystem::FsPerms;
use wasmtime_wasi::p2::bindings::Command;
use wasmtime_wasi::p2::pipe::MemoryOutputPipe;
use wasmtime_wasi::{WasiCtx, WasiCtxView, WasiView};

use crate::bench::{Bench, LIMIT, Stage, guest_file};
use crate::files::{memory, volume};

/// Uses all of files and sockets that `std` has.
const GUEST: &str = "rt-conform";
/// The guest's output limit.
const OUTPUT_MAX: usize = 1 << 20;

/// A step where the two differ: its name, what is seen here, and what on the reference.
pub(crate) type Departure = (&'static str, &'static str, &'static str);

pub(crate) struct Reference {
    wasi: WasiCtx,
    table: ResourceTable,
}

impl Reference {
    /// What `wasmtime run` gives a guest, with `dir` as `/data`, and where its output goes.
    pub(crate) fn new(args: &[&str], dir: &Path) -> (Self, MemoryOutputPipe) {
        let stdout = MemoryOutputPipe::new(OUTPUT_MAX);
        let args: Vec<&str> = ["conform"].iter().chain(args).copied().collect();
        let wasi = WasiCtx::builder()
            .args(&args)
            .stdout(stdout.clone())
            .inherit_network()
            .allow_tcp(true)
            .allow_udp(true)
            .allow_ip_name_lookup(true)
            .preopened_dir(dir, "/data", FsPerms::ReadWrite)
            .unwrap()
            .build();
        (Self { wasi, table: ResourceTable::new() }, stdout)
    }
}

impl WasiView for Reference {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        WasiCtxView { ctx: &mut self.wasi, table: &mut self.table }
    }
}

/// What the guest sees on the reference, with `dir` as `/data`.
async fn reference(args: &[&str], dir: &Path) -> String {
    let engine = Engine::new(&Config::new()).unwrap();
    let component = Component::from_file(&engine, guest_file(GUEST).1).unwrap();
    let mut linker = Linker::new(&engine);
    wasmtime_wasi::p2::add_to_linker_async(&mut linker).unwrap();
    let (state, stdout) = Reference::new(args, dir);
    let mut store = Store::new(&engine, state);
    let command = Command::instantiate_async(&mut store, &component, &linker).await.unwrap();
    let run = command.wasi_cli_run().call_run(&mut store);
    let ended = tokio::time::timeout(LIMIT, run).await;
    let so_far = String::from_utf8_lossy(&stdout.contents()).into_owned();
    ended.unwrap_or_else(|_| panic!("no end after:\n{so_far}")).unwrap().unwrap();
    drop(store);
    String::from_utf8(stdout.contents().to_vec()).unwrap()
}

/// What a guest sees here.
pub(crate) async fn here(guest: &str, args: &[&str], stage: Stage) -> String {
    let (outcome, text) = Bench::new().run(guest, args, stage).await;
    assert_eq!(outcome, Outcome::Exited(0), "{text}");
    text
}

/// The transcripts must differ in exactly the listed departures.
pub(crate) fn compare(here: &str, reference: &str, departures: &[Departure]) {
    let pair = |line: &str| line.split_once(": ").map(|(a, b)| (a.to_owned(), b.to_owned()));
    let (ours, theirs): (Vec<_>, Vec<_>) = (here.lines().collect(), reference.lines().collect());
    assert_eq!(ours.len(), theirs.len(), "{here}\n---\n{reference}");
    let mut left: Vec<_> = departures.to_vec();
    let mut wrong = Vec::new();
    for (our, their) in ours.iter().zip(&theirs).filter(|(our, their)| our != their) {
        let ((step, saw), (other, expected)) = (pair(our).unwrap(), pair(their).unwrap());
        assert_eq!(step, other);
        let known = left.iter().position(|d| d.0 == step && d.1 == saw && d.2 == expected);
        match known {
            Some(known) => drop(left.remove(known)),
            None => wrong.push(format!("{step}: here {saw}, reference {expected}")),
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(left.is_empty(), "no departure any more: {left:?}");
}

#[tokio::test]
async fn files_of_a_volume_are_as_on_the_reference() {
    let (ours, theirs) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let stage = Stage { dirs: vec![volume("/data", ours.path())], ..Stage::default() };
    let args = ["files", "/data"];
    compare(&here(GUEST, &args, stage).await, &reference(&args, theirs.path()).await, VOLUME);
}

#[tokio::test]
async fn files_in_memory_are_as_on_the_reference() {
    let theirs = tempfile::tempdir().unwrap();
    let stage = Stage { dirs: vec![memory("/data", Bytes::mib(16))], ..Stage::default() };
    let args = ["files", "/data"];
    compare(&here(GUEST, &args, stage).await, &reference(&args, theirs.path()).await, MEMORY);
}

#[tokio::test]
async fn sockets_are_as_on_the_reference() {
    let theirs = tempfile::tempdir().unwrap();
    let seen = here(GUEST, &["sockets"], Stage::default()).await;
    compare(&seen, &reference(&["sockets"], theirs.path()).await, SOCKETS);
}

/// `..` removes the preceding name, whatever it is: the tree is in the host's memory and is
/// resolved lexically.
const BY_NAME: [Departure; 2] = [
    ("dots through a file", "by the other", "error NotADirectory"),
    ("dots through nothing", "by the other", "error NotFound"),
];

const VOLUME: &[Departure] = &BY_NAME;

const MEMORY: &[Departure] = &[
    BY_NAME[0],
    BY_NAME[1],
    // Such a file cannot provide a stream, which Linux calls a bad descriptor too.
    ("write to what was opened to read", "error number 8", "error number 29"),
    ("read what was opened to write", "error number 8", "error number 29"),
];

const SOCKETS: &[Departure] = &[];
