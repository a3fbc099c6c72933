//! The images that tenants and stacks own, and the deletion of a removed tenant's data.
//!
//! A loaded image belongs to the stack in its `meta`, which is set when its name is written.
//!
//! Removing a tenant leaves a tombstone, which has each node delete the tenant's images and
//! volumes.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_api::{
    ComponentSpec, Digest, Error, ErrorKind, Id, IdGen, Image, ImageInfo, Node, NodeState, Quota,
    Reference, Result, STACK_IMAGE_LABEL, Service, ServiceSpec, Tenant, Time, Tombstone,
    Tombstones, excerpt,
};

use crate::state::{Change, Object, View};
use crate::write::admit::admit_put_image;
use crate::write::stores::StoreName;

/// The size of the tombstones, which share one Raft entry: enough for some 5,000 tenants.
const TOMBSTONES_BYTES_MAX: usize = 512 << 10;
/// After this time, a node that is Ready has acted on a tombstone.
const DELIVERY_TIME_MAX: Duration = Duration::from_secs(3600);
/// The image names of a stack without a tenant, which must leave room for those of others.
const STACK_IMAGES_MAX: usize = 1000;
/// A node takes this many hexadecimal digits for the start of a digest.
const ID_DIGITS_MIN: usize = 4;

impl View {
    /// The owner of the images that a credential for `stack` loads. A stack without a tenant is
    /// described as one, with the swarm's quota for stacks, although only its images are treated so.
    pub fn image_owner(&self, stack: &str) -> Tenant {
        self.tenant_of_stack(stack).cloned().unwrap_or_else(|| {
            // No tenant's ID has a slash.
            let mut owner = Tenant::new(format!("stack/{stack}"), stack);
            owner.quotas.set(Quota::Disk, Some(self.swarm_settings().stack_image_bytes()));
            owner
        })
    }

    /// The loaded images of a tenant.
    pub fn images_of<'a>(&'a self, tenant: &'a Tenant) -> impl Iterator<Item = &'a Image> {
        self.images().filter(|image| tenant.stacks.contains(&image.meta.stack))
    }

    /// The tenant's loaded image that `reference` means: by digest if it has one, else by name.
    pub fn image_of<'a>(&'a self, tenant: &'a Tenant, reference: &str) -> Option<&'a Image> {
        let (name, digest) = (tagged(reference), pinned_digest(reference));
        let matches =
            |image: &&Image| digest.map_or(image.name == name, |d| image.info.digest == d);
        self.images_of(tenant).filter(matches).max_by_key(|image| image.name == name)
    }

    /// The images that are listed or saved, or that services or restores need: those of one tenant,
    /// or all.
    pub fn images_needed(&self, tenant: Option<&Tenant>) -> BTreeSet<Digest> {
        let counts = |stack: &str| tenant.is_none_or(|tenant| tenant.stacks.contains(stack));
        let listed = self.images().filter(|image| counts(&image.meta.stack));
        let run = self.images_of_stacks().filter(|it| counts(it.0));
        let run = run.filter_map(|it| pinned_digest(it.1));
        let saved = self.saved_images().filter(|it| counts(it.1)).map(|it| it.0);
        // A tenant's other revisions give way to its new images, so they cannot fill its quota.
        let revisions = self.revision_images();
        let revisions = revisions.filter(|it| counts(it.1) && self.tenant_of_stack(it.1).is_none());
        let listed = listed.map(|image| image.info.digest);
        listed.chain(run).chain(saved).chain(revisions.map(|it| it.0)).collect()
    }

    /// The images that a stack's services run or have run.
    pub fn images_run_by(&self, stack: &str) -> BTreeSet<Digest> {
        let services = self.services().filter(|service| service.meta.stack == stack);
        services.flat_map(|of| [image_history(of), live_digests(self, of)].concat()).collect()
    }

