//! A service's labels, with the options that they state.

use std::collections::{BTreeMap, btree_map};
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};

use super::ServiceOptions;
use crate::{RouteSpec, ServiceSpec};

/// The labels as the user wrote them, which alone are stored, sent and compared.
///
/// Their options are decoded at the first use. Mutable access to the map discards them, so the two
/// cannot disagree.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ServiceLabels {
    text: BTreeMap<String, String>,
    #[serde(skip)]
    options: OnceLock<Arc<ServiceOptions>>,
}

impl ServiceSpec {
    /// The options that its labels state.
    pub fn options(&self) -> &Arc<ServiceOptions> {
        self.labels.options.get_or_init(|| Arc::new(ServiceOptions::decode(&self.labels)))
    }

    /// Whether it has the option `label`, even with an empty or invalid value that decodes to nothing.
    pub fn has_option(&self, label: &str) -> bool {
        self.labels.contains_key(label)
    }

    /// Whether both specs have the same text for their routes, or both have none.
    pub fn has_same_routes_text(&self, other: &Self) -> bool {
        self.labels.get(RouteSpec::LABEL) == other.labels.get(RouteSpec::LABEL)
    }

    /// Edits the text of its routes with [`RouteSpec::label_with_maintenance`].
    pub fn set_maintenance(&mut self, models: &[RouteSpec]) {
        let label = self.labels.get(RouteSpec::LABEL);
        if let Some(label) = label.and_then(|it| RouteSpec::label_with_maintenance(it, models)) {
            self.labels.insert(RouteSpec::LABEL.to_owned(), label);
        }
    }
}

impl Deref for ServiceLabels {
    type Target = BTreeMap<String, String>;

    fn deref(&self) -> &Self::Target {
        &self.text
    }
}

impl DerefMut for ServiceLabels {
    fn deref_mut(&mut self) -> &mut Self::Target {
        self.options.take();
        &mut self.text
    }
}

impl From<BTreeMap<String, String>> for ServiceLabels {
    fn from(text: BTreeMap<String, String>) -> Self {
        Self { text, options: OnceLock::new() }
    }
}

impl<const N: usize> From<[(String, String); N]> for ServiceLabels {
    fn from(labels: [(String, String); N]) -> Self {
        BTreeMap::from(labels).into()
    }
}

impl<'a> IntoIterator for &'a ServiceLabels {
    type Item = (&'a String, &'a String);
    type IntoIter = btree_map::Iter<'a, String, String>;

    fn into_iter(self) -> Self::IntoIter {
        self.text.iter()
    }
}

impl PartialEq for ServiceLabels {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for ServiceLabels {}

impl fmt::Debug for ServiceLabels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_decoded_once_follow_each_edit_and_are_not_stored() {
        let labels = [("skep.workers".to_owned(), "2".to_owned())].into();
        let mut spec = ServiceSpec { labels, ..ServiceSpec::default() };
        assert_eq!(spec.options().workers, Some(2));
        let copy = spec.clone();
        assert!(Arc::ptr_eq(copy.options(), spec.options()));
        assert_eq!(serde_json::to_string(&spec.labels).unwrap(), r#"{"skep.workers":"2"}"#);

        spec.labels.insert("skep.workers".to_owned(), "3".to_owned());
        assert_eq!([copy.options().workers, spec.options().workers], [Some(2), Some(3)]);
        spec.labels.clear();
        assert_eq!(spec.options().workers, None);
    }
}
