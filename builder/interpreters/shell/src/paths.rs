//! Resolves paths as Linux does. WASI would cancel `..` by its text, and take an empty path for a directory.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use bashkit::builtins::resolve_path;

/// How many links one path may lead through, as on Linux.
const LINKS_MAX: usize = 40;

pub fn missing() -> io::Error {
    io::Error::new(ErrorKind::NotFound, "No such file or directory")
}

pub fn not_a_directory() -> io::Error {
    io::Error::new(ErrorKind::NotADirectory, "Not a directory")
}

/// The last name of a path as it is written, which may be `.` or `..`.
pub fn last_name(name: &str) -> &str {
    name.trim_end_matches('/').rsplit('/').next().unwrap_or_default()
}

/// The path without dots. One that is written as a directory must be one, and is never a link.
pub fn physical(path: &Path) -> io::Result<PathBuf> {
    let (text, mut found) = (path.to_string_lossy(), PathBuf::from("/"));
    // The patch writes the empty path with a character that no name has.
    if text.contains('\0') {
        return Err(missing());
    }
    for name in text.trim_start_matches('/').split('/') {
        match name {
            "" | "." | ".." if !fs::metadata(&found)?.is_dir() => return Err(not_a_directory()),
            ".." => {
                found = fs::canonicalize(found)?;
                found.pop();
            }
            "" | "." if found.is_symlink() => found = fs::canonicalize(found)?,
            "" | "." => {}
            name => found.push(name),
        }
    }
    Ok(found)
}

/// The file that an operand means.
pub fn resolve(directory: &Path, name: &str) -> io::Result<PathBuf> {
    physical(&resolve_path(directory, name))
}

/// The same for an operand that may become a directory, whose last slashes then mean nothing.
pub fn resolve_new(directory: &Path, name: &str) -> io::Result<PathBuf> {
    without_slashes(&resolve_path(directory, name))
}

fn without_slashes(path: &Path) -> io::Result<PathBuf> {
    physical(Path::new(path.to_string_lossy().trim_end_matches('/')))
}

/// The entry that a removal or a rename changes. That is never the target of a link.
pub fn entry(path: &Path) -> io::Result<PathBuf> {
    let (text, found) = (path.to_string_lossy(), without_slashes(path)?);
    let is_directory = fs::symlink_metadata(&found)?.is_dir();
    if matches!(last_name(&text), "." | "..") {
        return Err(io::Error::other("refusing to change '.' or '..'"));
    }
    if text.ends_with('/') && !is_directory { Err(not_a_directory()) } else { Ok(found) }
}

/// Which names of a path must exist.
#[derive(Clone, Copy, PartialEq)]
pub enum Existing {
    All,
    Parents,
    None,
}

/// An operand's path without links or dots.
pub fn canonical(directory: &Path, name: &str, existing: Existing) -> io::Result<PathBuf> {
    if name.is_empty() {
        return Err(missing());
    }
    let names = |path: &Path| Vec::from_iter(path.to_string_lossy().rsplit('/').map(str::to_owned));
    let (mut rest, mut found, mut links) = (names(&directory.join(name)), PathBuf::from("/"), 0);
    while let Some(name) = rest.pop() {
        match name.as_str() {
            "" | "." => continue,
            ".." => {
                found.pop();
                continue;
            }
            name => found.push(name),
        }
        let may_lack = existing == Existing::Parents && rest.iter().all(String::is_empty);
        match fs::symlink_metadata(&found) {
            Ok(it) if it.is_symlink() => {
                links += 1;
                if links > LINKS_MAX {
                    return Err(io::Error::other("Too many levels of symbolic links"));
                }
                let target = fs::read_link(&found)?;
                found.pop();
                if target.is_absolute() {
                    found = PathBuf::from("/");
                }
                rest.extend(names(&target));
            }
            _ if existing == Existing::None => {}
            Ok(it) if !it.is_dir() && !rest.is_empty() => return Err(not_a_directory()),
            Err(error) if !may_lack || error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(found)
}