    /// The component of a node's tasks that is of this image.
    pub fn component_on(&self, node: Id<Node>, image: Digest) -> Option<&ComponentSpec> {
        self.users_on(node, image).next().map(|(_, component)| component)
    }

    /// A service that runs or has run this image, and the component of that version.
    pub fn any_use_of(&self, image: Digest) -> Option<(&Service, &ComponentSpec)> {
        self.services().find_map(|service| {
            let mut components = spec_history(service).map(|spec| &spec.task.component);
            Some((service, components.find(|it| pinned_digest(&it.image) == Some(image))?))
        })
    }

    /// Whether a node runs the image for anyone except `owner`. `None` stands for the administrators.
    pub fn has_other_user(&self, node: Id<Node>, image: Digest, owner: Option<&Tenant>) -> bool {
        let owner = owner.map(|tenant| &tenant.name);
        self.users_on(node, image)
            .any(|(stack, _)| self.tenant_of_stack(stack).map(|tenant| &tenant.name) != owner)
    }

    /// The stack and the component of each task or offered update of a node that has this image.
    fn users_on(
        &self,
        node: Id<Node>,
        image: Digest,
    ) -> impl Iterator<Item = (&str, &ComponentSpec)> {
        let pinned = format!("@{image}");
        let tasks = self.tasks_on(node).filter_map(move |task| {
            Some((task.meta.stack.as_str(), &self.spec_of(task)?.task.component))
        });
        let offered =
            self.offered_to(node).map(|(it, component)| (it.meta.stack.as_str(), component));
        tasks.chain(offered).filter(move |(_, component)| component.image.ends_with(&pinned))
    }

    /// Whether `image` must be pinned, or served by a registry, for a credential of `stack`, because a
    /// node could find another owner's image under that name in its cache. `qualified` is the name
    /// with the default registry. [`crate::admit_owner`] decides about loaded images.
    pub fn needs_image_proof(&self, stack: &str, image: &str, qualified: &str) -> bool {
        let runs = |service: &Service| {
            service.meta.stack == stack && service.spec.task.component.image == image
        };
        let is_known = match pinned_digest(image).filter(|_| image.contains('@')) {
            Some(digest) => {
                self.images().any(|loaded| loaded.info.digest == digest)
                    || self.images_run_by(stack).contains(&digest)
            }
            None => {
                let hex = image.strip_prefix("sha256:").unwrap_or(image);
                let is_id =
                    hex.len() >= ID_DIGITS_MIN && hex.bytes().all(|byte| byte.is_ascii_hexdigit());
                // A name without a registry waits for an image to be loaded.
                self.pinned_if_loaded(image).is_none() && !is_id && repository(qualified).is_some()
            }
        };
        !is_known && !self.services().any(runs)
    }

    /// `image` with its digest, if it has none and is the name of a loaded image.
    pub fn pinned_if_loaded(&self, image: &str) -> Option<String> {
        let loaded = self.image_named(&tagged(image)).filter(|_| !image.contains('@'))?;
        Some(format!("{}@{}", loaded.name, loaded.info.digest))
    }

