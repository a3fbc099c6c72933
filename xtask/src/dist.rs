//! `cargo xtask dist`: static tarballs and Debian packages in `target/dist`, with checksums.

mod installer;
mod notices;
mod package;
pub(crate) mod publish;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::command::{self, cargo, found, target_dir};
use crate::{audit, install};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The arguments of every static build.
const SETTINGS: [&str; 3] = ["--locked", "--config", "packaging/cargo.toml"];

/// A supported architecture, under the names that each tool has for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Arch {
    pub(crate) name: &'static str,
    pub(crate) rust: &'static str,
    triple: &'static str,
    gcc: &'static str,
    debian: &'static str,
}

const X86_64: Arch = Arch {
    name: "x86_64",
    rust: "x86_64",
    triple: "x86_64-unknown-linux-gnu",
    gcc: "x86_64-linux-gnu-gcc",
    debian: "amd64",
};
pub(crate) const AARCH64: Arch = Arch {
    name: "aarch64",
    rust: "aarch64",
    triple: "aarch64-unknown-linux-gnu",
    gcc: "aarch64-linux-gnu-gcc",
    debian: "arm64",
};
pub(crate) const ARMV7: Arch = Arch {
    name: "armv7",
    rust: "arm",
    triple: "armv7-unknown-linux-gnueabihf",
    gcc: "arm-linux-gnueabihf-gcc",
    debian: "armhf",
};
const ARCHS: [Arch; 3] = [X86_64, AARCH64, ARMV7];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Edition {
    Full,
    /// Without a compiler.
    Worker,
    /// Only a worker.
    Edge,
    /// Without a node.
    Client,
}
const EDITIONS: [Edition; 4] = [Edition::Edge, Edition::Worker, Edition::Full, Edition::Client];

impl Edition {
    /// Cargo's arguments for the edition's package and features.
    const fn selection(self) -> &'static [&'static str] {
        match self {
            Self::Full => &["-p", "skep-cli"],
            Self::Worker => &["-p", "skep-cli", "--no-default-features", "--features", "worker"],
            Self::Edge => &["-p", "skep-edge"],
            Self::Client => &["-p", "skep-cli", "--no-default-features", "--features", "client"],
        }
    }
}

/// Builds the packages that the arguments select.
pub(crate) fn run(args: &[&str]) -> Result<()> {
    if let ["--binary", binary, selection @ ..] | [selection @ .., "--binary", binary] = args {
        package_existing(Path::new(binary), &select(selection, host()?)?)?;
    } else {
        let selected = select(args, host()?)?;
        // Only a warning: an old tag, or a machine without a network, must still be able to build.
        if let Err(error) = audit::run() {
            eprintln!("WARNING: {error:#}");
        }
        create_packages(&selected)?;
    }
    let directory = directory()?;
    let mut sum = Command::new("sh");
    let sums =
        command::output(sum.current_dir(&directory).args(["-c", "sha256sum *.deb *.tar.gz"]))?;
    print!("{}:\n{sums}", directory.display());
    Ok(fs::write(directory.join("SHA256SUMS"), sums)?)
}

/// Builds these Debian packages, unless `SKEP_PACKAGES` names a directory that has them.
pub(crate) fn debian_packages(selected: &[(Edition, Arch)]) -> Result<Vec<PathBuf>> {
    let directory = match std::env::var_os("SKEP_PACKAGES") {
        Some(directory) => PathBuf::from(directory),
        None => create_packages(selected).and_then(|()| directory())?,
    };
    let find = |(edition, arch): &(Edition, Arch)| {
        let path = directory.join(package::debian_file_name(*edition, *arch));
        path.canonicalize().with_context(|| path.display().to_string())
    };
    selected.iter().map(find).collect()
}

