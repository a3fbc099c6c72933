//! Parsers of registry and user input must succeed or fail with a bounded message on any input, and
//! never panic.
//!
//! `SKEP_FUZZ_SEED` chooses the inputs and `SKEP_FUZZ_CASES` their number.

use std::io::Cursor;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use skep_api::{Digest, WorkloadKind};

use crate::NotRunnable;
use crate::artifact::{read_config, write};
use crate::component::{AnalysisError, Findings, PREVIEW1, PREVIEW1_START, analyse};
use crate::files::{Budget, Unpacker};
use crate::layout::spin::read_app;
use crate::layout::{Blob, Manifest, read_manifest};
use crate::name::ImageName;

/// The longest reason that may reach a terminal.
const REASON_MAX: usize = 2000;

fn is_short(refused: &NotRunnable) -> bool {
    refused.to_string().len() <= REASON_MAX
}

/// Valid files to mutate: a component and a module.
fn right() -> Vec<Vec<u8>> {
    let component = r#"(component (import "wasi:io/error@0.2.0" (instance))
        (core module (memory 1) (data "0123456789")) (type (func (param "a" string)))
        (component (core module)) (instance $i) (export "wasi:cli/run@0.2.0" (instance $i)))"#;
    let module = r#"(module (import "wasi_snapshot_preview1" "fd_write"
            (func (param i32 i32 i32 i32) (result i32)))
        (memory (export "memory") 1) (func (export "_start")) (data (i32.const 0) "0123456789"))"#;
    [component, module].iter().map(|text| wat::parse_str(text).expect("text")).collect()
}

/// A mutation: replaces, inserts or deletes bytes.
fn bend() -> impl Strategy<Value = (prop::sample::Index, u8, Vec<u8>)> {
    (any::<prop::sample::Index>(), 0..4_u8, proptest::collection::vec(any::<u8>(), 1..12))
}

fn any_json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<String>().prop_map(Value::from),
        Just(json!("sha256:00")),
        Just(json!("application/wasm")),
    ];
    leaf.prop_recursive(3, 24, 6, |inner| {
        let key = prop_oneof![
            Just("mediaType".to_owned()),
            Just("digest".to_owned()),
            Just("size".to_owned()),
            Just("layers".to_owned()),
            Just("config".to_owned()),
            Just("manifests".to_owned()),
            Just("platform".to_owned()),
            Just("component".to_owned()),
            Just("os".to_owned()),
            any::<String>(),
        ];
        prop_oneof![
            proptest::collection::vec(inner.clone(), 0..6).prop_map(Value::from),
            proptest::collection::btree_map(key, inner, 0..6)
                .prop_map(|map| Value::from(map.into_iter().collect::<serde_json::Map<_, _>>())),
        ]
    })
}

/// All places in a value.
fn places(value: &Value, at: &str, all: &mut Vec<String>) {
    all.push(at.to_owned());
    match value {
        Value::Object(map) => {
            map.iter().for_each(|(key, inner)| places(inner, &format!("{at}/{key}"), all));
        }
        Value::Array(items) => {
            (0..).zip(items).for_each(|(n, inner)| places(inner, &format!("{at}/{n}"), all));
        }
        _ => {}
    }
}

/// A valid document of each kind. The first two are manifests of images.
fn documents() -> Vec<Value> {
    let blob = Blob { digest: Digest([7; 32]), size: 99 };
    let (imports, exports) = (vec![PREVIEW1.to_owned()], vec![PREVIEW1_START.to_owned()]);
    let (manifest, config) =
        write(blob, Some(blob), &Findings { kind: WorkloadKind::Command, imports, exports });
    let digest = blob.digest.to_string();
    let container = "application/vnd.oci.image.config.v1+json";
    vec![
        serde_json::from_slice(&manifest).unwrap(),
        json!({"config": {"mediaType": container, "digest": digest, "size": 1}, "layers": []}),
        serde_json::from_slice(&config).unwrap(),
        json!({"manifests": [{"digest": digest, "platform": {"os": "wasi"}}]}),
        json!({"os": "wasi", "config": {"Entrypoint": ["a"], "Cmd": ["b"], "Env": ["PATH=/"]}}),
        json!({
            "triggers": [
                {"trigger_type": "http", "trigger_config": {"component": "a", "route": "/"}},
            ],
            "components": [
                {"id": "a", "source": {"digest": digest}, "files": [{"path": "a", "inline": "YQ"}]},
            ],
        }),
    ]
}

/// Gives a document to every parser of documents.
fn refusals(bytes: &[u8]) -> Vec<NotRunnable> {
    let Ok(Manifest::Image(container)) = read_manifest(documents()[1].to_string().as_bytes())
    else {
        panic!("the second document is a manifest");
    };
    let all = [
        read_manifest(bytes).err(),
        read_config(bytes, Digest([7; 32])).err(),
        container.read_config(bytes).err(),
        read_app(bytes).err(),
    ];
    all.into_iter().flatten().collect()
}

