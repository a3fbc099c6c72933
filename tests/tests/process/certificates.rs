//! Route certificates from the local CA, a secret and pebble, as curl and Chromium see them.

use std::fs;
use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::mpsc::{self, TryRecvError};

use anyhow::{Context, Result, ensure};
use skep_tests::leaks::Traces;
use skep_tests::{Daemon, Finished, Knot, Pebble, Setup, free_port, http, repository, wait_for};

const HOSTS: [&str; 2] = ["shop.test", "blog.test"];

/// Managers that serve routes on the same ports of 127.0.0.1, 127.0.0.2 and so on.
struct Swarm {
    nodes: Vec<Daemon>,
    http: u16,
    https: u16,
}

fn ip(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 0, 1 + node as u8)
}

fn self_signed(name: &str) -> Result<[String; 2]> {
    let made = rcgen::generate_simple_self_signed([name.to_owned()])?;
    Ok([made.cert.pem(), made.signing_key.serialize_pem()])
}

impl Swarm {
    fn start(count: usize) -> Result<Self> {
        let (http, https) = (free_port()?, free_port()?);
        let start = |node| {
            let args = format!("--node-name=n{node} --http-port={http} --https-port={https}");
            let args = args.split(' ').map(str::to_owned).collect();
            Daemon::start_with(Setup { args, ingress: Some(ip(node).into()), ..Setup::default() })
        };
        let swarm = Self { nodes: (0..count).map(start).collect::<Result<_>>()?, http, https };
        swarm.nodes[0].init_swarm()?;
        let printed = swarm.skep("swarm join-token manager")?;
        let join = printed.split_once("skep ").context("a command")?.1.split_whitespace().take(5);
        for node in &swarm.nodes[1..] {
            let listen = format!("--listen-addr=127.0.0.1:{}", free_port()?);
            let own = ["--advertise-addr=127.0.0.1", &listen];
            node.run(node.client().args(join.clone()).args(own))?.ok()?;
        }
        swarm.nodes[0].load("hello-http", "web:1")?;
        Ok(swarm)
    }

    /// Runs a command, again if the managers are holding an election.
    fn skep(&self, line: &str) -> Result<String> {
        let args: Vec<_> = line.split(' ').collect();
        wait_for(line, || self.nodes[0].skep(&args)?.ok(), |_| true)
    }

    fn write(&self, name: &str, content: &str) -> Result<String> {
        let path = self.nodes[0].dir().join(name);
        fs::write(&path, content)?;
        Ok(path.display().to_string())
    }

    /// Writes `compose.yml`, with `rest` at its top level.
    fn compose(&self, route: &str, rest: &str) -> Result<String> {
        let deploy = "{replicas: 2, update_config: {monitor: 0s}}";
        let options = format!("{{routes: [{route}], wait_for_task: 60s}}");
        let web = format!("{{image: 'web:1', deploy: {deploy}, x-skep: {options}}}");
        self.write("compose.yml", &format!("services: {{web: {web}}}\n{rest}"))
    }

    fn curl(&self, node: usize, host: &str, root: &str, more: &[&str]) -> Result<Finished> {
        let (mut curl, port) = (Command::new("curl"), self.https);
        curl.args(["-fsS", "--fail-early", "--noproxy", "*", "--cacert", root, "--resolve"]);
        curl.arg(format!("{host}:{port}:{}", ip(node))).args(more);
        self.nodes[0].run(curl.arg(format!("https://{host}:{port}/?[1-5]")))
    }

    /// Waits until a node serves a verified certificate other than `old`, and returns its chain.
    fn chain(&self, node: usize, host: &str, root: &str, old: &str) -> Result<String> {
        let chain = || {
            let printed = self.curl(node, host, root, &["-w", "%{stderr}%{certs}"])?;
            printed.clone().ok().map(|_| printed.stderr)
        };
        wait_for(&format!("a certificate for {host} on n{node}"), chain, |chain| chain != old)
    }

    fn plain_status(&self, host: &str) -> Result<u16> {
        let stream = std::net::TcpStream::connect((ip(0), self.http))?;
        Ok(http::get_over(stream, host, "/")?.status)
    }

    fn wait_for_event(&self, text: &str) -> Result<String> {
        let events = || self.skep("events --until 0s --filter type=certificate");
        wait_for(text, events, |events| events.contains(text))
    }

    /// Runs `change` while every node receives HTTP/1.1 and HTTP/2 requests, none of which may fail.
    fn under_load(&self, root: &str, change: impl FnOnce() -> Result<()>) -> Result<()> {
        std::thread::scope(|scope| {
            let client = |node| {
                let (running, stopped) = mpsc::channel::<()>();
                let client = scope.spawn(move || {
                    while stopped.try_recv() == Err(TryRecvError::Empty) {
                        for (host, version) in HOSTS.into_iter().zip(["--http1.1", "--http2"]) {
                            self.curl(node, host, root, &[version, "--rate", "50/s"])?.ok()?;
                        }
                    }
                    anyhow::Ok(())
                });
                (running, client)
            };
            let (running, clients): (Vec<_>, Vec<_>) = (0..self.nodes.len()).map(client).unzip();
            change()?;
            drop(running);
            clients.into_iter().try_for_each(|client| client.join().expect("a client panicked"))
        })
    }
}

