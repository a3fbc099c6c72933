//! Changes to Skep's own settings of the swarm.

use std::collections::BTreeMap;

use skep_api::{Result, SwarmSettings};

use crate::state::{Change, View};

/// Admits new `values` for some settings. The others keep theirs.
pub fn admit_update_settings(
    view: &View,
    values: &BTreeMap<String, String>,
) -> Result<Option<Change>> {
    let mut settings = view.settings();
    values.iter().try_for_each(|(name, value)| settings.set(name, value))?;
    crate::write::certificates::check_settings(&settings.acme)?;
    crate::write::web_ui::check_settings(view, &settings)?;
    crate::write::tenancy::names::check_settings(view, &settings)?;
    Ok((settings != view.settings()).then(|| view.put_record(SwarmSettings::KEY, "", &settings)))
}
