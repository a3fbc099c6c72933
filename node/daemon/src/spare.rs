//! Second copies of the small files without which a node cannot reach its managers.
//!
//! `FILE.spare` has the same bytes as `FILE`, and is used only if that is damaged or missing. A damaged
//! file is kept as `FILE.damaged`. No repair has to succeed, because the disk may be read-only.
//!
//! Each `parse` reads the file that it is given, and returns `None` if that does not exist.

use std::path::{Path, PathBuf};
use std::{fs, io};

use skep_durable::PRIVATE;

/// Where the spare of `file` is.
pub(crate) fn path(file: &Path) -> PathBuf {
    file.with_added_extension("spare")
}

/// Parses `file`, or else its spare, and changes neither. An error is that of `file`.
pub(crate) fn read<T, E>(
    file: &Path,
    parse: impl Fn(&Path) -> Result<Option<T>, E>,
) -> Result<Option<T>, E> {
    match parse(file) {
        Ok(Some(value)) => Ok(Some(value)),
        lost => parse(&path(file)).ok().flatten().map_or(lost, |value| Ok(Some(value))),
    }
}

/// Makes the two copies equal again, if either is intact.
pub(crate) fn repair<T, E>(file: &Path, parse: impl Fn(&Path) -> Result<Option<T>, E>) {
    if let Ok(Some(_)) = parse(file) {
        update(file);
    } else if let Ok(Some(_)) = parse(&path(file)) {
        tracing::warn!(file = %file.display(), "a file is damaged or missing; using its spare");
        set_aside(file);
        if let Err(error) = copy(&path(file), file) {
            tracing::warn!(%error, file = %file.display(), "cannot restore the file");
        }
    }
}

/// Brings the spare up to date. Call it after each write of `file`.
pub(crate) fn update(file: &Path) {
    if let Err(error) = copy(file, &path(file)) {
        tracing::warn!(%error, file = %file.display(), "cannot keep a spare of the file");
        // An outdated spare is worse than none.
        let _ = fs::remove_file(path(file));
    }
}

/// Keeps a damaged file for inspection, if it exists and the disk allows.
pub(crate) fn set_aside(file: &Path) {
    let _ = fs::rename(file, file.with_added_extension("damaged"));
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let content = fs::read(from)?;
    if fs::read(to).is_ok_and(|old| old == content) {
        return Ok(());
    }
    skep_durable::replace(to, &content, PRIVATE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn either_intact_copy_restores_the_other() {
        let text = |file: &Path| fs::read_to_string(file).ok();
        let parse = |file: &Path| text(file).map(|it| it.parse::<u8>().map_err(drop)).transpose();
        // The file, its spare and the damaged file, where `-` is a missing one.
        for (before, value, after) in [
            ("1--", Ok(Some(1)), "11-"),
            ("21-", Ok(Some(2)), "22-"),
            ("1x-", Ok(Some(1)), "11-"),
            ("x1-", Ok(Some(1)), "11x"),
            ("-1-", Ok(Some(1)), "11-"),
            ("xy-", Err(()), "xy-"),
            ("---", Ok(None), "---"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let files = ["a.json", "a.json.spare", "a.json.damaged"].map(|it| dir.path().join(it));
            for (file, byte) in files.iter().zip(before.bytes()).filter(|(_, it)| *it != b'-') {
                fs::write(file, [byte]).unwrap();
            }
            let state = || files.each_ref().map(|it| text(it).unwrap_or("-".into())).concat();
            assert_eq!((read(&files[0], parse), state().as_str()), (value, before));
            repair(&files[0], parse);
            assert_eq!(state(), after);
        }
    }
}
