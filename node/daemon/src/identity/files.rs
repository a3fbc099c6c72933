//! The node's identity on disk: a directory of three files, each replaced atomically.
//!
//! ```text
//! node.pem    the certificate chain and the key (encrypted under autolock)
//! roots.pem   the trusted roots, which also have a spare
//! seen        the last time that a handshake confirmed, in seconds since 1970
//! ```
//!
//! The certificate and key share a file, because each is useless without the other.

use std::fs::{DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use pem::{EncodeConfig, LineEnding, Pem};
use skep_api::{Error, ErrorKind, Result, Time};
use zeroize::Zeroizing;

use super::key::NodeKey;
use super::tls::Trusted;
use super::{Credentials, NodeSeal, der, validity_of};
use crate::spare;

const NODE: &str = "node.pem";
const ROOTS: &str = "roots.pem";
const SEEN: &str = "seen";
/// The files' headers. Every change of format gets a new one.
const NODE_HEADER: &str = "skep node 1\n";
const ROOTS_HEADER: &str = "skep roots 1\n";
const SEEN_HEADER: &str = "skep time 1\n";

const CERTIFICATE: &str = "CERTIFICATE";
const KEY: &str = "PRIVATE KEY";
const ENCRYPTED_KEY: &str = "SKEP SEALED KEY";
/// The largest file that is read; a real one has a few kilobytes.
const FILE_BYTES_MAX: u64 = 256 << 10;

/// The stored identity.
#[derive(Debug)]
pub(super) struct Stored {
    pub(super) key: NodeKey,
    pub(super) chain: Vec<Vec<u8>>,
    pub(super) roots: Vec<Vec<u8>>,
    /// The cipher that encrypts the key on disk.
    pub(super) seal: Option<NodeSeal>,
}

impl Stored {
    /// The stored form of the credentials in use.
    pub(super) fn of(credentials: &Credentials, seal: Option<NodeSeal>) -> Self {
        Self {
            key: credentials.key.clone(),
            chain: credentials.chain.clone(),
            roots: credentials.roots.clone(),
            seal,
        }
    }
}

/// The identity's directory.
#[derive(Debug, Clone)]
pub(super) struct Files(PathBuf);

impl Files {
    pub(super) fn new(dir: &Path) -> Self {
        Self(dir.to_owned())
    }

    /// Loads the identity, if there is one. An encrypted key is decrypted with one of `seals`.
    pub(super) fn load(&self, seals: &[NodeSeal], locked: fn() -> Error) -> Result<Option<Stored>> {
        let Some(node) = self.read(NODE, NODE_HEADER)? else { return Ok(None) };
        let (mut chain, mut key, mut seal) = (Vec::new(), None, None);
        for block in pem::parse_many(node.as_str()).map_err(|e| self.damaged(NODE, &e))? {
            match block.tag() {
                CERTIFICATE => chain.push(block.into_contents()),
                KEY => key = Some(NodeKey::from_pkcs8(block.into_contents())),
                ENCRYPTED_KEY => {
                    let opened = seals.iter().find_map(|s| Some((s, s.open(block.contents())?)));
                    let (by, opened) = opened.ok_or_else(locked)?;
                    key = Some(NodeKey::from_pkcs8(opened.to_vec()));
                    seal = Some(by.clone());
                }
                other => return Err(self.damaged(NODE, &format!("unknown entry `{other}`"))),
            }
        }
        let key = key.ok_or_else(|| self.damaged(NODE, &"it has no key"))?;
        let (file, parse) = (self.0.join(ROOTS), |file: &Path| self.roots(file, &chain));
        spare::repair(&file, parse);
        let roots = spare::read(&file, parse)?;
        let roots = roots.ok_or_else(|| self.damaged(ROOTS, &"it is missing"))?;
        Ok(Some(Stored { key, chain, roots, seal }))
    }

    /// The roots in `file`, which count as damaged unless they vouch for the node's own `chain`.
    fn roots(&self, file: &Path, chain: &[Vec<u8>]) -> Result<Option<Vec<Vec<u8>>>> {
        let leaf = chain.first().ok_or_else(|| self.damaged(NODE, &"it has no certificate"))?;
        let validity = validity_of(leaf).map_err(|e| self.damaged(NODE, &e))?;
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let Some(text) = self.read(&name, ROOTS_HEADER)? else { return Ok(None) };
        let blocks = pem::parse_many(text.as_str()).map_err(|e| self.damaged(&name, &e))?;
        let roots = Vec::from_iter(blocks.into_iter().map(Pem::into_contents));
        Trusted::new(&der(&roots), None)
            .and_then(|trusted| trusted.check_own(&der(chain), validity))
            .map_err(|e| self.damaged(&name, &e))?;
        Ok(Some(roots))
    }

    /// Saves the identity durably. The roots come first, because the new certificate may depend on
    /// them.
    pub(super) fn save(&self, stored: &Stored) -> Result<()> {
        let key = match &stored.seal {
            None => Pem::new(KEY, stored.key.pkcs8()),
            Some(seal) => Pem::new(ENCRYPTED_KEY, seal.seal(stored.key.pkcs8())?),
        };
        let certificates = |ders: &[Vec<u8>]| -> String {
            ders.iter().map(|der| text(&Pem::new(CERTIFICATE, der.as_slice()))).collect()
        };
        let roots = format!("{ROOTS_HEADER}{}", certificates(&stored.roots));
        let key = Zeroizing::new(text(&key));
        let chain = certificates(&stored.chain);
        let node = Zeroizing::new(format!("{NODE_HEADER}{chain}{}", key.as_str()));
        self.write(ROOTS, roots.as_bytes())?;
        self.write(NODE, node.as_bytes())?;
        spare::update(&self.0.join(ROOTS));
        Ok(())
    }

    /// The last confirmed time. If the file is unreadable, certificates are validated by the wall
    /// clock alone.
    pub(super) fn seen(&self) -> Time {
        let read = || self.read(SEEN, SEEN_HEADER).ok()??.trim().parse().ok();
        Time::ZERO.after(Duration::from_secs(read().unwrap_or_default()))
    }

    /// Saves the last confirmed time.
    pub(super) fn save_seen(&self, seen: Time) {
        let seconds = seen.since(Time::ZERO).as_secs();
        if let Err(error) = self.write(SEEN, format!("{SEEN_HEADER}{seconds}\n").as_bytes()) {
            tracing::warn!(%error, "the time was not stored");
        }
    }

    /// A file's content after its header, if the file exists.
    fn read(&self, name: &str, header: &str) -> Result<Option<Zeroizing<String>>> {
        let mut text = Zeroizing::new(String::new());
        let read = File::open(self.0.join(name))
            .and_then(|file| file.take(FILE_BYTES_MAX).read_to_string(&mut text));
        match read {
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(self.damaged(name, &error)),
        }
        match text.strip_prefix(header) {
            Some(rest) => Ok(Some(Zeroizing::new(rest.to_owned()))),
            None => Err(self.damaged(name, &"its format is not recognised")),
        }
    }

    fn write(&self, name: &str, content: &[u8]) -> Result<()> {
        let path = self.0.join(name);
        let write = || {
            DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
            skep_durable::replace(&path, content, skep_durable::PRIVATE)
        };
        write().map_err(|error| {
            let message = format!("can't write {}: {error}", path.display());
            Error::new(ErrorKind::Unavailable, message).hint("check whether the disk is full")
        })
    }

    fn damaged(&self, name: &str, why: &dyn std::fmt::Display) -> Error {
        let message = format!("{} can't be used: {why}", self.0.join(name).display());
        Error::new(ErrorKind::FailedPrecondition, message).hint(
            "nothing was changed; restore the directory from a copy, or run `skep swarm leave \
             --force` and join again",
        )
    }
}

fn text(pem: &Pem) -> String {
    pem::encode_config(pem, EncodeConfig::new().set_line_ending(LineEnding::LF))
}
