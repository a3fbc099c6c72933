//! Opens a service's image to compare its files with the service's mounts, secrets and configs,
//! its variables with the environment, and its MQTT topics with those of the previous image.

use std::collections::BTreeMap;

use skep_api::{
    ConfigSpec, Error, FileExposure, IdGen, Note, Result, SecretSpec, Service, ServiceSpec,
    Warnings,
};
use skep_images::Silent;
use skep_manager_core::{
    Change, ServiceWrite, View, admit_update_service, admit_with_secret_variables,
    check_exposure_with_templates, import_warnings, introduced, may_expose_files, route_warnings,
    secret_templates, subscriber_updates, take_secret_variables,
};

use super::Inner;
use super::image::Found;
use crate::images::credentials;
use crate::warnings;

impl Inner {
    /// Adds the warnings that can be dangers to `found`, for a pinned spec that replaces `before`.
    pub(super) async fn find_dangers(
        &self,
        spec: &ServiceSpec,
        before: Option<&Service>,
        found: &mut Found,
    ) -> Result<()> {
        let new = self.inspect(spec, before, &found.configs).await?;
        let old = match before.filter(|_| !new.dangers.is_empty()) {
            Some(stored) => self.inspect(&stored.spec, None, &[]).await.unwrap_or_default(),
            None => Warnings::default(),
        };
        let Warnings { notes, dangers } = introduced(new, &old.dangers, before);
        found.warnings.extend(notes);
        found.dangers.extend(dangers);
        Ok(())
    }

    /// The warnings about the routes, imports and files of `spec`. Imports matter only in a new image.
    async fn inspect(
        &self,
        spec: &ServiceSpec,
        before: Option<&Service>,
        deployed: &[ConfigSpec],
    ) -> Result<Warnings> {
        let mut found = route_warnings(&self.group.reader().view(), spec);
        if skep_api::ExternalServer::is_bound(spec) {
            return Ok(found);
        }
        let image = &spec.task.component.image;
        let is_new = before.is_none_or(|it| it.spec.task.component.image != *image);
        let missing = if is_new { self.images.missing_imports(image) } else { Vec::new() };
        let files = Box::pin(self.check_exposure(spec, deployed)).await?;
        let app = Box::pin(self.store.app(image)).await;
        for Warnings { notes, dangers } in [import_warnings(spec, &missing, app.as_ref()), files] {
            found.notes.extend(notes);
            found.dangers.extend(dangers);
        }
        Ok(found)
    }

    /// Returns the warnings for a spec whose image is pinned, and refuses an invalid `expose_files`.
    /// An image that cannot be opened is not checked; workers check the option again.
    pub(super) async fn check_exposure(
        &self,
        spec: &ServiceSpec,
        deployed: &[ConfigSpec],
    ) -> Result<Warnings> {
        if !may_expose_files(spec) {
            return Ok(Warnings::default());
        }
        let name = &spec.task.component.image;
        if let Err(error) = self.pull_if_it_has_files(spec).await {
            tracing::info!(image = %name, %error, "cannot pull the image to inspect its files");
        }
        let image = match self.store.runnable(name).await {
            Ok(image) => image,
            Err(error) => {
                tracing::debug!(image = %name, %error, "cannot inspect the image's files");
                return Ok(Warnings::default());
            }
        };
        let templates = secret_templates(&self.view(), spec, deployed);
        let mut spec = spec.clone();
        let is_site = image.app.as_ref().is_some_and(|app| app.site.is_some());
        let unused = if is_site { take_site_files(&mut spec) } else { None };
        let checked = tokio::task::spawn_blocking(move || {
            let enclosing = |part: usize, path: &str| {
                // An app's data usually lies beside its sources, which an interpreter does not serve.
                let is_served = |found: &String| !image.defaults.has_sources_in(found);
                image.parts.get(part)?.directory_enclosing(path).filter(is_served)
            };
            check_exposure_with_templates(&spec, image.app.as_ref(), &enclosing, templates)
        });
        let mut found = checked.await.map_err(|error| Error::internal(error.to_string()))??;
        found.notes.extend(unused);
        Ok(found)
    }

