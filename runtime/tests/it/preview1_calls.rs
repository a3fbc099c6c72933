//! The imports of WASI preview 1, called by modules that are generated from scripts.

use std::collections::BTreeMap;

use skep_api::{Bytes, Limits};
use skep_runtime::{Outcome, PlanDir};

use crate::bench::{Bench, LIMIT, Stage};
use crate::components::prepare;
use crate::files::{file, memory, volume};

const OK: u32 = 0;
const AGAIN: u32 = 6;
const BADF: u32 = 8;
const BUSY: u32 = 10;
const EXIST: u32 = 20;
const INVAL: u32 = 28;
const ISDIR: u32 = 31;
const MFILE: u32 = 33;
const NOENT: u32 = 44;
const NOSPC: u32 = 51;
const NOTDIR: u32 = 54;
const NOTSOCK: u32 = 57;
const PERM: u32 = 63;
const ROFS: u32 = 69;
const SPIPE: u32 = 70;

/// A module that makes calls and checks their results. It exits with the number of a failed step.
///
/// A step is a function and its arguments. `'text` stands for an address and a length, `<text` for a
/// list of one buffer with that text, and `>N` for a list of one buffer of N bytes at address 1000.
/// `NL` is a 64-bit number. Results go to address 0.
#[derive(Default)]
struct Script {
    imports: BTreeMap<String, String>,
    data: Vec<u8>,
    body: String,
    steps: Vec<String>,
}

/// Where the script's constants begin.
const DATA: usize = 8192;

impl Script {
    fn constant(&mut self, bytes: &[u8]) -> usize {
        self.data.extend(bytes);
        DATA + self.data.len() - bytes.len()
    }

    fn buffer_list(&mut self, at: usize, len: usize) -> [usize; 2] {
        [self.constant(&[(at as u32).to_le_bytes(), (len as u32).to_le_bytes()].concat()), 1]
    }

    fn check(&mut self, step: String, is_wrong: &str) -> &mut Self {
        self.steps.push(step);
        self.body +=
            &format!("(if {is_wrong} (then (call $exit (i32.const {}))))", self.steps.len());
        self
    }

    fn call(&mut self, step: &str, errno: u32) -> &mut Self {
        let mut words = step.split(' ');
        let name = words.next().unwrap();
        let mut arguments = Vec::new();
        for word in words {
            let pair = match word.split_at(1) {
                ("'", text) => [self.constant(text.as_bytes()), text.len()],
                ("<", text) => {
                    let at = self.constant(text.as_bytes());
                    self.buffer_list(at, text.len())
                }
                (">", len) => self.buffer_list(1000, len.parse().unwrap()),
                _ => {
                    let (kind, number) =
                        word.strip_suffix('L').map_or(("i32", word), |n| ("i64", n));
                    arguments.push((kind, number.to_owned()));
                    continue;
                }
            };
            arguments.extend(pair.map(|number| ("i32", number.to_string())));
        }
        let kinds: Vec<_> = arguments.iter().map(|(kind, _)| *kind).collect();
        self.imports.insert(name.to_owned(), kinds.join(" "));
        let values: Vec<_> =
            arguments.iter().map(|(kind, n)| format!("({kind}.const {n})")).collect();
        let is_wrong = format!("(i32.ne (call ${name} {}) (i32.const {errno}))", values.concat());
        self.check(format!("`{step}` returns {errno}"), &is_wrong)
    }

    /// Checks the memory at an address.
    fn holds(&mut self, at: usize, bytes: &[u8]) -> &mut Self {
        let differs = |rest: String, (index, byte): (usize, &u8)| {
            let at = at + index;
            format!("(i32.or {rest} (i32.ne (i32.load8_u (i32.const {at})) (i32.const {byte})))")
        };
        let is_wrong = bytes.iter().enumerate().fold("(i32.const 0)".to_owned(), differs);
        let last = self.steps.last().cloned().unwrap_or_default();
        self.check(format!("{at} holds `{}` after {last}", bytes.escape_ascii()), &is_wrong)
    }

