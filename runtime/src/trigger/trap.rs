//! Describes why a guest failed.

use std::fmt::{self, Write};

use wasmtime::{PoolConcurrencyLimitError, Trap, WasmBacktrace};
use wasmtime_wasi::I32Exit;

use crate::Outcome;
use crate::host::state::State;

/// How many functions a reason names.
const FRAMES_MAX: usize = 12;
/// How many bytes of a function's name are shown: generic ones can be pages long.
const NAME_MAX: usize = 120;
/// Prefixes of standard library functions. A panic passes through a dozen of them, which would hide
/// the function that caused it.
const RUNTIME_PREFIXES: &[&str] =
    &["std::", "core::", "alloc::", "panic_abort::", "__rust", "__cxa_", "runtime."];
const RUNTIME_FUNCTIONS: &[&str] = &["abort", "rust_panic", "rust_begin_unwind", "rust_oom"];

/// The outcome for the error that ended a guest.
pub(crate) fn outcome(state: &State, error: &wasmtime::Error) -> Outcome {
    if let Some(exit) = error.downcast_ref::<I32Exit>() {
        return Outcome::Exited(exit.0);
    }
    // After a refused allocation, a trap or a failed instantiation is reported as out of memory.
    if let Some(refusal) = state.memory.refusal() {
        return refusal.into();
    }
    if let Some(exhausted) = error.downcast_ref::<PoolConcurrencyLimitError>() {
        return Outcome::Failed(exhausted.to_string());
    }
    match error.downcast_ref::<Trap>() {
        Some(trap) => Outcome::Trapped(reason(&trap.to_string(), error)),
        // A host function rejected the guest's call, which counts as a trap.
        None => Outcome::Trapped(reason(&error.root_cause().to_string(), error)),
    }
}

fn reason(what: &str, error: &wasmtime::Error) -> String {
    let what = what.strip_prefix("wasm trap: ").unwrap_or(what);
    let frames = error.downcast_ref::<WasmBacktrace>().map_or(&[][..], WasmBacktrace::frames);
    let names = call_chain(frames.iter().filter_map(|frame| frame.func_name()));
    if names.is_empty() { what.to_owned() } else { format!("{what}, in {}", names.join(" < ")) }
}

/// The innermost functions, without recursion and, if there are others, without the standard library.
fn call_chain<'a>(symbols: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut names: Vec<_> = symbols.map(demangle).collect();
    if !names.iter().all(|name| is_runtime(name)) {
        names.retain(|name| !is_runtime(name));
    }
    names.dedup();
    names.truncate(FRAMES_MAX);
    names
}

fn is_runtime(name: &str) -> bool {
    let path = name.trim_start_matches(['<', '&']);
    RUNTIME_FUNCTIONS.contains(&name)
        || RUNTIME_PREFIXES.iter().any(|start| path.starts_with(start))
}

/// Only Rust needs this: the linker has already demangled C++ names.
fn demangle(symbol: &str) -> String {
    let mut name = BoundedName(String::new());
    if write!(name, "{:#}", rustc_demangle::demangle(symbol)).is_err() {
        name.0.push('…');
    }
    name.0
}

/// Stops the demangler at [`NAME_MAX`], since a short symbol can expand exponentially.
struct BoundedName(String);

impl Write for BoundedName {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for letter in text.chars() {
            if self.0.len() >= NAME_MAX {
                return Err(fmt::Error);
            }
            self.0.push(if letter.is_control() { char::REPLACEMENT_CHARACTER } else { letter });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_is_traced_to_the_components_own_functions() {
        let runtime = ["abort", "_ZN4core9panicking9panic_fmt17h0123456789abcdefE"];
        let own = ["_RNvCs1234_3web5parse", "_RNvCs1234_3web5parse", "abort_order", "main"];
        let symbols = runtime.into_iter().cycle().take(30).chain(own);
        assert_eq!(call_chain(symbols), ["web::parse", "abort_order", "main"]);
        assert_eq!(call_chain(runtime.into_iter()), ["abort", "core::panicking::panic_fmt"]);
    }

    #[test]
    fn names_are_short_and_printable() {
        assert_eq!(demangle(&"é".repeat(500)), "é".repeat(NAME_MAX / 2) + "…");
        assert_eq!(demangle("a\nb"), "a\u{fffd}b");
    }
}