fn package_existing(binary: &Path, selected: &[(Edition, Arch)]) -> Result<()> {
    let &[(edition, arch)] = selected else {
        bail!("--binary makes one package: name its edition, as in `dist --binary FILE full`");
    };
    ensure!(arch == host()?, "--binary runs the file, so package it on an {} machine", arch.name);
    let binary = binary.canonicalize().with_context(|| binary.display().to_string())?;
    let version = command::output(Command::new(&binary).arg("--version"))?;
    let is_current = version.split_whitespace().any(|word| word == VERSION);
    ensure!(is_current, "the binary is {}; build one of version {VERSION}", version.trim());
    package::create(edition, arch, &binary, (edition != Edition::Edge).then_some(binary.as_path()))
}

fn create_packages(selected: &[(Edition, Arch)]) -> Result<()> {
    // The man pages come from a binary that runs here. The worker-only package has none.
    let mut native = None;
    for packages in selected.chunk_by(|a, b| a.0 == b.0) {
        let edition = packages[0].0;
        let mut archs = Vec::from_iter(packages.iter().map(|(_, arch)| *arch));
        if edition != Edition::Edge && native.is_none() {
            archs.extend(Some(host()?).filter(|host| !archs.contains(host)));
            native = Some(binary(edition, host()?)?);
        }
        build(edition, &archs)?;
        for (_, arch) in packages {
            let native = native.as_deref().filter(|_| edition != Edition::Edge);
            package::create(edition, *arch, &binary(edition, *arch)?, native)?;
        }
    }
    Ok(())
}

/// Where [`build`] puts a binary.
pub(crate) fn binary(edition: Edition, arch: Arch) -> Result<PathBuf> {
    let path = match edition {
        Edition::Full => "release/skep",
        Edition::Worker => "small/skep",
        Edition::Edge => "small/skep-edge",
        Edition::Client => "client/skep",
    };
    Ok(target_dir()?.join(arch.triple).join(path))
}

/// Builds the static binaries of one edition.
pub(crate) fn build(edition: Edition, archs: &[Arch]) -> Result<()> {
    for name in ["RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS"] {
        ensure!(std::env::var_os(name).is_none(), "{name} would turn static linking off; unset it");
    }
    let host = host()?;
    for arch in archs.iter().filter(|arch| **arch != host) {
        install::programs(&[(arch.gcc, &format!("crossbuild-essential-{}", arch.debian))])?;
        if found("rustup") {
            command::run(Command::new("rustup").args(["target", "add", arch.triple]))?;
        }
    }
    match edition {
        Edition::Full => archs.iter().copied().try_for_each(build_full),
        Edition::Worker | Edition::Edge => build_small("small", edition.selection(), archs),
        Edition::Client => build_small("client", edition.selection(), archs),
    }
}

fn build_full(arch: Arch) -> Result<()> {
    let mut build = cargo();
    build
        .args(["rustc", "--release", "--bin", "skep"])
        .args(Edition::Full.selection())
        .args(SETTINGS);
    if arch == AARCH64 {
        // Position-independent code can fill the GOT beyond the 32 KiB that glibc's libm reaches.
        // A static binary for this target has a fixed address either way.
        let flags = format!("target.{}.rustflags=['-Crelocation-model=static']", arch.triple);
        build.args(["--config", &flags]);
    }
    command::run(build.args(["--target", arch.triple, "--"]).args(link_arguments(arch)?))
}

/// Fat link-time optimisation uses one core, so the architectures are built together.
fn build_small(profile: &str, selection: &[&str], archs: &[Arch]) -> Result<()> {
    let mut build = cargo();
    build.args(["build", "--profile", profile]).args(SETTINGS).args(selection);
    for arch in archs {
        let flags = format!("target.{}.rustflags={:?}", arch.triple, link_arguments(*arch)?);
        build.args(["--target", arch.triple, "--config", &flags]);
    }
    command::run(&mut build)
}