#[test]
fn a_route_has_a_local_certificate_until_it_names_a_secret() -> Result<()> {
    let (swarm, host) = (Swarm::start(1)?, HOSTS[0]);
    let (node, deploy) = (&swarm.nodes[0], ["stack", "deploy", "-d", "-c", "compose.yml", "shop"]);
    swarm.compose(host, "")?;
    node.skep(&deploy)?.ok()?;
    let root = swarm.write("root.pem", &swarm.skep("route ca")?)?;
    let first = swarm.chain(0, host, &root, "")?;
    swarm.skep("route renew SHOP.test")?;
    swarm.chain(0, host, &root, &first)?;
    assert_eq!(swarm.plain_status(host)?, 200);

    swarm.compose("{host: shop.test, tls: {secret: pem}}", "secrets: {pem: {file: site.pem}}")?;
    swarm.write("site.pem", &self_signed("other.test")?.concat())?;
    let refusal = node.skep(&deploy)?.refused()?;
    ensure!(refusal.contains("secret `shop_pem` cannot serve shop.test"), "{refusal}");
    let [old, new] = [self_signed(host)?, self_signed(host)?];
    for pair in [&old, &new, &old] {
        swarm.write("site.pem", &pair.concat())?;
        node.skep(&deploy)?.ok()?;
        swarm.chain(0, host, &swarm.write("root.pem", &pair[0])?, "")?;
    }
    assert_eq!(swarm.plain_status(host)?, 308);
    let refusal = node.skep(&["secret", "rotate", "shop_pem", "root.pem"])?.refused()?;
    ensure!(refusal.contains("no unencrypted private key"), "{refusal}");

    // The rest of the line has a header that every such key shares.
    let key = Traces::of(&[&old[1].lines().nth(2).context("a key")?.as_bytes()[..26]]);
    key.none_in(&node.data(), "while it is served")?;
    ensure!(key.found((node.log() + &swarm.skep("config ls")?).as_bytes()).is_empty());
    node.skep(&["stack", "rm", "shop"])?.ok().map(drop)
}

#[test]
fn a_failed_renewal_with_pebble_keeps_the_certificate_and_raises_an_event() -> Result<()> {
    let (swarm, host) = (Swarm::start(1)?, HOSTS[0]);
    let pebble = Pebble::start(swarm.http, 3600, self_signed("127.0.0.1")?)?;
    swarm.compose(host, "")?;
    swarm.skep("stack deploy -c compose.yml shop")?;
    swarm.skep(&format!("swarm update {}", pebble.flags().join(" ")))?;
    let mut first = swarm.chain(0, host, &pebble.root(), "")?;
    assert_eq!(swarm.plain_status(host)?, 308);

    // The port is this test's, and no node listens at this address.
    pebble.resolve_to(ip(1))?;
    // Pebble may occasionally reuse the earlier authorisation, and then the renewal succeeds.
    for _ in 0..5 {
        let before = swarm.wait_for_event("shop.test")?;
        swarm.skep("route renew shop.test")?;
        let after = wait_for("a result", || swarm.wait_for_event(""), |after| *after != before)?;
        if after[before.len()..].contains("certificate fail shop.test") {
            break;
        }
        first = swarm.chain(0, host, &pebble.root(), &first)?;
    }
    let listed = swarm.skep("route ls")?;
    ensure!(listed.contains("ACME: "), "{listed}");
    assert_eq!(swarm.chain(0, host, &pebble.root(), "")?, first);

    pebble.resolve_to(ip(0))?;
    swarm.skep("swarm update --acme-email admin@shop.test")?;
    swarm.chain(0, host, &pebble.root(), &first)?;
    swarm.wait_for_event("certificate renew shop.test").map(drop)
}

