//! Runs the cases of `chains.txt`: the `openssl` program issues each chain and serves it.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use skep_outbound::tls::Options;
use skep_runtime_base::Pipe;
use tempfile::TempDir;

use super::super::certificate::describe;
use super::super::session::{Phase, Session};
use super::super::settings::{NameCheck, ROOTS_ONLY, Settings, Version};
use super::{NAME, task};
use crate::host::outbound::tls::{encrypt, parse_roots};

/// The words with a value that are not extensions.
const SETTINGS: [&str; 7] = ["key", "md", "cn", "salt", "host", "groups", "libpq"];
const AUTHORITY: &str = "[ca]\ndefault_ca=it\n[it]\ndatabase=index\nserial=serial\nnew_certs_dir=.
    unique_subject=no\npolicy=any\n[any]\ncommonName=optional\n";
/// Calls `check_name` of libpq's module, without the modules of Skep's interpreter.
const CHECK_NAME: &str = "
import json, runpy, sys, types
fake = types.SimpleNamespace(tls=None, tls_session=None, skep_tls_client_0_1_0=None)
sys.modules.update({'skep': fake, 'skep_wit.imports': fake})
module = runpy.run_path(sys.argv[1])
try:
    module['check_name'](types.SimpleNamespace(**json.loads(sys.argv[2])), sys.argv[3])
    print('yes', end='')
except module['Error']:
    print('no', end='')
";

type Words<'a> = BTreeMap<&'a str, &'a str>;

pub(super) struct Case<'a> {
    pub(super) line: &'a str,
    certificates: Vec<Words<'a>>,
    outcome: &'a str,
    /// The manual's words.
    pub(super) difference: Option<&'a str>,
}

/// The files of the current case, and the keys of all cases.
pub(super) struct Files(pub(super) TempDir);

pub(super) struct Server {
    child: Child,
    pub(super) address: String,
    pub(super) host: String,
    /// In PEM format.
    trusted: String,
    certificate: String,
}

pub(super) fn path(relative: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(relative)
}

pub(super) fn table() -> String {
    fs::read_to_string(path("src/host/tls/tests/chains.txt")).unwrap()
}

pub(super) fn cases(table: &str) -> Vec<Case<'_>> {
    let lines = table.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let cases = Vec::from_iter(lines.map(Case::parse));
    assert!(cases.len() > 100);
    cases
}

impl<'a> Case<'a> {
    pub(super) fn parse(line: &'a str) -> Self {
        let (chain, rest) = line.split_once(" => ").unwrap();
        let (outcome, difference) =
            rest.split_once(" | ").map_or((rest, None), |it| (it.0, Some(it.1)));
        let certificates = chain.split(" > ").map(|words| {
            words.split(' ').map(|word| word.split_once('=').unwrap_or((word, ""))).collect()
        });
        Self { line, certificates: certificates.collect(), outcome, difference }
    }
}

impl Files {
    pub(super) fn new() -> Self {
        let files = Self(TempDir::new().unwrap());
        for (name, text) in [("ca.cnf", AUTHORITY), ("index", ""), ("serial", "01")] {
            files.write(name, text);
        }
        files
    }