fn bent(mut bytes: Vec<u8>, bends: Vec<(prop::sample::Index, u8, Vec<u8>)>) -> Vec<u8> {
    for (at, how, with) in bends {
        let at = at.index(bytes.len().max(1));
        match how {
            0 => bytes.truncate(at),
            1 => drop(bytes.splice(at..at, with)),
            2 => drop(bytes.drain(at..(at + with.len()).min(bytes.len()))),
            _ => bytes.iter_mut().skip(at).zip(&with).for_each(|(byte, new)| *byte = *new),
        }
    }
    bytes
}

/// A tar archive with entries of any type, whose paths and links may lead upwards.
fn any_layer() -> impl Strategy<Value = Vec<u8>> {
    let path =
        "(a/|a/|b/|[.]/|[.][.]/){0,2}(a|b|kept|[.][.]|[.]wh[.](a|kept|[.]|[.][.]|[.]wh[.][.]opq)?)";
    let entry = (prop::sample::select(b"0001222556LSx".to_vec()), path, path);
    proptest::collection::vec(entry, 1..5).prop_map(|entries| {
        let mut archive = tar::Builder::new(Vec::new());
        for (kind, path, target) in entries {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(tar::EntryType::new(kind));
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            header.set_link_name_literal(target).unwrap();
            header.set_size(1);
            header.set_cksum();
            archive.append(&header, &b"x"[..]).unwrap();
        }
        archive.into_inner().unwrap()
    })
}

fn seeded() -> ProptestConfig {
    let setting = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect(name));
    ProptestConfig {
        cases: setting("SKEP_FUZZ_CASES").unwrap_or(256) as u32,
        rng_seed: RngSeed::Fixed(setting("SKEP_FUZZ_SEED").unwrap_or(1)),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn fuzz_components(which in 0..2_usize, bends in proptest::collection::vec(bend(), 1..6)) {
        let bytes = bent(right().swap_remove(which), bends);
        if let Err(AnalysisError::Refused(refused)) = analyse(&mut Cursor::new(&bytes)) {
            prop_assert!(is_short(&refused), "{refused}");
        }
    }

    #[test]
    fn fuzz_random_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        prop_assert!(analyse(&mut Cursor::new(&bytes)).is_err());
        prop_assert!(refusals(&bytes).iter().all(is_short));
        let headed = [&b"\0asm\x0d\0\x01\0"[..], &bytes].concat();
        if let Err(AnalysisError::Refused(refused)) = analyse(&mut Cursor::new(&headed)) {
            prop_assert!(is_short(&refused), "{refused}");
        }
    }

    #[test]
    fn fuzz_documents(at in any::<prop::sample::Index>(), new in any_json()) {
        for mut value in documents() {
            let mut all = Vec::new();
            places(&value, "", &mut all);
            let place: &String = at.get(&all);
            *value.pointer_mut(place).expect("there") = new.clone();
            let refused = refusals(value.to_string().as_bytes());
            prop_assert!(refused.iter().all(is_short), "{refused:?}");
        }
    }

    #[test]
    fn fuzz_names_and_credentials(bends in proptest::collection::vec(bend(), 1..3)) {
        let text = bent(b"host.example:5000/me/web:1.0".to_vec(), bends.clone());
        if let Ok(name) = ImageName::parse(&String::from_utf8_lossy(&text)) {
            prop_assert_eq!(ImageName::parse(&name.to_string()).ok(), Some(name));
        }
        let header = bent(b"eyJpZGVudGl0eXRva2VuIjoiaHVudGVyMiJ9".to_vec(), bends);
        let read = crate::Auth::from_header(&String::from_utf8_lossy(&header));
        let shown = format!("{read:?}");
        prop_assert!(!shown.contains("hunter2"), "{shown}");
    }

    #[test]
    fn fuzz_layers(
        layers in proptest::collection::vec(any_layer(), 1..6),
        bends in proptest::collection::vec(bend(), 0..2),
    ) {
        let scratch = tempfile::tempdir().unwrap();
        // Deep enough that an escape would still end inside the temporary directory.
        let outer = scratch.path().join("1/2/3/4/5/6/7/8");
        let (layer, mut budget) = (scratch.path().join("layer"), Budget::default());
        let mut unpacker = Unpacker::create(&outer.join("root"), &mut budget).unwrap();
        std::fs::write(outer.join("kept"), "kept").unwrap();
        for bytes in layers {
            std::fs::write(&layer, bent(bytes, bends.clone())).unwrap();
            // Accepted or refused, it must not touch anything outside.
            let _ = unpacker.layer(&layer);
            prop_assert_eq!(std::fs::read_dir(&outer).unwrap().count(), 2);
            prop_assert_eq!(std::fs::read_to_string(outer.join("kept")).unwrap(), "kept");
        }
    }
}