    /// Moves the secret variables of a pinned Spin app from `spec` to `found`. An edit that would
    /// replace no task, such as scaling, leaves those that an earlier release has stored.
    pub(super) async fn find_secret_variables(
        &self,
        spec: &mut ServiceSpec,
        before: Option<&ServiceSpec>,
        found: &mut Found,
    ) -> Result<()> {
        let component = &spec.task.component;
        let is_unchanged = !found.is_deploy && before.is_some_and(|it| it.task == spec.task);
        if is_unchanged || (component.env.is_empty() && component.configs.is_empty()) {
            return Ok(());
        }
        // Otherwise a secret would be stored as a variable.
        self.pull_if_it_has_files(spec).await.map_err(|error| Error {
            message: format!(
                "service {}: cannot read the variables of its image: {}",
                spec.name, error.message
            ),
            ..error
        })?;
        let Some(app) = self.store.app(&component.image).await else { return Ok(()) };
        let templates = secret_templates(&self.view(), spec, &found.configs);
        found.secrets.extend(take_secret_variables(spec, &app, &templates)?);
        Ok(())
    }

    /// The apps that tell which MQTT queues `changes` to `view` leave behind.
    pub(super) async fn open_subscribers(
        &self,
        view: &View,
        changes: &[Change],
    ) -> BTreeMap<String, skep_api::App> {
        let mut apps = BTreeMap::new();
        for spec in subscriber_updates(view, changes).concat() {
            let image = &spec.task.component.image;
            // The warning says if the image stays unknown.
            let _ = Box::pin(self.pull_if_it_has_files(spec)).await;
            let is_without_mqtt = self.images.triggers(image).is_some_and(|it| !it.mqtt);
            let app = Box::pin(self.store.app(image)).await;
            let app = app.or_else(|| is_without_mqtt.then(skep_api::App::default));
            apps.extend(app.map(|app| (image.clone(), app)));
        }
        apps
    }

    /// Resolving an image can leave its layers at the registry. Workers are about to request them
    /// from a manager in any case.
    async fn pull_if_it_has_files(&self, spec: &ServiceSpec) -> Result<()> {
        let component = &spec.task.component;
        let name = &component.image;
        // A tenant's image was pulled whole when it was pinned, under the tenant's own rules.
        let view = self.group.reader().view();
        let is_tenant = self.stack.as_ref().is_some_and(|own| view.tenant_of_stack(own).is_some());
        let may_have_files = self.store.requirements(name).is_some_and(|it| it.may_have_files);
        if is_tenant || !may_have_files || self.store.workload(name).is_some() {
            return Ok(());
        }
        let auth = credentials(component.registry_auth.as_ref())?;
        self.store.pull(name, &auth, &Silent).await?;
        Ok(())
    }
}

/// Admits a write to a service at a version, with the secrets that were taken from its variables.
pub(super) fn admit_write(
    view: &View,
    (service, version): (&Service, u64),
    write: ServiceWrite,
    secrets: &[SecretSpec],
    ids: &mut IdGen,
) -> Result<Vec<Change>> {
    let ServiceWrite::Spec(spec) = write else {
        return admit_update_service(view, service.id, version, write);
    };
    let update = |view: &View, spec, _: &mut IdGen| {
        admit_update_service(view, service.id, version, ServiceWrite::Spec(Box::new(spec)))
    };
    admit_with_secret_variables(view, (&service.meta.stack, *spec), secrets, ids, &update)
}

/// Removes a static site's secrets and configs from the checks for Spin apps, and returns their warning.
fn take_site_files(spec: &mut ServiceSpec) -> Option<Note> {
    let exposes = spec.has_option(FileExposure::LABEL);
    let component = &mut spec.task.component;
    let has_files = !component.secrets.is_empty() || !component.configs.is_empty();
    (has_files && !exposes).then(|| {
        (component.secrets, component.configs) = (Vec::new(), Vec::new());
        warnings::site_with_files(&spec.name)
    })
}
