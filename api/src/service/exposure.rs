//! The service option `expose_files`, which names the components of a Spin app that may open
//! secrets, configs and mounts.

use serde::{Deserialize, Serialize};

use crate::{App, Error, Result, excerpt};

/// One entry of the option: `COMPONENT` or `COMPONENT:PATH`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileExposure {
    /// The component's ID in the app's manifest.
    pub component: String,
    /// The absolute path of one secret, config or mount. Without a path, the component sees all
    /// that it would see if it had no files of its own.
    pub path: Option<String>,
}

impl FileExposure {
    /// The service label of the option.
    pub const LABEL: &'static str = "skep.expose_files";
    /// The mount that a service need not declare.
    pub const SCRATCH_DIR: &'static str = "/tmp";

    /// Parses the label's value, whose entries are separated by commas.
    pub fn parse_list(text: &str) -> Result<Vec<Self>> {
        text.split(',').map(str::trim).filter(|entry| !entry.is_empty()).map(Self::parse).collect()
    }

    /// Refuses an entry that names no component of `app`, or a path outside `paths`, the targets of
    /// the service's secrets, configs and mounts.
    pub fn check(&self, app: &App, paths: &[&str]) -> Result<()> {
        let label = Self::LABEL;
        if app.components.iter().all(|component| component.id != self.component) {
            let ids = app.components.iter().map(|component| excerpt(&component.id));
            let ids: Vec<_> = ids.map(|id| format!("`{}`", id.escape_debug())).collect();
            let component = excerpt(&self.component);
            let rule = format!("`{component}` is not a component of the app");
            return Err(
                Error::invalid_option(label, rule).hint(format!("use one of {}", ids.join(", ")))
            );
        }
        match self
            .path
            .as_deref()
            .filter(|path| !paths.contains(path) && *path != Self::SCRATCH_DIR)
        {
            None => Ok(()),
            Some(path) => Err(Error::invalid_option(
                label,
                format!(
                    "`{}` is not the target of one of the service's secrets, configs or mounts",
                    excerpt(path)
                ),
            )
            .hint("use the path that the task sees, such as `/run/secrets/key`")),
        }
    }

    fn parse(entry: &str) -> Result<Self> {
        let (component, path) = match entry.split_once(':') {
            Some((component, path)) => (component, Some(path)),
            None => (entry, None),
        };
        let is_id = !component.is_empty()
            && component.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
        if !is_id || path.is_some_and(|path| !path.starts_with('/')) {
            return Err(Error::invalid_option(
                Self::LABEL,
                format!(
                    "`{}` must be a component's ID, optionally followed by a colon and an \
                 absolute path, such as `site:/config.json`",
                    excerpt(entry)
                ),
            ));
        }
        Ok(Self { component: component.to_owned(), path: path.map(str::to_owned) })
    }
}
