//! Futures to spawn outside the request path.
//!
//! tokio compiles its task code twice for each type of future. Boxed futures with the same output
//! share it.

use std::pin::Pin;

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Boxes `future` for spawning.
pub fn boxed<F: Future + Send + 'static>(future: F) -> BoxFuture<F::Output> {
    Box::pin(future)
}

/// Boxes `future` for spawning. A panic in it aborts the process.
pub fn essential_task<F: Future + Send + 'static>(future: F) -> BoxFuture<F::Output> {
    Box::pin(crate::abort_on_panic(future))
}
