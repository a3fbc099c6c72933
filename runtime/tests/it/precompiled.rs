//! Code that others compiled.

use std::fs::File;
use std::io::copy;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use async_trait::async_trait;
use parking_lot::Mutex;
use skep_api::{Digest, Error};
use skep_runtime::{CompileElsewhere, Compiled, Outcome, PrepareError, Runtime};

use crate::bench::{Bench, Stage, guest_file, runtime};

/// Compiles for another runtime, and is trusted while its proof is valid.
struct Friend {
    runtime: Runtime,
    wasm: PathBuf,
    word: Mutex<&'static str>,
    asked: AtomicU32,
}

impl Friend {
    fn new(bench: &Bench, wasm: PathBuf) -> Arc<Self> {
        let (runtime, word) = (bench.runtime.clone(), Mutex::new("honest"));
        Arc::new(Self { runtime, wasm, word, asked: AtomicU32::new(0) })
    }

    fn proof(&self, made: &Compiled) -> Vec<u8> {
        [self.word.lock().as_bytes(), &made.signed()].concat()
    }
}

#[async_trait]
impl CompileElsewhere for Friend {
    async fn compile(
        &self,
        component: Digest,
        engine: &str,
        mut code: File,
    ) -> Result<Vec<u8>, Error> {
        self.asked.fetch_add(1, Ordering::Relaxed);
        let (made, mut file) = self.runtime.compile_for(engine, component, &self.wasm).await?;
        copy(&mut file, &mut code).unwrap();
        Ok(self.proof(&made))
    }

    fn check(&self, made: &Compiled, proof: &[u8]) -> Result<(), Error> {
        let is_right = proof == self.proof(made);
        is_right.then_some(()).ok_or_else(|| Error::invalid("nobody vouches for it"))
    }
}

#[tokio::test]
async fn precompiled_code_runs_only_while_it_is_vouched_for() {
    let (there, here) = (Bench::new(), tempfile::tempdir().unwrap());
    let (digest, wasm) = guest_file("exit-code");
    let friend = Friend::new(&there, wasm);
    // A new runtime each time, as after a restart; what was asked for is in the cache then.
    for (code, word, asked) in [(3, "honest", 1), (4, "honest", 1), (5, "renewed", 2)] {
        *friend.word.lock() = word;
        let own = runtime(here.path());
        let component = own.prepare_elsewhere(digest, friend.clone()).await.unwrap();
        let plan = Stage::default().plan("x", &[&code.to_string()]);
        assert_eq!(own.start(&component, plan).unwrap().wait().await, Outcome::Exited(code));
        assert_eq!(friend.asked.load(Ordering::Relaxed), asked, "{word}");
    }
}

#[tokio::test]
async fn a_node_with_a_compiler_neither_runs_nor_passes_on_foreign_code_unchecked() {
    let (there, here) = (Bench::new(), tempfile::tempdir().unwrap());
    let (digest, wasm) = guest_file("exit-code");
    let friend = Friend::new(&there, wasm);
    runtime(here.path()).prepare_elsewhere(digest, friend).await.unwrap();
    let own = runtime(here.path());
    assert!(own.has_foreign_code(&digest) && !there.runtime.has_foreign_code(&digest));
    // Both fail only because they try to compile.
    let missing = &here.path().join("missing.wasm");
    assert!(matches!(own.prepare(digest, missing).await, Err(PrepareError::Read(_))));
    let passed_on = own.compile_for(&skep_runtime::engine_name(), digest, missing).await;
    assert!(matches!(passed_on, Err(PrepareError::Read(_))));
}

/// Sends code without a valid proof.
struct Forger(Arc<Friend>);

#[async_trait]
impl CompileElsewhere for Forger {
    async fn compile(&self, component: Digest, engine: &str, code: File) -> Result<Vec<u8>, Error> {
        self.0.compile(component, engine, code).await.map(|mut proof| {
            proof[0] ^= 1;
            proof
        })
    }

    fn check(&self, made: &Compiled, proof: &[u8]) -> Result<(), Error> {
        self.0.check(made, proof)
    }
}

#[tokio::test]
async fn untrusted_code_is_not_kept() {
    let (there, here) = (Bench::new(), tempfile::tempdir().unwrap());
    let (digest, wasm) = guest_file("exit-code");
    let forger = Arc::new(Forger(Friend::new(&there, wasm)));
    let own = runtime(here.path());
    let error = own.prepare_elsewhere(digest, forger).await.err().unwrap();
    assert!(matches!(error, PrepareError::Elsewhere(_)), "{error}");
    assert!(!own.has_code(&digest));
}

#[tokio::test]
async fn code_for_an_unknown_engine_is_not_compiled() {
    let bench = Bench::new();
    let (digest, wasm) = guest_file("exit-code");
    let made = bench.runtime.compile_for("wasmtime-1.0.0-1-x86_64", digest, &wasm).await;
    let error = Error::from(made.err().unwrap());
    assert_eq!(error.kind, skep_api::ErrorKind::Unavailable);
    assert!(error.message.contains("not for `wasmtime-1.0.0-1-x86_64`"), "{error}");
}

#[tokio::test]
async fn code_for_the_next_engine_is_fetched_once_and_outlasts_a_collection() {
    let (there, here) = (Bench::new(), tempfile::tempdir().unwrap());
    let (digest, wasm) = guest_file("exit-code");
    let (friend, engine) = (Friend::new(&there, wasm), skep_runtime::engine_name());
    let before = runtime(here.path());
    before.fetch_for(&engine, digest, &Forger(friend.clone())).await.unwrap_err();
    friend.asked.store(0, Ordering::Relaxed);
    for _ in 0..2 {
        before.fetch_for(&engine, digest, friend.as_ref()).await.unwrap();
    }
    runtime(here.path()).prepare_elsewhere(digest, friend.clone()).await.unwrap();
    assert_eq!(friend.asked.load(Ordering::Relaxed), 1);

    let code = before.code_path(&digest);
    let engines = || code.ancestors().nth(2).unwrap().read_dir().unwrap().count();
    before.fetch_for("wasmtime-99.0.0-1-x86_64", digest, friend.as_ref()).await.unwrap_err();
    before.retain_code(|_| true);
    assert_eq!(engines(), 2);
    runtime(here.path()).retain_code(|_| true);
    assert_eq!(engines(), 1);
}
