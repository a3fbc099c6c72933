//! Images that users load into the swarm.

use skep_api::{Digest, Error, ErrorKind, Id, IdGen, Image, ImageInfo, Meta, Result};

use crate::query::needs::{Removal, Resource};
use crate::state::{Change, Key, Object, PushedImage, View, not_found};
use crate::write::tenant_data::namespace;

/// How many names of loaded images a swarm keeps: every manager holds all of them.
const IMAGES_MAX: usize = 10_000;

/// Admits an image under a tagged name. An existing name then refers to the new image; services
/// keep their current one.
pub fn admit_put_image(
    view: &View,
    name: &str,
    info: ImageInfo,
    ids: &mut IdGen,
) -> Result<Vec<Change>> {
    let info = ImageInfo { tags: Vec::new(), ..info };
    let stack = namespace(name).filter(|stack| view.tenant_of_stack(stack).is_some());
    let owned = |meta| Meta { stack: stack.unwrap_or_default().to_owned(), ..meta };
    let object = match view.image_named(name) {
        Some(stored) if stored.info.digest == info.digest => return Ok(Vec::new()),
        Some(stored) => {
            let meta = owned(stored.meta.clone());
            return Ok(vec![Change::Update(Object::Image(Image { info, meta, ..stored.clone() }))]);
        }
        None => Image { id: ids.next(), meta: owned(Meta::default()), name: name.to_owned(), info },
    };
    if view.images().count() >= IMAGES_MAX {
        let message = format!("the swarm has reached its limit of {IMAGES_MAX} images");
        return Err(Error::new(ErrorKind::FailedPrecondition, message)
            .hint("remove some with `skep image rm`"));
    }
    Ok(vec![Change::Create(Object::Image(object))])
}

impl View {
    /// The loaded images whose names mean their registries' images.
    pub fn pushed_images(&self) -> impl Iterator<Item = &Image> {
        self.all::<PushedImage>().filter_map(|(name, pushed)| {
            self.image_named(name).filter(|it| it.info.digest.to_string() == pushed.digest)
        })
    }

    /// The changes which record that `name` was `pushed` with that digest, or else was loaded.
    pub fn note_push(&self, name: &str, pushed: Option<Digest>) -> Vec<Change> {
        let mut changes = self.remove_records::<PushedImage>(|key, _| match key == name {
            true => pushed.is_none(),
            false => self.image_named(key).is_none(),
        });
        let record = pushed.map(|digest| PushedImage { digest: digest.to_string() });
        changes.extend(record.map(|record| self.put_record(name, "", &record)));
        changes
    }
}

/// Admits removing a name of an image, unless a live version of a service needs it.
pub fn admit_remove_image(view: &View, id: Id<Image>) -> Result<Vec<Change>> {
    let image = view.images().find(|image| image.id == id);
    let image = image.ok_or_else(|| not_found("image", &id.to_string()))?;
    // Other tenants may have the same content, which must neither keep it nor show in the error.
    let counts =
        |of: &Meta| image.meta.stack.is_empty() || view.is_in_scope(&image.meta.stack, &of.stack);
    let mut names = view.images().filter(|other| counts(&other.meta));
    let others = names.any(|other| other.id != id && other.info.digest == image.info.digest);
    let (name, digest) = (&image.name, (!others).then_some(image.info.digest));
    let needs = view.needs(Resource::Image { name, tags: std::slice::from_ref(name), digest });
    let owner = Some(image.meta.stack.as_str()).filter(|stack| !stack.is_empty());
    needs.within(owner).check(Removal::Named)?;
    Ok(vec![Change::Remove(Key::Image(id))])
}

#[cfg(test)]
mod tests {
    use skep_api::{Bytes, Digest, WorkloadKind};

    use super::*;
    use crate::tests::{Cluster, cluster};

    fn info(digest: u8) -> ImageInfo {
        ImageInfo {
            tags: vec!["mine:1".to_owned()],
            digest: Digest([digest; 32]),
            component: Digest([digest + 1; 32]),
            size: Bytes(1),
            kind: WorkloadKind::Http,
            imports: Vec::new(),
            exports: Vec::new(),
            created_secs: 0,
        }
    }

    fn put(cluster: &mut Cluster, name: &str, digest: u8) -> usize {
        let view = cluster.view();
        let changes = admit_put_image(&view, name, info(digest), &mut cluster.ids).expect("fits");
        let made = changes.len();
        cluster.apply(changes);
        made
    }

    #[test]
    fn a_name_means_the_registrys_image_from_its_push_until_its_next_load() {
        let mut swarm = cluster("node n1");
        for (digest, is_pushed) in [(1, false), (1, true), (1, false), (3, true), (5, false)] {
            let (view, info) = (swarm.view(), info(digest));
            let noted = view.note_push("r.example/a:1", is_pushed.then_some(info.digest));
            let listed = admit_put_image(&view, "r.example/a:1", info, &mut swarm.ids).unwrap();
            swarm.apply([listed, noted].concat());
            assert_eq!(swarm.view().pushed_images().count(), usize::from(is_pushed), "{digest}");
        }
    }

    #[test]
    fn a_name_stands_for_what_was_loaded_last() {
        let mut swarm = cluster("");
        assert_eq!(put(&mut swarm, "web:1", 1), 1);
        assert_eq!(put(&mut swarm, "web:1", 1), 0, "nothing is new");
        assert_eq!(put(&mut swarm, "web:1", 2), 1);
        let view = swarm.view();
        let image = view.image_named("web:1").expect("there");
        assert_eq!((image.info.digest, view.images().count()), (Digest([2; 32]), 1));
        assert!(image.info.tags.is_empty());
    }

    #[test]
    fn an_image_that_a_service_runs_stays_while_it_has_no_other_name() {
        let mut swarm = cluster("");
        put(&mut swarm, "web:1", 1);
        let digest = Digest([1; 32]);
        swarm.run(&format!("svc web image=web:1@{digest}"));
        let id = |swarm: &Cluster, name| swarm.view().image_named(name).expect(name).id;
        let refused = admit_remove_image(&swarm.view(), id(&swarm, "web:1")).expect_err("used");
        assert_eq!(refused.message, "conflict: image web:1 is used by service web");
        put(&mut swarm, "web:latest", 1);
        let changes = admit_remove_image(&swarm.view(), id(&swarm, "web:1")).expect("another name");
        swarm.apply(changes);
        assert!(swarm.view().image_named("web:1").is_none());
    }
}
