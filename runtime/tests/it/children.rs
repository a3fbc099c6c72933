//! Children and entry scripts. The guest `parent` stands in for the shell.

use std::sync::Arc;
use std::time::Duration;

use skep_api::{Bytes, EntryScript};
use skep_runtime::{CapturedOutput, Child, ChildRequest, Outcome, Sandbox, ShellCode};

use crate::bench::{Bench, LIMIT, Lines};
use crate::http;

const IDLE: &str = "print ready await /never";

/// A task with a `/tmp` and 64 MiB.
struct Rig {
    sandbox: Arc<Sandbox>,
    log: Arc<Lines>,
    shell: ShellCode,
}

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

impl Rig {
    async fn start(bench: &Bench, guest: &str, acts: &str, script: Option<EntryScript>) -> Self {
        let mut stage = http::stage();
        stage.grant.env = vec![("OF".into(), "task".into())];
        stage.grant.limits.memory = Bytes::mib(64);
        stage.grant.pids = Some(4);
        let (log, shell) = (stage.output.clone(), bench.component("parent").await.into());
        let mut plan = stage.plan(guest, &Vec::from_iter(acts.split_whitespace()));
        if let Some(script) = script {
            plan.entry_script = Some(Arc::new((script, bench.component("parent").await.into())));
        }
        let sandbox = bench.runtime.start(&bench.component(guest).await, plan);
        Self { sandbox: Arc::new(sandbox.unwrap()), log, shell }
    }

    async fn with_script(bench: &Bench, guest: &str, acts: &str, server: &[&str]) -> Self {
        let script = EntryScript {
            command: words(&format!("start.sh {acts}")),
            server: server.iter().map(|line| words(line)).collect(),
            ..Default::default()
        };
        Self::start(bench, guest, "print unchanged", Some(script)).await
    }

    fn request(&self, acts: &str) -> (ChildRequest, Arc<CapturedOutput>) {
        let output = Arc::new(CapturedOutput::default());
        let mut request = ChildRequest::new(words(&format!("sh {acts}")), output.clone());
        request.shell = Some(self.shell.clone());
        (request, output)
    }

    /// Starts a child, and waits until it has printed `text`.
    async fn spawn(&self, acts: &str, text: &str) -> (Child, Arc<CapturedOutput>) {
        let (request, output) = self.request(acts);
        let child = self.sandbox.spawn(request).await.unwrap();
        until(|| output.text().contains(text)).await;
        (child, output)
    }

    async fn run(&self, acts: &str) -> String {
        let (child, output) = self.spawn(acts, "").await;
        assert_eq!(ended(child.wait()).await, Outcome::Exited(0), "{acts}: {}", output.text());
        output.text()
    }
}

async fn ended(wait: impl Future<Output = Outcome>) -> Outcome {
    tokio::time::timeout(LIMIT, wait).await.expect("an end")
}

async fn until(holds: impl Fn() -> bool) {
    let wait = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(LIMIT, wait).await.expect("the condition holds");
}

#[tokio::test]
async fn a_child_shares_its_tasks_files_and_has_its_own_command_streams_and_code() {
    let bench = Bench::new();
    let acts = format!("write /tmp/note {IDLE}");
    let rig = Rig::start(&bench, "parent", &acts, None).await;
    rig.log.wait_for("ready").await;
    for (acts, expected) in [
        (
            "cat /tmp/note env OF env FROM kind",
            "written\nSome(\"task\")\nNone\nComponentKind::Command\n",
        ),
        ("run env FROM cwd exit", "Some(\"parent\")\n/tmp\ncode 1\n"),
        ("pipe 300", "code 0\n"),
        ("head", "code 0\n"),
        ("kill 2 kill 9 kill 15", "code 130\ncode 137\ncode 143\n"),
        ("hand-over", "only a task's entry script can start its server\n"),
    ] {
        assert_eq!(rig.run(acts).await, expected, "{acts}");
    }
    assert!(rig.run("run unknown").await.contains("skep: child: trapped"));
    assert_eq!(rig.log.text(), "ready\n");

    let (mut request, output) = rig.request("env OF env PWD");
    (request.env, request.directory) =
        (vec![("OF".into(), Some("user".into()))], Some("tmp/".into()));
    ended(rig.sandbox.spawn(request).await.unwrap().wait()).await;
    assert_eq!(output.text(), "Some(\"user\")\nSome(\"/tmp\")\n");
    let (mut request, _) = rig.request("cwd");
    request.directory = Some("/tmp/note".into());
    let refusal = rig.sandbox.spawn(request).await.err().unwrap();
    assert_eq!(refusal.message, "`/tmp/note` is not a directory of the task");

    let (child, output) = rig.spawn("signal", "subscribed").await;
    child.signal(2);
    assert_eq!(ended(child.wait()).await, Outcome::Exited(0));
    assert_eq!(output.text(), "subscribed\nsignal Some(2)\n");
}

