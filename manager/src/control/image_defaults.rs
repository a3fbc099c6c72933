//! Reads the `HEALTHCHECK` and `VOLUME` of a service's image into its new version.

use skep_api::{Note, Service, ServiceSpec, excerpt};
use skep_manager_core::ImageDefaults;

use super::Inner;
use crate::warnings;

/// How many volumes of an image are considered. Real images have a few, and each gets its own check.
const VOLUMES_MAX: usize = 32;

/// Why a service is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Write {
    Deploy,
    /// The client sends the stored image back, for example to scale.
    Edit,
}

/// What becomes of the image's files beneath a volume.
enum Content {
    Empty,
    Copied,
    Hidden,
}

impl Inner {
    /// Gives a pinned `spec` its image's defaults, and returns the warnings.
    pub(super) async fn renew_image_defaults(
        &self,
        spec: &mut ServiceSpec,
        write: Write,
        before: Option<&Service>,
    ) -> Vec<Note> {
        if let Some(old) = before.map(|service| &service.spec)
            && old.task.component.image == spec.task.component.image
            && ((write == Write::Edit && !ImageDefaults::are_renewed_by_edit(old, spec))
                || self.store.workload(&spec.task.component.image).is_none())
        {
            let stored = old.task.component.labels.get(ImageDefaults::LABEL).cloned();
            let labels = &mut spec.task.component.labels;
            labels.remove(ImageDefaults::LABEL);
            labels.extend(stored.map(|json| (ImageDefaults::LABEL.to_owned(), json)));
            return Vec::new();
        }
        self.store_image_defaults(spec).await
    }

    /// Stores in `spec` the defaults of an image that this manager holds, and returns the warnings.
    /// Resolving downloads every image whose layout can have any.
    pub(super) async fn store_image_defaults(&self, spec: &mut ServiceSpec) -> Vec<Note> {
        spec.task.component.labels.remove(ImageDefaults::LABEL);
        let image = spec.task.component.image.clone();
        let found = self.store.defaults(&image).await.zip(self.store.workload(&image));
        let Some((config, workload)) = found else { return Vec::new() };
        let (mut defaults, mut reasons) = (ImageDefaults::default(), Vec::new());
        defaults.has_entry_script = config.has_entry_script();
        match config.healthcheck(workload.kind) {
            Ok(check) => defaults.healthcheck = check,
            Err(reason) => reasons.push(format!("HEALTHCHECK is invalid: {reason}")),
        }
        if config.volumes().len() > VOLUMES_MAX {
            reasons.push(format!("VOLUME paths after the first {VOLUMES_MAX} do not apply"));
        }
        for path in config.volumes().iter().take(VOLUMES_MAX) {
            let mut targets = spec.task.component.mounts.iter().map(|mount| &mount.target);
            if targets.any(|target| target.trim_end_matches('/') == path.trim_end_matches('/')) {
                continue;
            }
            match self.content_at(&image, path.clone()).await {
                Ok(Content::Empty) => defaults.volumes.push(path.clone()),
                Ok(Content::Copied) => {
                    defaults.volumes.push(path.clone());
                    defaults.fills_volumes = true;
                }
                found => {
                    let hidden = "it would hide the image's files; mount a volume there to keep \
                                  what the task writes";
                    let reason = found.err().unwrap_or_else(|| hidden.to_owned());
                    reasons.push(format!("VOLUME {} does not apply: {reason}", excerpt(path)));
                }
            }
        }
        reasons.extend(defaults.store(spec));
        let warning = |reason| warnings::unapplied_default(&spec.name, reason);
        reasons.into_iter().map(warning).collect()
    }

    async fn content_at(&self, image: &str, path: String) -> Result<Content, String> {
        let image = self.store.runnable(image).await.map_err(|error| error.to_string())?;
        let look = move || match image.parts.iter().any(|part| part.has_files_at(&path)) {
            false => Content::Empty,
            true if matches!(image.volume_content(&path), Ok(Some(_))) => Content::Copied,
            true => Content::Hidden,
        };
        tokio::task::spawn_blocking(look).await.map_err(|error| error.to_string())
    }
}