    /// Checks the 32-bit result of the last call.
    fn gives(&mut self, number: u32) -> &mut Self {
        self.holds(0, &number.to_le_bytes())
    }

    /// Runs it, and returns its output.
    async fn run(&self, stage: Stage) -> String {
        assert!(self.steps.len() < 256, "an exit code has eight bits");
        let import = |(name, kinds): (&String, &String)| {
            format!(
                r#"(import "wasi_snapshot_preview1" "{name}" (func ${name} (param {kinds}) (result i32)))"#
            )
        };
        let imports: Vec<_> = self.imports.iter().map(import).collect();
        let data: Vec<_> = self.data.iter().map(|byte| format!("\\{byte:02x}")).collect();
        let module = format!(
            r#"(module {} (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
                (memory (export "memory") 8) (data (i32.const {DATA}) "{}")
                (func (export "_start") {}))"#,
            imports.concat(),
            data.concat(),
            self.body
        );
        let bench = Bench::new();
        let component = prepare(&bench, &module).await.unwrap();
        let output = stage.output.clone();
        let sandbox = bench.start_code(&component, stage.plan("x", &["yz"]));
        match tokio::time::timeout(LIMIT, sandbox.wait()).await.unwrap() {
            Outcome::Exited(0) => output.text(),
            Outcome::Exited(step) => panic!("expected: {}", self.steps[step as usize - 1]),
            other => panic!("{other}"),
        }
    }

    /// Runs it with a volume at the root, and then with a directory in memory.
    async fn run_on_each_mount(&self) {
        let host = tempfile::tempdir().unwrap();
        for root in [volume("/", host.path()), memory("/", Bytes::mib(1))] {
            self.run(with(root)).await;
        }
    }
}

fn with(mount: PlanDir) -> Stage {
    Stage { dirs: vec![mount], ..Stage::default() }
}

#[tokio::test]
async fn a_file_has_a_position_a_mode_and_metadata() {
    let mut script = Script::default();
    // Creates it for reading (2) and writing (64).
    script.call("path_open 3 0 'a 1 66L 0L 0 0", OK).gives(4);
    script.call("fd_write 4 <hello 0", OK).gives(5);
    script.call("fd_pwrite 4 <J 0L 0", OK).call("fd_tell 4 0", OK).gives(5);
    script.call("fd_seek 4 -4L 2 0", OK).gives(1).call("fd_seek 4 -2L 1 0", INVAL);
    script.call("fd_read 4 >9 0", OK).gives(4).holds(1000, b"ello");
    script.call("fd_read 4 >9 0", OK).gives(0);
    script.call("fd_pread 4 >2 0L 0", OK).gives(2).holds(1000, b"Je");
    script.call("fd_pread 4 >2 -1L 0", INVAL);
    // Appends (1) and syncs (16).
    script.call("fd_fdstat_set_flags 4 17", OK).call("fd_fdstat_get 4 0", OK).holds(0, &[4, 0, 17]);
    script
        .call("fd_seek 4 0L 0 0", OK)
        .call("fd_write 4 <! 0", OK)
        .call("fd_tell 4 0", OK)
        .gives(6);
    script.call("fd_filestat_set_size 4 3L", OK).call("fd_filestat_set_times 4 0L 7L 4", OK);
    script.call("fd_filestat_set_times 4 0L 0L 12", INVAL);
    script
        .call("path_filestat_get 3 0 'a 0", OK)
        .holds(16, &[4])
        .holds(32, &[3])
        .holds(48, &[7, 0]);
    // A transfer of several pieces is whole.
    script.call("fd_pwrite 4 >200000 0L 0", OK).gives(200_000);
    script.call("fd_pread 4 >200001 0L 0", OK).gives(200_000);
    script.run_on_each_mount().await;
}