    /// Writes `trusted.pem`, and starts a server that answers each line with its reverse.
    pub(super) fn serve(&self, case: &Case<'_>) -> Server {
        let has_choice = case.certificates.iter().any(|words| words.contains_key("trusted"));
        let (mut trusted, mut sent, mut issuer) = (String::new(), Vec::new(), None);
        for (depth, words) in case.certificates.iter().enumerate() {
            let key = self.key(words, depth);
            let pem = self.issue(words, depth, &key, issuer.as_deref());
            if words.contains_key("forged") {
                trusted += &self.issue(words, depth, &self.key(words, 99), None);
            } else if words.contains_key("renewed") {
                trusted += &self.issue(words, depth, &key, None);
            } else if words.contains_key("trusted") || (depth == 0 && !has_choice) {
                trusted += &pem;
            }
            self.write("last.pem", &pem);
            if words.contains_key("server") || (depth > 0 && !words.contains_key("unsent")) {
                sent.insert(0, pem);
            }
            issuer = Some(key);
        }
        self.write("trusted.pem", &trusted);
        self.write("chain.pem", &sent[1..].concat());
        let words = case.certificates.last().unwrap();
        let mut command = self.openssl(&format!(
            "s_server -accept 127.0.0.1:0 -rev -cipher ALL:@SECLEVEL=0 -cert last.pem -key {}.key",
            issuer.unwrap()
        ));
        command.args(sent.get(1).map(|_| ["-cert_chain", "chain.pem"]).into_iter().flatten());
        command.args(words.get("groups").map(|it| ["-groups", *it]).into_iter().flatten());
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.as_mut().unwrap()).lines();
        let address = lines.find_map(|line| Some(line.ok()?.strip_prefix("ACCEPT ")?.to_owned()));
        let host = (*words.get("host").unwrap_or(&NAME)).to_owned();
        let address = address.unwrap_or_default();
        Server { child, address, host, trusted, certificate: sent.remove(0) }
    }

    pub(super) fn openssl(&self, arguments: &str) -> Command {
        let mut command = Command::new("openssl");
        command.args(arguments.split_whitespace()).current_dir(&self.0).stdin(Stdio::null());
        command
    }

    /// Returns the name of a key and its request, which it creates once.
    fn key(&self, words: &Words<'_>, number: usize) -> String {
        let kind = *words.get("key").unwrap_or(&"P-256");
        let name = format!("{kind}-{number}").replace(':', "-");
        if !self.0.path().join(format!("{name}.key")).exists() {
            let is_curve = !kind.starts_with("rsa") && !kind.starts_with("ed");
            let prefix = if is_curve { "ec -pkeyopt ec_paramgen_curve:" } else { "" };
            self.run(&format!(
                "req -new -newkey {prefix}{kind} -nodes -subj /CN=x -keyout {name}.key -out {name}.csr"
            ));
        }
        name
    }

    /// `issuer` is the key of `last.pem`. Without it, the certificate is self-signed.
    fn issue(&self, words: &Words<'_>, depth: usize, key: &str, issuer: Option<&str>) -> String {
        let name = format!("DNS:{NAME}");
        let mut extensions = Words::from([match words.contains_key("server") {
            true => ("subjectAltName", name.as_str()),
            false => ("basicConstraints", "critical,CA:TRUE"),
        }]);
        extensions.extend(words.iter().filter(|it| !SETTINGS.contains(it.0)));
        extensions.retain(|_, value| !value.is_empty());
        extensions.entry("subjectKeyIdentifier").or_insert("hash");
        let lines = extensions.iter().map(|(name, value)| format!("{name}={value}\n"));
        self.write("extensions", &String::from_iter(lines));
        let dates = match (words.contains_key("expired"), words.contains_key("future")) {
            (true, _) => "-startdate 20000101000000Z -enddate 20010101000000Z",
            (_, true) => "-startdate 30000101000000Z -enddate 30010101000000Z",
            _ => "-startdate 20000101000000Z -enddate 30010101000000Z",
        };
        let subject = words.get("cn").map_or(format!("number{depth}"), |it| (*it).to_owned());
        let signer = issuer.map_or(format!("-selfsign -keyfile {key}.key"), |issuer| {
            format!("-cert last.pem -keyfile {issuer}.key")
        });
        let md = words.get("md").unwrap_or(&"sha256");
        let mut line = format!(
            "ca -config ca.cnf -batch -notext -preserveDN -in {key}.csr -subj /CN={subject} \
             -md {md} {dates} {signer}"
        );
        if !words.contains_key("v1") {
            line += " -extfile extensions";
        }
        if let Some(salt) = words.get("salt") {
            line += &format!(" -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:{salt}");
        }
        self.run(&line)
    }

    fn run(&self, arguments: &str) -> String {
        let output = self.openssl(arguments).output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "openssl {arguments}: {errors}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).unwrap();
    }
}

