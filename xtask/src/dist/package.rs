//! Lays out one binary with its files, and packs them with `tar` and `dpkg-deb`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::{Arch, Edition, notices};
use crate::command::{output, repository, run};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/skep"),
    ("fish", "usr/share/fish/vendor_completions.d/skep.fish"),
    ("zsh", "usr/share/zsh/vendor-completions/_skep"),
];

/// A package's name, those that it conflicts with, and its summary.
const fn describe(edition: Edition) -> (&'static str, &'static str, &'static str) {
    match edition {
        Edition::Full => ("skep", "skep-worker, skep-edge", "manager, worker and client"),
        Edition::Worker => ("skep-worker", "skep, skep-edge", "worker without a compiler"),
        Edition::Edge => ("skep-edge", "skep, skep-worker", "worker only"),
    }
}

pub(super) fn debian_file_name(edition: Edition, arch: Arch) -> String {
    format!("{}_{VERSION}_{}.deb", describe(edition).0, arch.debian)
}

/// Writes both archives. `native` generates the documentation.
pub(super) fn create(
    edition: Edition,
    arch: Arch,
    binary: &Path,
    native: Option<&Path>,
) -> Result<()> {
    let (name, other, summary) = describe(edition);
    let (directory, stem) = (super::directory()?, format!("{name}-{VERSION}-{}", arch.name));
    let root = directory.join(&stem);
    if root.exists() {
        fs::remove_dir_all(&root)?;
    }
    stage(&root, name, binary, native, &notices::collect(edition, arch)?)?;
    let tar = ["--owner=0", "--group=0", "--sort=name", "-czf", &format!("{stem}.tar.gz"), &stem];
    run(Command::new("tar").current_dir(&directory).args(tar))?;

    let size = output(Command::new("du").arg("-sk").arg(&root))?;
    let control = format!(
        "Package: {name}
Version: {VERSION}
Architecture: {}
Maintainer: The Skep developers
Installed-Size: {}
Depends: passwd, init-system-helpers
Recommends: ca-certificates
Conflicts: {other}
Replaces: {other}
Section: admin
Priority: optional
Description: orchestrator for WebAssembly components ({summary})
 Skep runs sandboxed WASI components as Docker Swarm's services and stacks.
",
        arch.debian,
        size.split_whitespace().next().context("`du` printed no size")?,
    );
    run(Command::new("cp")
        .arg("-r")
        .arg(repository().join("packaging/debian"))
        .arg(root.join("DEBIAN")))?;
    fs::write(root.join("DEBIAN/control"), control)?;
    normalise_modes(&root)?;
    let deb = directory.join(debian_file_name(edition, arch));
    run(Command::new("dpkg-deb")
        .args(["--root-owner-group", "-Zgzip", "--build"])
        .args([&root, &deb]))?;
    Ok(fs::remove_dir_all(root)?)
}

fn stage(
    root: &Path,
    name: &str,
    binary: &Path,
    native: Option<&Path>,
    notices: &str,
) -> Result<()> {
    let place = |path: &str| -> Result<PathBuf> {
        let path = root.join(path);
        fs::create_dir_all(path.parent().context("the path has no parent")?)?;
        Ok(path)
    };
    fs::copy(binary, place("usr/bin/skep")?)?;
    for (source, path) in [
        ("packaging/skep.service", "lib/systemd/system/skep.service"),
        ("packaging/skep.socket", "lib/systemd/system/skep.socket"),
        ("packaging/skep.toml", "etc/skep/skep.toml"),
        ("packaging/serial-ports.conf", "usr/share/skep/serial-ports.conf"),
        ("LICENSE", &format!("usr/share/doc/{name}/copyright")),
    ] {
        fs::copy(repository().join(source), place(path)?)?;
    }
    fs::write(place(&format!("usr/share/doc/{name}/third-party-notices"))?, notices)?;
    let Some(native) = native else { return normalise_modes(root) };
    for (shell, path) in COMPLETIONS {
        fs::write(place(path)?, output(Command::new(native).args(["completion", shell]))?)?;
    }
    let pages = root.join("usr/share/man/man1");
    run(Command::new(native).arg("man").arg(&pages))?;
    run(Command::new("gzip").arg("-9nr").arg(pages))?;
    normalise_modes(root)
}

/// Keeps the builder's umask out of the package.
fn normalise_modes(root: &Path) -> Result<()> {
    run(Command::new("chmod").args(["-R", "u=rwX,go=rX,g-s"]).arg(root))
}
