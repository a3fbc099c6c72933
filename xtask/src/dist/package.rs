//! Lays out a package's files, and packs them with `tar` and `dpkg-deb`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::publish::Release;
use super::{Arch, EDITIONS, Edition, VERSION, notices};
use crate::command::{empty_directory, output, repository, run};

const INTERPRETERS: &str = "skep-interpreters";
/// The sources and paths of the files that only a node needs.
const NODE_FILES: [(&str, &str); 6] = [
    ("packaging/skep.service", "lib/systemd/system/skep.service"),
    ("packaging/skep.socket", "lib/systemd/system/skep.socket"),
    ("packaging/skep.toml", "etc/skep/skep.toml"),
    ("packaging/serial-ports.conf", "usr/share/skep/serial-ports.conf"),
    ("packaging/buses.conf", "usr/share/skep/buses.conf"),
    ("packaging/60-skep-buses.rules", "usr/share/skep/60-skep-buses.rules"),
];
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/skep"),
    ("fish", "usr/share/fish/vendor_completions.d/skep.fish"),
    ("zsh", "usr/share/zsh/vendor-completions/_skep"),
];

/// A package's name and summary.
const fn describe(edition: Edition) -> (&'static str, &'static str) {
    match edition {
        Edition::Full => ("skep", "manager, worker and client"),
        Edition::Worker => ("skep-worker", "worker without a compiler"),
        Edition::Edge => ("skep-edge", "worker only"),
        Edition::Client => ("skep-client", "client only"),
    }
}

/// Only a tilde makes dpkg sort a pre-release before its release.
fn debian_version(version: &str) -> String {
    version.replace('-', "~")
}

pub(super) fn debian_file_name(edition: Edition, arch: Arch) -> String {
    format!("{}_{}_{}.deb", describe(edition).0, debian_version(VERSION), arch.debian)
}

pub(super) fn tarball_name(edition: Edition, arch: Arch) -> String {
    format!("{}-{VERSION}-{}.tar.gz", describe(edition).0, arch.name)
}

/// Writes both archives of a binary. `native` generates the documentation.
pub(super) fn create(
    edition: Edition,
    arch: Arch,
    binary: &Path,
    native: Option<&Path>,
) -> Result<()> {
    let (name, summary) = describe(edition);
    let package = Package::new(&super::directory()?, name, arch.name)?;
    fs::copy(binary, package.place("usr/bin/skep")?)?;
    if let Some(native) = native {
        for (shell, path) in COMPLETIONS {
            let script = output(Command::new(native).args(["completion", shell]))?;
            fs::write(package.place(path)?, script)?;
        }
        let pages = package.place("usr/share/man/man1")?;
        run(Command::new(native).arg("man").arg(&pages))?;
        run(Command::new("gzip").arg("-9nr").arg(pages))?;
    }
    if edition != Edition::Client {
        for (source, path) in NODE_FILES {
            fs::copy(repository().join(source), package.place(path)?)?;
        }
        let scripts = repository().join("packaging/debian");
        run(Command::new("cp").arg("-r").arg(scripts).arg(package.place("DEBIAN")?))?;
    }
    package.pack(arch.debian, summary, &relations(edition), &notices::collect(edition, arch)?)
}

/// Writes both archives of the interpreters that `native` builds, and the native packages' wheels.
pub(super) fn create_interpreters(
    directory: &Path,
    native: &Path,
    release: &Release<'_>,
) -> Result<()> {
    let package = Package::new(directory, INTERPRETERS, "all")?;
    let components = package.place("usr/share/skep-interpreters")?;
    // Not the user's cache, which can hold copies of installed interpreters.
    let cache = super::directory()?.with_file_name("dist-cache");
    let mut export = Command::new(native);
    // `builder/interpreters/python/release.py` reads these.
    export.env("SKEP_RELEASE_WHEELS", release.wheels);
    let below = if release.is_flat { "" } else { "wheels" };
    export.env("SKEP_RELEASE_WHEELS_DIRECTORY", directory.canonicalize()?.join(below));
    export.env("SKEP_WHEELS_URL", format!("{}/{below}", release.url).trim_end_matches('/'));
    run(export.env("XDG_CACHE_HOME", &cache).arg("interpreters").arg(&components))?;
    let notices = notices::of_interpreters(&components, &cache.join("skep/interpreters"))?;
    package.pack(
        "all",
        "Python, JavaScript and the shell",
        "Suggests: python3-pip, nodejs, npm",
        &notices,
    )
}

/// Repacks the tarballs of a binary and of the interpreters, which are in `directory`, for pip and uv.
pub(super) fn create_wheel(directory: &Path, edition: Edition, arch: Arch) -> Result<()> {
    let mut python = Command::new("python3");
    python.current_dir(directory).arg(repository().join("packaging/make_wheel.py"));
    python.args([".", describe(edition).0, VERSION, arch.name, &tarball_name(edition, arch)]);
    run(python.arg(format!("{INTERPRETERS}-{VERSION}-all.tar.gz")))
}

