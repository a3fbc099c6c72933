//! `cargo xtask soak device`: the worker-only package on Debian's kernel, under QEMU.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::command::{self, empty_directory, repository, target_dir};
use crate::{dist, guests, install, release};

const PROGRAMS: &[(&str, &str)] = &[
    ("qemu-system-x86_64", "qemu-system-x86"),
    ("mmdebstrap", "mmdebstrap"),
    ("depmod", "kmod"),
    ("make", "make"),
    ("ip", "iproute2"),
    ("mkfs.ext4", "e2fsprogs"),
];

/// Builds what `packaging/tests/device/soak.py` needs, and runs it with these options.
pub(crate) fn run(options: &[&str]) -> Result<()> {
    ensure!(install::is_root()?, "this soak needs root to create a network namespace");
    ensure!(dist::host()?.name == "x86_64", "this soak needs Debian for x86-64");
    install::programs(PROGRAMS)?;
    let scripts = repository().join("packaging/tests/device");
    let system = target_dir()?.join("device-system");
    if !system.join("card.img").exists() {
        let mut image = Command::new("unshare");
        image.arg("--mount").arg(scripts.join("image.sh"));
        command::run(image.arg(empty_directory(system.clone())?))?;
    }
    let skep = std::env::var_os("SKEP_BIN").map(PathBuf::from).map_or_else(release::build, Ok)?;
    let thermostat = guests::build()?.remove("thermostat").context("no guest `thermostat`")?;
    let mut soak = Command::new("python3");
    soak.arg("-B").arg(scripts.join("soak.py")).arg("--skep").arg(skep);
    soak.arg("--package").args(dist::debian_packages(&[(dist::Edition::Edge, dist::host()?)])?);
    soak.arg("--thermostat").arg(thermostat).arg("--system").arg(system);
    soak.arg("--directory").arg(empty_directory(target_dir()?.join("device"))?);
    command::run(soak.args(options))
}
