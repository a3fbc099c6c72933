//! The capabilities of the releases that advertise no names.
//!
//! **These tables are frozen.** They describe Skep 0.1.0 and 0.2.0, so a new capability never belongs
//! here.
//!
//! | The node reports | It has |
//! |---|---|
//! | any platform | [`TRIGGERS`] |
//! | feature level 4 | [`LEVEL_4`] |
//! | a platform with `+apps` | `apps` and [`INTERFACES`] |
//! | `wasip3+apps` | [`ASYNC_INTERFACES`] |

use crate::capability::{
    APPS, CPU_LOAD, EXTENSIONS, PACKED_ITEMS, ROUTES, STORES, TEMPLATES, TENANTS,
};
use crate::{NodeDescription, Workload};

const TRIGGERS: &[&str] = &["trigger:command", "trigger:http"];

const LEVEL_4: &[&str] = &[EXTENSIONS, ROUTES, TENANTS, STORES, TEMPLATES, CPU_LOAD, PACKED_ITEMS];

const INTERFACES: &[&str] = &[
    "fermyon:spin/key-value@2.0.0",
    "fermyon:spin/sqlite@2.0.0",
    "fermyon:spin/variables@2.0.0",
    "spin:sqlite/sqlite@3.0.0",
    "wasi:config/runtime@0.2.0-draft",
    "wasi:config/store@0.2.0-draft",
    "wasi:config/store@0.2.0-draft-2024-09-27",
    "wasi:config/store@0.2.0-rc.1",
    "wasi:keyvalue/atomics@0.2.0-draft",
    "wasi:keyvalue/atomics@0.2.0-draft2",
    "wasi:keyvalue/batch@0.2.0-draft",
    "wasi:keyvalue/batch@0.2.0-draft2",
    "wasi:keyvalue/store@0.2.0-draft",
    "wasi:keyvalue/store@0.2.0-draft2",
    "wasi:logging/logging",
    "wasi:logging/logging@0.1.0-draft",
];

const ASYNC_INTERFACES: &[&str] = &[
    "spin:key-value/key-value@3.0.0",
    "spin:sqlite/sqlite@3.1.0",
    "spin:variables/variables@3.0.0",
];

/// The capabilities of a released node, apart from its WASI platforms.
pub(super) fn capabilities(node: &NodeDescription) -> impl Iterator<Item = &str> {
    let runs_apps = node.platforms.iter().any(|name| name.ends_with(Workload::PLATFORM_APPS));
    let tables: [(bool, &[&str]); 5] = [
        (!node.platforms.is_empty(), TRIGGERS),
        (node.level >= 4, LEVEL_4),
        (runs_apps, &[APPS]),
        (runs_apps, INTERFACES),
        (node.platforms.contains("wasip3+apps"), ASYNC_INTERFACES),
    ];
    tables.into_iter().filter(|(applies, _)| *applies).flat_map(|(_, names)| names).copied()
}

/// Whether Skep 0.2.0 has this interface, and so means it by `+apps`.
pub(super) fn has_interface(name: &str) -> bool {
    INTERFACES.contains(&name) || ASYNC_INTERFACES.contains(&name)
}