#[tokio::test]
async fn descriptors_are_numbered_from_the_lowest_and_keep_their_mode() {
    let mut script = Script::default();
    script.call("fd_prestat_get 3 0", OK).holds(0, &[0, 0, 0, 0, 1]);
    script.call("fd_prestat_dir_name 3 0 1", OK).holds(0, b"/").call("fd_prestat_get 4 0", BADF);
    script.call("path_open 3 0 'a 1 2L 0L 0 0", OK).gives(4).call("fd_write 4 <x 0", BADF);
    script.call("fd_filestat_set_size 4 1L", INVAL);
    script.call("path_open 3 0 'a 0 64L 0L 0 0", OK).gives(5).call("fd_read 5 >1 0", BADF);
    script.call("fd_renumber 5 9", BADF).call("fd_renumber 5 1", OK).call("fd_close 5", BADF);
    script.call("fd_write 1 <x 0", OK).call("fd_read 4 >9 0", OK).gives(1);
    script.call("fd_close 0", OK).call("path_open 3 0 '. 2 0L 0L 0 0", OK).gives(0);
    script.call("fd_read 0 >1 0", ISDIR).call("fd_seek 2 0L 0 0", SPIPE);
    script.call("path_open 4 0 'b 1 0L 0L 0 0", NOTDIR).call("sock_shutdown 2 1", NOTSOCK);
    script.run_on_each_mount().await;
}

#[tokio::test]
async fn paths_fail_alike_in_every_mount() {
    let mut script = Script::default();
    script.call("path_create_directory 3 'd/", OK).call("path_open 3 0 'a 1 0L 0L 0 0", OK);
    script.call("path_open 3 0 'd 2 0L 0L 0 0", OK).gives(5);
    for (step, errno) in [
        ("path_filestat_get 3 0 '.. 0", PERM),
        ("path_filestat_get 3 0 'd/../../a 0", PERM),
        ("path_filestat_get 5 0 '../a 0", PERM),
        ("path_filestat_get 3 0 '/a 0", PERM),
        ("path_filestat_get 3 0 'a/. 0", NOTDIR),
        ("path_filestat_get 3 0 'd/../a 0", OK),
        ("path_filestat_set_times 3 0 '. 0L 0L 10", OK),
        ("fd_filestat_set_times 3 0L 0L 10", OK),
        ("path_create_directory 3 '.", EXIST),
        ("path_remove_directory 3 '.", INVAL),
        ("path_remove_directory 3 'd/.", INVAL),
        ("path_remove_directory 5 '.", INVAL),
        ("path_unlink_file 3 '.", ISDIR),
        ("path_rename 3 'd/. 3 'e", BUSY),
        ("path_link 3 0 '. 3 'b", PERM),
        ("path_link 3 0 'a 3 '.", EXIST),
        ("path_link 3 0 'a 3 'b/", NOENT),
        ("path_open 3 0 'b 3 0L 0L 0 0", INVAL),
        ("path_open 3 0 'd 1 0L 0L 0 0", ISDIR),
        ("path_filestat_get 3 0 'b 0", NOENT),
        ("path_link 3 0 'a 5 'b", OK),
        ("path_rename 5 'b 3 'c", OK),
        ("path_symlink 'target 3 's", OK),
        ("path_readlink 3 's 1000 4 0", OK),
    ] {
        script.call(step, errno);
    }
    script.gives(4).holds(1000, b"targ\0");
    script.run_on_each_mount().await;
}