impl Server {
    /// A socket's handshake, in which only a self-signed certificate ends a chain.
    pub(super) async fn session(&self, version: Version, names: NameCheck) -> Result<(), String> {
        let settings = Settings {
            authorities: Some(format!("{ROOTS_ONLY}{}", self.trusted).into_bytes()),
            node_authorities: false,
            name_check: names,
            minimum_version: version,
            maximum_version: version,
            ..Settings::standard(self.host.clone())
        };
        let mut session = Session::start(settings, &task(1 << 20)).await.unwrap();
        let mut stream = TcpStream::connect(&self.address).unwrap();
        let (mut buffer, mut count) = ([0; 4096], 0);
        loop {
            let progress = session.receive(&buffer[..count]);
            progress.failure.map_or(Ok(()), |failure| Err(failure.message))?;
            stream.write_all(&progress.reply).unwrap();
            if progress.state == Phase::Open {
                return Ok(());
            }
            count = stream.read(&mut buffer).unwrap();
            assert!(count > 0, "the server closed the connection");
        }
    }

    /// The handshake of the host's own clients, with a service's `ca`.
    pub(super) async fn connection(&self) -> Result<(), String> {
        let roots = parse_roots(self.trusted.as_bytes()).unwrap();
        let mut stream = tokio::net::TcpStream::connect(&self.address).await.unwrap();
        let (near, mut far) = Pipe::pair();
        let relay =
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut far, &mut stream).await });
        let options = Options { roots: &roots, ..Options::default() };
        let encrypted = encrypt(near, &self.host, options).await.map(drop);
        // The server takes one connection at a time.
        relay.abort();
        let _ = relay.await;
        encrypted.map_err(|it| it.to_string())
    }

    pub(super) fn has_name_for_libpq(&self) -> bool {
        let described = describe(&parse_roots(self.certificate.as_bytes()).unwrap()[0]).unwrap();
        let names = serde_json::json!({
            "subject": described.subject,
            "alternative_names": described.alternative_names,
        });
        let mut python = Command::new("python3");
        python.args(["-I", "-S", "-c", CHECK_NAME]);
        python.arg(path("../builder/interpreters/python/recipes/postgres/_skep_libpq.py"));
        let output = python.args([&names.to_string(), &self.host]).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        output.stdout == b"yes"
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

#[tokio::test]
async fn each_client_judges_the_chains_made_with_openssl() {
    judge(&cases(&table())).await;
}

#[tokio::test]
async fn each_client_refuses_a_root_that_may_not_issue_with_openssl() {
    let table = table();
    let mut cases = cases(&table);
    let roots = ["root", "root expired", "root basicConstraints=CA:FALSE"];
    cases.retain(|it| it.line.split_once(" > server =>").is_some_and(|it| roots.contains(&it.0)));
    assert_eq!(cases.len(), roots.len());
    judge(&cases).await;
}

async fn judge(cases: &[Case<'_>]) {
    let (files, mut problems) = (Files::new(), Vec::new());
    for case in cases {
        let server = files.serve(case);
        let (complete, partial) = match case.outcome {
            "partial" => ("not a trusted authority", "ok"),
            outcome => (outcome, outcome),
        };
        for (client, found, expected) in [
            ("TLS 1.2", server.session(Version::Tls12, NameCheck::CommonName).await, complete),
            ("TLS 1.3", server.session(Version::Tls13, NameCheck::CommonName).await, complete),
            ("connections", server.connection().await, partial),
        ] {
            let is_right = match &found {
                Ok(()) => expected == "ok",
                Err(error) => expected != "ok" && error.contains(expected),
            };
            problems.extend((!is_right).then(|| format!("{}\n  {client}: {found:?}", case.line)));
        }
        let libpq = case.certificates.last().unwrap().get("libpq");
        if libpq.is_some_and(|it| (*it == "yes") != server.has_name_for_libpq()) {
            problems.push(format!("{}\n  libpq's name", case.line));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}
