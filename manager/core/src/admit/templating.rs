//! The template driver of a config or secret.

use std::collections::BTreeMap;

use skep_api::{Error, ErrorKind, Result, TEMPLATE_DRIVER_LABEL};

use crate::store::{RECORDS_LEVEL, View};

type Labels = BTreeMap<String, String>;

/// Refuses an unknown driver, and any driver while a node would deliver the template unrendered.
pub(super) fn check_new(view: &View, labels: &Labels) -> Result<()> {
    let Some(driver) = labels.get(TEMPLATE_DRIVER_LABEL) else { return Ok(()) };
    if driver != "golang" {
        return Err(Error::invalid(format!("template driver must be `golang`, got `{driver}`")));
    }
    // Level 0 is a node that has not described itself yet.
    let old = view.nodes().find(|node| (1..RECORDS_LEVEL).contains(&node.description.level));
    let Some(old) = old else { return Ok(()) };
    let message = format!("node {} cannot render templates", old.description.hostname);
    Err(Error::new(ErrorKind::FailedPrecondition, message).hint("upgrade or remove that node"))
}

/// Refuses a change of driver: it would change the content that running tasks were given.
pub(super) fn check_unchanged(old: &Labels, new: &Labels) -> Result<()> {
    if old.get(TEMPLATE_DRIVER_LABEL) == new.get(TEMPLATE_DRIVER_LABEL) {
        return Ok(());
    }
    Err(Error::invalid("only updates to Labels are allowed")
        .hint("the template driver cannot change; create an object with another name"))
}
