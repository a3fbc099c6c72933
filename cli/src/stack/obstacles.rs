//! Asks the daemon about a deploy, to find the obstacles that `skep_build::stack` describes.

use skep_api::{Error, STACK_IMAGE_LABEL};
use skep_build::stack::containers;
use skep_build::stack::obstacles::{self, Deploy, Obstacle, Trial};
use skep_build::stack::single_node;
use skep_compose::{Compat, Project, Service};
use skep_wire::pb;
use tonic::Code;

use super::files::{self, Found};
use super::{as_error, builds, list_services};
use crate::client::Client;
use crate::error::{CliError, CliResult};

/// How often the conversion and the dry run are repeated. A longer list helps no reader.
const ROUNDS_MAX: usize = 50;

/// A deploy that is about to happen.
#[derive(Clone, Copy)]
pub(super) struct Survey<'a> {
    pub(super) client: &'a Client,
    pub(super) stack: &'a str,
    pub(super) builds: bool,
    pub(super) resolves_images: bool,
    pub(super) prunes: bool,
    /// Whether it waits for its tasks. Otherwise a script can load their images afterwards.
    pub(super) waits: bool,
    /// For `skep up`, which adapts each service to its single node.
    pub(super) is_local: bool,
}

impl Survey<'_> {
    /// Fails with all obstacles if one is certain.
    pub(super) async fn check(self, found: &mut Found) -> CliResult<()> {
        Box::pin(builds::keep_builds(self.client, found, self.stack, self.builds)).await?;
        builds::adapt(found, self.stack);
        builds::refusal(found).map_or(Ok(()), Err)?;
        let all = Box::pin(self.obstacles(found, Depth::AsNeeded)).await;
        if all.iter().any(|it| it.is_certain) {
            return Err(self.answer(&all));
        }
        Ok(())
    }

    /// The managers' `refusal` of the deploy, with any further obstacles.
    pub(super) async fn complete(self, found: &mut Found, refusal: &tonic::Status) -> CliError {
        let error = found.refusal(self.stack, refusal);
        if self.builds || refusal.code() == Code::Unavailable {
            return error;
        }
        let all = Box::pin(self.obstacles(found, Depth::Full)).await;
        let has_it = all.iter().any(|it| it.error.message == error.message);
        if has_it { self.answer(&all) } else { error }
    }

    pub(super) async fn obstacles(self, found: &mut Found, depth: Depth) -> Vec<Obstacle> {
        // That dialect gives Docker's own errors.
        if found.compat == Compat::Swarm || found.is_generated {
            return Vec::new();
        }
        let plans = if self.builds {
            builds::failed_plans(found, self.stack)
        } else {
            found.unaccepted.clone()
        };
        let mut all = containers::of_plans(&found.stack(), plans);
        let is_thorough = self.builds || depth == Depth::Full;
        if self.resolves_images {
            all.extend(self.of_images(found, is_thorough).await);
        }
        let Self { builds, is_local, .. } = self;
        let is_for_override = is_local && depth == Depth::Full;
        let mut trial =
            Trial::new(found.stack(), all, Deploy { builds, is_local, is_for_override });
        for _ in 0..ROUNDS_MAX {
            let is_refused = trial.obstacles.iter().any(|it| it.is_certain);
            // Otherwise the deploy itself is the dry run.
            let asks = !trial.lacks_files && (is_thorough || is_refused);
            let first = self.first_error(found, &trial.project, asks).await;
            if first.is_none_or(|(path, error)| !trial.record(&path, error)) {
                break;
            }
        }
        trial.obstacles
    }

    pub(super) fn answer(self, all: &[Obstacle]) -> CliError {
        obstacles::answer(self.stack, all, self.builds).into()
    }

    /// The services whose ready-made image is no component, or is missing.
    async fn of_images(self, found: &Found, asks_for_all: bool) -> Vec<Obstacle> {
        let mut all = Vec::new();
        for (name, service) in containers::ready_made(&found.loaded.project, asks_for_all) {
            let image = &service.image;
            let request = pb::PullImageRequest { image: image.clone(), registry_auth: None };
            let Err(status) = self.client.node().resolve_image(request).await else { continue };
            let (why, is_certain) = match status.code() {
                Code::InvalidArgument => (skep_wire::from_status(&status).message, self.builds),
                Code::NotFound | Code::Unavailable if containers::is_container(image) => (
                    format!("{image} is a Linux container, and Skep runs only components"),
                    Box::pin(self.needs_image(name, service)).await,
                ),
                Code::NotFound => (format!("the swarm has no component named {image}"), false),
                Code::Unavailable => (format!("the registry of {image} is unreachable"), false),
                _ => continue,
            };
            all.push(containers::of_image(&found.stack(), name, &why, is_certain));
        }
        all
    }

    /// Whether the deploy would wait in vain without the image. A component can have a container's name.
    async fn needs_image(self, name: &str, service: &Service) -> bool {
        if !self.waits || service.deploy.replicas == Some(0) {
            return false;
        }
        // A digest shows that the name has led to a component before.
        let deployed = list_services(self.client, self.stack).await.unwrap_or_default();
        !deployed.iter().map(|it| &it.spec).any(|spec| {
            spec.name == format!("{}_{name}", self.stack)
                && spec.labels.get(STACK_IMAGE_LABEL) == Some(&service.image)
                && spec.task.component.image.contains('@')
        })
    }

    /// The error and its path in the file. The deploy reports a refusal that names no object, which
    /// may be due to an image that is not built yet.
    async fn first_error(
        self,
        found: &Found,
        project: &Project,
        asks_managers: bool,
    ) -> Option<(Vec<String>, Error)> {
        let mut spec = match found.draft(self.stack, project, self.builds) {
            Ok(spec) => spec.filter(|_| asks_managers)?,
            Err(error) => return Some((error.path().to_vec(), error.into())),
        };
        if self.is_local {
            spec.services.iter_mut().for_each(|service| drop(single_node::adapt(service)));
        }
        let mut request = files::as_request(self.stack, spec);
        (request.dry_run, request.prune) = (true, self.prunes);
        "never".clone_into(&mut request.resolve_image);
        let status = self.client.control().deploy_stack(request).await.err()?;
        let path =
            skep_compose::refusal_path(&skep_wire::from_status(&status), self.stack, project)?;
        Some((path, as_error(found.refusal(self.stack, &status))))
    }
}

/// Whether registries and managers are asked even if the deploy would do so at once.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    AsNeeded,
    Full,
}
