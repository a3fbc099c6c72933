//! When an interpreter gets baseline code, and who else does not.

use std::path::PathBuf;

use skep_api::TenantGrant;
use skep_runtime::{ConfinedImage, Tenants, engine_name};

use super::*;

const TAIL_CALL: &str = r#"(func $zero (result i32) i32.const 0)
    (func (export "run") (result i32) return_call $zero)"#;
const EXCEPTION: &str = r#"(tag $error) (func (export "run") (result i32) throw $error)"#;

impl Node {
    /// Writes a command that is large enough for baseline code.
    fn large(&self, functions: &str) -> (Digest, PathBuf) {
        let mut wasm = command(functions);
        let padding =
            wasm_encoder::CustomSection { name: "padding".into(), data: vec![0; 2 << 20].into() };
        wasm_encoder::Section::append_to(&padding, &mut wasm);
        let digest = Digest(sha2::Sha256::digest(&wasm).into());
        let path = self.dir.path().join(digest.hex());
        std::fs::write(&path, wasm).unwrap();
        (digest, path)
    }

    /// Waits until the cache has the optimised code, and no other.
    async fn optimised(&self, component: Digest) {
        let entries = || self.kept().iter().filter(|name| name.ends_with(".cwasm")).count();
        let wait = async {
            while !self.runtime.has_code(&component) || entries() > 1 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(600), wait).await.unwrap();
    }
}

pub(crate) async fn only_the_first_tasks_get_baseline_code() {
    let node = Node::new(ENOUGH);
    node.runtime.prefer_baseline();
    let is_supported = cfg!(target_arch = "x86_64");
    let (digest, path) = node.large(TAIL_CALL);
    // This failure passes.
    let (_, other) = node.large(EXCEPTION);
    node.runtime.precompile_interpreter(digest, &other).await.unwrap_err();
    node.runtime.precompile_interpreter(digest, &path).await.unwrap();
    assert_eq!(node.runtime.code_for(&engine_name(), &digest).is_none(), is_supported);
    let requested = node.runtime.compile_for(&(engine_name() + "-winch"), digest, &path).await;
    assert!(matches!(requested, Err(PrepareError::OtherEngine { .. })));

    let first = node.runtime.prepare_interpreter(digest, &path).await.unwrap();
    node.optimised(digest).await;
    let later = node.runtime.prepare_interpreter(digest, &path).await.unwrap();
    assert_eq!([first.is_baseline(), later.is_baseline()], [is_supported, false]);

    let (digest, path) = node.large(EXCEPTION);
    assert!(!node.runtime.prepare_interpreter(digest, &path).await.unwrap().is_baseline());
}

pub(crate) async fn an_ordinary_node_gives_baseline_code_only_to_the_editor() {
    let node = Node::new(ENOUGH);
    let (digest, path) = node.large(TAIL_CALL);
    let tenant = Tenants::new(node.runtime.clone()).get(&TenantGrant::default());
    for expected in [cfg!(target_arch = "x86_64"), false] {
        let parts = vec![tenant.prepare_baseline(digest, &path).await.unwrap()];
        let image = ConfinedImage::new(WorkloadKind::Command, None, parts, std::sync::Arc::new(()));
        assert_eq!(image.is_baseline(), expected);
        assert!(!node.runtime.prepare_interpreter(digest, &path).await.unwrap().is_baseline());
        node.optimised(digest).await;
    }
}
