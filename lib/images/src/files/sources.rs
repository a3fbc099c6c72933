//! The source files of an app or a site, in memory, and the rules for editing them.

use std::collections::BTreeMap;
use std::io::{self, Read};

use skep_api::{Bytes, Error, Result, excerpt};

use super::{WHITEOUT, for_each_entry, invalid};

/// A browser's text area becomes slow beyond this.
const TEXT_MAX: Bytes = Bytes::mib(1);
/// All files are sent in one message, and each save writes them again.
const TOTAL_MAX: Bytes = Bytes::mib(8);
/// Each save unpacks all of them.
const FILES_MAX: usize = 1000;
/// What file systems accept for one name.
const PATH_BYTES_MAX: usize = 255;
/// The bundler's output, which an edit makes obsolete.
const GENERATED: &str = ".skep";
/// The part of it that the interpreter needs to run the sources without their bundle.
const PROGRAMS: &str = ".skep/programs.json";

/// Files by their paths within a project.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SourceFiles(pub(super) BTreeMap<String, Vec<u8>>);

impl SourceFiles {
    /// Each file's path, with its text if it can be edited, or else its bytes.
    pub fn iter(&self) -> impl Iterator<Item = (&str, std::result::Result<&str, &[u8]>)> {
        self.0.iter().filter(|(path, _)| *path != PROGRAMS).map(|(path, data)| {
            let text = str::from_utf8(data).ok().filter(|text| check_text(path, text).is_ok());
            (path.as_str(), text.ok_or(data.as_slice()))
        })
    }

    /// The files after removing some and writing others.
    pub fn edited(&self, remove: &[String], write: BTreeMap<String, String>) -> Result<Self> {
        self.edited_with(remove, write, BTreeMap::new())
    }

    /// Like [`Self::edited`], and writes `uploads`, which can have any content.
    pub fn edited_with(
        &self,
        remove: &[String],
        write: BTreeMap<String, String>,
        uploads: BTreeMap<String, Vec<u8>>,
    ) -> Result<Self> {
        let mut files = self.0.clone();
        for path in remove.iter().filter(|path| *path != PROGRAMS) {
            files.remove(path);
        }
        write.iter().try_for_each(|(path, text)| check_text(path, text))?;
        let texts = write.into_iter().map(|(path, text)| (path, text.into_bytes()));
        for (path, data) in uploads.into_iter().chain(texts) {
            check_path(&path)?;
            files.insert(path, data);
        }
        check_total(files.len(), files.values().map(|data| data.len() as u64).sum())?;
        for path in files.keys() {
            let mut parents = path.match_indices('/').map(|(at, _)| &path[..at]);
            if let Some(parent) = parents.find(|parent| files.contains_key(*parent)) {
                let message = format!("`{}` cannot be a file and a directory", excerpt(parent));
                return Err(Error::invalid(message).hint("rename one of them"));
            }
        }
        Ok(Self(files))
    }

    /// The paths whose content differs in `other`, or that only one of the two has.
    pub fn changed_in<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a String> {
        let changed = self.0.iter().filter(|(path, data)| other.0.get(*path) != Some(data));
        changed.map(|(path, _)| path).chain(other.0.keys().filter(|path| !self.has(path)))
    }

    pub(crate) fn has(&self, path: &str) -> bool {
        self.0.contains_key(path)
    }

    /// Reads a layer whose paths begin with `prefix`. Also returns its empty directories.
    pub(crate) fn read(layer: impl Read, prefix: &str) -> io::Result<(Self, Vec<String>)> {
        let (mut files, mut empty, mut total) = (BTreeMap::new(), Vec::<String>::new(), 0_u64);
        for_each_entry(layer, |entry| {
            let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
            let kind = entry.header().entry_type();
            let path = name.strip_prefix(prefix).unwrap_or_default().trim_end_matches('/');
            if (is_generated(path) && path != PROGRAMS) || (kind.is_dir() && path.is_empty()) {
                return Ok(());
            }
            if !is_relative(path) || !(kind.is_file() || kind.is_dir()) {
                return Err(invalid(format!("`{}` is not a file of a project", excerpt(&name))));
            }
            empty.pop_if(|last| path.starts_with(&format!("{last}/")));
            total = total.saturating_add(entry.size());
            if kind.is_dir() {
                empty.push(path.to_owned());
            }
            let count = empty.len().max(files.len() + usize::from(kind.is_file()));
            check_total(count, total).map_err(|error| invalid(error.message))?;
            if kind.is_file() {
                let mut data = Vec::new();
                entry.read_to_end(&mut data)?;
                files.insert(path.to_owned(), data);
            }
            Ok(())
        })?;
        Ok((Self(files), empty))
    }

    /// The inverse of [`Self::read`]. The same files give the same bytes.
    pub(crate) fn pack(&self, prefix: &str, directories: &[String]) -> io::Result<Vec<u8>> {
        let mut archive = tar::Builder::new(Vec::new());
        self.append_to(&mut archive, prefix, directories)?;
        archive.into_inner()
    }

