//! Makes sure that the swarm has the shell, before anything needs it.
//!
//! | the leader's version of the shell is | result |
//! |---|---|
//! | a loaded image | that image |
//! | among the installed interpreters | the leader loads it, whoever the caller is |
//! | neither | [`missing`], which makes an administrator's `skep` build and load it |

use std::collections::BTreeSet;
use std::path::PathBuf;

use skep_api::shell::{FILE, IMAGE, missing};
use skep_api::{Error, ErrorDetail, Id, Note, Result, Service, ServiceSpec};
use skep_manager_core::{
    Change, admit_put_image, has_entry_script, health_script_warning, rotation_warnings,
    runs_in_shell,
};

use super::Inner;
use crate::images::hold_by_most;

impl Inner {
    /// Installs the shell for the services of a write whose tasks will be new. A health check can use
    /// that of another version, unless the caller has offered to supply this one's.
    pub(super) async fn require_shell(&self, changes: &[Change]) -> Result<()> {
        let Some(is_required) = self.shell_need(changes) else { return Ok(()) };
        let is_offered = self.offers_shell && self.stack.is_none();
        let has_shell = self.group.reader().view().has_shell();
        match Box::pin(self.install_shell()).await {
            Err(error) if is_required || is_offered || !has_shell => Err(error),
            Err(error) => {
                tracing::info!("a health check lacks this version's shell: {}", error.message);
                Ok(())
            }
            Ok(()) => Ok(()),
        }
    }

    /// Whether a write fails without the shell; `None` if none of its new tasks uses the shell.
    fn shell_need(&self, changes: &[Change]) -> Option<bool> {
        let view = self.group.reader().view();
        let users = changes.iter().filter_map(Change::written_service).filter(|service| {
            view.service(service.id).is_none_or(|stored| stored.spec.task != service.spec.task)
                && runs_in_shell(service)
        });
        users.map(|service| has_entry_script(&service.spec.task.component)).max()
    }

    /// The warnings of a successful deploy of `specs` about a missing shell, for its dry run.
    pub(super) fn predict_shell(
        &self,
        changes: &[Change],
        specs: &[ServiceSpec],
    ) -> BTreeSet<Note> {
        let (view, need) = (self.group.reader().view(), self.shell_need(changes));
        let is_offered = self.offers_shell && self.stack.is_none();
        let gets_shell = |is_required| is_required || is_offered || installed_shell().is_some();
        let has_shell = view.has_shell() || need.is_some_and(gets_shell);
        let services = specs.iter().filter_map(|spec| {
            let mut written = changes.iter().filter_map(Change::written_service);
            written.find(|it| it.spec.name == spec.name).or_else(|| view.service_named(&spec.name))
        });
        services.filter_map(|it| health_script_warning(has_shell, it)).collect()
    }

    /// The warnings about a service that has just been written.
    pub(super) fn written_warnings(&self, id: Id<Service>) -> Vec<Note> {
        if self.is_dry_run() {
            return Vec::new();
        }
        let view = self.group.reader().view();
        let unchecked = view.service(id).and_then(|it| health_script_warning(view.has_shell(), it));
        let mut warnings = rotation_warnings(&self.view(), id);
        warnings.extend(unchecked);
        warnings
    }

    /// The service for a call whose client does or does not offer to supply the shell.
    pub(super) fn offering_shell(&self, offers_shell: bool) -> Self {
        Self { offers_shell, ..self.clone() }
    }

    /// Fails unless the swarm has the shell, or gets it from the installation.
    pub(super) async fn install_shell(&self) -> Result<()> {
        if self.group.reader().view().shells().any(|image| image.name == IMAGE) {
            return Ok(());
        }
        let path = installed_shell().ok_or_else(|| match self.stack {
            Some(_) => missing(),
            None => missing().with_detail(ErrorDetail::WantedShell(IMAGE.to_owned())),
        })?;
        let file = tokio::fs::File::open(&path).await.map_err(|error| {
            Error::internal(format!("cannot read the installed shell: {error}"))
        })?;
        let info = self.store.load(IMAGE, file).await?;
        let own = self.group.member.addr();
        hold_by_most(&self.group, &self.store, info.digest, IMAGE, &own).await?;
        let view = self.group.reader().view();
        let changes = admit_put_image(&view, IMAGE, info, &mut self.ids.lock())?;
        match self.propose_admitted(changes, None).await? {
            // Unless another call has been faster.
            Some(refusal) if self.group.reader().view().image_named(IMAGE).is_none() => {
                Err(refusal)
            }
            _ => Ok(()),
        }
    }
}

fn installed_shell() -> Option<PathBuf> {
    skep_images::installed_interpreter(&std::env::current_exe().ok()?, FILE)
}
