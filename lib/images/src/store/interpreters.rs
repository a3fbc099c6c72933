//! Tells which interpreter an image has, so that an operator can find the apps to build again, and
//! receives one ahead of its image.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use skep_api::{Digest, ImageInfo};
use tokio::io::AsyncRead;
use wasmparser::BinaryReader;

use super::{ImageStore, Inner, on_files};
use crate::index::Key;
use crate::layout::COMPONENT_MAX;

/// The custom section with which an interpreter begins.
const SECTION: &str = "skep-interpreter";
/// The interpreters of 0.4.0 have no section that describes them, but these texts in their memory.
const INTERPRETER_MARKS: [(&[u8], &str); 2] = [
    (b"3.14.0 (main, ", "Python 3.14.0"),
    (b"/rquickjs-core-0.14.0/", "JavaScript (rquickjs 0.14.0)"),
];
/// Any image can claim a description, which every list of images repeats.
const DESCRIPTION_BYTES_MAX: usize = 48;
const CHUNK_BYTES: u64 = 1 << 20;

/// The `file` among the interpreters that a release has installed with `binary`.
pub fn installed_interpreter(binary: &Path, file: &str) -> Option<PathBuf> {
    // With uv's symbolic links, the binary runs from the unpacked wheel.
    let parent = binary.parent()?;
    let shared = ["share", "data/share"].into_iter().map(|name| parent.with_file_name(name));
    shared.map(|it| it.join("skep-interpreters").join(file)).find(|path| path.is_file())
}

impl ImageStore {
    /// Writes an interpreter to a file that is removed when the result is dropped, or at the next start.
    pub async fn receive_interpreter(
        &self,
        digest: Digest,
        source: Box<dyn AsyncRead + Unpin + Send>,
    ) -> skep_api::Result<impl AsRef<Path> + Send + Sync + use<>> {
        let file =
            self.inner.blobs.receive(source, "interpreter", "component", COMPONENT_MAX).await?;
        if file.digest != digest {
            let message = format!("the interpreter has the digest {}, not {digest}", file.digest);
            return Err(skep_api::Error::invalid(message));
        }
        Ok(file)
    }

    /// The descriptions of the interpreters of those of `images` that are here, by component.
    pub async fn interpreters(&self, images: &[ImageInfo]) -> BTreeMap<String, String> {
        let index = self.inner.index();
        let images = images.iter().filter_map(|image| index.images.get(&Key(image.digest)));
        let components: BTreeSet<Digest> =
            images.filter(|image| image.base.is_some()).map(|image| image.component.0).collect();
        on_files(&self.inner, move |inner| {
            let all =
                components.into_iter().map(|it| (it.to_string(), inner.description(it))).collect();
            let present: BTreeSet<_> = index.images.values().map(|it| it.component.0).collect();
            inner.descriptions.lock().retain(|component, _| present.contains(component));
            all
        })
        .await
    }
}

impl Inner {
    fn description(&self, component: Digest) -> String {
        // Held while the file is read, so that concurrent lists read it once.
        let mut known = self.descriptions.lock();
        if let Some(text) = known.get(&component) {
            return text.clone();
        }
        let Ok(text) = File::open(self.blobs.path(&component)).and_then(describe) else {
            return "unknown".to_owned();
        };
        known.entry(component).or_insert(text).clone()
    }
}

fn describe(mut component: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    component.by_ref().take(CHUNK_BYTES).read_to_end(&mut bytes)?;
    if let Some(text) = section(&bytes) {
        return Ok(text.to_owned());
    }
    loop {
        for (mark, text) in INTERPRETER_MARKS {
            if bytes.windows(mark.len()).any(|window| window[0] == mark[0] && window == mark) {
                return Ok(text.to_owned());
            }
        }
        // A mark can span two chunks.
        bytes.drain(..bytes.len().saturating_sub(DESCRIPTION_BYTES_MAX));
        if component.by_ref().take(CHUNK_BYTES).read_to_end(&mut bytes)? == 0 {
            return Ok("unknown".to_owned());
        }
    }
}

fn section(start: &[u8]) -> Option<&str> {
    // After the preamble, zero begins a custom section.
    let mut reader = BinaryReader::new(start.get(8..)?.strip_prefix(&[0])?, 0);
    let mut content = reader.read_reader().ok()?;
    content.read_string().ok().filter(|name| *name == SECTION)?;
    let text = content.read_bytes(content.bytes_remaining()).ok()?;
    let is_plain = text.iter().all(|byte| byte.is_ascii_graphic() || *byte == b' ');
    str::from_utf8(text).ok().filter(|text| is_plain && text.len() <= DESCRIPTION_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interpreter_is_known_by_its_section_or_by_a_released_text() {
        let claiming = |text: &str| {
            let size = (1 + SECTION.len() + text.len()) as u8;
            [b"\0asm\x0d\0\x01\0\0", &[size, 16][..], SECTION.as_bytes(), text.as_bytes()].concat()
        };
        let across_chunks =
            [&vec![0; CHUNK_BYTES as usize - 5][..], INTERPRETER_MARKS[0].0].concat();
        for (component, expected) in [
            (claiming("Python 3.15.1"), "Python 3.15.1"),
            (claiming("Python\x1b[2J"), "unknown"),
            (claiming(&"a".repeat(49)), "unknown"),
            (across_chunks, "Python 3.14.0"),
            (Vec::new(), "unknown"),
        ] {
            assert_eq!(describe(&component[..]).unwrap(), expected);
        }
    }
}
