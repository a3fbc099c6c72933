//! `cargo xtask soak signatures`: images signed by the real cosign, in a local registry.

use anyhow::{Result, ensure};

use crate::{command, install, release};

pub(crate) fn run() -> Result<()> {
    ensure!(
        command::found("cosign"),
        "cosign is not on PATH; Debian 13 and conda-forge package it"
    );
    install::test_programs()?;
    command::run(&mut release::ignored_tests("process", "signatures::")?)
}
