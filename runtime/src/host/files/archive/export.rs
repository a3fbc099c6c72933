//! Writes a directory as a tar archive, in name order. Symbolic links are stored, not followed.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{self, Write};

use skep_api::Error;
use skep_storage::archive::{Kind, PathBudget, Stat, Writer, failed};

use super::location::{Location, stat_of_mounted};
use super::split;
use crate::host::files::tree::{Found, Tree};

pub(super) fn run<'a>(
    tree: &'a Tree,
    root: &'a str,
    root_name: Option<&'a str>,
    archive: &'a mut dyn Write,
    warn: &'a mut dyn FnMut(String),
) -> Result<(), Error> {
    let writer = Writer::of_path(root, root_name, archive, warn);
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

impl Export<'_> {
    fn visit(&mut self, path: &str) -> io::Result<()> {
        let (tree, names) = (self.tree, split(path));
        match tree.find(&names) {
            Found::Missing | Found::NotDirectory => {}
            Found::File(file) => match &file.mounted {
                Some(mounted) => {
                    let mut content = mounted.space.reopen(rustix::fs::OFlags::RDONLY)?;
                    self.writer.append(path, &stat_of_mounted(mounted)?, &mut content)?;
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
