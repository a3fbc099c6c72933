//! Knot, an authoritative DNS server, with the zone `test.` on loopback.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};
use tempfile::TempDir;

use crate::{LIMIT, free_port, process, wait_for};

const KNOTC: &str = "/usr/sbin/knotc";

/// The server, which ends with this handle.
pub struct Knot {
    dir: TempDir,
    child: Child,
    /// Its port on 127.0.0.1.
    pub port: u16,
}

impl Knot {
    /// The secret of the HMAC-SHA256 key `skep`, which may update the zone.
    pub const SECRET: &'static str = "dGhlIHNlY3JldCBvZiB0aGUgdGVzdCB6b25lJ3Mga2V5";

    /// Serves `records`, which are lines of a zone file.
    pub fn start(records: &str) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("skep-knot-").tempdir()?;
        let (port, path, secret) = (free_port()?, dir.path().display(), Self::SECRET);
        let config = format!(
            "server:\n  rundir: {path}\n  listen: 127.0.0.1@{port}\n  udp-workers: 1\n  \
             tcp-workers: 1\n  background-workers: 1\n\
             database:\n  storage: {path}\n\
             key:\n  - id: skep\n    algorithm: hmac-sha256\n    secret: {secret}\n\
             acl:\n  - id: update\n    key: skep\n    action: update\n\
             zone:\n  - domain: test\n    storage: {path}\n    acl: update\n    \
             zonefile-sync: -1\n    journal-content: none\n"
        );
        fs::write(dir.path().join("knot.conf"), config)?;
        let head = "$TTL 60\n@ SOA ns admin 1 60 60 60 1\n@ NS ns\nns A 127.0.0.1";
        fs::write(dir.path().join("test.zone"), format!("{head}\n{records}\n"))?;
        let mut server = Command::new("/usr/sbin/knotd");
        server.args(["-c", "knot.conf"]).current_dir(dir.path()).stdout(Stdio::null());
        let knot = Self { child: server.spawn().context("cannot start knotd")?, dir, port };
        wait_for("knot", || knot.zone(), |zone| zone.contains("SOA"))?;
        Ok(knot)
    }

    /// The current records of the zone.
    pub fn zone(&self) -> Result<String> {
        let mut read = Command::new(KNOTC);
        read.args(["-s", "knot.sock", "zone-read", "test"]).current_dir(self.dir.path());
        process::run(&mut read, b"", LIMIT)?.ok()
    }

    /// Writes a program for `--acme-dns-hook` that changes the zone after it has run the shell
    /// commands `first`. Returns its path.
    pub fn hook(&self, first: &str) -> Result<String> {
        let dir = self.dir.path().display();
        let script = format!(
            r#"#!/bin/sh -e
{first}
exec 9> {dir}/lock
flock 9
zone() {{ {KNOTC} -s {dir}/knot.sock "$@"; }}
zone zone-begin test
case $1 in
present) zone -- zone-set test "$2" 60 TXT "$3" || true ;;
cleanup) zone -- zone-unset test "$2" TXT "$3" || true ;;
esac
zone zone-commit test
"#
        );
        let path = format!("{dir}/hook");
        fs::write(&path, script)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
        Ok(path)
    }
}

impl Drop for Knot {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
