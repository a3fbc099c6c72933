//! Stops the process when an essential loop panics.
//!
//! The binary unwinds, so a panic ends only its own task. That is right for a request. A node that
//! has lost its state machine or its supervisor, however, would look healthy and do nothing.

/// Aborts the process if it is dropped by a panic.
#[derive(Debug)]
pub struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            std::process::abort();
        }
    }
}

/// Runs `future`, and aborts the process if it panics.
pub fn abort_on_panic<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let mut future = Box::pin(future);
    std::future::poll_fn(move |context| {
        let _guard = AbortOnPanic;
        future.as_mut().poll(context)
    })
}
