//! Compiled code on disk.
//!
//! `cache_dir/<fingerprint>/<component>.cwasm`: the code as wasmtime writes it, the proof of who made it
//! if that was not this node, then a trailer with the fingerprint, the code's length, its SHA-256 and our
//! magic. Compiled code is native code that will be run, so a file whose trailer does not fit is treated
//! as if it were not there. Entries appear whole (written aside, then renamed); a lost one is compiled
//! again, so nothing is synced. A folder that can't be written to only means that nothing is kept.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use sha2::{Digest as _, Sha256};
use skep_api::Digest;

use crate::code::target::{Target, fingerprints};

/// How much compiled code is kept. The oldest goes first; a running task keeps what it has mapped.
pub const CODE_CACHE_MAX: u64 = 1 << 30;

/// The last bytes of every entry; the digit is the layout's version.
const MAGIC: &[u8; 8] = b"skepaot1";
const TRAILER_LEN: usize = 8 + 8 + 32 + MAGIC.len();
const EXTENSION: &str = "cwasm";
/// The most that a proof takes: a signature, and a few certificates.
const PROOF_MAX: u64 = 64 << 10;

/// The compiled code that one kind of engine can load.
pub(crate) struct CodeCache {
    dir: PathBuf,
    fingerprint: u64,
}

impl CodeCache {
    /// The cache for the engines of a target. Code for those that nobody here compiles for is removed: an
    /// upgrade made it useless.
    pub(crate) fn open(cache_dir: &Path, target: &Target) -> Self {
        Self::open_among(cache_dir, target.fingerprint(), &fingerprints().collect::<Vec<_>>())
    }

    fn open_among(cache_dir: &Path, fingerprint: u64, known: &[u64]) -> Self {
        let folder = |fingerprint: &u64| cache_dir.join(format!("{fingerprint:016x}"));
        for other in folders(cache_dir) {
            if !known.iter().any(|known| folder(known) == other) {
                // What can't be removed is only in the way.
                let _ = fs::remove_dir_all(other);
            }
        }
        let dir = folder(&fingerprint);
        if let Err(error) = fs::create_dir_all(&dir) {
            tracing::warn!(%error, dir = %dir.display(), "cannot create the compiled code cache directory");
        }
        Self { dir, fingerprint }
    }

    /// The entry of a component, if there is a sound one.
    pub(crate) fn find(&self, component: &Digest) -> Option<(PathBuf, Sound)> {
        let path = self.path(component);
        match File::open(&path).and_then(|file| read_entry(&file, self.fingerprint)) {
            Ok(entry) => Some((path, entry)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                tracing::warn!(%error, path = %path.display(), "compiled code is not usable");
                let _ = fs::remove_file(&path);
                None
            }
        }
    }

    /// How much is kept of each component, by all engines' entries in a folder: as a rule there is one
    /// engine's, that of this version.
    pub(crate) fn sizes(cache_dir: &Path) -> BTreeMap<Digest, u64> {
        let mut sizes = BTreeMap::new();
        for (path, component) in entries(cache_dir) {
            // What goes away meanwhile counts nothing.
            let len = path.metadata().map_or(0, |metadata| metadata.len());
            *sizes.entry(component).or_default() += len;
        }
        sizes
    }

    /// Removes the entries of all components but those. A running task keeps what it has mapped.
    pub(crate) fn retain(cache_dir: &Path, wanted: impl Fn(&Digest) -> bool) {
        for (path, component) in entries(cache_dir) {
            if !wanted(&component) {
                // Who can't remove it tries again the next time.
                let _ = fs::remove_file(path);
            }
        }
    }

    /// Whether there is an entry of a component, sound or not.
    pub(crate) fn has(&self, component: &Digest) -> bool {
        self.path(component).exists()
    }

