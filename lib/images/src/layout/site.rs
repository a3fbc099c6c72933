//! The manifest and the config of a static site.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use skep_api::StaticSite;

use super::spin::SpinApp;
use super::{Blob, DIRECTORY_TYPE, SITE_CONFIG_TYPE, invalid, standard};
use crate::NotRunnable;
use crate::artifact::{to_json, write_manifest};
use crate::files::PackedSite;
use crate::name::excerpt;

/// The feature of a site with `_headers` or `_redirects`.
const SITE_RULES: &str = "site-rules";

#[derive(Serialize, Deserialize)]
struct Config {
    #[serde(flatten)]
    site: StaticSite,
    /// The features without which it must not be served.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    needs: BTreeSet<String>,
}

/// The manifest and the config. A site that protects something gets a form that Skep 0.4.0 refuses.
pub(crate) fn write(site: StaticSite, packed: &PackedSite, layer: Blob) -> (Vec<u8>, Vec<u8>) {
    let needs = BTreeSet::from_iter(packed.has_rules.then(|| SITE_RULES.to_owned()));
    let config = to_json(&Config { site, needs });
    let manifest =
        write_manifest(SITE_CONFIG_TYPE, &config, &[(DIRECTORY_TYPE, layer, "site.tar")]);
    match packed.protects {
        true => standard::convert(&manifest, &config).expect("both are objects, of Skep's types"),
        false => (manifest, config),
    }
}

/// Parses the config. A site runs as an app without components.
pub(crate) fn read(bytes: &[u8]) -> Result<SpinApp, NotRunnable> {
    let Config { site, needs } =
        serde_json::from_slice(bytes).map_err(|error| invalid("config", &error))?;
    if let Some(name) = needs.iter().find(|name| *name != SITE_RULES) {
        let reason = format!("it needs `{}`, which a later version of Skep has", excerpt(name));
        return Err(NotRunnable::Config(reason));
    }
    let mut spin = SpinApp::default();
    spin.app.site = Some(site);
    Ok(spin)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_that_needs_a_later_feature_is_refused_by_name() {
        assert!(read(br#"{"fallback": null, "later": 1}"#).unwrap().needs.is_empty());
        let error = read(br#"{"needs": ["site-rules", "forms"]}"#).unwrap_err();
        assert!(error.to_string().contains("it needs `forms`"), "{error}");
    }
}
