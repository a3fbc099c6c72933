//! `cargo xtask soak release`: a release, installed as the manual says in a new Debian system.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::command::{self, repository, target_dir};
use crate::dist::publish::{Release, TOOLS};
use crate::{guests, install, released};

/// On the container's own loopback interface.
const URL: &str = "http://127.0.0.1:8000/release";
const KEY: &str = "soak@skep.invalid";

pub(crate) fn run() -> Result<()> {
    ensure!(install::is_root()?, "this soak needs root to create a container");
    install::programs(&TOOLS)?;
    install::programs(&[("systemd-nspawn", "systemd-container"), ("debootstrap", "debootstrap")])?;
    // GnuPG's agent exits when this directory is removed.
    let keyring = tempfile::tempdir()?;
    let mut gpg = Command::new("gpg");
    gpg.env("GNUPGHOME", keyring.path()).args(["--batch", "--passphrase", ""]);
    command::run(gpg.args(["--quick-generate-key", KEY, "ed25519", "sign"]))?;

    let packages = std::env::var_os("SKEP_PACKAGES").map(PathBuf::from);
    let release = Release {
        url: URL,
        key: KEY,
        is_flat: false,
        keyring: Some(keyring.path()),
        packages: packages.as_deref(),
        wheels: "cffi==1.17.1",
        selection: vec!["full"],
    };
    let work = target_dir()?.join("soak-release");
    release.create(&work.join("release"))?;

    let old = released::binary(released::LATEST)?;
    guests::build()?;
    let mut check = Command::new("unshare");
    check.current_dir(repository()).args(["--mount", "packaging/tests/release/run.sh"]);
    command::run(check.args([work, old, released::source(released::LATEST)?]))
}
