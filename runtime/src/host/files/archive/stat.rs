//! Describes one path. Links and `..` resolve within the task's tree, never on the host.

use std::io::{self, ErrorKind};
use std::time::SystemTime;

use skep_storage::PATH_MAX;
use skep_storage::archive::{Kind, Stat};

use super::location::{Location, stat_of_mounted};
use crate::host::files::tree::{Found, Tree};

/// The links that one path may lead through, as on Linux.
pub(super) const LINKS_MAX: usize = 40;
/// The names that one path may lead through. Each costs a lookup, and a task writes its own links.
const NAMES_MAX: usize = PATH_MAX / 2;

/// A file, directory or symbolic link of a task.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct PathStat {
    /// Its absolute path, without links among its parents.
    pub path: String,
    /// Whether it is a directory.
    pub is_directory: bool,
    /// The absolute path that a link finally leads to, or its text if that cannot be resolved.
    pub link_target: Option<String>,
    /// The length of a file.
    pub size: u64,
    /// Its permission bits.
    pub mode: u32,
    /// When it was last written.
    pub modified: SystemTime,
}

pub(super) fn run(tree: &Tree, path: &str) -> io::Result<PathStat> {
    let (parent, last) = path.rsplit_once('/').unwrap_or(("", path));
    let names = match last {
        "" | "." | ".." => resolve(tree, path)?,
        name => [resolve(tree, parent)?, vec![name.to_owned()]].concat(),
    };
    let absolute = |names: Vec<String>| format!("/{}", names.join("/"));
    let Stat { kind, size, mode, modified, .. } = stat(tree, &names)?;
    let link_target = match &kind {
        Kind::Symlink(text) => {
            Some(resolve(tree, path).map_or_else(|_| text.display().to_string(), absolute))
        }
        _ => None,
    };
    let is_directory = kind == Kind::Directory;
    Ok(PathStat { path: absolute(names), is_directory, link_target, size, mode, modified })
}

/// The names of `path` with every link followed.
fn resolve(tree: &Tree, path: &str) -> io::Result<Vec<String>> {
    let mut pending = Vec::from_iter(path.rsplit('/').map(str::to_owned));
    let (mut names, mut links) = (Vec::new(), 0);
    for _ in 0..NAMES_MAX {
        let Some(name) = pending.pop() else { return Ok(names) };
        match name.as_str() {
            "" | "." => continue,
            ".." => drop(names.pop()),
            _ => names.push(name),
        }
        match stat(tree, &names)?.kind {
            Kind::Symlink(_) if links == LINKS_MAX => break,
            Kind::Symlink(target) => {
                links += 1;
                names.truncate(if target.is_absolute() {
                    0
                } else {
                    names.len().saturating_sub(1)
                });
                pending.extend(target.to_string_lossy().rsplit('/').map(str::to_owned));
            }
            Kind::File | Kind::Special if !pending.is_empty() => {
                return Err(ErrorKind::NotADirectory.into());
            }
            _ => {}
        }
    }
    Err(io::Error::other("too many levels of directories or symbolic links"))
}

fn stat(tree: &Tree, names: &[String]) -> io::Result<Stat> {
    match tree.find(names) {
        Found::Missing => Err(ErrorKind::NotFound.into()),
        Found::NotDirectory => Err(ErrorKind::NotADirectory.into()),
        Found::File(file) => match &file.mounted {
            Some(mounted) => stat_of_mounted(mounted),
            None => Err(io::Error::other("it is a config or a secret")),
        },
        Found::Directory(..) => Ok(Stat::directory(tree.started())),
        Found::MountPath(place) => Location::new(tree, place)?.stat(),
    }
}
