//! The loaded images that every tenant may run.

use std::collections::BTreeSet;

use skep_api::{CollectMap, Error, Image, Result, Tenant, excerpt};

use crate::state::{Change, SharedImages, View, refused};
use crate::write::tenant_data::{pinned_digest, tagged};

/// The image of each tenant's task is compared with all of them.
const SHARED_IMAGES_MAX: usize = 200;

impl View {
    /// The digests of the shared images' interpreters, which have both entry points of WASI 0.3.
    pub(crate) fn shared_interpreters(&self) -> Vec<String> {
        let is_interpreter = |image: &&Image| {
            let has = |entry: &str| image.info.exports.iter().any(|name| name.starts_with(entry));
            has("wasi:http/handler@0.3.") && has("wasi:cli/run@0.3.")
        };
        let digests = self.shared_images().filter(is_interpreter).map(|it| it.info.component);
        BTreeSet::from_iter(digests).iter().map(ToString::to_string).collect()
    }

    /// The shared image that `reference` means: by digest if it has one, else by name.
    pub fn shared_image(&self, reference: &str) -> Option<&Image> {
        let (name, digest) = (tagged(reference), pinned_digest(reference));
        let matches =
            |image: &&Image| digest.map_or(image.name == name, |d| image.info.digest == d);
        self.shared_images().filter(matches).max_by_key(|image| image.name == name)
    }

    /// The loaded image that `reference` means to a tenant: its own, or else a shared one.
    pub fn image_for<'a>(&'a self, tenant: &'a Tenant, reference: &str) -> Option<&'a Image> {
        self.image_of(tenant, reference).or_else(|| self.shared_image(reference))
    }

    /// The loaded image named `reference`, if an administrator may share it.
    pub fn shareable_image(&self, reference: &str) -> Result<&Image> {
        let is_meant =
            |image: &&Image| pinned_digest(reference).is_none_or(|d| image.info.digest == d);
        let image = self.image_named(&tagged(reference)).filter(is_meant).ok_or_else(|| {
            Error::not_found(format!("the swarm has no loaded image `{}`", excerpt(reference)))
                .hint(
                    "build or load it; for a registry's image, run `skep image pull IMAGE`, \
                     `skep image tag IMAGE NAME` and `skep image share NAME`",
                )
        })?;
        match self.tenant_of_stack(&image.meta.stack) {
            Some(owner) => {
                Err(refused(format!("image {} belongs to tenant {}", image.name, owner.name))
                    .hint("load it under a name that no tenant has, such as `shared/app`"))
            }
            None => Ok(image),
        }
    }
}

/// Admits that `images` are shared, or no longer are. Services keep the images that they have.
pub fn admit_share_image(view: &View, images: &[&Image], shared: bool) -> Result<Option<Change>> {
    let entry = |image: &Image| (image.name.clone(), image.id);
    let before = view.shared_images().map(entry).collect_map();
    let mut all = before.clone();
    match shared {
        true => all.extend(images.iter().copied().map(entry)),
        false => all.retain(|name, _| images.iter().all(|image| image.name != *name)),
    }
    if all.len() > SHARED_IMAGES_MAX {
        return Err(refused(format!("a swarm has at most {SHARED_IMAGES_MAX} shared images"))
            .hint("withdraw some with `skep image unshare`"));
    }
    Ok((all != before).then(|| view.put_record(SharedImages::KEY, "", &SharedImages(all))))
}
