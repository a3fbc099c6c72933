//! Logs and counts every panic of the process, whether or not it is caught.

use std::sync::Once;
use std::sync::atomic::{AtomicU64, Ordering};

static PANICS: AtomicU64 = AtomicU64::new(0);

/// Installs the hook, in front of the program's own.
pub(crate) fn install_hook() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            PANICS.fetch_add(1, Ordering::Relaxed);
            let location = panic.location().map(ToString::to_string);
            tracing::error!(reason = panic.payload_as_str(), location, "panic");
            skep_worker::DaemonLog::global().flush();
            previous(panic);
            // Here, because unwinding would close the sockets or abort the process.
            crate::reload::fall_back(&panic.to_string());
        }));
    });
}

pub(crate) fn count() -> u64 {
    PANICS.load(Ordering::Relaxed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caught_panic_is_counted() {
        install_hook();
        let before = count();
        assert!(std::panic::catch_unwind(|| panic!("on purpose")).is_err());
        assert!(count() > before);
    }
}
