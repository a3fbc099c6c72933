//! `wasmcloud:messaging` on one node: through the swarm, for a tenant, and through nats-server.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use skep_tests::servers::{self, Kind, PASSWORD, Server};
use skep_tests::{Daemon, Finished, Setup, Tenant, free_port, http, wait_for};

use crate::otlp::Collector;

/// The node's machine, as tasks know it.
const HOST: &str = "host.docker.internal";
const GUESTS: [&str; 3] = ["message-api", "message-worker", "message-relay"];

/// The stack `ann`, which has an API on `port`.
struct Stack<'a> {
    daemon: &'a Daemon,
    tenant: Option<Tenant<'a>>,
    port: u16,
}

fn service(guest: &str, replicas: u32, subscriptions: &[&str]) -> Value {
    json!({
        "image": format!("ann/message-{guest}"),
        "deploy": {"replicas": replicas, "update_config": {"monitor": "1ms"}},
        "x-skep": {"messaging": {"subscriptions": subscriptions}},
    })
}

impl<'a> Stack<'a> {
    fn new(daemon: &'a Daemon) -> Result<Self> {
        GUESTS.iter().try_for_each(|guest| daemon.load(guest, &format!("ann/{guest}")))?;
        Ok(Self { daemon, tenant: None, port: free_port()? })
    }

    fn run(&self, line: &str) -> Result<Finished> {
        let daemon = self.daemon;
        match &self.tenant {
            Some(tenant) => tenant.run(line),
            None => daemon.run(daemon.client().current_dir(daemon.dir()).args(line.split(' '))),
        }
    }

    /// A compose file with the API and these services.
    fn file(&self, mut services: Value) -> Value {
        services["api"] = service("api", 1, &["api.*"]);
        services["api"]["ports"] = json!([format!("{}:80", self.port)]);
        json!({"services": services})
    }

    /// One service with overlapping subscriptions, one whose every task gets a message, and a relay.
    fn full_file(&self) -> Value {
        let mut audit = service("worker", 2, &["jobs.*.done", "jobs.a.>"]);
        audit["x-skep"]["message_delivery"] = json!("all");
        audit["healthcheck"] = json!({"interval": "1s"});
        self.file(json!({
            "worker": service("worker", 2, &["jobs.>", "jobs.a.*"]),
            "audit": audit,
            "relay": service("relay", 1, &["relay.>", "twice.>"]),
        }))
    }

    fn deploy(&self, file: &Value) -> Result<Finished> {
        fs::write(self.daemon.dir().join("app.yml"), file.to_string())?;
        self.run("stack deploy --detach=false -c app.yml ann")
    }

    fn get(&self, path: &str) -> Result<String> {
        Ok(http::get(self.port, path)?.body)
    }

    fn wait_response(&self, path: &str, text: &str) -> Result<String> {
        wait_for(&format!("{text:?} for {path}"), || self.get(path), |it| it.contains(text))
    }

    /// Waits until a service's log has `text` this often, and checks that it has no more.
    fn wait_logged(&self, service: &str, text: &str, count: usize) -> Result<()> {
        let logs =
            || self.run(&format!("service logs ann_{service}")).map(|it| it.stdout + &it.stderr);
        let what = format!("{count} times {text:?} in the log of {service}");
        let logs = wait_for(&what, logs, |logs| logs.matches(text).count() >= count)?;
        ensure!(logs.matches(text).count() == count && !logs.contains(PASSWORD), "{what}:\n{logs}");
        Ok(())
    }