#[tokio::test]
async fn a_listing_continues_at_its_cookie_while_entries_are_removed() {
    let mut script = Script::default();
    for name in ["a", "b"] {
        script.call(&format!("path_create_directory 3 '{name}"), OK);
    }
    // An entry has 24 bytes and its name, so this cuts the third short.
    script.call("fd_readdir 3 1000 60 0L 0", OK).gives(60);
    script.holds(1000, &[1]).holds(1016, b"\x01\0\0\0\x03\0\0\0.\x02").holds(1049, b"..\x03");
    script.call("fd_readdir 3 1000 25 2L 0", OK).gives(25).holds(1000, &[3]);
    // The entry that was just listed, whichever it is.
    script.call("path_remove_directory 3 1024 1", OK);
    script.call("fd_readdir 3 1000 99 3L 0", OK).gives(25).holds(1000, &[4]);
    script.call("fd_readdir 3 1000 99 4L 0", OK).gives(0);
    script.call("fd_readdir 3 1000 99 1L 0", OK).gives(26 + 25);
    script.run_on_each_mount().await;
}

#[tokio::test]
async fn a_module_has_the_limits_of_its_task() {
    let mut script = Script::default();
    script.call("path_open 3 0 'etc/conf 0 64L 0L 0 0", ROFS);
    script.call("path_open 3 0 'tmp/a 1 64L 0L 0 0", OK);
    // The directory's entry leaves room for three blocks.
    script.call("fd_write 4 >100000 0", OK).gives(3 * 4096).call("fd_write 4 <x 0", NOSPC);
    script.call("path_open 3 0 'etc/conf 0 2L 0L 0 0", OK);
    script.call("path_open 3 0 'etc/conf 0 2L 0L 0 0", MFILE);
    script.call("fd_close 4", OK).call("fd_read 5 >9 0", OK).holds(1000, b"conf");
    let mut stage = Stage::with_limits(Limits { handles: 3, ..Limits::default() });
    stage.files = vec![file("/etc/conf", 0o444, "conf")];
    stage.dirs = vec![memory("/tmp", Bytes::kib(16))];
    script.run(stage).await;
}

/// A subscription to a clock (0) with its timeout, or to reading (1) or writing (2) a descriptor.
fn subscription(user_data: u8, kind: u8, subject: u8, timeout_ns: u64) -> [u8; 48] {
    let mut record = [0; 48];
    (record[0], record[8], record[16]) = (user_data, kind, subject);
    record[24..32].copy_from_slice(&timeout_ns.to_le_bytes());
    record
}

#[tokio::test]
async fn a_process_has_arguments_clocks_and_streams_to_wait_for() {
    let mut script = Script::default();
    script.call("args_sizes_get 0 4", OK).holds(0, &[2, 0, 0, 0, 5]);
    script.call("args_get 0 100", OK).holds(0, &[100, 0, 0, 0, 102]).holds(100, b"x\0yz\0");
    script.call("environ_get 0 100", OK).holds(100, b"A=b\0");
    script.call("clock_res_get 0 0", OK).call("clock_time_get 2 0L 0", INVAL);
    script.call("random_get 100000 200000", OK).call("sched_yield", OK);
    script.call("fd_write 1 <out 0", OK).gives(3);
    // The input is open and empty, so a non-blocking (4) read fails.
    script.call("fd_fdstat_set_flags 0 4", OK).call("fd_read 0 >1 0", AGAIN);
    let input = subscription(1, 1, 0, 0);
    let never = subscription(2, 0, 1, u64::MAX);
    for (ready, event) in [
        (subscription(7, 0, 1, 1_000_000), [7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]),
        (subscription(8, 2, 2, 0), [8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2]),
        (subscription(9, 1, 50, 0), [9, 0, 0, 0, 0, 0, 0, 0, BADF as u8, 0, 1]),
    ] {
        let list = script.constant(&[input, ready, never].concat());
        script.call(&format!("poll_oneoff {list} 1000 3 0"), OK).gives(1).holds(1000, &event);
    }
    script.call("poll_oneoff 0 1000 0 0", INVAL);
    let mut stage = Stage::default();
    stage.grant.env = vec![("A".to_owned(), "b".to_owned())];
    stage.grant.open_stdin = true;
    assert_eq!(script.run(stage).await, "out\n");
}
