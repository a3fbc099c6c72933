//! Reads what a composed component is made of.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};

use skep_api::{ComposedPart, Digest};
use wasmparser::BinaryReader;

use super::{ImageStore, no_such_image};
use crate::ImageError;
use crate::blobs::{blocking, hash_reader};
use crate::index::Key;

/// How many sections the outer component may have. One with a hundred libraries has thousands.
const SECTIONS_MAX: usize = 200_000;
/// The size of the list of parts. An entry has at most 1 KiB.
const LIST_BYTES_MAX: u64 = 64 << 10;

const CUSTOM: u8 = 0;
const COMPONENT: u8 = 4;
/// The sections that only connect components: core types, instances, aliases, types, imports, exports.
const WIRING: [u8; 6] = [3, 5, 6, 7, 10, 11];

/// The parts of a component.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Composition {
    /// What it says about itself; empty if Skep did not compose it.
    pub parts: Vec<ComposedPart>,
    /// The digests of the components in it, unless it has any other code or files.
    pub content: Option<Vec<Digest>>,
}

impl Composition {
    /// Blocks.
    pub fn read(mut wasm: impl Read + Seek) -> io::Result<Self> {
        let mut at = 8;
        if !next(&mut wasm, at)?.ends_with(&[1, 0]) {
            return Ok(Self::default());
        }
        let mut found = Self { parts: Vec::new(), content: Some(Vec::new()) };
        for _ in 0..SECTIONS_MAX {
            wasm.seek(SeekFrom::Start(at))?;
            let header = next(&mut wasm, 6)?;
            let mut header = BinaryReader::new(&header, 0);
            let Ok(id) = header.read_u8() else { return Ok(found) };
            let size = u64::from(header.read_var_u32().map_err(io::Error::other)?);
            at = wasm.seek(SeekFrom::Start(at + header.current_position() as u64))? + size;
            match (id, &mut found.content) {
                (CUSTOM, _) => {
                    let section = next(&mut wasm, size.min(LIST_BYTES_MAX))?;
                    let mut reader = BinaryReader::new(&section, 0);
                    if reader.read_string().is_ok_and(|name| name == ComposedPart::SECTION) {
                        found.parts =
                            serde_json::from_slice(&section[reader.current_position()..])?;
                    }
                }
                (COMPONENT, Some(all)) => all.push(hash_reader((&mut wasm).take(size))?),
                _ if WIRING.contains(&id) => {}
                _ => found.content = None,
            }
        }
        Err(io::Error::other(format!("it has more than {SECTIONS_MAX} sections")))
    }
}

impl ImageStore {
    /// The composition of an image that is here.
    pub async fn composition(&self, name: &str) -> Result<Composition, ImageError> {
        let index = self.inner.index();
        let image = index.images.get(&Key(self.inner.find(&index, name)?));
        let image = image.ok_or_else(|| no_such_image(name))?;
        let path = self.inner.blobs.path(&image.component.0);
        let failed = ImageError::io("read", path.clone());
        let mut found =
            blocking(move || Composition::read(File::open(path)?)).await.map_err(failed)?;
        found.content.take_if(|_| !image.layers.is_empty());
        Ok(found)
    }
}

/// Up to `size` bytes.
fn next(wasm: &mut impl Read, size: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    wasm.take(size).read_to_end(&mut bytes).map(|_| bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_content_is_known_only_without_code_beside_the_components() {
        let inner = Digest::of(&wat::parse_str("(component (core module))").expect("valid"));
        for (text, content) in [
            ("(component (component (core module)) (instance (instantiate 0)))", Some(vec![inner])),
            ("(component (component (core module)) (core module))", None),
            ("(component (core module) (component (core module)))", None),
            ("(module)", None),
        ] {
            let wasm = io::Cursor::new(wat::parse_str(text).expect("valid"));
            assert_eq!(Composition::read(wasm).expect("readable").content, content, "{text}");
        }
    }
}
