//! Changes to Skep's own settings of the swarm.

use std::collections::BTreeMap;

use skep_api::levels::{REVISIONS_LEVEL, VOLUME_RECORDS_LEVEL};
use skep_api::{Error, ErrorKind, Result, SwarmSettings};

use crate::state::{Change, View};

/// Admits new `values` for some settings. The others keep theirs.
pub fn admit_update_settings(
    view: &View,
    values: &BTreeMap<String, String>,
) -> Result<Option<Change>> {
    let mut settings = view.settings();
    values.iter().try_for_each(|(name, value)| settings.set(name, value))?;
    if settings.revision_history_limit.is_some() && view.level() < REVISIONS_LEVEL {
        let message = "revision-history-limit needs feature level 8";
        return Err(
            Error::new(ErrorKind::FailedPrecondition, message).hint("upgrade every manager")
        );
    }
    if settings.requires_volumes.is_some() {
        crate::query::capabilities::check_level(view, "volume-affinity", VOLUME_RECORDS_LEVEL)?;
    }
    crate::write::certificates::check_settings(view, &settings.acme)?;
    crate::write::web_ui::check_settings(view, &settings)?;
    crate::write::tenancy::names::check_settings(view, &settings)?;
    Ok((settings != view.settings()).then(|| view.put_record(SwarmSettings::KEY, "", &settings)))
}
