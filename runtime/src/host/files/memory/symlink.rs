//! Symbolic links in memory. The other calls take paths whose links are already resolved.

use wasmtime_wasi::p2::bindings::filesystem::types::{ErrorCode, PathFlags};

use super::{Content, Open, Result};

/// How many links one path may lead through, as on Linux.
const LINKS_MAX: usize = 40;

impl Open {
    pub(crate) fn symlink(&self, path: &[String], target: String) -> Result<()> {
        if target.is_empty() {
            return Err(ErrorCode::NoEntry);
        }
        if target.starts_with('/') || target.contains('\0') {
            return Err(ErrorCode::NotPermitted);
        }
        let (name, parents) = path.split_last().ok_or(ErrorCode::Exist)?;
        let mut state = self.fs.lock();
        let parent = state.walk(self.inode, parents)?;
        state.add(parent, name, Content::Symlink(target)).map(drop)
    }

    pub(crate) fn read_link(&self, path: &[String]) -> Result<String> {
        let state = self.fs.lock();
        match &state.inode(state.walk(self.inode, path)?).content {
            Content::Symlink(target) => Ok(target.clone()),
            _ => Err(ErrorCode::Invalid),
        }
    }

    /// Replaces the links in a path by their targets; the last name only if `flags` say so. The
    /// last name need not exist.
    pub(crate) fn resolve_links(&self, path: &[String], flags: PathFlags) -> Result<Vec<String>> {
        let state = self.fs.lock();
        let follows_last = flags.contains(PathFlags::SYMLINK_FOLLOW);
        let mut pending: Vec<&str> = path.iter().rev().map(String::as_str).collect();
        let mut resolved: Vec<(&str, Option<u64>)> = Vec::new();
        let mut links = 0;
        while let Some(name) = pending.pop() {
            let directory = resolved.last().map_or(Some(self.inode), |(_, inode)| *inode);
            let inode = state.entries(directory.ok_or(ErrorCode::NoEntry)?)?.get(name).copied();
            match (name, inode.map(|inode| &state.inode(inode).content)) {
                ("" | ".", _) => {}
                ("..", _) => {
                    resolved.pop().ok_or(ErrorCode::NotPermitted)?;
                }
                (_, Some(Content::Symlink(target))) if follows_last || !pending.is_empty() => {
                    links += 1;
                    if links > LINKS_MAX {
                        return Err(ErrorCode::Loop);
                    }
                    pending.extend(target.rsplit('/'));
                }
                _ => resolved.push((name, inode)),
            }
        }
        Ok(resolved.into_iter().map(|(name, _)| name.to_owned()).collect())
    }
}

#[cfg(test)]
mod tests {
    use skep_api::Bytes;

    use super::super::{MEMORY_ENTRY_COST, MemoryFs};
    use super::*;

    fn names(path: &str) -> Vec<String> {
        path.split('/').map(str::to_owned).collect()
    }

    #[test]
    fn links_resolve_inside_the_mount() {
        let root = MemoryFs::new(Bytes::mib(1)).root();
        root.create_directory(&names("dir")).unwrap();
        let links = [("a", "dir"), ("dir/up", "../new"), ("out", "dir/../.."), ("self", "self")];
        for (link, target) in links {
            root.symlink(&names(link), target.to_owned()).unwrap();
            assert_eq!(root.read_link(&names(link)).as_deref(), Ok(target));
        }
        let (follow, stay) = (PathFlags::SYMLINK_FOLLOW, PathFlags::empty());
        for (path, flags, expected) in [
            ("a/up", follow, Ok("new")),
            ("a/up", stay, Ok("dir/up")),
            ("a/up/x", stay, Err(ErrorCode::NoEntry)),
            ("out", follow, Err(ErrorCode::NotPermitted)),
            ("self", follow, Err(ErrorCode::Loop)),
            ("self", stay, Ok("self")),
        ] {
            assert_eq!(root.resolve_links(&names(path), flags), expected.map(names), "{path}");
        }
        assert_eq!(root.symlink(&names("b"), "/dir".into()), Err(ErrorCode::NotPermitted));
    }

    #[test]
    fn a_link_is_charged_and_refunded() {
        let root = MemoryFs::new(Bytes(MEMORY_ENTRY_COST + 100)).root();
        for _ in 0..2 {
            assert_eq!(
                root.symlink(&names("a"), "x".repeat(101)),
                Err(ErrorCode::InsufficientSpace)
            );
            root.symlink(&names("a"), "x".repeat(100)).unwrap();
            root.remove_file(&names("a")).unwrap();
        }
    }
}
