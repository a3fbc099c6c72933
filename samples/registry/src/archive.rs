//! Images in a tar archive with an OCI layout: `index.json` names them, `blobs/sha256` has all of
//! their parts.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek};
use std::path::PathBuf;

use serde::Deserialize;

/// The tar block size. A file has one header block, followed by its content.
const BLOCK: usize = 512;

/// Where `skep image save` and `docker save` write an image's whole name.
const NAME: &str = "io.containerd.image.name";

/// An archive. An invalid file has no images.
pub(crate) struct Archive(pub(crate) PathBuf);

/// An image of an archive: `NAME:TAG`, and its manifest's digest.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Image {
    pub(crate) name: String,
    pub(crate) tag: String,
    pub(crate) digest: String,
}

#[derive(Deserialize)]
struct Index {
    manifests: Vec<Descriptor>,
}

#[derive(Deserialize)]
struct Descriptor {
    digest: String,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
}

impl Archive {
    /// The images that have a name.
    pub(crate) fn images(&self) -> Vec<Image> {
        let index = self.file("index.json").and_then(|json| serde_json::from_slice(&json).ok());
        let Some(Index { manifests }) = index else { return Vec::new() };
        let named = |descriptor: Descriptor| {
            let name = descriptor.annotations.get(NAME)?;
            // The name of the registry that it came from is not part of its name in this one.
            let (host, rest) = name.split_once('/').unwrap_or(("", name));
            let is_host = host.contains(['.', ':']) || host == "localhost";
            let (name, tag) = if is_host { rest } else { name }.rsplit_once(':')?;
            Some(Image { name: name.to_owned(), tag: tag.to_owned(), digest: descriptor.digest })
        };
        manifests.into_iter().filter_map(named).collect()
    }

    /// The blob with that digest, `sha256:` and 64 hexadecimal digits.
    pub(crate) fn blob(&self, digest: &str) -> Option<Vec<u8>> {
        let hex = digest.strip_prefix("sha256:")?;
        let is_hex = hex.len() == 64 && hex.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_hex.then(|| self.file(&format!("blobs/sha256/{hex}")))?
    }

    /// A file of the archive. An unreadable file counts as missing.
    fn file(&self, name: &str) -> Option<Vec<u8>> {
        File::open(&self.0).and_then(|archive| find(archive, name)).ok()?
    }
}

fn find(mut archive: impl Read + Seek, wanted: &str) -> io::Result<Option<Vec<u8>>> {
    let mut header = [0; BLOCK];
    loop {
        archive.read_exact(&mut header)?;
        // Empty blocks mark the end.
        let Some(name) = text(&header[..100]) else { return Ok(None) };
        let size = text(&header[124..136]).and_then(|octal| u64::from_str_radix(octal, 8).ok());
        let size = size.ok_or(ErrorKind::InvalidData)?;
        if name == wanted {
            let mut content = Vec::new();
            archive.take(size).read_to_end(&mut content)?;
            return Ok(Some(content));
        }
        let blocks = size.div_ceil(BLOCK as u64) * BLOCK as u64;
        archive.seek_relative(i64::try_from(blocks).map_err(|_| ErrorKind::InvalidData)?)?;
    }
}

/// A field of a header: text up to the first zero or space; none if it is empty.
fn text(field: &[u8]) -> Option<&str> {
    let end = field.iter().position(|byte| matches!(byte, 0 | b' ')).unwrap_or(field.len());
    std::str::from_utf8(&field[..end]).ok().filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    fn archive(files: &[(&str, &str)]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (name, content) in files {
            let mut header = [0; BLOCK];
            header[..name.len()].copy_from_slice(name.as_bytes());
            header[124..136].copy_from_slice(format!("{:011o}\0", content.len()).as_bytes());
            bytes.extend(header);
            bytes.extend(content.as_bytes());
            bytes.resize(bytes.len().next_multiple_of(BLOCK), 0);
        }
        bytes.resize(bytes.len() + 2 * BLOCK, 0);
        bytes
    }

    #[test]
    fn files_are_found_in_an_archive() {
        let long = "x".repeat(3 * BLOCK);
        let bytes = archive(&[("a", &long), ("empty", ""), ("b", "honey")]);
        let found = |name| find(Cursor::new(&bytes), name).expect("a good archive");
        assert_eq!(found("a"), Some(long.into_bytes()));
        assert_eq!((found("empty"), found("b")), (Some(Vec::new()), Some(b"honey".to_vec())));
        assert_eq!(found("c"), None);
        assert!(find(Cursor::new(b"no archive"), "a").is_err());
    }

    #[test]
    fn images_have_the_name_that_they_were_saved_by() {
        let index = r#"{"manifests": [
            {"digest": "sha256:1", "annotations": {"io.containerd.image.name": "web:1.0"}},
            {"digest": "sha256:2", "annotations": {"io.containerd.image.name": "ghcr.io/a/b:2"}},
            {"digest": "sha256:3"}]}"#;
        let path = std::env::temp_dir().join(format!("registry-{}.tar", std::process::id()));
        std::fs::write(&path, archive(&[("index.json", index)])).expect("a temporary file");
        let images = Archive(path.clone()).images();
        std::fs::remove_file(path).expect("it is gone");
        let shown = images.iter().map(|i| format!("{} {} {}", i.name, i.tag, i.digest));
        assert_eq!(shown.collect::<Vec<_>>(), ["web 1.0 sha256:1", "a/b 2 sha256:2"]);
    }
}