    /// The stack that owns an image which `tenant` loads as `name`. Besides `STACK/...`, it may use
    /// the names that builds produce, such as `STACK-web`, unless another owner has them.
    pub fn image_stack<'a>(&self, tenant: &'a Tenant, name: &str) -> Result<&'a str> {
        let begins = |stack: &str| {
            name.strip_prefix(stack)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '_', '-', ':']))
        };
        let own =
            tenant.stacks.iter().filter(|stack| begins(stack)).max_by_key(|stack| stack.len());
        let is_tenant = self.tenant(&tenant.name).is_some_and(|it| it.id == tenant.id);
        let reserved = &self.swarm_settings().reserved_names;
        let is_free = |own: &&String| {
            let mut others = self.stacks().chain(reserved.iter().map(String::as_str));
            !others.any(|other| other.len() > own.len() && begins(other))
                && name.split_once('/').is_none_or(|(first, _)| first == *own)
                && Reference::parse(name).is_none_or(|parsed| parsed.host.is_none())
                && repository(name) != Some(skep_api::shell::REPOSITORY)
                && match is_tenant {
                    true => !self.is_repository_taken(tenant, name),
                    false => self.may_load_into(own, name),
                }
        };
        own.filter(is_free).map(String::as_str).ok_or_else(|| {
            let (name, tenant) = (excerpt(name), &tenant.name);
            let kind = if is_tenant { "tenant" } else { "stack" };
            let message =
                format!("Permission denied: {kind} {tenant} does not own the name `{name}`");
            Error::new(ErrorKind::PermissionDenied, message)
                .hint(format!("name the image like `{tenant}/app:1`"))
        })
    }

    /// Whether a stack without a tenant may write the repository of `name`. It takes over the
    /// administrators' images there if they are evidently its own, and no other stack uses them.
    pub(crate) fn may_load_into(&self, stack: &str, name: &str) -> bool {
        let is_same =
            |other: &str| repository(other).is_some_and(|of| Some(of) == repository(name));
        let loaded = Vec::from_iter(self.images().filter(|image| is_same(&image.name)));
        let is_foreign = |image: &&Image| !["", stack].contains(&image.meta.stack.as_str());
        if loaded.iter().any(is_foreign) || self.shared_images().any(|it| is_same(&it.name)) {
            return false;
        }
        // An administrator who deploys these elsewhere trusts the stack.
        if loaded.iter().any(|image| image.meta.stack == stack) {
            return true;
        }
        let is_used = self.services().filter(|it| it.meta.stack != stack).any(|it| {
            let stated = it.spec.labels.get(STACK_IMAGE_LABEL);
            // A deploy that names a digest, as `--images-from` does, does not read the tag.
            !stated.is_some_and(|stated| stated.contains('@'))
                && (is_same(&it.spec.task.component.image)
                    || stated.is_some_and(|stated| is_same(stated)))
        });
        let run = self.images_run_by(stack);
        !is_used
            && (loaded.is_empty()
                || namespace(name) == Some(stack)
                || loaded.iter().any(|image| run.contains(&image.info.digest)))
    }

    /// Whether another owner has loaded a tag of the repository of `name`, or runs one that is not
    /// the tenant's. A new tag would be the image of that owner's next update.
    fn is_repository_taken(&self, tenant: &Tenant, name: &str) -> bool {
        let is_same =
            |other: &str| repository(other).is_some_and(|of| Some(of) == repository(name));
        let mut loaded = self.images().filter(|image| is_same(&image.name)).peekable();
        if loaded.peek().is_some() {
            return loaded.any(|image| !tenant.stacks.contains(&image.meta.stack));
        }
        self.services().any(|service| {
            self.tenant_of_stack(&service.meta.stack).is_none()
                && is_same(&service.spec.task.component.image)
        })
    }
}

/// A reference without its tag and digest, if it names no registry.
fn repository(image: &str) -> Option<&str> {
    Reference::parse(image).filter(|parsed| parsed.host.is_none()).map(|parsed| parsed.path)
}

/// Admits an image that a [`View::image_owner`] has loaded.
pub fn admit_tenant_image(
    view: &View,
    tenant: &Tenant,
    (name, info): (&str, ImageInfo),
    ids: &mut IdGen,
) -> Result<Vec<Change>> {
    let stack = view.image_stack(tenant, name)?;
    let mut changes = admit_put_image(view, name, info, ids)?;
    if matches!(changes.as_slice(), [Change::Create(_)])
        && view.tenant_of_stack(stack).is_none()
        && view.images_of(tenant).count() >= STACK_IMAGES_MAX
    {
        let message =
            format!("cannot load {name}: stack {stack} has {STACK_IMAGES_MAX} image names");
        return Err(Error::new(ErrorKind::FailedPrecondition, message)
            .hint("remove old ones with `skep image rm`"));
    }
    // An administrator has loaded the same content.
    if let Some(same) = view.image_named(name).filter(|it| it.meta.stack != stack)
        && changes.is_empty()
        && same.meta.stack.is_empty()
    {
        changes.push(Change::Update(Object::Image(same.clone())));
    }
    if let [Change::Create(image) | Change::Update(image)] = changes.as_mut_slice() {
        stack.clone_into(&mut image.meta_mut().stack);
    }
    Ok(changes)
}

