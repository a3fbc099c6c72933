//! The host directories and files that the node's operator allows tasks to bind.
//!
//! The source is opened first, and its real path is then read from the kernel and checked, so a
//! concurrently changed symlink cannot redirect it.

use std::fs;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cap_std::fs::Dir;
use rustix::fs::{Mode, OFlags};
use skep_api::Error;

/// The directory trees that may be bound; none by default.
#[derive(Debug, Clone, Default)]
pub struct Binds {
    allowed: Arc<Vec<PathBuf>>,
    is_for_tenant: bool,
}

impl Binds {
    /// Allows these directories. Rejects one that contains or is inside the node's data directory,
    /// where a task could read all secrets and keys or modify compiled code.
    pub fn new(allowed: &[PathBuf], data_root: &Path) -> Result<Self, Error> {
        let data_root = fs::canonicalize(data_root).unwrap_or_else(|_| data_root.to_owned());
        let checked: Result<_, Error> =
            allowed.iter().map(|path| check(path, &data_root)).collect();
        checked.map(|allowed| Self { allowed: Arc::new(allowed), is_for_tenant: false })
    }

    /// Also allows directories that may appear later, such as those of a disk that is not mounted.
    /// Each counts only as a real path, so no link that is created meanwhile can redirect it.
    pub fn with_absent(mut self, absent: &[PathBuf], data_root: &Path) -> Result<Self, Error> {
        let data_root = fs::canonicalize(data_root).unwrap_or_else(|_| data_root.to_owned());
        for path in absent {
            let real = std::path::absolute(path).unwrap_or_else(|_| path.clone());
            Arc::make_mut(&mut self.allowed).push(check_overlap(path, real, &data_root)?);
        }
        Ok(self)
    }

    /// The same directories for a tenant. Managers check its policy against the path as written, so a
    /// symbolic link that one of its tasks created must not redirect the path.
    pub(crate) fn for_tenant(self) -> Self {
        Self { is_for_tenant: true, ..self }
    }

    /// The real paths of the allowed directories.
    pub fn directories(&self) -> &[PathBuf] {
        &self.allowed
    }

    /// Creates a missing directory whose nearest existing parent may be bound. [`Self::open`] reports
    /// any other path. An allowed directory itself is never created: its disk may not be mounted.
    pub(crate) fn create(&self, source: &str) -> Result<(), Error> {
        let path = Path::new(source);
        if let Some(parent) = path.ancestors().find(|it| it.exists()).filter(|it| *it != path)
            && let Ok(rest) = path.strip_prefix(parent)
            && let Ok(parent) = self.open(&parent.to_string_lossy(), "")
        {
            let failed = |error| refused(&format!("cannot create {source}: {error}"));
            parent.create_dir_all(rest).map_err(failed)?;
        }
        Ok(())
    }

    /// Opens a directory or a regular file for a task, if it is in an allowed tree.
    pub(crate) fn open(&self, source: &str, target: &str) -> Result<Dir, Error> {
        if self.allowed.is_empty() {
            return Err(refused(&format!(
                "bind mounts are not allowed on this node (`{source}` at `{target}`)"
            ))
            .hint("use a volume or a config, or start the daemon with --allow-bind PATH"));
        }
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::NotFound => {
                refused(&format!("bind source path does not exist: {source}"))
                    .hint("create it on this node first, within a directory of --allow-bind")
            }
            _ => refused(&format!("{source}: {error}")),
        };
        // This neither waits for a pipe nor starts a device.
        let opened = rustix::fs::open(source, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
        let file = fs::File::from(opened.map_err(|errno| failed(errno.into()))?);
        let real = fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).map_err(failed)?;
        if self.is_for_tenant && real != Path::new(source) {
            return Err(refused(&format!("`{source}` contains a symbolic link"))
                .hint("a tenant must name the source by its real path"));
        }
        if self.allowed.iter().any(|allowed| real.starts_with(allowed)) {
            let kind = file.metadata().map_err(failed)?.file_type();
            if kind.is_dir() || kind.is_file() {
                return Ok(Dir::from_std_file(file));
            }
            return Err(refused(&format!("`{source}` is not a directory or a regular file")).hint(
                "a task cannot use the host's sockets or pipes; for a device, use --device",
            ));
        }
        let error = refused(&format!("`{source}` is not in a directory that this node allows"));
        if self.is_for_tenant {
            // The list may have other tenants' directories.
            return Err(error.hint("ask an administrator to add it to the node's --allow-bind"));
        }
        let allowed: Vec<_> = self.allowed.iter().map(|path| path.display().to_string()).collect();
        Err(error.hint(format!("allowed directories: {}", allowed.join(", "))))
    }
}