/// Has the C compiler link with Rust's lld, which folds identical functions. GNU ld cannot, and in
/// a static ARMv7 binary above 16 MiB, its long branches to `memcpy` select the wrong instruction set.
fn link_arguments(arch: Arch) -> Result<Vec<String>> {
    let libraries = command::output(Command::new("rustc").args(["--print", "target-libdir"]))?;
    let directory = PathBuf::from(libraries.trim()).with_file_name("bin/gcc-ld");
    let search = format!("-B{}", directory.display());
    let mut arguments = vec!["-fuse-ld=lld", &search, "-Wl,--icf=all"];
    if arch == X86_64 && arch == host()? && reads_packed_relocations(&glibc_version()?) {
        arguments.push("-Wl,-z,pack-relative-relocs");
    }
    Ok(arguments.iter().map(|argument| format!("-Clink-arg={argument}")).collect())
}

fn glibc_version() -> Result<String> {
    command::output(Command::new("getconf").arg("GNU_LIBC_VERSION"))
}

/// A static x86-64 binary relocates itself. Packed, its relocations take megabytes less on disk and in
/// memory, but start-up code from before glibc 2.36 would ignore them and crash.
fn reads_packed_relocations(glibc: &str) -> bool {
    let numbers = glibc.trim().trim_start_matches("glibc ").split('.');
    numbers.map_while(|number| number.parse::<u32>().ok()).ge([2, 36])
}

pub(crate) fn host() -> Result<Arch> {
    let name = std::env::consts::ARCH;
    let arch = ARCHS.into_iter().find(|arch| arch.rust == name);
    arch.with_context(|| format!("packages cannot be built on {name}; use `cargo install`"))
}

fn directory() -> Result<PathBuf> {
    Ok(target_dir()?.join("dist"))
}

fn select(args: &[&str], host: Arch) -> Result<Vec<(Edition, Arch)>> {
    let (mut editions, mut archs) = (Vec::new(), Vec::new());
    for arg in args {
        match (*arg, ARCHS.into_iter().find(|arch| arch.name == *arg)) {
            (_, Some(arch)) => archs.push(arch),
            ("all", _) => archs.extend(ARCHS),
            ("full", _) => editions.push(Edition::Full),
            ("worker", _) => editions.push(Edition::Worker),
            ("edge", _) => editions.push(Edition::Edge),
            ("client", _) => editions.push(Edition::Client),
            _ => bail!(
                "unknown argument `{arg}`: use x86_64, aarch64, armv7, all, full, worker, edge or client"
            ),
        }
    }
    if archs.is_empty() {
        archs.push(host);
    }
    let selected: Vec<_> = EDITIONS
        .into_iter()
        .filter(|edition| editions.is_empty() || editions.contains(edition))
        .flat_map(|edition| ARCHS.map(|arch| (edition, arch)))
        .filter(|package| archs.contains(&package.1) && *package != (Edition::Full, ARMV7))
        .collect();
    ensure!(!selected.is_empty(), "armv7 has no full node: use `cargo xtask dist edge armv7`");
    Ok(selected)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_select_editions_and_architectures() {
        let select = |args| select(args, X86_64);
        let editions = [Edition::Edge, Edition::Worker, Edition::Full, Edition::Client];
        assert_eq!(select(&[]).unwrap(), editions.map(|edition| (edition, X86_64)));
        assert_eq!(select(&["all", "armv7"]).unwrap().len(), 11);
        assert_eq!(select(&["aarch64", "full"]).unwrap(), [(Edition::Full, AARCH64)]);
        assert!(select(&["full", "armv7"]).is_err());
        assert!(select(&["mips"]).is_err());
    }

    #[test]
    fn relocations_are_packed_only_for_a_glibc_that_reads_them() {
        let versions = ["glibc 2.9", "glibc 2.35\n", "glibc 2.36\n", "glibc 3.0", ""];
        assert_eq!(versions.map(reads_packed_relocations), [false, false, true, true, false]);
    }
}