/// The digest in a pinned reference, or a bare digest.
pub fn pinned_digest(reference: &str) -> Option<Digest> {
    reference.rsplit('@').next()?.parse().ok()
}

/// The distinct images of a service, most recent first.
pub(crate) fn image_history(service: &Service) -> Vec<Digest> {
    let mut seen = BTreeSet::new();
    let images = spec_history(service).filter_map(|spec| pinned_digest(&spec.task.component.image));
    images.filter(|image| seen.insert(*image)).collect()
}

/// The specs that a service has or remembers, newest first.
fn spec_history(service: &Service) -> impl Iterator<Item = &ServiceSpec> {
    let earlier = service.history.iter().rev().map(|revision| &revision.spec);
    [&service.spec].into_iter().chain(&service.previous).chain(earlier).map(|spec| &**spec)
}

/// The images of a service's live versions, which its history may no longer list.
pub(crate) fn live_digests(view: &View, service: &Service) -> Vec<Digest> {
    view.live_images_of(service).into_iter().filter_map(pinned_digest).collect()
}

/// The `STACK` of an image named `STACK/...`.
pub(crate) fn namespace(image: &str) -> Option<&str> {
    Some(repository(image)?.split_once('/')?.0)
}

/// Has every node delete the data of a tenant that is being removed.
pub(crate) fn tombstone(view: &View, tenant: &Tenant) -> Change {
    let stores = StoreName::all(view).filter(|(name, _)| tenant.stacks.contains(name.stack()));
    let mut tombstone = Tombstone::default();
    tombstone.tenant.clone_from(&tenant.id);
    tombstone.stores = stores.map(|(_, record)| record.id).collect();
    tombstone.removed_secs = view.time().as_nanos() / 1_000_000_000;

    let mut all: Tombstones = view.get(Tombstones::KEY).cloned().unwrap_or_default();
    if view.nodes().all(|node| node.status.state == NodeState::Ready) {
        let removed_at = |old: &Tombstone| Time::ZERO.after(Duration::from_secs(old.removed_secs));
        all.0.retain(|old| view.deadline(removed_at(old), DELIVERY_TIME_MAX) > view.time());
    }
    while serde_json::to_vec(&all).is_ok_and(|json| json.len() > TOMBSTONES_BYTES_MAX) {
        all.0.remove(0);
    }
    all.0.push(tombstone);
    view.put_record(Tombstones::KEY, "", &all)
}

