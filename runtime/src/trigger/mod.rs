//! Triggers: the ways of invoking a component.

pub(crate) mod command;
pub(crate) mod component;
#[cfg(feature = "wasi-0-3")]
pub(crate) mod entry;
pub(crate) mod http;
pub(crate) mod trap;

/// The names of the triggers that this runtime has, sorted.
pub fn trigger_names() -> Vec<&'static str> {
    vec!["command", "http"]
}
