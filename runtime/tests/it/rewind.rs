//! Instances that are rewound after each request.

use std::sync::Arc;
use std::time::Instant;

use http::StatusCode;
use skep_api::{Bytes, Limits};
use skep_runtime::{Outcome, Sandbox};

use crate::bench::{Bench, LIMIT};
use crate::http::{get, stage};

/// A handler that runs one request at a time, so that each finds the previous instance idle.
async fn start(bench: &Bench, guest: &str) -> Arc<Sandbox> {
    let mut stage = stage();
    stage.grant.limits = Limits { memory: Bytes::mib(24), requests: 1, ..Limits::default() };
    bench.start(guest, stage.plan(guest, &[])).await.into()
}

/// Sends the request until `count` more have got a rewound instance. All must have the first's response.
async fn repeat(sandbox: &Arc<Sandbox>, path: &str, count: u64) -> (StatusCode, String) {
    let (wanted, began) = (sandbox.requests().rewound + count, Instant::now());
    let first = get(sandbox, path).await;
    while sandbox.requests().rewound < wanted {
        assert_eq!(get(sandbox, path).await, first);
        assert!(began.elapsed() < LIMIT, "{path} gets no rewound instance");
    }
    first
}

#[tokio::test]
async fn a_request_sees_nothing_of_an_earlier_one_whatever_that_has_left() {
    let sandbox = start(&Bench::new(), "rt-http").await;
    let first = (StatusCode::OK, "1".to_owned());
    assert_eq!(repeat(&sandbox, "/served", 20).await, first);
    // More handles stay open than one instance may collect.
    assert_eq!(repeat(&sandbox, "/keep", 600).await, first);
    for path in ["/trap", "/greedy", "/oom", "/silent", "/read/missing"] {
        get(&sandbox, path).await;
        assert_eq!(repeat(&sandbox, "/served", 2).await, first, "after {path}");
    }
    assert_eq!(sandbox.stop(LIMIT).await, Outcome::Stopped);
    assert_eq!(sandbox.memory(), Bytes(0));
}

#[tokio::test]
async fn an_idle_rewound_instance_takes_none_of_its_tasks_memory() {
    let sandbox = start(&Bench::new(), "rt-http").await;
    repeat(&sandbox, "/served", 2).await;
    let began = Instant::now();
    while sandbox.memory() > Bytes(0) {
        // It would expire after ten seconds.
        assert!(began.elapsed().as_secs() < 9, "it is still charged");
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn handlers_of_a_release_candidate_and_of_spin_are_rewound() {
    let bench = Bench::new();
    for guest in ["http-2023", "spin-unversioned"] {
        repeat(&start(&bench, guest).await, "/", 20).await;
    }
}
