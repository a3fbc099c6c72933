use serde_json::json;

use super::dockerfiles::{NO_SERVICE, plan};
use super::*;
use crate::formats::dockerfile::parse;
use crate::plan::dockerfile::prebuilt::patterns;
use crate::plan::dockerfile::start::Invocation;

const FILES: &str = "a.wasm>|out/python.wasm>|a.txt>";

#[test]
fn a_scratch_stage_starts_the_file_that_its_command_names() {
    for (lines, source, entrypoint, command) in [
        ("COPY a.wasm /\nENTRYPOINT [\"/a.wasm\", \"x\"]\nCMD [\"y\"]", "a.wasm", "app x", "y"),
        ("COPY a.wasm /b\nWORKDIR /w\nCMD [\"b\", \"x\"]", "a.wasm", "app", "x"),
        ("WORKDIR /w\nCOPY a.wasm .\nCMD [\"./a.wasm#_start\"]", "a.wasm", "app", ""),
        ("ENV PATH=/bin\nCOPY out /bin\nCMD [\"python.wasm\"]", "out/python.wasm", "app", ""),
    ] {
        let text = format!("FROM --platform=wasi/wasm scratch\nCOPY a.txt /data/\n{lines}");
        let (layout, start, _) = plan(FILES, &text, "", NO_SERVICE, Invocation::default()).unwrap();
        assert_eq!(layout.target.0, Path::new(source), "{lines}");
        let process = layout.process(&start, None);
        let words = |text: &str| json!(Vec::from_iter(text.split_whitespace()));
        assert_eq!(process["Entrypoint"], words(entrypoint), "{lines}");
        assert_eq!(process["Cmd"], words(command), "{lines}");
        let others = layout.outside(layout.files.clone());
        assert!(others.values().filter_map(|it| it.path()).eq([Path::new("a.txt")]), "{lines}");
    }
}

#[test]
fn a_service_selects_a_copied_module_or_only_its_arguments() {
    let text = "FROM scratch\nCOPY . .\nCMD [\"/a.wasm\"]";
    for (command, source) in [("/out/python.wasm x", "out/python.wasm"), ("x", "a.wasm")] {
        let command = command.split(' ').map(str::to_owned).collect();
        let service = Invocation { command, ..Invocation::default() };
        let (layout, start, _) = plan(FILES, text, "", ("A", ""), service).unwrap();
        assert_eq!(layout.target.0, Path::new(source));
        assert_eq!(start.launch.command, ["x"]);
    }
}

#[test]
fn a_module_of_an_unknown_compiler_is_named_in_the_refusal() {
    let text = "FROM zig\nRUN zig build\nFROM scratch\nCOPY --from=0 /b.wasm /\nCMD [\"/b.wasm\"]";
    let error = plan(FILES, text, "", NO_SERVICE, Invocation::default()).err().unwrap();
    assert!(error.message.starts_with("Dockerfile:5: /b.wasm is not a copy"), "{error}");
}

#[test]
fn the_module_of_a_rust_stage_is_followed_to_its_cargo_target() {
    let built = "target/wasm32-wasip1/release/api.wasm";
    for (after, source) in [
        ("true".to_owned(), built),
        (format!("/root/.wasmedge/bin/wasmedgec {built} b.wasm"), "b.wasm"),
        (format!("wasm-opt -Oz {built} -o b.wasm && wasm-strip b.wasm"), "b.wasm"),
    ] {
        let text = format!(
            "FROM --platform=$BUILDPLATFORM rust AS build\nWORKDIR /w\nCOPY . .\n\
             RUN cargo build --release --target wasm32-wasip1 && {after}\n\
             FROM scratch\nCOPY --from=build /w/{source} /main.wasm\nENTRYPOINT [\"main.wasm\"]"
        );
        let (layout, start, report) =
            plan("Cargo.toml>", &text, "", NO_SERVICE, Invocation::default()).unwrap();
        assert_eq!((&*layout.target.0, start.binary.as_deref()), (Path::new(""), Some("api")));
        assert!(!report.messages().concat().contains("Dockerfile:"), "{:?}", report.messages());
    }
}

#[test]
fn only_a_scratch_stage_names_modules_in_ignored_directories() {
    let text = "FROM node\nCOPY a.wasm .\nFROM scratch\nARG MODE=debug NAME=b\n\
                COPY ./target/$MODE/${NAME}.wasm ../*.wasm a.txt /\nCOPY --from=0 c.wasm d.wasm";
    let arguments = [("MODE".to_owned(), "release".to_owned())].into();
    let found = patterns(&parse("", text).unwrap(), &arguments);
    assert_eq!(found, ["/target/release/b.wasm", "/*.wasm"].map(PathBuf::from));
}
