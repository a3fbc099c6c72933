//! Pebble, the ACME test server, with a DNS server of its own. Both listen on loopback.

use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpStream};
use std::process::{Child, Command};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tempfile::TempDir;

use crate::{Knot, LIMIT, free_port, http, process, wait_for};

/// Both servers, which end with this handle.
pub struct Pebble {
    dir: TempDir,
    children: Vec<Child>,
    port: u16,
    dns_control: u16,
}

impl Pebble {
    /// The key of the external account `skep`.
    pub const ACCOUNT_KEY: &'static str = "dGhlIGtleSBvZiB0aGUgZXh0ZXJuYWwgYWNjb3VudCEh";

    /// Validates challenges at `http_port`, and issues certificates for `lifetime_secs`. `tls` is its
    /// own certificate for 127.0.0.1 and its key, in PEM.
    pub fn start(http_port: u16, lifetime_secs: u64, tls: [String; 2]) -> Result<Self> {
        Self::launch(http_port, lifetime_secs, tls, None)
    }

    /// Validates DNS-01 challenges at `knot`, and requires external account binding.
    pub fn with_dns(knot: &Knot, tls: [String; 2]) -> Result<Self> {
        Self::launch(free_port()?, 3600, tls, Some(knot))
    }

    fn launch(
        http_port: u16,
        lifetime_secs: u64,
        tls: [String; 2],
        knot: Option<&Knot>,
    ) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("skep-pebble-").tempdir()?;
        let (port, control, dns, dns_control) =
            (free_port()?, free_port()?, free_port()?, free_port()?);
        let mut pebble = Self { dir, children: Vec::new(), port, dns_control };
        let at = |port: u16| format!("127.0.0.1:{port}");
        let config = json!({ "pebble": {
            "listenAddress": at(port), "managementListenAddress": at(control),
            "certificate": "server.pem", "privateKey": "key.pem",
            "httpPort": http_port, "certificateValidityPeriod": lifetime_secs,
            "externalAccountBindingRequired": knot.is_some(),
            "externalAccountMACKeys": { "skep": Self::ACCOUNT_KEY },
        }});
        fs::write(pebble.file("config.json"), config.to_string())?;
        fs::write(pebble.file("server.pem"), &tls[0])?;
        fs::write(pebble.file("key.pem"), &tls[1])?;
        let off = ["-http01=", "-https01=", "-tlsalpn01=", "-defaultIPv6="];
        let on = ["-dns01", &at(dns), "-management", &at(dns_control)];
        pebble.spawn("pebble-challtestsrv", &[off, on].concat())?;
        let resolver = at(knot.map_or(dns, |knot| knot.port));
        pebble.spawn("pebble", &["-config", "config.json", "-dnsserver", &resolver])?;
        for port in [port, control, dns, dns_control] {
            wait_for("pebble", || Ok(TcpStream::connect(at(port))?), |_| true)?;
        }
        let mut curl = Command::new("curl");
        curl.args(["-fsS", "--noproxy", "*", "--cacert", &pebble.file("server.pem")]);
        let root = process::run(curl.arg(format!("https://{}/roots/0", at(control))), b"", LIMIT)?;
        fs::write(pebble.root(), root.ok()?)?;
        Ok(pebble)
    }

    /// The flags of `swarm update` that select this server.
    pub fn flags(&self) -> [String; 2] {
        [
            format!("--acme-directory=https://127.0.0.1:{}/dir", self.port),
            format!("--acme-ca={}", self.file("server.pem")),
        ]
    }

    /// The path of the root of the issued certificates.
    pub fn root(&self) -> String {
        self.file("root.pem")
    }

    /// Makes every host resolve to `ip`, instead of 127.0.0.1.
    pub fn resolve_to(&self, ip: Ipv4Addr) -> Result<()> {
        let body = json!({ "ip": ip }).to_string();
        let response =
            http::send(self.dns_control, "POST", "/set-default-ipv4", &[], body.as_bytes())?;
        ensure!(response.status == 200, "{response:?}");
        Ok(())
    }

    /// How often its log contains `text`.
    pub fn count(&self, text: &str) -> Result<usize> {
        Ok(fs::read_to_string(self.file("pebble.log"))?.matches(text).count())
    }

    fn file(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    fn spawn(&mut self, program: &str, args: &[&str]) -> Result<()> {
        let log = File::create(self.file(&format!("{program}.log")))?;
        let mut command = Command::new(program);
        command.args(args).current_dir(self.dir.path()).stdout(log.try_clone()?).stderr(log);
        // By default it sleeps, rejects nonces and skips challenges at random.
        command.env("PEBBLE_VA_NOSLEEP", "1");
        command.env("PEBBLE_WFE_NONCEREJECT", "0").env("PEBBLE_AUTHZREUSE", "0");
        self.children.push(command.spawn().with_context(|| format!("cannot start {program}"))?);
        Ok(())
    }
}

impl Drop for Pebble {
    fn drop(&mut self) {
        for child in &mut self.children {
            // It may have ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
