//! Both sides of the compiler's protocol, as 0.3.0 speaks it. Nothing here may change with a release.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use skep_api::Digest;
use skep_runtime::{PrepareError, engine_name};

use crate::{ENOUGH, Node, small};

/// Knows one architecture, and logs the arguments of each compilation.
const RELEASED_BINARY: &str = r#"#!/bin/sh
case $2 in wasmtime-48.0.8-2a-aarch64*) ;; *) exit 1 ;; esac
test -f "$6" || exit 3
printf '%s|' "$@" >>"$0.calls"
exec /bin/cat "$0.entry"
"#;

fn entry(engine: &str, code: &[u8]) -> Vec<u8> {
    let mut fingerprint = Digest::of(engine.as_bytes()).0[..8].to_vec();
    fingerprint.reverse();
    let len = (code.len() as u64).to_le_bytes();
    [code, &fingerprint[..], &len[..], &Digest::of(code).0[..], &b"skepaot1"[..]].concat()
}

pub(crate) async fn a_kept_binary_is_called_as_the_released_ones_expect() {
    const ENGINE: &str = "wasmtime-48.0.8-2a-aarch64+lse";
    let Node { runtime, dir } = Node::new(ENOUGH);
    let [binary, wasm] = ["skep", "wasm"].map(|name| dir.path().join(name));
    fs::write(&binary, RELEASED_BINARY).unwrap();
    fs::set_permissions(&binary, fs::Permissions::from_mode(0o755)).unwrap();
    fs::write(binary.with_extension("entry"), entry(ENGINE, b"code")).unwrap();
    fs::write(&wasm, "wasm").unwrap();
    runtime.keep_compiler(&binary, None).await.unwrap();
    runtime.keep_compiler(Path::new("/bin/true"), None).await.unwrap_err();

    let digest = Digest::of(b"wasm");
    for _ in 0..2 {
        let (made, _) = runtime.compile_for(ENGINE, digest, &wasm).await.unwrap();
        assert_eq!(made.code, Digest::of(b"code"));
        runtime.retain_code(|_| true);
    }
    for engine in ["wasmtime-48.0.8-2a-x86_64", "wasmtime-48.0.8-2a-aarch64+unknown"] {
        let refused = runtime.compile_for(engine, digest, &wasm).await;
        assert!(matches!(refused, Err(PrepareError::OtherEngine { .. })), "{engine}");
    }
    assert_eq!(
        fs::read_to_string(binary.with_extension("calls")).unwrap(),
        format!(
            "compile-component|{ENGINE}|sha256:{}|2147483648|60|{}||",
            digest.hex(),
            wasm.display()
        )
    );
}

pub(crate) async fn this_binary_compiles_when_it_is_called_as_a_released_one() {
    let Node { runtime, dir } = Node::new(ENOUGH);
    let (binary, engine) = (std::env::current_exe().unwrap(), engine_name());
    runtime.keep_compiler(&binary, Some(&engine)).await.unwrap();
    assert!(runtime.kept_engines().is_empty(), "the node's own compiler comes first");

    let wasm = dir.path().join("wasm");
    let call = |engine: &str| {
        let mut command = Command::new(&binary);
        command.args(["compile-component", engine, &Digest::of(&small()).to_string()]);
        command.args(["2147483648", "60"]).arg(&wasm).arg("");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.spawn().unwrap();
        let _lifeline = child.stdin.take();
        child.wait_with_output().unwrap()
    };
    assert_eq!(call("wasmtime-1.0.0-1-x86_64").status.code(), Some(1));
    assert_eq!(call(&engine).status.code(), Some(3));
    fs::write(&wasm, small()).unwrap();
    let output = call(&engine);
    assert!(output.status.success());
    assert_eq!(output.stdout, entry(&engine, &output.stdout[..output.stdout.len() - 56]));
}