    pub(super) fn append_to(
        &self,
        archive: &mut tar::Builder<Vec<u8>>,
        prefix: &str,
        directories: &[String],
    ) -> io::Result<()> {
        let directories = directories.iter().filter(|path| !self.has(path)).map(|it| (it, None));
        let files = self.0.iter().map(|(path, data)| (path, Some(data.as_slice())));
        let mut entries = directories.chain(files);
        entries.try_for_each(|(path, data)| append_entry(archive, &format!("{prefix}{path}"), data))
    }
}

/// Appends a file, or without `data` a directory.
pub(super) fn append_entry(
    archive: &mut tar::Builder<Vec<u8>>,
    path: &str,
    data: Option<&[u8]>,
) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_mode(0o644);
    if data.is_none() {
        header.set_mode(0o755);
        header.set_entry_type(tar::EntryType::Directory);
    }
    let data = data.unwrap_or_default();
    header.set_size(data.len() as u64);
    archive.append_data(&mut header, path, data)
}

fn is_generated(path: &str) -> bool {
    path.split('/').next() == Some(GENERATED)
}

fn is_relative(path: &str) -> bool {
    path.split('/').all(|name| !matches!(name, "" | "." | ".."))
}

fn check_path(path: &str) -> Result<()> {
    let rule = if path.len() > PATH_BYTES_MAX {
        format!("it has more than {PATH_BYTES_MAX} bytes")
    } else if !is_relative(path) {
        "it must be relative, without `.`, `..` or an empty part".to_owned()
    } else if path.contains(|it: char| it.is_control() || it == '\\') {
        "it has a backslash or a control character".to_owned()
    } else if is_generated(path) || path.split('/').any(|name| name.starts_with(WHITEOUT)) {
        format!("`{GENERATED}` and names that start with `{WHITEOUT}` are reserved")
    } else {
        return Ok(());
    };
    Err(Error::invalid(format!("invalid file name {:?}: {rule}", excerpt(path)))
        .hint("use a name such as `pages/about.html`"))
}

fn check_text(path: &str, text: &str) -> Result<()> {
    let (fault, fix) = if text.len() as u64 > TEXT_MAX.0 {
        (format!("has {} bytes; the limit is {TEXT_MAX}", text.len()), "split it")
    } else if text.contains('\0') {
        ("has a NUL character, so it is not text".to_owned(), "remove the character")
    } else {
        return Ok(());
    };
    Err(Error::invalid(format!("`{}` {fault}", excerpt(path))).hint(fix))
}

fn check_total(count: usize, bytes: u64) -> Result<()> {
    let limit = if count > FILES_MAX {
        format!("{FILES_MAX} files")
    } else if bytes > TOTAL_MAX.0 {
        TOTAL_MAX.to_string()
    } else {
        return Ok(());
    };
    Err(Error::invalid(format!("the sources exceed the editor's limit of {limit}"))
        .hint("remove files, or download the project and deploy it with the CLI"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(path: &str, text: &str) -> Result<SourceFiles> {
        let files = SourceFiles([("a/b".to_owned(), vec![0xff])].into());
        files.edited(&[], [(path.to_owned(), text.to_owned())].into())
    }

    #[test]
    fn names_and_sizes_have_limits() {
        let long = "n".repeat(PATH_BYTES_MAX + 1);
        for path in ["", "/c", "../c", "c/", "c\\d", "c\n", "a", "a/b/c", ".wh.a", PROGRAMS, &long]
        {
            assert!(write(path, "").is_err(), "{path}");
        }
        let large = "x".repeat(TEXT_MAX.0 as usize + 1);
        assert!(write(&long[1..], &large[1..]).is_ok());
        assert!(write("c", &large).is_err() && write("c", "\0").is_err());
        for (most, text) in [(FILES_MAX, ""), (8, &large[1..])] {
            let many = |count: usize| {
                let texts = (0..count).map(|name| (name.to_string(), text.to_owned()));
                SourceFiles::default().edited(&[], texts.collect())
            };
            let layer = many(most).unwrap().pack("", &[]).unwrap();
            assert!(SourceFiles::read(layer.as_slice(), "").is_ok() && many(most + 1).is_err());
        }
    }

    #[test]
    fn everything_except_the_bundle_survives_a_save() {
        let mut files = write("<é> 1.html", "é\r\n").unwrap();
        files.0.insert(PROGRAMS.to_owned(), b"{}".to_vec());
        let mut built = files.clone();
        built.0.insert(".skep/bundle.js".to_owned(), Vec::new());
        let empty = vec!["uploads".to_owned()];
        let layer = built.pack("app/", &empty).unwrap();
        assert_eq!(SourceFiles::read(layer.as_slice(), "app/").unwrap(), (files.clone(), empty));
        let shown = [("<é> 1.html", Ok("é\r\n")), ("a/b", Err(&[0xff_u8][..]))];
        assert_eq!(Vec::from_iter(files.iter()), shown);
    }
}
