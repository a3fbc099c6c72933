//! Returns a daemon to its previous settings when a restart fails.
//!
//! | Step | On failure |
//! |---|---|
//! | The next binary validates the new settings | The restart is refused, and nothing stops |
//! | [`restart`] executes it, and passes on the settings in force | This binary starts again with them |
//! | It starts with the new settings | [`fall_back`] executes it again with the previous ones |
//!
//! An exec leaves nothing of a half-started node but its sockets. The state is global, like theirs.

use std::io;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use skep_worker::sockets;

use crate::restart::{OWN_BINARY, command_line, execute};
pub use crate::validate::check_ingress;

/// Holds a [`Fallback`] as JSON. Later releases must keep reading this format.
pub(crate) const VARIABLE: &str = "SKEP_RELOAD";
/// Linux refuses an exec with a variable of 128 KiB.
const SETTINGS_BYTES_MAX: usize = 100 << 10;
/// With the settings, a reason of this length fits in the variable.
const REASON_CHARS_MAX: usize = 2000;

/// Whether the node has started, after which an error is no longer that of the restart.
pub(crate) static HAS_STARTED: AtomicBool = AtomicBool::new(false);
/// Whether the next binary reads [`VARIABLE`]. Any other would pass it on when it is out of date.
pub(crate) static NEXT_FALLS_BACK: AtomicBool = AtomicBool::new(false);

static INHERITED: LazyLock<Option<Fallback>> = LazyLock::new(|| {
    let fallback: Fallback = serde_json::from_str(&std::env::var(VARIABLE).ok()?).ok()?;
    (fallback.pid == std::process::id()).then_some(fallback)
});

#[derive(Serialize, Deserialize)]
struct Fallback {
    pid: u32,
    /// The keys of the settings file with which the daemon last ran.
    settings: Value,
    /// Why the daemon is to use them instead of the file.
    failure: Option<String>,
}

/// The settings that were in force before this daemon restarted.
pub fn previous_settings() -> Option<&'static Value> {
    INHERITED.as_ref().map(|fallback| &fallback.settings)
}

/// Why the restart failed, if this daemon has to use [`previous_settings`].
pub fn failure() -> Option<&'static str> {
    INHERITED.as_ref()?.failure.as_deref()
}

/// Like [`crate::start_anew`], with `settings` to return to.
pub fn restart(settings: &Value) -> io::Error {
    let fallback = encode(settings, None).filter(|_| NEXT_FALLS_BACK.load(Ordering::Relaxed));
    let binary = command_line().0;
    let error = execute(&binary, fallback.as_deref());
    execute_own(settings, &format!("cannot execute {}: {error}", binary.to_string_lossy()))
}

/// Starts again with the previous settings if `reason` ended a restart. Returns otherwise.
pub fn fall_back(reason: &str) {
    if let Some(settings) = previous_settings().filter(|_| can_fall_back()) {
        sockets::inherit();
        sockets::begin_handover();
        let error = execute_own(settings, reason);
        tracing::error!(%error, "cannot return to the previous settings");
    }
}

pub(crate) fn can_fall_back() -> bool {
    previous_settings().is_some() && failure().is_none() && !HAS_STARTED.load(Ordering::Relaxed)
}

fn execute_own(settings: &Value, reason: &str) -> io::Error {
    let reason: String = reason.chars().take(REASON_CHARS_MAX).collect();
    let Some(fallback) = encode(settings, Some(reason.clone())) else {
        return io::Error::other(reason);
    };
    // The path keeps the process's name, but its file may be gone.
    if let Ok(path) = std::env::current_exe() {
        execute(path.as_os_str(), Some(&fallback));
    }
    execute(OWN_BINARY.as_ref(), Some(&fallback))
}

fn encode(settings: &Value, failure: Option<String>) -> Option<String> {
    if settings.to_string().len() > SETTINGS_BYTES_MAX {
        tracing::warn!("a restart cannot return to settings of over {SETTINGS_BYTES_MAX} bytes");
        return None;
    }
    let fallback = Fallback { pid: std::process::id(), settings: settings.clone(), failure };
    serde_json::to_string(&fallback).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variable_has_a_stable_form() {
        let text = r#"{"pid":7,"settings":{"http-port":81},"failure":"port in use"}"#;
        let parsed: Fallback = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&parsed).unwrap(), text);
    }
}