    /// What holds for the services of [`Self::full_file`], whatever carries their messages.
    fn check(&self) -> Result<()> {
        self.wait_response("/", "ready")?;
        for (path, expected) in [
            ("/publish/jobs.a.done/first", "published"),
            ("/publish/jobs.b/second", "published"),
            ("/publish/mail/lost", "published"),
            ("/request/jobs.b/hello", "hello"),
            ("/request/api.self/x", "api"),
            ("/request/relay.jobs.b/hello", "hello"),
            ("/request/twice.jobs.b/ab", "abab"),
            ("/request/relay.mail/x", "Error::Other(\"no responders"),
            ("/request/mail/x", "error: no responders: no service subscribes to `mail`"),
            ("/impatient/jobs.b/fail", "error: timed out: no reply on `jobs.b` within 100ms"),
            ("/publish/jobs.b/trap", "published"),
            ("/publish/jobs.*/x", r#"error: "jobs.*" is not a subject"#),
            ("/large/jobs.b/0", "0"),
            ("/large/jobs.b/1048576", "1048576"),
            ("/large/twice.jobs.b/400000", "800000"),
            ("/large/jobs.b/1048577", "error: a message's body has at most 1048576 bytes"),
            ("/many/jobs.b/200", "200 0 0 "),
        ] {
            let response = self.get(path)?;
            ensure!(response.starts_with(expected), "{path}: {response}");
        }
        // The relay replies with the name of its error.
        let refused = self.get("/large/twice.jobs.b/600000")?;
        ensure!(refused == "Error::MessageTooLarge".len().to_string(), "{refused}");
        self.wait_logged("worker", "handled jobs.a.done first", 1)?;
        self.wait_logged("worker", "handled jobs.b second", 1)?;
        self.wait_logged("worker", "an event failed", 2)?;
        self.wait_logged("audit", "handled", 2)
    }
}

#[test]
fn each_subscribing_service_gets_a_message_on_one_task() -> Result<()> {
    let collector = Collector::start()?;
    let daemon = daemon_with(vec![collector.flag()])?;
    let stack = Stack::new(&daemon)?;
    stack.deploy(&stack.full_file())?.ok()?;
    stack.check()?;
    expect_spans(&collector, "skep")?;

    stack.run("service scale ann_worker=0")?.ok()?;
    stack.wait_response("/impatient/jobs.b/x", "no responders").map(drop)
}

#[test]
fn messages_arrive_in_a_swarm_that_behaves_as_dockers() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.skep(&["swarm", "update", "--compat", "swarm"])?.ok()?;
    let stack = Stack::new(&daemon)?;
    stack.deploy(&stack.file(json!({"worker": service("worker", 1, &["jobs.>"])})))?.ok()?;
    stack.wait_response("/request/jobs.b/hello", "hello").map(drop)
}

#[test]
fn a_tenants_messages_pass_through_its_confined_process() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.skep(&["swarm", "update", "--wasi-0-3", "everyone"])?.ok()?;
    let tenant = Some(Tenant::create(&daemon, "ann", "--memory 2g", &GUESTS)?);
    let stack = Stack { daemon: &daemon, tenant, port: free_port()? };
    stack.deploy(&stack.full_file())?.ok()?;
    stack.check()
}

/// The first version hangs in its first message, and is killed with the others in its queue.
fn update_with_a_backlog(stack: &Stack<'_>, order: &str) -> Result<()> {
    let deploy = |variable: &str| {
        let mut worker = service("worker", 1, &["jobs.>"]);
        worker["environment"] = json!({variable: "1"});
        worker["stop_grace_period"] = json!("1s");
        worker["deploy"]["update_config"]["order"] = json!(order);
        worker["x-skep"]["max_concurrency"] = json!(1);
        stack.deploy(&stack.file(json!({"worker": worker})))?.ok()
    };
    deploy("HANG")?;
    stack.wait_response("/", "ready")?;
    for _ in 0..20 {
        assert_eq!(stack.get("/publish/jobs.a/queued")?, "published");
    }
    deploy("OTHER")?;
    stack.wait_logged("worker", "handled jobs.a queued", 19)?;
    stack.wait_logged("worker", "killed before it finished 1 messages", 1)
}

#[test]
fn a_successor_gets_the_queue_of_a_task_that_was_killed() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let stack = Stack::new(&daemon)?;
    update_with_a_backlog(&stack, "stop-first")?;
    stack.wait_logged("worker", "19 messages remain in the queue", 1)
}

#[test]
fn a_successor_gets_the_queue_of_a_tenants_task() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.skep(&["swarm", "update", "--wasi-0-3", "everyone"])?.ok()?;
    let tenant = Some(Tenant::create(&daemon, "ann", "--memory 2g", &GUESTS[..2])?);
    update_with_a_backlog(&Stack { daemon: &daemon, tenant, port: free_port()? }, "start-first")
}

#[test]
fn a_handler_gets_all_subjects_by_default_and_a_message_wakes_it() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let stack = Stack::new(&daemon)?;
    let options = json!({"scale_to_zero": {"idle": "2s"}, "wait_for_task": "60s"});
    let worker = json!({"image": "ann/message-worker", "x-skep": options});
    stack.deploy(&stack.file(json!({"worker": worker})))?.ok()?;
    stack.wait_response("/request/any.subject/hello", "hello")?;
    daemon.wait_running("ann_worker", 0)?;
    let response = stack.get("/request/other/awake")?;
    ensure!(response == "awake", "{response}");

    daemon.load("hello-http", "ann/message-none")?;
    let error =
        stack.deploy(&stack.file(json!({"none": service("none", 1, &["a"])})))?.refused()?;
    ensure!(error.contains("does not export `wasmcloud:messaging/handler`"), "{error}");
    Ok(())
}

