//! Signed releases of Skep for `skep swarm upgrade`, made from the binaries under test.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::Value;
use tempfile::TempDir;

use crate::{Daemon, LIMIT, binary, edge_binary, run, wait_for};

/// The version of the binaries under test.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A key pair, and the directories of the releases that it has signed.
pub struct Publisher(TempDir);

impl Publisher {
    /// Creates the keys.
    pub fn new() -> Result<Self> {
        let publisher = Self(tempfile::Builder::new().prefix("skep-release-").tempdir()?);
        publisher
            .sh("chmod 755 .; openssl ecparam -genkey -name prime256v1 -noout -out release.key
             openssl ec -in release.key -pubout -out release.pub")?;
        Ok(publisher)
    }

    /// The daemon's flag that trusts its key.
    pub fn flag(&self) -> String {
        format!("--upgrade-key={}", self.path("release.pub").display())
    }

    /// A file in its directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Publishes small scripts that claim `version`, and execute the binaries under test. On trial,
    /// they first run the shell script `on-trial` in this directory, if there is one.
    pub fn publish(&self, version: &str) -> Result<String> {
        let hook = self.path("on-trial");
        // Like a real binary, it does not fit into the few blocks that a daemon frees on a full disk.
        let padding = "#".repeat(256 << 10);
        let script = |real: PathBuf| {
            let (real, hook) = (real.display(), hook.display());
            format!(
                "#!/bin/sh\n[ \"$1\" != --version ] || exec echo skep {version}\n\
                 case $SKEP_RELEASE in *'\"pid\":'$$,*timeout_secs*) [ ! -e {hook} ] || . {hook} ;; esac\n\
                 exec {real} \"$@\"\n{padding}\n"
            )
        };
        self.publish_binaries(
            version,
            script(binary()?).as_bytes(),
            script(edge_binary()?).as_bytes(),
        )
    }

    /// Publishes copies of the binaries under test, with `version` in the place of their own.
    pub fn publish_copies(&self, version: &str) -> Result<String> {
        ensure!(version.len() == VERSION.len(), "{version} must be as long as {VERSION}");
        let copy = |path: &Path| -> Result<Vec<u8>> {
            let mut bytes = fs::read(path)?;
            for at in 0..bytes.len() {
                if bytes[at] == VERSION.as_bytes()[0] && bytes[at..].starts_with(VERSION.as_bytes())
                {
                    bytes[at..at + VERSION.len()].copy_from_slice(version.as_bytes());
                }
            }
            Ok(bytes)
        };
        self.publish_binaries(version, &copy(&binary()?)?, &copy(&edge_binary()?)?)
    }

    /// Publishes these files as the full and the worker-only edition. Returns the directory.
    pub fn publish_binaries(&self, version: &str, full: &[u8], edge: &[u8]) -> Result<String> {
        fs::write(self.path("skep"), full)?;
        fs::write(self.path("skep-edge"), edge)?;
        self.sh(&format!(
            "rm -rf {version}; mkdir {version}; cd {version}
             for package in skep skep-edge; do
               stem=$package-{version}-$(uname -m)
               mkdir -p $stem/usr/bin; mv ../$package $stem/usr/bin/skep
               tar -c $stem | gzip -1 >$stem.tar.gz; rm -r $stem
             done
             sha256sum *.tar.gz >SHA256SUMS
             openssl dgst -sha256 -sign ../release.key SHA256SUMS | base64 >SHA256SUMS.sig"
        ))?;
        Ok(self.path(version).display().to_string())
    }

    /// Runs a script in its directory.
    pub fn sh(&self, script: &str) -> Result<String> {
        run(Command::new("sh").current_dir(self.0.path()).args(["-ec", script]), b"", LIMIT)?.ok()
    }
}

/// The status of the latest upgrade.
pub fn status(manager: &Daemon) -> Result<Value> {
    let status = manager.skep(&["swarm", "upgrade", "status", "--format", "json"])?.ok()?;
    Ok(serde_json::from_str(&status)?)
}

/// Waits until a node has that state in the upgrade, and returns its row.
pub fn wait_for_state(manager: &Daemon, node: &str, state: &str) -> Result<Value> {
    let row = || -> Result<Value> {
        let mut nodes =
            status(manager)?["Nodes"].as_array().cloned().unwrap_or_default().into_iter();
        Ok(nodes.find(|row| row["Hostname"] == node).unwrap_or_default())
    };
    wait_for(&format!("{node} to be {state}"), row, |row| row["State"] == state)
}

/// The release that a daemon says it runs.
pub fn running(daemon: &Daemon) -> Result<String> {
    let ask = || daemon.skep(&["version", "--format", "{{.Server.Version}}"])?.ok();
    Ok(wait_for("the daemon's version", ask, |_| true)?.trim().to_owned())
}
