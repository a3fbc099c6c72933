//! For each limit, a way to send an input of any size.

use std::fs::{self, File};
use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use skep_tests::{Visitor, http};
use skep_wire::pb;
use tonic::transport::Endpoint;

use super::{Node, Refusal};

pub(super) type Sender = fn(&Node, usize) -> Result<Refusal>;

pub(super) struct Input {
    pub(super) name: &'static str,
    /// The text that names the limit in a refusal.
    pub(super) limit: &'static str,
    pub(super) excessive: usize,
    /// A size of real use, if `send` builds a valid input.
    pub(super) usual: Option<usize>,
    pub(super) send: Sender,
}

pub(super) const fn input(
    name: &'static str,
    limit: &'static str,
    excessive: usize,
    usual: Option<usize>,
    send: Sender,
) -> Input {
    Input { name, limit, excessive, usual, send }
}

pub(super) const INPUTS: &[Input] = &[
    input("gRPC request bytes", "16MiB", 17_000_000, Some(500_000), |node, n| {
        node.write("part", "x".repeat(500_000))?;
        let configs = lines(n / 500_000, |i| format!("  c{i}: {{file: part}}"));
        node.write("stack.yml", format!("{SERVICE}configs:\n{configs}"))?;
        node.skep(&["stack", "deploy", "--detach", "-c", "stack.yml", &node.name()])
    }),
    input("gRPC request items", "20000 items", 1_000_000, None, |node, n| {
        grpc(node, EncodedStack { services: vec![Vec::new(); n] })
    }),
    input("gRPC request fields", "500000 fields", 7_000_000, None, |node, n| {
        grpc(node, EncodedStack { services: vec![[0x12, 0].repeat(n)] })
    }),
    input("Docker API body bytes", "2097152", 3 << 20, Some(100_000), |node, n| {
        service(node, json!({ "Unknown": "x".repeat(n) }))
    }),
    input("Docker API nesting", "64", 100, Some(6), |node, n| {
        service(node, json!({ "Unknown": (0..n).fold(json!(0), |inner, _| json!([inner])) }))
    }),
    input("web UI deploy bytes", "16MiB", (16 << 20) + 1, None, |node, n| {
        web(node, "/api/deploy", n)
    }),
    input("web UI body bytes", "2MiB", (2 << 20) + 1, None, |node, n| web(node, "/api/act", n)),
    input("web UI sign-in bytes", "2MiB", (2 << 20) + 1, None, |node, n| {
        web(node, "/api/session", n)
    }),
    input("labels", "limit is 1000", 1001, Some(100), |node, n| {
        service(
            node,
            json!({ "Labels": (0..n).map(|i| (format!("k{i}"), "v")).collect::<Value>() }),
        )
    }),
    input("label key bytes", "limit is 1024", 1025, Some(100), |node, n| {
        service(node, json!({ "Labels": { "k".repeat(n): "v" } }))
    }),
    input("label value bytes", "limit is 262144", 262_145, Some(20_000), |node, n| {
        service(node, json!({ "Labels": { "k": "v".repeat(n) } }))
    }),
    input("labels in templates", "limit is 1048576", 50_000, Some(1), |node, n| {
        let env = [format!("A={}", "{{.Service.Labels.k}}".repeat(n))];
        let task = json!({ "ContainerSpec": { "Env": env } });
        service(node, json!({ "Labels": { "k": "v".repeat(100_000) }, "TaskTemplate": task }))
    }),
    input("environment variables", "limit is 10000", 10_001, Some(1000), |node, n| {
        list(node, "ContainerSpec/Env", n, |i| json!(format!("V{i}=x")))
    }),
    input("arguments", "limit is 10000", 10_001, Some(1000), |node, n| {
        list(node, "ContainerSpec/Args", n, |_| json!("x"))
    }),
    input("mounts", "limit is 1000", 1001, Some(100), |node, n| {
        list(
            node,
            "ContainerSpec/Mounts",
            n,
            |i| json!({ "Type": "tmpfs", "Target": format!("/m{i}") }),
        )
    }),
    input("secrets of a service", "limit is 1000", 1001, None, |node, n| {
        list(node, "ContainerSpec/Secrets", n, |i| reference("Secret", i))
    }),
    input("configs of a service", "limit is 1000", 1001, None, |node, n| {
        list(node, "ContainerSpec/Configs", n, |i| reference("Config", i))
    }),
    input("networks of a service", "limit is 1000", 1001, None, |node, n| {
        list(node, "Networks", n, |i| json!({ "Target": format!("n{i}") }))
    }),
    input("network aliases", "limit is 1000", 1001, None, |node, n| {
        list(node, "Networks", 1, |_| json!({ "Target": "n", "Aliases": vec!["a"; n] }))
    }),
    input("generic resources", "limit is 1000", 1001, Some(10), |node, n| {
        let item = |i| json!({ "DiscreteResourceSpec": { "Kind": format!("k{i}"), "Value": 1 } });
        list(node, "Resources/Reservations/GenericResources", n, item)
    }),
    input("placement constraints", "limit is 1000", 1001, Some(100), |node, n| {
        list(node, "Placement/Constraints", n, |i| json!(format!("node.labels.k{i}!=v")))
    }),
    input("placement preferences", "limit is 64", 65, Some(6), |node, n| {
        let item = |i| json!({ "Spread": { "SpreadDescriptor": format!("node.labels.k{i}") } });
        list(node, "Placement/Preferences", n, item)
    }),
    input("service bytes", "1572864", 1_600_000, Some(50_000), |node, n| {
        list(node, "ContainerSpec/Args", 1, |_| json!("x".repeat(n)))
    }),
    input("replicas", "1000000", 1_000_001, None, |node, n| {
        node.skep(&["service", "create", "-d", &format!("--replicas={n}"), "web:1"])
    }),
    input("name bytes", "63", 64, None, |node, n| {
        node.skep(&["network", "create", &"n".repeat(n)])
    }),
    input("published ports", "128", 30_000, None, |node, n| {
        let range = format!("30000-{}", 30_000 + n);
        node.skep(&["service", "create", "-d", &format!("--publish={range}:{range}"), "web:1"])
    }),
    input("config bytes", "1024000", 1 << 30, Some(100_000), |node, n| {
        node.skep(&["config", "create", &node.name(), sparse(node, b"", n)?])
    }),
    input("secret bytes", "512000", 1 << 30, Some(50_000), |node, n| {
        node.skep(&["secret", "create", &node.name(), sparse(node, b"", n)?])
    }),
    input("backup key bytes", "4096", 1 << 30, None, |node, n| {
        node.skep(&["swarm", "backup", "--key-file", sparse(node, b"", n)?, "backup"])
    }),
    input("token bytes", "4096", 100_000, None, |node, n| {
        node.skep(&["--access-token", &"x".repeat(n), "service", "ls"])
    }),
    input("compose file bytes", "4194304", 1 << 30, None, |node, n| {
        node.skep(&["stack", "config", "-c", sparse(node, b"", n)?])
    }),
    input("compose services", "10000 services", 10_001, Some(50), |node, n| {
        let services = lines(n, |i| format!("  s{i}: {{image: 'web:1', deploy: {{replicas: 0}}}}"));
        node.write("stack.yml", format!("services:\n{services}"))?;
        node.skep(&["stack", "deploy", "--dry-run", "-c", "stack.yml", "many"])
    }),
    input("compose nesting", "64", 200, Some(6), |node, n| {
        compose(node, &format!("x-a: {}{}", "[".repeat(n), "]".repeat(n)))
    }),
    input("compose aliases of 10 kB", "16777216", 100_000, Some(30), |node, n| {
        compose(node, &format!("x-a: &a {}\nx-b: [{}]", "x".repeat(10_000), "*a,".repeat(n)))
    }),
    input("compose variable nesting", "32", 10_000, Some(3), |node, n| {
        compose(
            node,
            &format!("    hostname: {}x{}\nname: n", "${UNSET:-".repeat(n), "}".repeat(n)),
        )
    }),
    input("compose extends chain", "32", 1000, Some(3), |node, n| {
        let chain = lines(n, |i| format!("  s{i}: {{extends: s{}}}", i + 1));
        compose(node, &format!("{chain}  s{n}: {{image: web}}"))
    }),
    input("compose included files", "100", 101, Some(9), |node, n| {
        for i in 0..n {
            node.write(&format!("{i}.yml"), format!("services: {{s{i}: {{image: web}}}}"))?;
        }
        compose(node, &format!("include:\n{}", lines(n, |i| format!("  - {i}.yml"))))
    }),
    input("compose values", "200000", 200_001, Some(2000), |node, n| {
        compose(node, &format!("x-a: [{}]", "1,".repeat(n)))
    }),
    input("compose punctuation", "500000", 2_000_000, None, |node, n| {
        compose(node, &format!("x-a: [[{}]]", "1,".repeat(n)))
    }),
    input("compose key bytes", "2048", 100_000, Some(100), |node, n| {
        compose(node, &format!("? x-{}\n: 1", "a".repeat(n)))
    }),
    input("compose tags", "2000", 2001, Some(20), |node, n| {
        compose(node, &lines(n, |i| format!("x-{i}: !reset 1")))
    }),
    input("compose port ranges", "65536", 5000, None, |node, n| {
        compose(node, &format!("    ports:\n{}", lines(n, |i| format!("      - {}-65535", i + 1))))
    }),
    input("interpolations of 100 kB in a value", "4194304", 10_000, Some(1), |node, n| {
        with_variable(node, &format!("x-a: {}", "$A".repeat(n)))
    }),
    input("interpolations of 100 kB in a file", "16777216", 10_000, Some(1), |node, n| {
        with_variable(node, &lines(n, |i| format!("x-{i}: $A")))
    }),
    input("services that share 100 kB", "50331648", 9000, Some(3), |node, n| {
        with_variable(node, &lines(n, |i| format!("  s{i}: {{image: web, env_file: .env}}")))
    }),
    input("env file variables", "50000", 50_001, Some(500), |node, n| {
        node.write("many.env", lines(n, |i| format!("V{i}=x")))?;
        compose(node, "    env_file: many.env")
    }),
    input("option bytes", "65536", 100_000, None, |node, n| {
        service(node, json!({ "Labels": { "skep.start_deadline": "-".repeat(n) } }))
    }),
    input("Docker API values", "200000", 1_000_000, Some(1000), |node, n| {
        service(node, json!({ "Unknown": vec![0; n] }))
    }),
    input("template variables", "256", 257, Some(10), |node, n| {
        template(node, &lines(n, |i| format!("{{{{$v{i} := 1}}}}")))
    }),
    input("template bytes", "65536", 100_000, Some(1000), |node, n| template(node, &"x".repeat(n))),
    input("template nesting", "64", 10_000, Some(3), |node, n| {
        template(node, &["{{", &"(".repeat(n), "1", &")".repeat(n), "}}"].concat())
    }),
    input("template output bytes", "16", 100_000_000, Some(100_000), |node, n| {
        template(node, &r#"{{printf "%50000d" 1}}"#.repeat(n / 50_000))
    }),
    input("component bytes", "268435456", 1 << 30, None, |node, n| {
        node.skep(&["image", "load", sparse(node, b"\0asm\x0d\0\x01\0", n)?, "-t", "large:1"])
    }),
    input("archive files", "4096", 4200, None, |node, n| archive(node, "{}", n)),
    input("archive index bytes", "4194304", 5 << 20, None, |node, n| {
        archive(node, &" ".repeat(n), 0)
    }),
];

const SERVICE: &str = "services:\n  web:\n    image: web:1\n    deploy: {replicas: 0}\n";

/// A `DeployStackRequest` whose services are already encoded.
#[derive(prost::Message)]
struct EncodedStack {
    #[prost(bytes = "vec", repeated, tag = "5")]
    services: Vec<Vec<u8>>,
}

fn grpc(node: &Node, request: EncodedStack) -> Result<Refusal> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let channel = Endpoint::from_shared(node.daemon.host())?.connect().await?;
        let mut client = tonic::client::Grpc::new(channel);
        client.ready().await?;
        let codec = tonic_prost::ProstCodec::<_, pb::DeployStackResponse>::default();
        let path = "/skep.v2.Control/DeployStack".parse()?;
        let response = client.unary(tonic::Request::new(request), path, codec).await;
        Ok(response.err().map(|status| status.message().to_owned()))
    })
}

