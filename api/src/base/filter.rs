//! List filters that the manager, the node and their clients evaluate alike.

use std::collections::BTreeMap;

/// Whether labels pass every `label` filter, each of which is `KEY` or `KEY=VALUE`.
pub fn has_labels(labels: &BTreeMap<String, String>, filters: &[String]) -> bool {
    filters.iter().all(|filter| match filter.split_once('=') {
        Some((key, value)) => labels.get(key).is_some_and(|found| found == value),
        None => labels.contains_key(filter),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_filter_must_match_a_key_or_a_whole_value() {
        let labels = BTreeMap::from([("a".to_owned(), "b=c".to_owned())]);
        let passes = |filters: &str| {
            has_labels(&labels, &Vec::from_iter(filters.split_whitespace().map(str::to_owned)))
        };
        assert!(passes("") && passes("a") && passes("a=b=c a"));
        assert!(!passes("a=") && !passes("a=b") && !passes("a b"));
    }
}