/// Makes the services of `file` use the server.
fn with_server(
    daemon: &Daemon,
    mut file: Value,
    server: &Server,
    ca: Option<&str>,
) -> Result<Value> {
    fs::write(daemon.dir().join("url"), server.url(HOST))?;
    file["secrets"] = json!({"nats": {"file": "url"}});
    if let Some(ca) = ca {
        fs::write(daemon.dir().join("ca"), ca)?;
        file["configs"] = json!({"ca": {"file": "ca"}});
    }
    for service in file["services"].as_object_mut().into_iter().flat_map(|it| it.values_mut()) {
        service["secrets"] = json!(["nats"]);
        service["x-skep"]["messaging"]["url_secret"] = json!("nats");
        if ca.is_some() {
            service["configs"] = json!(["ca"]);
            service["x-skep"]["connections"] =
                json!({format!("{HOST}:{}", server.port()): {"ca": "/ca"}});
        }
    }
    Ok(file)
}

fn allow(server: &Server) -> String {
    format!("--allow-host-port={}", server.port())
}

/// One trace leads from the API through the relay to the worker and its reply.
fn expect_spans(collector: &Collector, system: &str) -> Result<()> {
    let attributes = format!("messaging.system.name={system} messaging.operation.name=");
    let expected = [
        &format!("ann_api: GET > request relay.jobs.b (4) {attributes}request"),
        &format!("ann_relay: request relay.jobs.b > process relay.jobs.b (5) {attributes}process"),
        "ann_relay: process relay.jobs.b > request jobs.b (4)",
        "ann_worker: request jobs.b > process jobs.b (5)",
        "ann_worker: process jobs.b > publish (4)",
    ];
    collector.expect(&expected, &["_INBOX", PASSWORD])
}

fn daemon_with(args: Vec<String>) -> Result<Daemon> {
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm().map(|_| daemon)
}

#[test]
fn messages_go_through_a_nats_server_within_the_egress_rules() -> Result<()> {
    let mut server = Server::start(Kind::CoreNats)?;
    let collector = Collector::start()?;
    let daemon = daemon_with(vec![allow(&server), collector.flag()])?;
    let stack = Stack::new(&daemon)?;
    stack.deploy(&with_server(&daemon, stack.full_file(), &server, None)?)?.ok()?;
    for (service, tasks) in [("api", 1), ("worker", 2), ("audit", 2), ("relay", 1)] {
        stack.wait_logged(service, "the messaging trigger subscribed", tasks)?;
    }
    stack.check()?;
    expect_spans(&collector, "nats")?;
    let sent = format!(
        "ann_api: GET > request relay.jobs.b (4) messaging.system.name=nats \
         messaging.operation.name=request messaging.operation.type=send \
         messaging.destination.name=relay.jobs.b server.address={HOST} server.port={}",
        server.port()
    );
    collector.expect(&[sent.as_str()], &[PASSWORD])?;
    let refused = stack.get("/publish/forbidden/x")?;
    ensure!(refused.contains("Permissions Violation"), "{refused}");

    server.stop()?;
    stack.wait_response("/publish/jobs.b/x", "cannot connect")?;
    let tasks = || stack.run("service ps --no-trunc ann_worker")?.ok();
    wait_for("a notice", tasks, |it| it.contains("messaging trigger not connected"))?;
    server.resume()?;
    stack.wait_response("/request/jobs.b/again", "again")?;

    stack.run(&format!("service update --label-add skep.egress={HOST}:1 ann_api"))?.ok()?;
    stack.wait_response("/publish/jobs.b/x", "by the egress rules").map(drop)
}

#[test]
fn a_subject_that_a_nats_server_denies_does_not_stop_the_others() -> Result<()> {
    let server = Server::start(Kind::CoreNats)?;
    let daemon = daemon_with(vec![allow(&server)])?;
    let stack = Stack::new(&daemon)?;
    let file = stack.file(json!({"worker": service("worker", 1, &["forbidden", "jobs.*"])}));
    stack.deploy(&with_server(&daemon, file, &server, None)?)?.ok()?;
    stack.wait_response("/request/jobs.b/hello", "hello")?;
    stack.wait_response("/many/jobs.b/200", "200 0 0 ")?;
    stack.wait_logged("worker", "Permissions Violation for Subscription", 1)
}

#[test]
fn messages_to_a_nats_server_are_encrypted_if_it_requires_that() -> Result<()> {
    let certified = rcgen::generate_simple_self_signed([HOST.to_owned()])?;
    let certificate = certified.cert.pem();
    let tls = Some((certificate.clone(), certified.signing_key.serialize_pem()));
    let server = Server::start_with(Kind::CoreNats, servers::Setup { tls, ..Default::default() })?;
    let daemon = daemon_with(vec![allow(&server)])?;
    let (stack, ca) = (Stack::new(&daemon)?, Some(certificate.as_str()));
    stack.deploy(&with_server(&daemon, stack.file(json!({})), &server, None)?)?.ok()?;
    stack.wait_response("/request/api.self/x", "TLS with")?;
    stack.deploy(&with_server(&daemon, stack.file(json!({})), &server, ca)?)?.ok()?;
    wait_for("a reply", || stack.get("/request/api.self/x"), |it| it == "api").map(drop)
}