#[test]
fn three_nodes_serve_certificates_from_pebble_under_load_and_in_a_browser() -> Result<()> {
    let swarm = Swarm::start(3)?;
    let pebble = Pebble::start(swarm.http, 3600, self_signed("127.0.0.1")?)?;
    let root = &pebble.root();
    for host in HOSTS {
        swarm.compose(host, "")?;
        swarm.skep(&format!("stack deploy -c compose.yml {}", &host[..4]))?;
    }
    pebble.resolve_to(ip(2))?;
    swarm.skep(&format!("swarm update {}", pebble.flags().join(" ")))?;
    let everywhere = |host, old: &str| -> Result<String> {
        let chain = swarm.chain(0, host, root, old)?;
        for node in 1..3 {
            assert_eq!(swarm.chain(node, host, root, old)?, chain);
        }
        Ok(chain)
    };
    let first = everywhere(HOSTS[0], "")?;
    everywhere(HOSTS[1], "")?;
    swarm.under_load(root, || {
        // The leader restarts while the order waits for its challenge to reach the nodes.
        let orders = pebble.count("Added order")?;
        swarm.skep("route renew shop.test")?;
        wait_for("an order", || pebble.count("Added order"), |count| *count > orders)?;
        swarm.nodes[0].skep(&["daemon", "restart"])?.ok()?;
        everywhere(HOSTS[0], &first)?;
        swarm.skep("service update --env-add TASK=second blog_web")?;
        swarm.nodes[1].skep(&["daemon", "restart"])?.ok()?;
        everywhere(HOSTS[1], "").map(drop)
    })?;
    assert_eq!(pebble.count("Issued certificate")?, 3, "two certificates and one renewal");

    let mut browser = Command::new("node");
    browser.arg(repository().join("tests/browser/https.mjs"));
    browser.env("PACKAGES", repository().join("target/browser")).env("CHAIN", first);
    browser.env("HTTP_PORT", swarm.http.to_string()).env("HOSTS", HOSTS.join(" "));
    swarm.nodes[0].run_within(&mut browser, 5 * skep_tests::LIMIT)?.ok().map(drop)
}

#[test]
fn pebble_issues_wildcards_through_knot_by_updates_and_by_a_hook() -> Result<()> {
    let knot = Knot::start(
        "*.apps CNAME server\n_acme-challenge.shop CNAME shop.acme\nshop.acme TXT another-client",
    )?;
    let pebble = Pebble::with_dns(&knot, self_signed("127.0.0.1")?)?;
    let (mut swarm, root) = (Swarm::start(1)?, &pebble.root());
    let wait_for_error = |swarm: &Swarm, text: &str| {
        wait_for(text, || swarm.skep("route ls"), |listed| listed.contains(text))
    };
    swarm.write("tsig", "skep:d3Jvbmc=")?;
    swarm.write("eab", Pebble::ACCOUNT_KEY)?;
    swarm.skep(&format!(
        "swarm update {} --tenant-domain apps.test --acme-dns rfc2136://127.0.0.1:{port} \
         --acme-dns-key tsig --acme-dns-resolver 127.0.0.1:{port}",
        pebble.flags().join(" "),
        port = knot.port
    ))?;
    wait_for_error(&swarm, "--acme-eab-kid")?;
    swarm.skep("swarm update --acme-eab-kid skep --acme-eab-key eab")?;
    wait_for_error(&swarm, "BADSIG")?;
    swarm.write("tsig", &format!("skep:{}", Knot::SECRET))?;
    swarm.skep("swarm update --acme-dns-key tsig")?;
    swarm.compose("ann.apps.test, blog--ann.apps.test", "")?;
    swarm.skep("stack deploy -c compose.yml ann")?;
    let chain = swarm.chain(0, "ann.apps.test", root, "")?;
    assert_eq!(swarm.chain(0, "blog--ann.apps.test", root, "")?, chain);
    assert_eq!(swarm.plain_status("ann.apps.test")?, 308);
    let is_clean = |zone: &String| zone.matches("TXT").count() == 1;
    wait_for("the removal of the challenge", || knot.zone(), is_clean)?;

    // The leader restarts while its hook waits, in the orders of a name and of its wildcard.
    let gate = swarm.nodes[0].dir().join("gate").display().to_string();
    let wait = format!("echo \"$2\" >> {gate}.log; until [ -e {gate} ]; do sleep 0.1; done");
    let ports = [format!("--http-port={}", swarm.http), format!("--https-port={}", swarm.https)];
    let hook = [format!("--acme-dns-hook={}", knot.hook(&wait)?), "--node-name=n0".to_owned()];
    swarm.nodes[0].set_args([ports, hook].concat());
    swarm.nodes[0].stop()?;
    swarm.nodes[0].restart()?;
    swarm.skep("swarm update --acme-dns hook")?;
    swarm.compose("shop.test, '*.shop.test'", "")?;
    swarm.skep("stack deploy -c compose.yml shop")?;
    let calls = || Ok(fs::read_to_string(format!("{gate}.log"))?);
    wait_for("both hooks", calls, |calls: &String| calls.matches("shop.acme.test.").count() == 2)?;
    swarm.nodes[0].stop()?;
    fs::write(&gate, "")?;
    swarm.nodes[0].restart()?;
    swarm.chain(0, "shop.test", root, "")?;
    swarm.chain(0, "any.shop.test", root, "")?;
    let zone = wait_for("the removal of the challenges", || knot.zone(), is_clean)?;
    ensure!(zone.contains("another-client"), "{zone}");
    assert_eq!([pebble.count("Added order")?, pebble.count("Issued certificate")?], [3, 3]);

    let node = &swarm.nodes[0];
    let keys = Traces::of(&[Knot::SECRET.as_bytes(), Pebble::ACCOUNT_KEY.as_bytes()]);
    keys.none_in(&node.data(), "while they are set")?;
    let shown = [node.log(), swarm.skep("info --format json")?, swarm.skep("events --until 0s")?];
    ensure!(keys.found(shown.concat().as_bytes()).is_empty());
    Ok(())
}