/// The control file's fields that name other packages.
fn relations(edition: Edition) -> String {
    let others = EDITIONS.into_iter().filter(|other| *other != edition);
    let others = Vec::from_iter(others.map(|other| describe(other).0)).join(", ");
    let mut fields =
        format!("Conflicts: {others}\nReplaces: {others}\nRecommends: ca-certificates");
    if matches!(edition, Edition::Full | Edition::Client) {
        fields += &format!(", {INTERPRETERS} (= {})", debian_version(VERSION));
    }
    if edition != Edition::Client {
        fields += "\nDepends: passwd, init-system-helpers";
    }
    fields
}

/// The files of a package, in a directory beside its future archives.
struct Package {
    name: &'static str,
    stem: String,
    root: PathBuf,
}

impl Package {
    fn new(directory: &Path, name: &'static str, arch: &str) -> Result<Self> {
        let stem = format!("{name}-{VERSION}-{arch}");
        Ok(Self { name, root: empty_directory(directory.join(&stem))?, stem })
    }

    fn place(&self, path: &str) -> Result<PathBuf> {
        let path = self.root.join(path);
        fs::create_dir_all(path.parent().context("the path has no parent")?)?;
        Ok(path)
    }

    fn pack(&self, debian_arch: &str, summary: &str, relations: &str, notices: &str) -> Result<()> {
        let Self { name, stem, root } = self;
        let copyright = self.place(&format!("usr/share/doc/{name}/copyright"))?;
        fs::write(copyright.with_file_name("third-party-notices"), notices)?;
        let news = copyright.with_file_name("NEWS");
        fs::copy(repository().join("CHANGELOG.md"), &news)?;
        run(Command::new("gzip").arg("-9n").arg(news))?;
        fs::copy(repository().join("LICENSE"), copyright)?;
        let size = output(Command::new("du").arg("-sk").arg(root))?;
        let version = debian_version(VERSION);
        let control = format!(
            "Package: {name}
Version: {version}
Architecture: {debian_arch}
Maintainer: The Skep developers
Installed-Size: {}
{relations}
Section: admin
Priority: optional
Description: orchestrator for WebAssembly components ({summary})
 Skep runs sandboxed WASI components as Docker Swarm's services and stacks.
",
            size.split_whitespace().next().context("`du` printed no size")?,
        );
        fs::write(self.place("DEBIAN/control")?, control)?;
        normalise_modes(root)?;
        let directory = root.with_file_name("");
        let mut tar = Command::new("tar");
        tar.args(["--owner=0", "--group=0", "--sort=name", "--exclude=DEBIAN", "-czf"]);
        run(tar.current_dir(&directory).arg(format!("{stem}.tar.gz")).arg(stem))?;
        let deb = ["--root-owner-group", "-Zgzip", "--build"];
        run(Command::new("dpkg-deb").args(deb).arg(root).arg(directory))?;
        Ok(fs::remove_dir_all(root)?)
    }
}

/// Keeps the builder's umask out of the package.
fn normalise_modes(root: &Path) -> Result<()> {
    run(Command::new("chmod").args(["-R", "u=rwX,go=rX,g-s"]).arg(root))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pip_installs_a_wheels_binary_as_an_executable_beside_its_interpreters() -> Result<()> {
        let (directory, arch) = (tempfile::tempdir()?, crate::dist::host()?);
        let shell = |script: &str| {
            let mut shell = Command::new("sh");
            shell.env("PYTHON", repository().join("target/sdk/bin/python"));
            output(shell.current_dir(&directory).args(["-ec", script]))
        };
        for (flag, system) in [("-static", "manylinux_2_17"), ("", "linux")] {
            shell(&format!(
                "rm -rf ./*; mkdir -p a/usr/bin a/usr/share/skep b/usr/share/{INTERPRETERS}
                 echo 'int main(void) {{ return 0; }}' | cc {flag} -xc -o a/usr/bin/skep -
                 touch a/usr/share/skep/drop-in b/usr/share/{INTERPRETERS}/python.wasm
                 tar -czf {} a; tar -czf {INTERPRETERS}-{VERSION}-all.tar.gz b",
                tarball_name(Edition::Client, arch)
            ))?;
            create_wheel(directory.path(), Edition::Client, arch)?;
            let installed = shell(&format!(
                r#""$PYTHON" -m pip -q install --no-index --prefix p skep_client-*-{system}_*.whl
                   p/bin/skep; find p/share -type f"#
            ))?;
            assert_eq!(installed, "p/share/skep-interpreters/python.wasm\n");
        }
        Ok(())
    }

    #[test]
    fn a_pre_release_has_a_tilde() {
        assert_eq!(["0.5.0-rc.1", "0.5.0"].map(debian_version), ["0.5.0~rc.1", "0.5.0"]);
    }
}
