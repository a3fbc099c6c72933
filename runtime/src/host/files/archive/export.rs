//! Writes a directory as a tar archive, in name order. Symbolic links are stored, not followed.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::mem::ManuallyDrop;
use std::time::{SystemTime, UNIX_EPOCH};

use skep_api::Error;
use tar::{Builder, EntryType, Header};

use super::location::{Kind, Location, Stat};
use super::{PathBudget, failed, split};
use crate::host::files::tree::{Found, Tree};

pub(super) fn run<'a>(
    tree: &'a Tree,
    root: &'a str,
    root_name: Option<&'a str>,
    archive: &'a mut dyn Write,
    warn: &'a mut dyn FnMut(String),
) -> Result<(), Error> {
    let writer = Writer { root, root_name, links: None, ..Writer::of_volume(archive, warn) };
    let pending = BTreeSet::from([root.to_owned()]);
    let budget = PathBudget::default();
    let mut export = Export { tree, writer, pending, budget };
    while let Some(path) = export.pending.pop_first() {
        export.budget.refund(&path);
        let may_vanish = root_name.is_none() || path != root;
        match export.visit(&path) {
            // A running task removed it.
            Err(error) if may_vanish && error.kind() == io::ErrorKind::NotFound => {}
            other => other.map_err(|error| failed("export", &path, &error))?,
        }
    }
    export.writer.finish().map_err(|error| failed("export", root, &error))
}

struct Export<'a> {
    tree: &'a Tree,
    writer: Writer<'a>,
    pending: BTreeSet<String>,
    budget: PathBudget,
}

/// Writes the entries of an archive.
pub(super) struct Writer<'a> {
    root: &'a str,
    /// The name of the root's entry. Without one, only a whole volume has that entry, as `.`.
    root_name: Option<&'a str>,
    /// Dropping a builder writes the end marker, which would make a failed export look complete.
    archive: ManuallyDrop<Builder<&'a mut dyn Write>>,
    warn: &'a mut dyn FnMut(String),
    links: Option<Links>,
    /// Whether it is for a move, which keeps absolute links and has no use for sockets or pipes.
    pub(super) is_for_move: bool,
}

/// The first name of each file that has several. Beyond the budget, each name gets a copy.
#[derive(Default)]
struct Links {
    /// The time tells a reused inode apart.
    names: BTreeMap<((u64, u64), SystemTime), String>,
    budget: PathBudget,
}

impl Export<'_> {
    fn visit(&mut self, path: &str) -> io::Result<()> {
        let (tree, names) = (self.tree, split(path));
        match tree.find(&names) {
            Found::Missing | Found::NotDirectory => {}
            Found::File(file) => match &file.mounted {
                Some(mounted) => {
                    let mut content = mounted.space.reopen(rustix::fs::OFlags::RDONLY)?;
                    self.writer.append(path, &Stat::of_mounted(mounted)?, &mut content)?;
                }
                None => self.writer.warn(format!("skipped {path:?}: it is a config or a secret")),
            },
            Found::Directory(_, below) => {
                self.writer.append(path, &Stat::directory(tree.started()), &mut io::empty())?;
                for (name, _) in tree.names(&names) {
                    self.enqueue(path, name.into())?;
                }
                if let Some(place) = below {
                    match Location::new(tree, place) {
                        // The image need not have this directory.
                        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                        location => location?.list(|name| self.enqueue(path, name))?,
                    }
                }
            }
            Found::MountPath(place) => {
                let location = Location::new(tree, place)?;
                let stat = location.stat()?;
                match stat.kind {
                    Kind::File => self.writer.append(path, &stat, &mut location.open()?)?,
                    _ => self.writer.append(path, &stat, &mut io::empty())?,
                }
                if stat.kind == Kind::Directory {
                    location.list(|name| self.enqueue(path, name))?;
                }
            }
        }
        Ok(())
    }

    fn enqueue(&mut self, parent: &str, name: OsString) -> io::Result<()> {
        let Some(name) = name.to_str() else {
            self.writer
                .warn(format!("skipped {name:?} in {parent:?}: the name is not valid UTF-8"));
            return Ok(());
        };
        let path = format!("{parent}/{name}");
        self.budget.charge(&path)?;
        self.pending.insert(path);
        Ok(())
    }
}

impl<'a> Writer<'a> {
    /// For a whole volume. It stores a file with several names only once.
    pub(super) fn of_volume(archive: &'a mut dyn Write, warn: &'a mut dyn FnMut(String)) -> Self {
        let archive = ManuallyDrop::new(Builder::new(archive));
        Self {
            root: "",
            root_name: None,
            archive,
            warn,
            links: Some(Links::default()),
            is_for_move: false,
        }
    }

    pub(super) fn warn(&mut self, warning: String) {
        (self.warn)(warning);
    }

    pub(super) fn finish(&mut self) -> io::Result<()> {
        self.archive.finish()
    }

    /// The name for the header of `path`, unless it has no entry.
    fn begin_entry(&mut self, path: &str) -> io::Result<Option<String>> {
        let below = &path[self.root.len()..];
        let name = match self.root_name {
            None if below.is_empty() && self.links.is_some() => ".".to_owned(),
            None => return Ok(below.get(1..).map(str::to_owned)),
            Some("/") if !below.is_empty() => below.to_owned(),
            Some(name) => format!("{name}{below}"),
        };
        // Docker's client renames entries by these prefixes, which the tar crate does not write.
        if name.starts_with('/') || name.starts_with("./") {
            self.archive.append_pax_extensions([("path", name.as_bytes())])?;
            return Ok(Some("entry".to_owned()));
        }
        Ok(Some(name))
    }

    pub(super) fn append(
        &mut self,
        path: &str,
        stat: &Stat,
        data: &mut dyn Read,
    ) -> io::Result<()> {
        let skipped = match &stat.kind {
            Kind::Special if self.is_for_move => return Ok(()),
            // No task can follow it, and an import would reject the whole archive.
            Kind::Symlink(target) if target.is_absolute() && !self.is_for_move => {
                Some(format!("it links to the absolute path {target:?}"))
            }
            Kind::Special => Some("it is a device, socket or named pipe".to_owned()),
            _ => None,
        };
        if let Some(reason) = skipped {
            if path == self.root {
                return Err(io::Error::other(reason));
            }
            (self.warn)(format!("skipped {path:?}: {reason}"));
            return Ok(());
        }
        let name = self.begin_entry(path)?;
        let Some(name) = name.as_deref() else { return Ok(()) };
        let mut header = Header::new_gnu();
        header.set_size(stat.size);
        header.set_mode(stat.mode);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(stat.modified.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs());
        if let (Some(links), Some(inode)) = (&mut self.links, stat.inode) {
            let file = (inode, stat.modified);
            if let Some(first) = links.names.get(&file) {
                header.set_entry_type(EntryType::Link);
                header.set_size(0);
                return self.archive.append_link(&mut header, name, first);
            }
            if links.budget.charge(name).is_ok() {
                links.names.insert(file, name.to_owned());
            }
        }
        match &stat.kind {
            Kind::Directory => header.set_entry_type(EntryType::Directory),
            Kind::Symlink(target) => {
                header.set_entry_type(EntryType::Symlink);
                return self.archive.append_link(&mut header, name, target);
            }
            _ => header.set_entry_type(EntryType::Regular),
        }
        let mut data = data.take(stat.size);
        self.archive.append_data(&mut header, name, &mut data)?;
        match data.limit() {
            0 => Ok(()),
            _ => Err(io::Error::other("the file shrank during the export; try again")),
        }
    }
}
