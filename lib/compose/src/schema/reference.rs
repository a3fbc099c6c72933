//! `docs/compose-reference.md` must name every key in the tables.

#![expect(clippy::disallowed_methods, reason = "the page is a file; the crate itself reads none")]

use std::collections::BTreeSet;

use super::{Object, Other, ROOT, SPEC_ROOT, Schema};

/// The keys below a schema, with their paths.
fn keys(schema: &Schema, path: &str, out: &mut BTreeSet<String>) {
    match schema {
        Schema::Scalar(..) => {}
        Schema::List { item, .. } => keys(item, path, out),
        Schema::OneOf(alternatives) => alternatives.iter().for_each(|one| keys(one, path, out)),
        Schema::Object(object) => object_keys(object, path, out),
    }
}

fn object_keys(object: &Object, path: &str, out: &mut BTreeSet<String>) {
    for field in object.fields {
        let path = format!("{path}.{}", field.name);
        keys(&field.schema, &path, out);
        out.insert(path);
    }
    match object.other {
        Other::Named(schema) | Other::NamedLoosely(schema) | Other::Lowercase(schema) => {
            keys(schema, &format!("{path}.*"), out);
        }
        Other::Each(schema) => keys(schema, &format!("{path}.*"), out),
        Other::Refused | Other::Allowed | Other::AllowedSince(_) | Other::Extensions(_) => {}
    }
}

#[test]
fn the_reference_names_every_key() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/compose-reference.md");
    let page = std::fs::read_to_string(page).unwrap();
    let mut all = BTreeSet::new();
    for root in [&ROOT, &SPEC_ROOT] {
        object_keys(root, "", &mut all);
    }
    assert!(all.len() > 250, "{} keys", all.len());
    let missing: Vec<String> = all
        .iter()
        .map(|path| {
            let path = path.trim_start_matches('.');
            // Device limits have the same keys under four names.
            let path = path.replace("device_read_iops", "device_read_bps");
            let path = path.replace("device_write_bps", "device_read_bps");
            let path = path.replace("device_write_iops", "device_read_bps");
            path.strip_prefix("services.*.").unwrap_or(&path).to_owned()
        })
        .filter(|path| !page.contains(&format!("| `{path}` |")))
        .collect();
    assert_eq!(missing, [""; 0], "the page lacks these");
}
