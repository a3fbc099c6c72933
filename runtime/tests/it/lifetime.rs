//! How tasks are stopped, including those that ignore it.

use std::time::Duration;

use skep_runtime::Outcome;

use crate::bench::{Bench, LIMIT, Stage};

#[tokio::test]
async fn a_guest_that_subscribes_is_notified_of_its_stop() {
    let bench = Bench::new();
    for how in ["notice", "stdin"] {
        let mut stage = Stage::default();
        stage.grant.open_stdin = true;
        let output = stage.output.clone();
        let sandbox = bench.start("lifecycle", stage.plan("lifecycle", &[how])).await;
        output.wait_for("waits: stopping false, time left None").await;
        assert_eq!(sandbox.stop(LIMIT).await, Outcome::Exited(0), "{how}: {}", output.text());
        output.wait_for("told: stopping true, time left true").await;
    }
}

#[tokio::test]
async fn without_being_opened_standard_input_is_at_its_end() {
    let (outcome, text) = Bench::new().run("lifecycle", &["stdin"], Stage::default()).await;
    assert_eq!(outcome, Outcome::Exited(0), "{text}");
    assert!(text.contains("told: stopping false"), "{text}");
}

#[tokio::test]
async fn a_sleeping_guest_is_stopped_when_its_grace_is_over() {
    let bench = Bench::new();
    let stage = Stage::default();
    let output = stage.output.clone();
    let sandbox = bench.start("lifecycle", stage.plan("lifecycle", &["never"])).await;
    output.wait_for("waits").await;
    assert_eq!(sandbox.stop(Duration::from_millis(50)).await, Outcome::Killed);
}

#[tokio::test]
async fn a_component_can_be_run_again_in_its_own_sandbox() {
    let bench = Bench::new();
    let mut stage = Stage::default();
    stage.grant.env = vec![("GREETING".into(), "hello".into())];
    let output = stage.output.clone();
    let sandbox =
        bench.start("rt-acts", stage.plan("rt-acts", &["bind", "0.0.0.0:80", "stdin"])).await;
    sandbox.wait().await;
    let printed = output.text();
    let again = |words: &[&str]| {
        let words = words.iter().map(|word| (*word).to_owned()).collect();
        sandbox.run_again(words)
    };
    let (outcome, text) = again(&["env", "GREETING", "args"]).await;
    assert_eq!((outcome, text.as_str()), (Outcome::Exited(0), "env GREETING: hello\nargs: 4\n"));
    let (outcome, _) = again(&["fail"]).await;
    assert_eq!(outcome, Outcome::Exited(1));
    let long = "x".repeat(100_000);
    let (_, text) = again(&["print", &long]).await;
    assert!(text.len() < 2 * skep_runtime::AGAIN_OUTPUT_MAX, "{}", text.len());
    // It is not part of the task's own output.
    assert_eq!(output.text(), printed);
}