    /// A new entry for a component's code, which nobody finds before it is kept.
    pub(crate) fn draft(&self, component: &Digest) -> io::Result<Draft> {
        let path = self.path(component);
        let aside = path.with_extension("new");
        // Left by a node that was killed, whose compiler may not even be gone: nobody else writes to this.
        let _ = fs::remove_file(&aside);
        Ok(Draft { file: File::create_new(&aside)?, place: Some((aside, path)) })
    }

    /// Keeps what was written, where others find it.
    pub(crate) fn keep(&self, mut draft: Draft) -> io::Result<Entry> {
        let Some((aside, path)) = draft.place.take() else {
            let path = format!("/proc/self/fd/{}", draft.file.as_raw_fd()).into();
            return Ok(Entry { path, _memory: Some(draft) });
        };
        fs::rename(&aside, &path).inspect_err(|_| {
            let _ = fs::remove_file(&aside);
        })?;
        self.trim(&path);
        Ok(Entry { path, _memory: None })
    }

    /// Forgets an entry that turned out to be of no use.
    pub(crate) fn remove(&self, component: &Digest) {
        let _ = fs::remove_file(self.path(component));
    }

    pub(crate) fn path(&self, component: &Digest) -> PathBuf {
        entry_path(&self.dir, component)
    }

    /// Removes the oldest entries until the rest is within the limit; `newest` stays.
    fn trim(&self, newest: &Path) {
        let mut entries: Vec<(SystemTime, u64, PathBuf)> = fs::read_dir(&self.dir)
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| {
                let meta = entry.metadata().ok()?;
                Some((meta.modified().ok()?, meta.len(), entry.path()))
            })
            .collect();
        entries.sort();
        let mut total: u64 = entries.iter().map(|(_, len, _)| len).sum();
        for (_, len, path) in entries {
            if total <= CODE_CACHE_MAX {
                return;
            }
            if path != newest && fs::remove_file(&path).is_ok() {
                total -= len;
            }
        }
    }
}

/// Code that is being written: aside in the cache's folder, or in memory where nothing can be kept. What is
/// not kept goes.
pub(crate) struct Draft {
    file: File,
    /// Where it is, and where it belongs.
    place: Option<(PathBuf, PathBuf)>,
}

impl Draft {
    pub(crate) fn in_memory() -> io::Result<Self> {
        let file = rustix::fs::memfd_create("skep-code", rustix::fs::MemfdFlags::CLOEXEC)?;
        Ok(Self { file: file.into(), place: None })
    }

    /// What to write to, by [`write_entry`].
    pub(crate) fn file(&self) -> io::Result<File> {
        self.file.try_clone()
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if let Some((aside, _)) = &self.place {
            let _ = fs::remove_file(aside);
        }
    }
}

/// What an entry that is sound holds.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Sound {
    /// The code's digest and length.
    pub(crate) code: Digest,
    len: u64,
    /// Who vouches for it, if this node did not make it.
    pub(crate) proof: Vec<u8>,
}

/// Code that can be loaded.
pub(crate) struct Entry {
    pub(crate) path: PathBuf,
    /// What the path leads to, if that is no file on the disk.
    _memory: Option<Draft>,
}

/// Writes a component's code, as engines with that fingerprint load it.
#[cfg(feature = "compiler")]
pub(crate) fn write_entry(mut to: &File, fingerprint: u64, code: &[u8]) -> io::Result<()> {
    to.write_all(code)?;
    to.write_all(&trailer(fingerprint, code.len() as u64, &Sha256::digest(code)))
}

