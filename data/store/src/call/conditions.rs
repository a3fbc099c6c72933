//! Names the condition of the home node's disk in the errors of store calls.

use std::time::Duration;

use skep_api::{NodeCondition, NodeConditions};
use skep_storage::{StoreError, StoreResult};

use super::{CALL_TIME_MAX, failed};

/// A call on a stalled disk ends before its caller gives up, which could not tell why.
const STALLED_TIME_MAX: Duration = CALL_TIME_MAX.saturating_sub(Duration::from_secs(1));
/// How long a job waits for a stalled disk. A large transfer can stall a slow one for a while.
const JOB_STALL_MAX: Duration = Duration::from_secs(30);

/// Runs a call on this node's disk.
pub(crate) async fn explain<T>(
    conditions: Option<&NodeConditions>,
    call: impl Future<Output = StoreResult<T>>,
) -> StoreResult<T> {
    let Some(conditions) = conditions else { return call.await };
    let outcome = if conditions.has(NodeCondition::DiskStalled) {
        let limited = Box::pin(tokio::time::timeout(STALLED_TIME_MAX, call)).await;
        limited
            .unwrap_or_else(|_| Err(failed("the store call timed out, and may still take effect")))
    } else {
        call.await
    };
    outcome.map_err(|error| explain_error(Some(conditions), error))
}

/// Runs a job, which has no time limit unless the disk stalls.
pub(crate) async fn explain_job<T>(
    conditions: Option<&NodeConditions>,
    job: impl Future<Output = StoreResult<T>>,
) -> StoreResult<T> {
    let Some(conditions) = conditions else { return job.await };
    let stalled = async {
        loop {
            let known = conditions.current();
            let changed = tokio::time::timeout(JOB_STALL_MAX, conditions.changed_from(&known));
            if changed.await.is_err() && known.contains(&NodeCondition::DiskStalled) {
                return failed("the job timed out, and may still take effect");
            }
        }
    };
    let outcome = tokio::select! {
        outcome = job => outcome,
        error = stalled => Err(error),
    };
    outcome.map_err(|error| explain_error(Some(conditions), error))
}

/// Adds the disk's condition to an error that it may have caused.
pub(crate) fn explain_error(conditions: Option<&NodeConditions>, error: StoreError) -> StoreError {
    let Some(conditions) = conditions else { return error };
    match error {
        StoreError::Full(message) => StoreError::Full(conditions.explain_if_related(&message)),
        StoreError::Other(message) => StoreError::Other(conditions.explain_if_related(&message)),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn errors_and_timeouts_name_the_disks_condition() {
        let conditions = NodeConditions::default();
        let read_only = conditions.raise(NodeCondition::DiskReadOnly);
        for (message, expected) in [
            ("disk I/O error", "disk I/O error (the node's disk is read-only)"),
            ("no such table: notes", "no such table: notes"),
        ] {
            let error = explain::<()>(Some(&conditions), ready(Err(failed(message)))).await;
            assert_eq!(error.unwrap_err().to_string(), expected);
        }
        drop(read_only);
        let _stalled = conditions.raise(NodeCondition::DiskStalled);
        let error = explain::<()>(Some(&conditions), pending()).await.unwrap_err();
        assert!(error.to_string().ends_with("(the node's disk is stalled)"), "{error}");
        let error = explain_job::<()>(Some(&conditions), pending()).await.unwrap_err();
        assert!(error.to_string().ends_with("(the node's disk is stalled)"), "{error}");
    }
}