fn refused(reason: &str) -> Error {
    Error::invalid(format!("invalid mount config for type \"bind\": {reason}"))
}

fn check(path: &Path, data_root: &Path) -> Result<PathBuf, Error> {
    let shown = path.display();
    let real = fs::canonicalize(path)
        .map_err(|error| Error::invalid(format!("--allow-bind `{shown}`: {error}")))?;
    if !real.is_dir() {
        return Err(Error::invalid(format!("--allow-bind `{shown}` is not a directory")));
    }
    check_overlap(path, real, data_root)
}

fn check_overlap(path: &Path, real: PathBuf, data_root: &Path) -> Result<PathBuf, Error> {
    if data_root.starts_with(&real) || real.starts_with(data_root) {
        let (shown, root) = (path.display(), data_root.display());
        let text =
            format!("--allow-bind `{shown}` would give tasks the node's own data (`{root}`)");
        return Err(Error::invalid(text)
            .hint("choose a directory that does not overlap the data directory"));
    }
    Ok(real)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_what_is_allowed_can_be_bound_whatever_leads_there() {
        let host = tempfile::tempdir().expect("a directory");
        let at = |path: &str| host.path().join(path);
        for subdir in ["srv/web/sub", "srv-other", "data/worker"] {
            fs::create_dir_all(at(subdir)).expect("made");
        }
        fs::write(at("srv/file"), "x").expect("written");
        symlink(at("srv-other"), at("srv/away")).expect("linked");
        symlink(at("srv/web"), at("into")).expect("linked");
        fs::write(at("srv-other/file"), "x").expect("written");
        symlink(at("srv-other/file"), at("srv/file-away")).expect("linked");
        drop(std::os::unix::net::UnixListener::bind(at("srv/socket")).expect("bound"));
        let binds = Binds::new(&[at("srv")], &at("data")).expect("fine");
        let open = |path: PathBuf| {
            let opened = binds.open(path.to_str().expect("text"), "/x");
            opened.map(drop).map_err(|error| error.message)
        };
        for path in
            ["srv", "srv/", "srv/web/sub", "srv/web/..", "into", "srv/./web//sub/", "srv/file"]
        {
            assert_eq!(open(at(path)), Ok(()), "{path}");
        }
        for (path, reason) in [
            ("srv-other", "is not in a directory that this node allows"),
            ("srv/..", "is not in a directory"),
            ("srv/away", "is not in a directory"),
            ("srv/web/../../data", "is not in a directory"),
            ("srv/none", "bind source path does not exist"),
            ("srv/file-away", "is not in a directory"),
            ("srv/file/", "Not a directory"),
            ("srv/socket", "is not a directory or a regular file"),
        ] {
            let error = open(at(path)).expect_err(path);
            assert!(error.contains(reason), "{path}: {error}");
        }
        let error = Binds::default().open("/srv", "/x").expect_err("none are allowed");
        assert!(error.message.contains("bind mounts are not allowed on this node"), "{error}");
    }

    #[test]
    fn a_missing_directory_is_created_only_within_an_allowed_one() {
        let host = tempfile::tempdir().unwrap();
        let at = |path: &str| host.path().canonicalize().unwrap().join(path);
        for directory in ["srv/bob", "other"] {
            fs::create_dir_all(at(directory)).unwrap();
        }
        for (target, link) in [("../other", "srv/away"), ("bob", "srv/in"), ("../x", "srv/none")] {
            symlink(target, at(link)).unwrap();
        }
        let binds = Binds::new(&[at("srv")], &at("data")).unwrap();
        let binds = binds.with_absent(&[at("usb")], &at("data")).unwrap();
        for (binds, path, is_created) in [
            (binds.clone(), "srv/a/b", true),
            (binds.clone(), "srv/in/a", true),
            (binds.clone().for_tenant(), "srv/c", true),
            (binds.clone().for_tenant(), "srv/in/b", false),
            (binds.clone(), "other/a", false),
            (binds.clone(), "srv/away/a", false),
            (binds.clone(), "srv/none", false),
            (binds.clone(), "srv/d/../../e", false),
            (binds.clone(), "usb/a", false),
        ] {
            let source = at(path).to_string_lossy().into_owned();
            let opened = binds.create(&source).and_then(|()| binds.open(&source, "/x"));
            assert_eq!([opened.is_ok(), at(path).is_dir()], [is_created; 2], "{path}");
        }
    }

    #[test]
    fn an_absent_directory_is_allowed_once_it_exists_unless_it_is_a_link() {
        let host = tempfile::tempdir().unwrap();
        let at = |path: &str| host.path().canonicalize().unwrap().join(path);
        fs::create_dir(at("data")).unwrap();
        assert!(Binds::default().with_absent(&[at("data/later")], &at("data")).is_err());
        let binds = Binds::default().with_absent(&[at("usb"), at("link")], &at("data")).unwrap();
        let opens = |path| binds.open(at(path).to_str().unwrap(), "/x").is_ok();
        assert!(!opens("usb"));
        fs::create_dir(at("usb")).unwrap();
        symlink(at("data"), at("link")).unwrap();
        assert!(opens("usb") && !opens("link"));
    }

    #[test]
    fn the_nodes_own_data_and_all_above_it_is_never_allowed() {
        let host = tempfile::tempdir().expect("a directory");
        let root = host.path().join("lib/skep");
        fs::create_dir_all(root.join("images")).expect("made");
        fs::create_dir_all(host.path().join("lib/skep-other")).expect("made");
        symlink(&root, host.path().join("link")).expect("linked");
        for path in ["lib/skep", "lib", "", "lib/skep/images", "link"] {
            let error = Binds::new(&[host.path().join(path)], &root).expect_err(path);
            assert!(error.message.contains("the node's own data"), "{path}: {error}");
        }
        assert!(Binds::new(&[PathBuf::from("/")], &root).is_err());
        assert!(Binds::new(&[host.path().join("nothing")], &root).is_err());
        assert!(Binds::new(&[host.path().join("lib/skep-other")], &root).is_ok());
    }

    #[test]
    fn a_tenant_is_not_told_the_allowed_directories() {
        let host = tempfile::tempdir().unwrap();
        let at = |path: &str| host.path().canonicalize().unwrap().join(path);
        for directory in ["ann", "of-bob"] {
            fs::create_dir(at(directory)).unwrap();
        }
        let binds = Binds::new(&[at("of-bob")], &at("data")).unwrap();
        let error = |binds: Binds| binds.open(at("ann").to_str().unwrap(), "/x").unwrap_err();
        assert!(format!("{:?}", error(binds.clone())).contains("of-bob"));
        assert!(!format!("{:?}", error(binds.for_tenant())).contains("of-bob"));
    }

    #[test]
    fn a_tenant_cannot_bind_through_a_link() {
        let host = tempfile::tempdir().unwrap();
        let at = |path: &str| host.path().canonicalize().unwrap().join(path);
        for directory in ["srv/ann", "srv/bob/sub"] {
            fs::create_dir_all(at(directory)).unwrap();
        }
        symlink("../bob", at("srv/ann/x")).unwrap();
        let binds = Binds::new(&[at("srv")], &at("data")).unwrap().for_tenant();
        let open = |path| binds.open(at(path).to_str().unwrap(), "/x");
        assert!(open("srv/ann/").is_ok());
        for path in ["srv/ann/x", "srv/ann/x/sub"] {
            assert!(open(path).unwrap_err().message.contains("symbolic link"), "{path}");
        }
    }
}
