//! Fetches and compiles the shell that the node's assignments name, when a task first needs it.

use std::sync::Arc;
use std::time::Duration;

use skep_api::Error;
use skep_images::RunnableImage;
use skep_runtime::{Component, ConfinedPart, TenantRuntime};
use tokio::sync::{Mutex, watch};

use super::engine::Sandboxes;

/// How long the assignments may follow a request for which the leader has just loaded the shell.
const ASSIGNMENT_WAIT_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Shell {
    /// Its pinned image.
    pub(super) image: watch::Sender<Option<String>>,
    /// The code of that image, which stays loaded so that the next command starts at once.
    loaded: Mutex<Option<(String, Component)>>,
}

impl Sandboxes {
    /// The shell's code.
    pub(super) async fn own_shell(&self) -> Result<Component, Error> {
        let (name, image) = self.shell_image().await?;
        let (part, mut loaded) = (&image.parts[0], self.shell.loaded.lock().await);
        let is_best =
            |code: &Component| !code.is_baseline() || !self.runtime.has_code(&part.digest);
        if let Some((_, code)) = loaded.as_ref().filter(|it| it.0 == name && is_best(&it.1)) {
            return Ok(code.clone());
        }
        let code = async {
            Ok(self.runtime.prepare_elsewhere(part.digest, self.compilers(&name)?).await?)
        };
        #[cfg(feature = "compiler")]
        let code = {
            let own = async { Ok(self.runtime.prepare_baseline(part.digest, &part.path).await?) };
            self.own_or_fetched(part.digest, own, code)
        };
        let code: Result<Component, Error> = Box::pin(code).await;
        Ok(loaded.insert((name, code?)).1.clone())
    }

    /// The same for a tenant's process. Compiling it counts for no tenant.
    pub(super) async fn confined_shell(
        &self,
        tenant: &TenantRuntime,
    ) -> Result<ConfinedPart, Error> {
        let (name, image) = self.shell_image().await?;
        let part = &image.parts[0];
        let code = async { tenant.prepare_elsewhere(part.digest, self.compilers(&name)?).await };
        #[cfg(feature = "compiler")]
        let code = self.own_or_fetched(
            part.digest,
            tenant.prepare_baseline(part.digest, &part.path),
            code,
        );
        Box::pin(code).await
    }

    async fn shell_image(&self) -> Result<(String, Arc<RunnableImage>), Error> {
        let mut assigned = self.shell.image.subscribe();
        drop(tokio::time::timeout(ASSIGNMENT_WAIT_MAX, assigned.wait_for(Option::is_some)).await);
        let name = assigned.borrow().clone().ok_or_else(skep_api::shell::missing)?;
        if self.images.component(&name).is_none() {
            Box::pin(self.fetcher.download_shell(&name)).await?;
        }
        let image = self.images.runnable(&name).await?;
        Ok((name, image))
    }
}
