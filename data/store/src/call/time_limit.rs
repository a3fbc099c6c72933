//! The time limit of a store call, which the code inside the call can extend.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use skep_storage::StoreResult;
use tokio::sync::Notify;

use super::{CALL_TIME_MAX, failed};

tokio::task_local! {
    static EXTENDED: Arc<Notify>;
}

/// Gives the current call another [`CALL_TIME_MAX`] from now, also on its caller's node.
pub(crate) fn extend() {
    // Outside a call there is no limit to extend.
    let _ = EXTENDED.try_with(|extended| extended.notify_one());
}

/// Cancels `call` after [`CALL_TIME_MAX`], unless it extends that.
pub(crate) async fn in_time<T>(call: impl Future<Output = StoreResult<T>>) -> StoreResult<T> {
    let is_extended = AtomicBool::new(false);
    let on_extension = || {
        is_extended.store(true, Ordering::Relaxed);
        extend();
    };
    let outcome = limit(call, CALL_TIME_MAX, on_extension).await;
    outcome.unwrap_or_else(|| match is_extended.load(Ordering::Relaxed) {
        true => Err(failed("the store call exceeded the time limit for a database of this size")),
        false => {
            Err(failed(format!("the store call exceeded the time limit of {CALL_TIME_MAX:?}")))
        }
    })
}

/// Cancels `call` after [`CALL_TIME_MAX`], or `extension` after its last [`extend`].
pub(crate) async fn limit<T>(
    call: impl Future<Output = T>,
    extension: Duration,
    on_extension: impl Fn(),
) -> Option<T> {
    let extended = Arc::new(Notify::new());
    let mut call = pin!(EXTENDED.scope(extended.clone(), call));
    let mut left = CALL_TIME_MAX;
    loop {
        tokio::select! {
            biased;
            outcome = &mut call => return Some(outcome),
            () = extended.notified() => on_extension(),
            () = tokio::time::sleep(left) => return None,
        }
        left = extension;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_extension_reaches_every_enclosing_limit() {
        for (extensions, seconds) in [(0, 10), (3, 37)] {
            let started = Instant::now();
            let call = async {
                for _ in 0..extensions {
                    sleep(Duration::from_secs(9)).await;
                    extend();
                }
                std::future::pending::<StoreResult<()>>().await
            };
            let error = in_time(in_time(call)).await.unwrap_err();
            assert!(error.to_string().contains("time limit"), "{error}");
            assert_eq!(started.elapsed().as_secs(), seconds);
        }
    }
}
