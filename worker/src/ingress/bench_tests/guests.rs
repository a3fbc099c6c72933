//! Components in real sandboxes.

use std::path::Path;

use parking_lot::Mutex;
use sha2::Digest as _;
use skep_api::{Digest, Grant};
use skep_runtime::{Network, Output, OutputStream, Plan, Runtime, RuntimeConfig, Sandbox};

use super::*;

/// Runs the guests of `cargo xtask guests`.
pub(super) struct Guests {
    runtime: Runtime,
    _cache: tempfile::TempDir,
}

/// A guest's output.
#[derive(Default)]
pub(super) struct Said(Mutex<String>);

impl Said {
    pub(super) fn text(&self) -> String {
        self.0.lock().clone()
    }
}

impl Output for Said {
    fn line(&self, _: OutputStream, text: &[u8]) {
        let mut said = self.0.lock();
        said.push_str(&String::from_utf8_lossy(text));
        said.push('\n');
    }
}

impl Guests {
    pub(super) fn new() -> Self {
        let cache = tempfile::tempdir().expect("a directory");
        Self { runtime: Runtime::new(RuntimeConfig::new(cache.path().to_owned())), _cache: cache }
    }

    /// Starts one with these arguments.
    pub(super) async fn start(
        &self,
        guest: &str,
        args: &[&str],
        network: Arc<dyn Network>,
    ) -> (Sandbox, Arc<Said>) {
        let guests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/guests");
        let wasm = guests.join(guest).with_extension("wasm");
        let bytes = std::fs::read(&wasm).expect("run `cargo xtask guests`");
        let digest = Digest(sha2::Sha256::digest(&bytes).into());
        let component = self.runtime.prepare(digest, &wasm).await.expect("compiles");
        let args = [&[guest], args].concat().into_iter().map(str::to_owned).collect();
        let (files, dirs, output) = (Vec::new(), Vec::new(), Arc::<Said>::default());
        let grant = Grant { args, ..Grant::default() };
        let plan = Plan { files, dirs, ..Plan::new(grant, network, output.clone()) };
        (self.runtime.start(&component, plan).expect("starts"), output)
    }
}