/// A reference as the swarm lists it: with a tag and without a digest.
pub(crate) fn tagged(reference: &str) -> String {
    let name = reference.split('@').next().unwrap_or_default();
    match Reference::parse(name).and_then(|parsed| parsed.tag) {
        Some(_) => name.to_owned(),
        None => format!("{name}:latest"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::cluster;

    #[test]
    fn a_tenant_names_images_within_its_own_stacks_only() {
        let mut swarm = cluster("node n1");
        let [shop, other] = ["shop", "shop-eu"].map(|name| Tenant::new(name.to_owned(), name));
        let view = swarm.view();
        swarm.apply([&shop, &other].map(|of| view.put_record(&of.name, &of.name, of)).into());
        for name in ["shop", "shop:2", "shop/web:1", "shop-web", "shop_web"] {
            assert_eq!(swarm.view().image_stack(&shop, name), Ok("shop"), "{name}");
        }
        for name in ["web", "shopping", "shop-eu", "shop-eu-web", "shop-us/web", "shop:5000/web"] {
            assert!(swarm.view().image_stack(&shop, name).is_err(), "{name}");
        }
    }

    #[test]
    fn a_service_is_found_by_the_images_of_its_earlier_versions() {
        let [first, second, third] = [1, 2, 3].map(|byte| Digest([byte; 32]));
        let swarm =
            cluster(&format!("svc web image=web@{first}\nrun\nupdate web image=web@{second}\nrun"));
        let view = swarm.view();
        let found = |image| view.any_use_of(image).map(|(_, component)| component.image.clone());
        let expected = [Some(format!("web@{first}")), Some(format!("web@{second}")), None];
        assert_eq!([first, second, third].map(found), expected);
    }

    fn info(digest: u8) -> ImageInfo {
        ImageInfo {
            tags: Vec::new(),
            digest: Digest([digest; 32]),
            component: Digest([digest; 32]),
            size: skep_api::Bytes(1),
            kind: skep_api::WorkloadKind::Http,
            imports: Vec::new(),
            exports: Vec::new(),
            created_secs: 0,
        }
    }

    #[test]
    fn a_stack_cannot_take_all_image_names() {
        let mut swarm = cluster("node n1");
        let owner = swarm.view().image_owner("shop");
        let mut load = |tag: usize| {
            let name = format!("shop/web:{tag}");
            admit_tenant_image(&swarm.view(), &owner, (&name, info(1)), &mut swarm.ids)
                .map(|changes| swarm.apply(changes))
                .is_ok()
        };
        assert!((0..STACK_IMAGES_MAX).all(&mut load));
        assert_eq!([STACK_IMAGES_MAX, 0].map(load), [false, true]);
    }

    #[test]
    fn a_stack_takes_over_only_the_images_that_are_evidently_its_own() {
        let mut swarm = cluster("node n1");
        let names = ["shop-web:1", "shop-tools:1", "shop/api:1", "shop/common:1"];
        for (name, digest) in names.into_iter().zip(1..) {
            let changes = admit_put_image(&swarm.view(), name, info(digest), &mut swarm.ids);
            swarm.apply(changes.unwrap());
        }
        swarm.run(&format!("svc shop_web image=shop-web:1@{}", Digest([1; 32])));
        swarm.run("svc blog image=shop/common:1\nsvc waiting image=shop-later:1");
        let mut web = swarm.view().service_named("shop_web").unwrap().clone();
        web.meta.stack = "shop".to_owned();
        swarm.apply(vec![Change::Update(Object::Service(web))]);
        for (name, fits) in [
            ("shop-web:1", true),
            ("shop-new:1", true),
            ("shop/api:1", true),
            ("shop-tools:2", false),
            ("shop/common:2", false),
            ("shop-later:1", false),
            ("web:1", false),
        ] {
            let view = swarm.view();
            let admitted = admit_tenant_image(
                &view,
                &view.image_owner("shop"),
                (name, info(1)),
                &mut swarm.ids,
            );
            assert_eq!(admitted.is_ok(), fits, "{name}");
            let Ok(mut changes) = admitted else { continue };
            crate::admit_owner(&view, Some("shop"), &mut changes).unwrap();
            swarm.apply(changes);
            assert_eq!(swarm.view().image_named(name).unwrap().meta.stack, "shop");
        }
    }

    #[test]
    fn a_tombstone_stays_while_a_node_is_down() {
        for (nodes, kept) in [("node n1", 1), ("node n1\nnode n2 down", 2)] {
            let mut swarm = cluster(nodes);
            for name in ["a", "b"] {
                swarm.run(&format!("wait 7200\nsecret {name}"));
                swarm.apply(vec![tombstone(&swarm.view(), &Tenant::new(name.to_owned(), name))]);
            }
            let Tombstones(all) = swarm.view().record(Tombstones::KEY).unwrap();
            assert_eq!(all.len(), kept, "{nodes}");
        }
    }
}
