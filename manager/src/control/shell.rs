//! Makes sure that the swarm has the shell, before anything needs it.
//!
//! | the leader's version of the shell is | result |
//! |---|---|
//! | a loaded image | that image |
//! | among the installed interpreters | the leader loads it, whoever the caller is |
//! | neither | [`missing`], which makes an administrator's `skep` build and load it |

use skep_api::shell::{FILE, IMAGE, WantedShell, missing};
use skep_api::{CodedError, Error, Result};
use skep_manager_core::{Change, admit_put_image};
use skep_wire::{coded_status, to_status};

use super::Inner;
use crate::images::hold_by_most;

impl Inner {
    /// Fails unless the swarm has the shell, or gets it from the installation.
    pub(super) async fn shell(&self) -> std::result::Result<(), CodedError> {
        Box::pin(self.install_shell()).await.map_err(|error| self.coded(error))
    }

    /// The same for the services of a write whose tasks will be new.
    pub(super) async fn require_shell(&self, changes: &[Change]) -> Result<()> {
        let view = self.group.reader().view();
        let is_needed = changes.iter().filter_map(Change::written_service).any(|service| {
            view.service(service.id).is_none_or(|stored| stored.spec.task != service.spec.task)
                && skep_manager_core::runs_in_shell(service)
        });
        if is_needed { Box::pin(self.install_shell()).await } else { Ok(()) }
    }

    /// The status of a write that has failed.
    pub(super) fn status_of(&self, error: Error) -> tonic::Status {
        if error == missing().error { coded_status(&self.coded(error)) } else { to_status(&error) }
    }

    fn coded(&self, error: Error) -> CodedError {
        match missing() {
            missing if missing.error != error => error.into(),
            missing if self.stack.is_some() => missing,
            missing => missing.with(&WantedShell::default()),
        }
    }

    async fn install_shell(&self) -> Result<()> {
        if self.group.reader().view().shells().any(|image| image.name == IMAGE) {
            return Ok(());
        }
        let binary = std::env::current_exe().ok();
        let path = binary.and_then(|binary| skep_images::installed_interpreter(&binary, FILE));
        let path = path.ok_or_else(|| missing().error)?;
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
