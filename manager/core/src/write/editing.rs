//! What saving a service's sources does to the service.
//!
//! | situation | result |
//! |---|---|
//! | the swarm or the tenant requires signatures | refused, because no manager can sign |
//! | the service no longer has the image that was edited | refused as a conflict |
//! | otherwise | an update to the new image, which rolls back if it fails |

use std::collections::BTreeSet;
use std::time::Duration;

use skep_api::{
    Bytes, Digest, Error, ErrorKind, Note, Quota, Result, Save, Service, ServiceSpec, Tenant,
    UpdateConfig, UpdateFailureAction,
};

use crate::state::{View, warnings};
use crate::write::tenant_data::pinned_digest;

/// A rollback skips a version that is still being watched, so this is shorter than an edit. An app
/// that cannot load fails before it runs.
const MONITOR: Duration = Duration::from_secs(1);
/// The starter, the newest save, the two that always stay, and one more that is being loaded.
const SAVES_AT_ONCE: u64 = 5;

/// Why the sources of `service` cannot be saved, whatever the edit.
pub fn read_only(view: &View, service: &Service) -> Option<String> {
    let owner = match view.tenant_of_service(service.id) {
        _ if !view.settings().signing_keys.is_empty() => "the swarm".to_owned(),
        Some(tenant) if !tenant.policy.signing_keys.is_empty() => format!("tenant {}", tenant.name),
        _ => return None,
    };
    Some(format!("{owner} requires signed images, and the editor cannot sign one"))
}

/// Admits an edit of the image `base`.
pub fn admit(view: &View, service: &Service, base: &str) -> Result<()> {
    if let Some(reason) = read_only(view, service) {
        return Err(Error::new(ErrorKind::FailedPrecondition, reason)
            .hint("download the project, then build, push and sign its image"));
    }
    if service.spec.task.component.image == base { Ok(()) } else { Err(conflict(service)) }
}

/// The refusal of a save that would overwrite another change.
pub fn conflict(service: &Service) -> Error {
    let message = format!("service {} changed while you were editing", service.spec.name);
    Error::new(ErrorKind::AlreadyExists, message).hint("read its sources again, and then save")
}

/// The one name that all saves of a service take in turn. If the service's name had to change to
/// fit, as `my_app` and `My-App` do, its ID tells them apart.
pub fn image_name(service: &Service) -> String {
    let (name, stack) = (&service.spec.name, &service.meta.stack);
    let words = |text: &str| {
        let words = text.split(|it: char| !it.is_ascii_alphanumeric());
        Vec::from_iter(words.filter(|word| !word.is_empty())).join("-").to_lowercase()
    };
    let id = service.id.to_string();
    let with_id = |text: &str| words(&format!("{text}-{id:.8}"));
    let unique = |text: &str| if words(text) == text { text.to_owned() } else { with_id(text) };
    let own = name.strip_prefix(&format!("{stack}_")).map_or_else(|| with_id(name), unique);
    let scoped = format!("{stack}/{own}:edited");
    match skep_api::Reference::parse(&scoped).is_some_and(|parsed| parsed.host.is_none()) {
        true => scoped,
        false => format!("{}:edited", unique(name)),
    }
}

/// Whether `image` is a save of `service`.
pub(crate) fn is_save(service: &Service, image: &str) -> bool {
    // Every task is asked about, and few have this tag.
    let name = image.split('@').next().filter(|name| name.ends_with(":edited"));
    name.is_some_and(|name| name == image_name(service))
}

/// The spec with a saved image, and a warning if that overrides a setting. Pausing would leave a
/// service down that stops first or is scaled to zero.
pub fn saved_spec(service: &Service, image: &str) -> (ServiceSpec, Option<Note>) {
    let mut spec = (*service.spec).clone();
    image.clone_into(&mut spec.task.component.image);
    spec.task.component.registry_auth = None;
    let failure_action = UpdateFailureAction::Rollback;
    let default = UpdateConfig { failure_action, monitor: MONITOR, ..UpdateConfig::default() };
    let update = spec.update.get_or_insert(default);
    let warning = (std::mem::replace(&mut update.failure_action, failure_action) != failure_action)
        .then(|| warnings::saves_roll_back(&spec.name));
    (spec, warning)
}