/// What an entry holds, if that is what was written for engines with that fingerprint.
pub(crate) fn read_entry(mut file: &File, fingerprint: u64) -> io::Result<Sound> {
    let damaged = |what| io::Error::new(io::ErrorKind::InvalidData, what);
    let too_short = || damaged("it is too short");
    let end = file.metadata()?.len().checked_sub(TRAILER_LEN as u64).ok_or_else(too_short)?;
    file.seek(SeekFrom::Start(end))?;
    let mut written = [0; TRAILER_LEN];
    file.read_exact(&mut written)?;
    let len = written[8..16].iter().rev().fold(0, |len, byte| len << 8 | u64::from(*byte));
    let proof = end.checked_sub(len).filter(|proof| *proof <= PROOF_MAX);
    let mut proof = vec![0; proof.ok_or_else(too_short)? as usize];
    file.rewind()?;
    let code = Digest(sha256(file.take(len))?);
    if written[..] != trailer(fingerprint, len, &code.0) {
        return Err(damaged("its checksum does not match"));
    }
    file.read_exact(&mut proof)?;
    Ok(Sound { code, len, proof })
}

/// Puts the proof of who made it into an entry that came from others.
pub(crate) fn prove_entry(
    mut file: &File,
    fingerprint: u64,
    entry: &Sound,
    proof: &[u8],
) -> io::Result<()> {
    file.set_len(entry.len)?;
    file.seek(SeekFrom::End(0))?;
    file.write_all(&[proof, &trailer(fingerprint, entry.len, &entry.code.0)].concat())
}

fn trailer(fingerprint: u64, len: u64, digest: &[u8]) -> Vec<u8> {
    [&fingerprint.to_le_bytes(), &len.to_le_bytes()[..], digest, MAGIC].concat()
}

/// The folders of all engines.
fn folders(cache_dir: &Path) -> impl Iterator<Item = PathBuf> {
    let folders = fs::read_dir(cache_dir).into_iter().flatten().flatten();
    folders.map(|entry| entry.path()).filter(|path| is_fingerprint(path))
}

/// The entries of all engines, and the component of each.
fn entries(cache_dir: &Path) -> impl Iterator<Item = (PathBuf, Digest)> {
    let files =
        folders(cache_dir).flat_map(|dir| fs::read_dir(dir).into_iter().flatten().flatten());
    files.filter_map(|entry| {
        let path = entry.path();
        let name = path.file_name()?.to_str()?.strip_suffix(EXTENSION)?.strip_suffix('.')?;
        let component = format!("sha256:{name}").parse().ok()?;
        Some((path, component))
    })
}

fn entry_path(dir: &Path, component: &Digest) -> PathBuf {
    dir.join(component.hex()).with_extension(EXTENSION)
}

fn sha256(mut from: impl Read) -> io::Result<[u8; 32]> {
    let mut hasher = Sha256::new();
    let mut buffer = vec![0; 64 * 1024];
    loop {
        match from.read(&mut buffer)? {
            0 => return Ok(hasher.finalize().into()),
            len => hasher.update(&buffer[..len]),
        }
    }
}

