//! Compares the files that a task keeps with the versions of its image. All functions here block.

use std::collections::BTreeMap;
use std::io::{self, Read};

use cap_std::fs::{Dir, Metadata};
use rustix::io::Errno;
use xxhash_rust::xxh3::Xxh3;

/// The directory with the files that gave way to a new image, each at its former path.
const REPLACED: &str = ".skep-replaced";
/// How deep a walk of a task's own directories goes. Each level takes descriptors.
pub(super) const DEPTH_MAX: usize = 64;

/// The fingerprint of each file and link that an image has beneath a mount point, by path.
pub type ImageListing = BTreeMap<String, u128>;

/// The entry at a path without following its last name, if there is one.
pub(super) fn entry_at(root: &Dir, path: &str) -> io::Result<Option<Metadata>> {
    use io::ErrorKind::{NotADirectory, NotFound, PermissionDenied};
    match root.symlink_metadata(path) {
        // A parent may have become a file, or a link that leads outside or in a circle.
        Err(error) if matches!(error.kind(), NotFound | NotADirectory | PermissionDenied) => {
            Ok(None)
        }
        Err(error) if Errno::from_io_error(&error) == Some(Errno::LOOP) => Ok(None),
        found => found.map(Some),
    }
}

/// The names in a directory, sorted. A task cannot use one that is not UTF-8.
pub(super) fn names(root: &Dir, path: &str) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in root.read_dir(path)? {
        names.extend(entry?.file_name().into_string().ok());
    }
    names.sort_unstable();
    Ok(names)
}

/// A hash of an entry's kind and content. The longest path bounds the recursion.
pub(super) fn fingerprint(root: &Dir, path: &str) -> io::Result<Option<u128>> {
    let Some(found) = entry_at(root, path)? else { return Ok(None) };
    let mut hash = Box::new(Xxh3::new());
    hash.update(&[found.is_dir().into(), found.is_symlink().into()]);
    if found.is_dir() {
        for name in names(root, path)? {
            let inner = fingerprint(root, &format!("{path}/{name}"))?.unwrap_or_default();
            hash.update(&[name.as_bytes(), &inner.to_le_bytes()].concat());
        }
    } else if found.is_symlink() {
        hash.update(root.read_link_contents(path)?.as_os_str().as_encoded_bytes());
    } else {
        let (mut file, mut buffer) = (root.open(path)?, vec![0; 64 << 10]);
        while let len @ 1.. = file.read(&mut buffer)? {
            hash.update(&buffer[..len]);
        }
    }
    Ok(Some(hash.digest128()))
}

/// Moves an entry to the same path beneath [`REPLACED`], in place of an earlier one.
pub(super) fn set_aside(root: &Dir, path: &str) -> io::Result<()> {
    let aside = format!("{REPLACED}/{}", path.trim_start_matches("./"));
    create_parents(root, &aside, &|file| root.remove_file(file))?;
    match entry_at(root, &aside)? {
        Some(found) if found.is_dir() => root.remove_dir_all(&aside)?,
        Some(_) => root.remove_file(&aside)?,
        None => {}
    }
    root.rename(path, root, aside)
}

/// Creates the directories that lead to `path`. `clear` removes another entry that has such a name.
fn create_parents(
    root: &Dir,
    path: &str,
    clear: &dyn Fn(&str) -> io::Result<()>,
) -> io::Result<()> {
    for (end, _) in path.match_indices('/') {
        let parent = &path[..end];
        match entry_at(root, parent)? {
            Some(found) if found.is_dir() => {}
            Some(_) => clear(parent).and_then(|()| root.create_dir(parent))?,
            None => root.create_dir(parent)?,
        }
    }
    Ok(())
}

/// The files and links of an image's directory.
pub fn list_image(image: &Dir) -> io::Result<ImageListing> {
    let (mut listing, mut pending) = (ImageListing::new(), vec![".".to_owned()]);
    while let Some(path) = pending.pop() {
        if image.symlink_metadata(&path)?.is_dir() {
            pending.extend(names(image, &path)?.iter().map(|name| format!("{path}/{name}")));
        } else {
            listing.extend(fingerprint(image, &path)?.map(|found| (path, found)));
        }
    }
    Ok(listing)
}

/// Brings the changes between two images into a volume that was filled from the `old` one, by the
/// rules of [a kept layer](super::kept). After a failure, it can be repeated.
pub fn follow_image(
    volume: &Dir,
    old: &ImageListing,
    image: &Dir,
    new: &ImageListing,
) -> io::Result<()> {
    for (path, original) in old.iter().filter(|(path, it)| new.get(*path) != Some(it)) {
        if fingerprint(volume, path)? == Some(*original) {
            volume.remove_file(path)?;
        }
    }
    for (path, wanted) in new.iter().filter(|(path, it)| old.get(*path) != Some(it)) {
        create_parents(volume, path, &|file| set_aside(volume, file))?;
        match fingerprint(volume, path)? {
            Some(found) if found == *wanted => continue,
            Some(_) => set_aside(volume, path)?,
            None => {}
        }
        if image.symlink_metadata(path)?.is_symlink() {
            volume.symlink(image.read_link(path)?, path)?;
        } else if let Err(error) = image.copy(path, volume, path) {
            // The next attempt would set the part aside, in place of the task's file.
            let _ = volume.remove_file(path);
            return Err(error);
        }
    }
    Ok(())
}