fn web(node: &Node, path: &str, bytes: usize) -> Result<Refusal> {
    let visitor = Visitor::enter(&node.daemon.skep(&["ui"])?.ok()?)?;
    Ok(refusal(visitor.ask("POST", path, &" ".repeat(bytes))?))
}

fn refusal(response: http::Answer) -> Refusal {
    (response.status >= 400).then_some(response.body)
}

/// Completes a spec, and creates the service through the Docker API.
pub(super) fn service(node: &Node, mut spec: Value) -> Result<Refusal> {
    spec["Name"] = json!(node.name());
    spec["Mode"] = json!({ "Replicated": { "Replicas": 0 } });
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = json!("web:1");
    Ok(refusal(http::post_unix(&node.daemon.socket(), "/services/create", &spec)?))
}

/// Creates a service with a list at `path` in its task template.
fn list(node: &Node, path: &str, count: usize, item: impl Fn(usize) -> Value) -> Result<Refusal> {
    let items: Value = (0..count).map(item).collect();
    let task = path.rsplit('/').fold(items, |inner, key| json!({ key: inner }));
    service(node, json!({ "TaskTemplate": task }))
}

fn reference(kind: &str, number: usize) -> Value {
    let file = json!({ "Name": format!("f{number}"), "UID": "0", "GID": "0", "Mode": 0o444 });
    json!({ format!("{kind}ID"): "1".repeat(25), format!("{kind}Name"): "a", "File": file })
}