fn is_fingerprint(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    name.len() == 16 && u64::from_str_radix(name, 16).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMPONENT: Digest = Digest([7; 32]);

    /// A cache for engines with that fingerprint, the only ones.
    fn open(dir: &Path, fingerprint: u64) -> CodeCache {
        CodeCache::open_among(dir, fingerprint, &[fingerprint])
    }

    /// Where the sound entry is.
    fn find(cache: &CodeCache, component: &Digest) -> Option<PathBuf> {
        cache.find(component).map(|(path, _)| path)
    }

    /// Keeps code, and says where.
    fn store(cache: &CodeCache, component: &Digest, code: &[u8]) -> PathBuf {
        let draft = cache.draft(component).unwrap();
        write_entry(&draft.file, cache.fingerprint, code).unwrap();
        assert!(!cache.has(component));
        cache.keep(draft).unwrap().path
    }

    #[test]
    fn what_was_stored_is_found_by_the_same_engine_alone() {
        let dir = tempfile::tempdir().unwrap();
        let cache = open(dir.path(), 1);
        assert_eq!(find(&cache, &COMPONENT), None);
        let path = store(&cache, &COMPONENT, b"code");
        assert_eq!(find(&cache, &COMPONENT), Some(path.clone()));
        assert!(fs::read(&path).unwrap().starts_with(b"code"));
        let newer = open(dir.path(), 2);
        assert_eq!(find(&newer, &COMPONENT), None);
        assert!(!path.exists());
    }

    #[test]
    fn what_no_image_needs_goes() {
        let dir = tempfile::tempdir().unwrap();
        let cache = open(dir.path(), 1);
        let other = Digest([8; 32]);
        store(&cache, &COMPONENT, b"code");
        store(&cache, &other, b"longer code");
        let sizes = CodeCache::sizes(dir.path());
        assert!(sizes[&other] > sizes[&COMPONENT] && sizes.len() == 2, "{sizes:?}");
        CodeCache::retain(dir.path(), |component| *component == other);
        assert!(cache.has(&other) && !cache.has(&COMPONENT));
    }

    #[test]
    fn what_is_not_kept_leaves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let cache = open(dir.path(), 1);
        drop(cache.draft(&COMPONENT).unwrap());
        assert_eq!(fs::read_dir(&cache.dir).unwrap().count(), 0);
    }

    #[test]
    fn a_damaged_entry_is_not_found() {
        let dir = tempfile::tempdir().unwrap();
        let cache = open(dir.path(), 1);
        let path = store(&cache, &COMPONENT, b"some code");
        let sound = fs::read(&path).unwrap();
        for at in 0..sound.len() {
            let mut damaged = sound.clone();
            damaged[at] ^= 1;
            fs::write(&path, damaged).unwrap();
            assert_eq!(find(&cache, &COMPONENT), None, "byte {at}");
            fs::write(&path, &sound[..at]).unwrap();
            assert_eq!(find(&cache, &COMPONENT), None, "cut at {at}");
        }
    }

    #[test]
    fn what_somebody_else_compiled_is_kept_with_its_proof() {
        let dir = tempfile::tempdir().unwrap();
        let cache = open(dir.path(), 1);
        let draft = cache.draft(&COMPONENT).unwrap();
        write_entry(&draft.file, 1, b"their code").unwrap();
        let theirs = read_entry(&draft.file, 1).unwrap();
        prove_entry(&draft.file, 1, &theirs, b"signed").unwrap();
        let path = cache.keep(draft).unwrap().path;
        assert_eq!(theirs.code, Digest(Sha256::digest(b"their code").into()));
        let proven = Sound { proof: b"signed".to_vec(), ..theirs };
        assert_eq!(cache.find(&COMPONENT), Some((path, proven)));
    }

    #[test]
    fn code_for_other_machines_lies_beside_our_own() {
        let dir = tempfile::tempdir().unwrap();
        let of = |fingerprint| CodeCache::open_among(dir.path(), fingerprint, &[1, 2]);
        let (own, other) = (store(&of(1), &COMPONENT, b"code"), store(&of(2), &COMPONENT, b"more"));
        assert_eq!((find(&of(1), &COMPONENT), find(&of(2), &COMPONENT)), (Some(own), Some(other)));
    }

    #[test]
    fn code_of_another_engine_is_refused_under_any_name() {
        let dir = tempfile::tempdir().unwrap();
        let other = store(&open(dir.path(), 1), &COMPONENT, b"code");
        let bytes = fs::read(other).unwrap();
        let cache = open(dir.path(), 2);
        fs::write(cache.path(&COMPONENT), bytes).unwrap();
        assert_eq!(find(&cache, &COMPONENT), None);
    }

    #[test]
    fn nothing_is_kept_where_nothing_can_be_written() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        fs::write(&file, "").unwrap();
        let cache = open(&file, 1);
        assert!(cache.draft(&COMPONENT).is_err());
        let draft = Draft::in_memory().unwrap();
        write_entry(&draft.file, 1, b"code").unwrap();
        let entry = cache.keep(draft).unwrap();
        assert!(fs::read(&entry.path).unwrap().starts_with(b"code"));
        assert_eq!(find(&cache, &COMPONENT), None);
    }
}
