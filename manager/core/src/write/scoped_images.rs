//! Image names that a stack-scoped credential chose, and that the leader could not pin.
//!
//! A node completes such a name with its own default registry, and could find another stack's private
//! image under it in its cache. [`ScopedImage`] has the node ask that registry instead. A node
//! without one uses a loaded image only if the name is the stack's own.

use skep_api::Reference;

use crate::state::{Change, Key, Object, ScopedImage, View};

/// Whether a name has neither a host nor a digest.
pub(crate) fn is_incomplete(image: &str) -> bool {
    Reference::parse(image).is_some_and(|name| name.host.is_none() && name.digest.is_none())
}

/// Adds and removes the records of `changes`. `scope` is the stack that the caller is limited to.
pub(crate) fn note_scoped_images(view: &View, scope: Option<&str>, changes: &mut Vec<Change>) {
    let record = |change: &Change| match change {
        Change::Create(Object::Service(service)) | Change::Update(Object::Service(service)) => {
            let (key, image) = (service.id.to_string(), &service.spec.task.component.image);
            let is_new = view.service(service.id).is_none_or(|old| {
                let mut known = [&old.spec].into_iter().chain(&old.previous);
                known.all(|spec| spec.task.component.image != *image)
            });
            let is_marked = view.get::<ScopedImage>(&key).is_some();
            (scope.is_some() && is_new && is_incomplete(image) && !is_marked)
                .then(|| view.put_record(&key, "", &ScopedImage {}))
        }
        Change::Remove(Key::Service(id)) => view.remove_record::<ScopedImage>(&id.to_string()),
        _ => None,
    };
    // At the front, so that no task starts without its record if the changes span several entries.
    for record in Vec::from_iter(changes.iter().filter_map(record)) {
        if !changes.contains(&record) {
            changes.insert(0, record);
        }
    }
}

#[cfg(test)]
mod tests {
    use skep_api::Record;

    use super::*;
    use crate::admit_create_service;
    use crate::tests::{cluster, service_spec};

    #[test]
    fn only_a_scoped_callers_incomplete_name_is_recorded_until_its_service_is_removed() {
        for (scope, image, expected) in [
            (Some("shop"), "image=web:1", 1),
            (Some("shop"), "image=r.example/web:1", 0),
            (None, "image=web:1", 0),
        ] {
            let mut swarm = cluster("node n1");
            let (view, spec) = (swarm.view(), service_spec("shop_web", &[image]));
            let mut created = admit_create_service(&view, spec, &mut swarm.ids).unwrap();
            note_scoped_images(&view, scope, &mut created.changes);
            swarm.apply(created.changes);
            assert_eq!(swarm.view().all::<ScopedImage>().count(), expected, "{scope:?} {image}");
            let mut removal = vec![Change::Remove(Key::Service(created.id))];
            note_scoped_images(&swarm.view(), None, &mut removal);
            assert_eq!(removal.len(), 1 + expected);
        }
    }

    #[test]
    fn the_stored_form_is_stable() {
        let stored = serde_json::json!({ ScopedImage::KIND: ScopedImage {} }).to_string();
        assert_eq!(
            stored,
            include_str!("../../../../tests/golden/level-7.scoped-image.json").trim()
        );
    }
}
