//! Third-party components and compiler output, which `cargo xtask test` fetches.

use std::path::Path;
use std::time::Duration;

use skep_api::{Bytes, Grant, Limits, WorkloadKind};
use skep_runtime::{Component, Outcome};
use skep_runtime_base::Pipe;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::bench::{Bench, CLIENT, LIMIT, Stage, digest};
use crate::files::{file, memory, volume};

/// Compiling 69 MB takes minutes on a small machine.
const COMPILE_LIMIT: Duration = Duration::from_secs(1800);

async fn prepare(bench: &Bench, name: &str) -> Component {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/third-party").join(name);
    let bytes = std::fs::read(&path).unwrap_or_else(|error| {
        panic!("no component at {} ({error}): run `cargo xtask test`", path.display())
    });
    let prepared = bench.runtime.prepare(digest(&bytes), &path);
    tokio::time::timeout(COMPILE_LIMIT, prepared).await.expect("it compiles").unwrap()
}

/// Builds `c.wasm` with the C compiler that `cargo xtask test` installs.
fn compile_c_program() {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let sdk = repository.join("target/sdk");
    let mut compile = std::process::Command::new(sdk.join("bin/python"));
    compile
        .args(["-m", "ziglang", "cc", "-target", "wasm32-wasi", "-Os", "-Wall", "-Werror"])
        .args(["-o", "target/third-party/c.wasm", "tests/guests/c/files.c"])
        .current_dir(&repository)
        .env("ZIG_GLOBAL_CACHE_DIR", sdk.join("zig-cache"))
        .env("ZIG_LOCAL_CACHE_DIR", sdk.join("zig-cache"));
    assert!(compile.status().expect("`cargo xtask test` has run").success());
}

async fn run(bench: &Bench, name: &str, args: &[&str], stage: Stage) -> (Outcome, String) {
    let component = prepare(bench, name).await;
    let output = stage.output.clone();
    let sandbox = bench.start_code(&component, stage.plan(name, args));
    let outcome = tokio::time::timeout(LIMIT, sandbox.wait()).await.expect("it ends");
    (outcome, output.text())
}

#[tokio::test]
async fn a_third_party_web_server_responds() {
    let bench = Bench::new();
    let component = prepare(&bench, "http.wasm").await;
    assert_eq!(component.kind(), WorkloadKind::Http);
    let sandbox = bench.start_code(&component, Stage::default().plan("http", &[]));
    let sandbox = std::sync::Arc::new(sandbox);
    let (mut near, far) = Pipe::pair();
    let serving = sandbox.clone();
    tokio::spawn(async move { serving.serve(far, CLIENT).await });
    near.write_all(b"GET / HTTP/1.1\r\nhost: web\r\nconnection: close\r\n\r\n").await.unwrap();
    let mut answer = Vec::new();
    tokio::time::timeout(LIMIT, near.read_to_end(&mut answer)).await.expect("it ends").unwrap();
    let answer = String::from_utf8_lossy(&answer);
    assert!(answer.starts_with("HTTP/1.1 "), "{answer}");
    assert_eq!(sandbox.requests().failed, 0, "{answer}");
}

#[tokio::test]
#[ignore = "compiling it takes minutes: `cargo xtask soak sandbox`"]
async fn a_large_program_of_others_reads_and_writes_files() {
    let bench = Bench::new();
    let limits = Limits { memory: Bytes::mib(1024), ..Limits::default() };
    let stage = || Stage {
        grant: Grant { limits, ..Grant::default() },
        files: vec![file(
            "/src/and.v",
            0o444,
            "module top(input a, b, output y); assign y = a & b; endmodule",
        )],
        dirs: vec![memory("/tmp", Bytes::mib(16))],
        ..Stage::default()
    };
    let script = "read_verilog /src/and.v; synth; write_verilog /tmp/out.v; stat";
    let (outcome, text) = run(&bench, "yosys.wasm", &["-p", script], stage()).await;
    assert_eq!(outcome, Outcome::Exited(0), "{text}");
    assert!(text.contains("$_AND_"), "{text}");
}

#[tokio::test]
async fn a_c_program_sees_files_as_everybody_does() {
    compile_c_program();
    let host = tempfile::tempdir().unwrap();
    std::fs::create_dir(host.path().join("volume")).unwrap();
    std::fs::write(host.path().join("outside"), "not for you").unwrap();
    std::os::unix::fs::symlink("../outside", host.path().join("volume/up")).unwrap();
    let env = vec![("HOME".to_owned(), "/data".to_owned())];
    let stage = Stage {
        grant: Grant { env, ..Grant::default() },
        files: vec![file("/run/secrets/key", 0o400, "hunter2")],
        dirs: vec![volume("/data", &host.path().join("volume"))],
        ..Stage::default()
    };
    let (outcome, text) = run(&Bench::new(), "c.wasm", &["last"], stage).await;
    assert_eq!(
        text.lines().filter(|line| *line != "to stderr").collect::<Vec<_>>(),
        [
            "2 arguments, the last is last, HOME is /data",
            "/run/secrets/key: hunter2",
            "/etc/passwd: No such file or directory",
            "/data/up: Operation not permitted",
            "make: done",
            "/data/made: by C",
            "rename: done",
            "folder: done",
            "folder again: File exists",
            "link away: Operation not permitted",
            "/data/link: No such file or directory",
            "stat: done",
            "3 entries, 4 bytes",
            "write a secret: Read-only file system",
        ]
    );
    assert_eq!(outcome, Outcome::Exited(7));
}
