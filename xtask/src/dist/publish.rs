//! `cargo xtask release`: a directory that a static web host can serve.
//!
//! It is assembled under another name, so a failed run leaves the previous release as it was.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

use super::{Edition, host, installer, package, select};
use crate::command::{self, empty_directory, repository, target_dir};
use crate::{install, manual};

/// The programs that index and sign a release, and their packages.
pub(crate) const TOOLS: [(&str, &str); 3] =
    [("gpg", "gnupg"), ("gpgv", "gpgv"), ("apt-ftparchive", "apt-utils")];
const INDEX: &str = r#"<!doctype html>
<html lang="en">
<title>Skep</title>
<meta http-equiv="refresh" content="0; url=manual/index.html">
<a href="manual/index.html">Skep manual</a>
"#;

#[derive(Debug, Default)]
pub(crate) struct Release<'a> {
    /// Without a final slash.
    pub(crate) url: &'a str,
    /// Empty for a release without signatures, and so without an apt repository.
    pub(crate) key: &'a str,
    /// Whether the host has no directories, as with GitHub's releases. The manual and apt need them.
    pub(crate) is_flat: bool,
    /// GnuPG's home directory, instead of the user's.
    pub(crate) keyring: Option<&'a Path>,
    /// A directory with the results of `dist`, which otherwise runs first.
    pub(crate) packages: Option<&'a Path>,
    /// The further versions of native Python packages: pins, `recent` and `minutes=N`, with commas between them.
    pub(crate) wheels: &'a str,
    /// The arguments of `dist`.
    pub(crate) selection: Vec<&'a str>,
}

pub(crate) fn run(args: &[&str]) -> Result<()> {
    let (release, directory) = (Release::parse(args)?, target_dir()?.join("publish"));
    if release.key.is_empty() {
        println!(
            "without --key, the release has checksums, but no signatures and no apt repository"
        );
    } else {
        install::programs(&TOOLS)?;
    }
    release.create(&directory)?;
    println!("serve {} at {}/", directory.display(), release.url);
    Ok(())
}

impl<'a> Release<'a> {
    fn parse(args: &[&'a str]) -> Result<Self> {
        let (mut release, mut args) = (Self::default(), args.iter().copied());
        while let Some(arg) = args.next() {
            let mut value = || args.next().with_context(|| format!("{arg} needs a value"));
            match arg {
                "--url" => release.url = value()?.trim_end_matches('/'),
                "--key" => {
                    release.key = value()?;
                    ensure!(
                        !release.key.is_empty(),
                        "--key is empty: name a key, or omit the flag"
                    );
                }
                "--flat" => release.is_flat = true,
                "--packages" => release.packages = Some(Path::new(value()?)),
                "--wheels" => release.wheels = value()?,
                _ if arg.starts_with('-') => {
                    bail!("unknown flag `{arg}`: use --url, --key, --flat, --packages or --wheels")
                }
                _ => release.selection.push(arg),
            }
        }
        ensure!(
            is_plain_url(release.url),
            "--url is {:?}: give the http:// or https:// address that will serve the release, \
             without a login, a query or characters that need quotes",
            release.url
        );
        Ok(release)
    }

    /// Replaces `directory` with the release.
    pub(crate) fn create(&self, directory: &Path) -> Result<()> {
        // The quick steps that can fail come before hours of compiling.
        let host = host()?;
        let selected = select(&self.selection, host)?;
        let native = selected.iter().find(|found| found.0 != Edition::Edge && found.1 == host);
        let &(native, _) = native.with_context(|| {
            format!("the interpreters are built by a client: also select `client {}`", host.name)
        })?;
        if !self.key.is_empty() {
            let mut trial = self.with_keyring(Path::new("gpg"));
            trial
                .args(["--local-user", self.key, "--sign"])
                .stdin(Stdio::null())
                .stdout(Stdio::null());
            command::run(&mut trial).context("--key must name one of `gpg --list-secret-keys`")?;
        }
        let draft = empty_directory(directory.with_extension("new"))?;
        if !self.is_flat {
            manual::build(&draft.join("manual"), Some(self.url))?;
            fs::write(draft.join("index.html"), INDEX)?;
        }

        let packages = match self.packages {
            Some(packages) => packages.to_owned(),
            None => super::run(&self.selection).and_then(|()| super::directory())?,
        };
        for &(edition, arch) in &selected {
            for name in
                [package::tarball_name(edition, arch), package::debian_file_name(edition, arch)]
            {
                let path = packages.join(&name);
                fs::copy(&path, draft.join(name)).with_context(|| {
                    format!("cannot copy {}; select only what `dist` has built", path.display())
                })?;
            }
        }
        let unpacked = tempfile::tempdir_in(&draft)?;
        let mut tar = Command::new("tar");
        tar.args(["--strip-components=1", "-xzf"]).current_dir(unpacked.path());
        command::run(tar.arg(draft.join(package::tarball_name(native, host))))?;
        package::create_interpreters(&draft, &unpacked.path().join("usr/bin/skep"), self)?;
        unpacked.close()?;
        for &(edition, arch) in &selected {
            if matches!(edition, Edition::Full | Edition::Client) {
                package::create_wheel(&draft, edition, arch)?;
            }
        }

        if self.is_flat {
            replace_tildes(&draft)?;
        }
        installer::write(&draft, self.url)?;
        let mut sign = self.with_keyring(&repository().join("packaging/sign-release.sh"));
        command::run(sign.arg(&draft).args([if self.is_flat { "" } else { self.url }, self.key]))?;
        Ok(fs::rename(draft, empty_directory(directory.to_owned())?)?)
    }

    fn with_keyring(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.envs(self.keyring.map(|keyring| ("GNUPGHOME", keyring)));
        command
    }
}

/// GitHub would rename a pre-release's Debian packages, after which their checksums name no file.
fn replace_tildes(directory: &Path) -> Result<()> {
    for entry in Vec::from_iter(fs::read_dir(directory)?) {
        let name = entry?.file_name().to_string_lossy().into_owned();
        fs::rename(directory.join(&name), directory.join(name.replace('~', "-")))?;
    }
    Ok(())
}

/// The address goes into a shell script, an apt source and the manual as it is.
fn is_plain_url(url: &str) -> bool {
    url.strip_prefix("https://").or_else(|| url.strip_prefix("http://")).is_some_and(|rest| {
        rest.starts_with(char::is_alphanumeric)
            && rest.chars().all(|c| c.is_ascii_alphanumeric() || "-._~:/%".contains(c))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_needs_a_plain_address_and_may_have_a_key() {
        let release = Release::parse(&["all", "--url", "https://a.test/b/", "--key", "K"]).unwrap();
        assert_eq!((release.url, release.key), ("https://a.test/b", "K"));
        assert_eq!(release.selection, ["all"]);
        for url in ["", "a.test", "https://", "http://a/'b", "http://u:p@a", "http://a/?b"] {
            assert!(Release::parse(&["--key", "K", "--url", url]).is_err(), "{url}");
        }
        assert!(Release::parse(&["--url", "https://a.test", "--flat"]).unwrap().is_flat);
        assert!(Release::parse(&["--url", "https://a.test", "--key", ""]).is_err());
        assert!(Release::parse(&["--url", "https://a.test", "--key"]).is_err());
    }
}
