//! Which images go by themselves: those that nothing has used for long, and the longest unused ones when
//! all of them take too much of the disk.
//!
//! When an image was used last is the time of its manifest's file: it is set whenever the store is tidied
//! while something uses the image. Images that a user loaded here have no other place to come from, and
//! stay.

use std::fs::File;
use std::time::{Duration, SystemTime};

use skep_api::{Bytes, Digest};

use super::{ImageStore, Inner, Pruned, on_files};
use crate::ImageError;
use crate::index::{Index, Key, Origin};

/// What came or was used so recently stays whatever there is: a task may be on its way to it.
const RECENT: Duration = Duration::from_secs(600);

/// How long images stay, and how many.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tidy {
    /// One that nothing used for so long goes.
    pub unused_max: Duration,
    /// What all images may take of the disk, with their compiled code; those in use don't go for it.
    pub bytes_max: Bytes,
}

/// An image as far as tidying is concerned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Lying {
    image: Digest,
    bytes: u64,
    /// For how long nothing used it; none if something does.
    unused: Option<Duration>,
}

impl Tidy {
    /// The images that go, the longest unused first.
    fn outdated(self, mut images: Vec<Lying>) -> Vec<Digest> {
        let mut total: u64 = images.iter().map(|image| image.bytes).sum();
        images.sort_by_key(|lying| (std::cmp::Reverse(lying.unused), lying.image));
        let mut outdated = Vec::new();
        for Lying { image, bytes, unused } in images {
            let Some(unused) = unused.filter(|unused| *unused >= RECENT) else { continue };
            if unused >= self.unused_max || total > self.bytes_max.0 {
                total = total.saturating_sub(bytes);
                outdated.push(image);
            }
        }
        outdated
    }
}

impl ImageStore {
    /// Takes away what nothing uses, by age and size. `is_used` knows images, `code_bytes` how much code
    /// is kept of a component.
    pub async fn tidy(
        &self,
        rule: Tidy,
        is_used: impl Fn(Digest) -> bool + Send + 'static,
        code_bytes: impl Fn(Digest) -> Bytes + Send + 'static,
    ) -> Result<Pruned, ImageError> {
        on_files(&self.inner, move |inner| {
            let index = inner.index();
            let now = SystemTime::now();
            let lying = index.images.iter().map(|(key, image)| {
                let stays = is_used(key.0) || is_loaded(&index, *key);
                let unused = if stays { inner.touch(key.0, now) } else { inner.unused(key.0, now) };
                let components = image.more_components.iter().chain([&image.component]);
                let code: u64 = components.map(|component| code_bytes(component.0).0).sum();
                let bytes = image.size + image.unpacked_size.unwrap_or(0) + code;
                Lying { image: key.0, bytes, unused }
            });
            let outdated = rule.outdated(lying.collect());
            if outdated.is_empty() {
                return Ok(Pruned::default());
            }
            let before = inner.blobs.size()?;
            // A name that a user gave it meanwhile keeps it.
            let mut pruned = inner.change(|index| {
                let mut pruned = Pruned::default();
                for image in &outdated {
                    if is_loaded(index, Key(*image)) {
                        continue;
                    }
                    pruned.untagged.extend(index.forget(*image));
                    pruned.deleted.push(*image);
                }
                Ok(pruned)
            })?;
            inner.sweep()?;
            pruned.freed = Bytes(before.0.saturating_sub(inner.blobs.size()?.0));
            Ok(pruned)
        })
        .await
    }
}

impl Inner {
    /// Notes that an image is in use.
    fn touch(&self, image: Digest, now: SystemTime) -> Option<Duration> {
        let path = self.blobs.path(&image);
        if let Err(error) = File::open(&path).and_then(|file| file.set_modified(now)) {
            tracing::debug!(%error, %image, "its last use is not noted");
        }
        None
    }

    /// For how long an image was not used. One whose file tells nothing counts as new.
    fn unused(&self, image: Digest, now: SystemTime) -> Option<Duration> {
        let used = self.blobs.path(&image).metadata().and_then(|metadata| metadata.modified());
        Some(used.ok().and_then(|used| now.duration_since(used).ok()).unwrap_or_default())
    }
}

fn is_loaded(index: &Index, image: Key) -> bool {
    index.names.values().any(|target| target.image == image && target.origin == Origin::Loaded)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn lying(image: u8, bytes: u64, unused_hours: Option<u32>) -> Lying {
        Lying { image: Digest([image; 32]), bytes, unused: unused_hours.map(|hours| HOUR * hours) }
    }

    #[test]
    fn what_is_used_stays_and_the_longest_unused_goes_first() {
        let images = || {
            vec![
                lying(1, 50, None),
                lying(2, 10, Some(1)),
                lying(3, 10, Some(30)),
                lying(4, 10, Some(5)),
                lying(5, 10, Some(0)),
            ]
        };
        for (unused_max, bytes_max, gone) in [
            (100, 1000, &[][..]),
            (24, 1000, &[3]),
            (24, 90, &[3]),
            (100, 80, &[3]),
            (100, 70, &[3, 4]),
            (100, 1, &[3, 4, 2]),
            (0, 1000, &[3, 4, 2]),
        ] {
            let rule = Tidy { unused_max: HOUR * unused_max, bytes_max: Bytes(bytes_max) };
            let got: Vec<u8> = rule.outdated(images()).iter().map(|digest| digest.0[0]).collect();
            assert_eq!(got, gone, "{rule:?}");
        }
    }
}
