//! The interfaces that the host offers.
//!
//! Their table refers to each interface's functions, so a unit test of it would compile them all again.

use skep_runtime::{PREVIEW1, host_links, host_offers, interface_names, required_platform};

#[test]
fn the_manual_lists_every_interface() {
    let manual = include_str!("../../../docs/reference/interfaces.md");
    for name in interface_names() {
        let (interface, version) = name.split_once('@').unwrap_or((name, ""));
        let is_listed = |row: &str| row.contains(interface) && row.contains(version);
        assert!(manual.lines().any(is_listed), "{name}");
    }
}

#[test]
fn any_version_of_the_line_is_offered_and_no_other() {
    for import in [
        PREVIEW1,
        "wasi:io/poll@0.2.0",
        "wasi:http/types@0.2.3",
        "wasi:cli/exit@0.2.99",
        "skep:task/lifecycle@0.1.0",
    ] {
        assert!(host_offers(import), "{import}");
    }
    for import in [
        "wasi:io/poll",
        "wasi:io/poll@0.2.0-rc-2023-12-05",
        "wasi:io/poll@0.3.0",
        "wasi:io/poll@0.1.0",
        "skep:task/lifecycle@0.2.0",
        "wasi:nn/tensor@0.2.0",
        "wasi:io/poll@0.2.",
        "wasi_unstable",
        "",
    ] {
        assert!(!host_offers(import), "{import}");
    }
}

#[test]
fn only_an_import_of_wasi_0_3_changes_the_platform() {
    for (import, platform) in [
        ("wasi:io/poll@0.2.3", "wasip2"),
        ("fermyon:spin/sqlite@2.0.0", "wasip2"),
        ("office:printer/paper@0.3.0", "wasip2"),
        ("wasi:http/types@0.3.0-rc-2026-03-15", "wasip3"),
    ] {
        assert_eq!(required_platform("wasip2", &[import.to_owned()]), platform);
        assert!(host_links(import));
    }
    assert!(!host_links("env.f"));
}