/// The warning for a change of `service` to `image`, if that replaces a save and is not one itself.
pub fn replacement_warning(service: &Service, image: &str) -> Option<Note> {
    let (name, saved) = (&service.spec.name, image_name(service));
    let current = service.spec.task.component.image.as_str();
    let is_same = pinned_digest(image).is_some_and(|it| Some(it) == pinned_digest(current));
    (is_save(service, current) && !is_save(service, image) && !is_same)
        .then(|| warnings::replaced_save(name, &saved))
}

/// The saved images that `service` has or had.
pub fn saves(view: &View, service: &Service) -> BTreeSet<Digest> {
    let name = image_name(service);
    let earlier = service.history.iter().map(|revision| &revision.spec).chain(&service.previous);
    let images = earlier.map(|spec| spec.task.component.image.as_str());
    let saved = images.chain(view.live_images_of(service)).filter(|it| it.starts_with(&name));
    let listed = view.image_named(&name).map(|image| image.info.digest);
    let kept = view.saves_of(&service.meta.stack);
    saved.filter_map(pinned_digest).chain(listed).chain(kept).collect()
}

/// Refuses quotas with which `tenant` could not keep saving. `saves` has one for each editable service.
pub fn check_room_for_saves(tenant: &Tenant, saves: &[Save]) -> Result<()> {
    let disk: u64 = saves.iter().map(|save| save.base_bytes + SAVES_AT_ONCE * save.bytes).sum();
    let (mib, images) = (disk.div_ceil(Bytes::mib(1).0), saves.len() as u64);
    for (quota, needed, value) in [
        (Quota::Disk, Bytes::mib(mib).0, format!("{mib}m")),
        (Quota::Images, images, images.to_string()),
    ] {
        if let Some(limit) = tenant.quotas.limit(quota).filter(|limit| *limit < needed) {
            let [shown, limit] = [needed, limit].map(|amount| quota.format(Some(amount)));
            let name = quota.name();
            let message = format!(
                "a visitor could not save in the editor: that needs {shown} of the quota `{name}`, \
                 which is {limit}"
            );
            return Err(Error::new(ErrorKind::FailedPrecondition, message)
                .hint(format!("raise it with `--set {name}={value}`")));
        }
    }
    Ok(())
}