#[tokio::test]
async fn children_are_limited_and_end_with_their_handle_or_their_task() {
    let bench = Bench::new();
    let rig = Rig::start(&bench, "parent", "print ready await /tmp/end", Default::default()).await;
    rig.log.wait_for("ready").await;
    let alone = rig.sandbox.memory();
    let refusal = "2 started: the task already has 3 children, which is its limit";
    assert!(rig.run("many").await.starts_with(refusal));
    until(|| rig.sandbox.memory() == alone).await;

    let (child, _) = rig.spawn("run run print deep spin", "deep").await;
    assert!(rig.sandbox.memory() > alone);
    assert!(rig.sandbox.spawn(rig.request("cwd").0).await.is_err());
    assert_eq!(rig.sandbox.run_again(words("print well")).await.1, "well\n");
    drop(child);
    until(|| rig.sandbox.memory() == alone).await;

    let (child, _) = rig.spawn("write /tmp/end spin", "").await;
    assert_eq!(ended(rig.sandbox.wait()).await, Outcome::Exited(0));
    assert_eq!(ended(child.wait()).await, Outcome::Failed("the task has ended".into()));
    assert!(rig.sandbox.spawn(rig.request("cwd").0).await.is_err());
}

#[tokio::test]
async fn a_greedy_child_ends_instead_of_its_server() {
    let bench = Bench::new();
    let acts = "await /tmp/go grow 40 print grown await /never";
    let rig = Rig::start(&bench, "parent", acts, None).await;
    let out_of_memory = Outcome::OutOfMemory { limit: Bytes::mib(64) };
    assert_eq!(ended(rig.spawn("grow 64", "").await.0.wait()).await, out_of_memory);
    let (modest, _) = rig.spawn("signal", "subscribed").await;
    let (greedy, _) = rig.spawn("grow 40 write /tmp/go spin", "").await;
    assert_eq!(ended(greedy.wait()).await, out_of_memory);
    rig.log.wait_for("grown").await;
    modest.signal(2);
    assert_eq!(ended(modest.wait()).await, Outcome::Exited(0));
}

#[tokio::test]
async fn a_handlers_child_reaches_it_on_any_port_but_cannot_run_it() {
    let bench = Bench::new();
    let rig = Rig::start(&bench, "rt-http", "", None).await;
    assert_eq!(rig.run("kind get 127.0.0.1:3000").await, "ComponentKind::Other\nHTTP/1.0 200\n");
    assert_eq!(rig.run("get 0.0.0.0:3000 get [::]:3000").await, "HTTP/1.0 200\n".repeat(2));
    assert!(rig.run("run").await.starts_with("the task's component is not a command"));
}

#[tokio::test]
async fn an_entry_script_hands_its_command_to_the_server_or_fails_the_task() {
    let bench = Bench::new();
    let acts = "write /tmp/note hand-over cat /tmp/note env FROM env SKEP_ENTRY_SCRIPT cwd";
    let rig = Rig::with_script(&bench, "parent", acts, &["serve"]).await;
    assert_eq!(ended(rig.sandbox.wait()).await, Outcome::Exited(0));
    assert_eq!(rig.log.text(), "written\nSome(\"parent\")\nNone\n/tmp\n");

    let rig = Rig::with_script(&bench, "parent", "print done", &["serve now"]).await;
    let reason = ended(rig.sandbox.wait()).await.to_string();
    assert!(
        reason.contains("`start.sh` exited with code 0 before it started `serve now`"),
        "{reason}"
    );
    assert_eq!(rig.log.text(), "done\n");

    let rig = Rig::with_script(&bench, "parent", "signal exit", &[]).await;
    rig.log.wait_for("subscribed").await;
    assert_eq!(rig.sandbox.stop(LIMIT).await, Outcome::Exited(1));
    assert_eq!(rig.log.text(), "subscribed\nsignal Some(15)\n");
}

#[tokio::test]
async fn an_entry_script_that_serves_by_itself_fails_the_task() {
    let bench = Bench::new();
    let rig = Rig::with_script(&bench, "rt-http", "listen await /never", &["serve"]).await;
    let outcome = tokio::time::timeout(3 * LIMIT, rig.sandbox.wait()).await.unwrap();
    let reason = "started a server at 10.0.0.2:80 instead of `serve`";
    assert!(outcome.to_string().contains(reason), "{outcome}");
}

#[tokio::test]
async fn requests_wait_for_the_entry_script() {
    let bench = Bench::new();
    let acts = "await /tmp/go write /tmp/note hand-over";
    let rig = Rig::with_script(&bench, "rt-http", acts, &["serve"]).await;
    let release = async {
        until(|| rig.sandbox.requests().waiting == 1).await;
        rig.run("write /tmp/go").await
    };
    let ((_, body), _) = tokio::join!(http::get(&rig.sandbox, "/read/tmp/note"), release);
    assert_eq!(body, "written");

    let rig = Rig::with_script(&bench, "rt-http", "print ready spin", &["serve"]).await;
    rig.log.wait_for("ready").await;
    assert_eq!(rig.sandbox.stop(LIMIT).await, Outcome::Stopped);
}