fn lines(count: usize, line: impl Fn(usize) -> String) -> String {
    (0..count).map(|number| line(number) + "\n").collect()
}

fn compose(node: &Node, rest: &str) -> Result<Refusal> {
    node.write("stack.yml", format!("{SERVICE}{rest}\n"))?;
    node.skep(&["stack", "config", "-c", "stack.yml"])
}

/// Loads a compose file with a variable `A` of 100 kB.
fn with_variable(node: &Node, rest: &str) -> Result<Refusal> {
    node.write(".env", format!("A={}", "a".repeat(100_000)))?;
    compose(node, rest)
}

fn template(node: &Node, text: &str) -> Result<Refusal> {
    node.skep(&["node", "ls", "--format", text])
}

/// Writes a file of `start` and zeroes that takes no disk space, and returns its name.
fn sparse(node: &Node, start: &[u8], bytes: usize) -> Result<&'static str> {
    node.write("sparse", start)?;
    File::options().write(true).open(node.daemon.dir().join("sparse"))?.set_len(bytes as u64)?;
    Ok("sparse")
}

fn archive(node: &Node, index: &str, files: usize) -> Result<Refusal> {
    let dir = tempfile::tempdir()?;
    fs::write(dir.path().join("index.json"), index)?;
    (0..files).try_for_each(|number| fs::write(dir.path().join(number.to_string()), ""))?;
    let mut tar = Command::new("tar");
    tar.arg("-cf").arg(node.daemon.dir().join("image.tar")).arg(".").current_dir(dir.path());
    ensure!(tar.status()?.success(), "tar failed");
    node.skep(&["image", "load", "image.tar"])
}