/// Whether a remix leaves out this file, because files of its kind hold variables or passwords.
pub fn is_private(path: &str, text: Option<&str>) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path).to_lowercase();
    let has = |word: &str| text.is_some_and(|text| text.to_lowercase().contains(word));
    let is_settings = |it: &&str| name.starts_with(it) || name.ends_with(it);
    let database =
        ["-wal", "-shm", "-journal"].iter().fold(&*name, |name, it| name.trim_end_matches(it));
    [".env", ".dev.vars", ".netrc", ".npmrc"].iter().any(is_settings)
        || [".db", ".sqlite", ".sqlite3"].iter().any(|it| database.ends_with(it))
        || (path == "_headers" && has("basic-auth"))
        || has("private key-----")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::cluster;

    fn service(stack: &str, name: &str) -> Service {
        let spec = ServiceSpec { name: name.to_owned(), ..ServiceSpec::default() };
        let mut service = Service::new(cluster("node n1").ids.next(), spec);
        stack.clone_into(&mut service.meta.stack);
        service
    }

    #[test]
    fn every_service_has_a_valid_image_name_of_its_own() {
        for (stack, name, image) in [
            ("ann", "ann_web", "ann/web:edited"),
            ("ann", "ann_My__App", "ann/my-app-ID:edited"),
            ("ann", "web", "ann/web-ID:edited"),
            ("", "web", "web:edited"),
            ("", "Web", "web-ID:edited"),
            ("localhost", "localhost_web", "localhost-web-ID:edited"),
        ] {
            let service = service(stack, name);
            assert_eq!(image_name(&service), image.replace("ID", &service.id.to_string()[..8]));
        }
    }

    #[test]
    fn replacing_a_save_warns_and_says_how_to_restore_it() {
        let pinned = |name: &str, byte: u8| format!("{name}@{}", Digest([byte; 32]));
        for (current, next, warns) in [
            ("ann/web:edited", pinned("ann/web:1", 2), true),
            ("ann/web:edited", "ann/web:edited2".to_owned(), true),
            ("ann/web:edited", pinned("ann/web:edited", 2), false),
            ("ann/web:edited", pinned("ann/web:1", 1), false),
            ("ann/web:1", pinned("ann/web:2", 2), false),
        ] {
            let mut service = service("ann", "ann_web");
            service.spec = saved_spec(&service, &pinned(current, 1)).0.into();
            let warning = replacement_warning(&service, &next);
            let has_command = warning.map(|it| it.contains("--image ann/web:edited ann_web`"));
            assert_eq!(has_command, warns.then_some(true), "{current} to {next}");
        }
    }

    #[test]
    fn the_quota_that_a_refusal_names_is_enough_for_saves() {
        let (mut tenant, mib) = (Tenant::new(String::new(), "ann"), Bytes::mib(1).0);
        let (service, image) = (String::new(), Digest([1; 32]));
        let saves = [Save { service, image, bytes: mib, base_bytes: 9 * mib + 1 }];
        assert_eq!(check_room_for_saves(&tenant, &saves), Ok(()));
        for (name, small, enough) in [("disk", "14m", "15m"), ("images", "0", "1")] {
            tenant.set(name, small).unwrap();
            assert_eq!(check_room_for_saves(&tenant, &[]), Ok(()));
            let hint = check_room_for_saves(&tenant, &saves).unwrap_err().hint.unwrap();
            assert_eq!(hint, format!("raise it with `--set {name}={enough}`"));
            tenant.set(name, enough).unwrap();
            assert_eq!(check_room_for_saves(&tenant, &saves), Ok(()));
        }
    }

    #[test]
    fn a_remix_leaves_out_variables_passwords_keys_and_databases() {
        for (path, text, expected) in [
            (".env", Some("A=1"), true),
            ("api/.env.local", None, true),
            ("prod.env", Some(""), true),
            ("data/notes.SQLite3", None, true),
            ("notes.db-wal", None, true),
            ("_headers", Some("/*\n  Basic-Auth: a:b"), true),
            ("tls.txt", Some("-----BEGIN EC PRIVATE KEY-----"), true),
            ("_headers", Some("/*\n  X-Frame-Options: DENY"), false),
            ("environment.js", Some("// Basic-Auth"), false),
        ] {
            assert_eq!(is_private(path, text), expected, "{path}");
        }
    }

    #[test]
    fn a_save_rolls_back_and_keeps_the_other_update_settings() {
        let mut service = service("", "web");
        let (mut spec, warning) = saved_spec(&service, "web:2");
        assert_eq!((spec.update.as_ref().map(|it| it.monitor), warning), (Some(MONITOR), None));
        spec.update = Some(UpdateConfig::default());
        service.spec = spec.into();
        let (spec, warning) = saved_spec(&service, "web:3");
        let failure_action = UpdateFailureAction::Rollback;
        assert_eq!(spec.update, Some(UpdateConfig { failure_action, ..UpdateConfig::default() }));
        assert!(warning.is_some());
        let view = cluster("node n1").view();
        assert_eq!(admit(&view, &service, "web:2"), Ok(()));
        assert_eq!(admit(&view, &service, "web:1"), Err(conflict(&service)));
    }
}
