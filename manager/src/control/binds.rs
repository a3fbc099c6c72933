//! Checks a spec's bind mounts against the nodes. The leader also looks its own node's paths up.

use skep_api::{Error, MountKind, Node, Result, ServiceSpec};

use super::Inner;

impl Inner {
    /// A dry run fails with the error. A write only warns, because the node or the path may come later.
    pub(super) async fn check_binds(&self, spec: &ServiceSpec) -> Result<()> {
        if !spec.task.component.mounts.iter().any(|it| matches!(it.kind, MountKind::Bind { .. })) {
            return Ok(());
        }
        let (view, spec, own) = (self.view(), spec.clone(), self.node);
        // A limited caller learns nothing about the machine's files.
        let looks = self.stack.is_none()
            && !spec.task.component.labels.contains_key(skep_api::standalone::CREATED_BINDS);
        let locate = move |node: &Node, source: &str| {
            let is_local = looks && node.id == own && !source.contains("{{");
            match is_local.then(|| std::fs::canonicalize(source)) {
                Some(Ok(real)) => Some(real.to_string_lossy().into_owned()),
                Some(Err(error)) if error.kind() == std::io::ErrorKind::NotFound => None,
                _ => Some(source.to_owned()),
            }
        };
        let check = move || skep_manager_core::check_binds(&view, &spec, &locate);
        tokio::task::spawn_blocking(check).await.map_err(|it| Error::internal(it.to_string()))?
    }
}
