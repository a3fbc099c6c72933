//! Gives a service that imports `wasi:blobstore` a place for its blobs.
//!
//! | the service | result |
//! |---|---|
//! | names a bucket, or mounts something at [`BLOBS_DIRECTORY`] | it stays as it is |
//! | is edited without a change to its tasks | likewise, so that scaling replaces no task |
//! | otherwise | it mounts the volume `SERVICE-blobs` there, and by default waits for that volume's node |
//!
//! That is an ordinary mount in the spec, so quotas, moves and backups need no other rule. The scheduler
//! keeps the replicas that share it [on one node](stays_on_one_node).

use skep_api::{
    BLOBS_DIRECTORY, BLOBS_PACKAGE, BlobBucket, CollectMap, Danger, Error, Mode, Mount, MountKind,
    Note, Result, STACK_LABEL, ServiceSpec,
};

use crate::query::constraint::all_hold;
use crate::state::{View, path, warnings};
use crate::write::volumes::volume_warnings;

pub(super) fn check(spec: &ServiceSpec) -> Result<()> {
    let label = BlobBucket::LABEL;
    let Some(text) = spec.labels.get(label) else { return Ok(()) };
    let path = BlobBucket::parse(text)?.credentials_path;
    if crate::write::stores::has_secret_at(spec, &path) {
        return Ok(());
    }
    Err(Error::invalid_option(label, format!("the service has no secret at {path:?}"))
        .hint("add the secret to the service, and set its target as `credentials_secret`"))
}

/// Applies the module's table to `spec`, which replaces `before`, and returns the warnings. `imports`
/// is empty if they are not known.
pub fn place_blobs(
    view: &View,
    spec: &mut ServiceSpec,
    before: Option<&ServiceSpec>,
    imports: &[String],
) -> Vec<Note> {
    let default = default_mount(spec);
    let had_default = before.and_then(mount).is_some_and(|it| *it == default);
    let is_used = imports.iter().any(|name| name.starts_with(BLOBS_PACKAGE))
        || (imports.is_empty() && had_default);
    let mut warnings = Vec::new();
    if !is_used {
        return warnings;
    }
    let earlier = before.and_then(place);
    let is_unchanged = earlier.is_none() && before.is_some_and(|old| old.task == spec.task);
    if place(spec).is_none() && !is_unchanged {
        spec.task.component.mounts.push(default);
        // On another node, the task would report that its blobs do not exist.
        spec.labels.entry("skep.volume_affinity".into()).or_insert_with(|| "required".into());
        warnings.extend(volume_warnings(view, spec));
    }
    warnings.extend(risk(view, spec));
    warnings
}

/// The danger of a secret that outlasts the option which kept it from the tasks.
pub(crate) fn revealed_credentials(old: &ServiceSpec, new: &ServiceSpec) -> Option<Danger> {
    let withheld =
        |spec: &ServiceSpec| Some(spec.options().blobs.as_ref()?.credentials_path.clone());
    let path = withheld(old).filter(|path| withheld(new).as_ref() != Some(path))?;
    crate::write::stores::has_secret_at(new, &path)
        .then(|| warnings::revealed_credentials(&new.name, path))
}

fn default_mount(spec: &ServiceSpec) -> Mount {
    let stack = spec.labels.get(STACK_LABEL).map(|stack| (STACK_LABEL.to_owned(), stack.clone()));
    let source = Some(format!("{}-blobs", spec.name));
    let kind = MountKind::Volume { source, labels: stack.into_iter().collect_map(), subpath: None };
    Mount { kind, target: BLOBS_DIRECTORY.to_owned(), read_only: false }
}

pub(crate) fn mount(spec: &ServiceSpec) -> Option<&Mount> {
    let mut mounts = spec.task.component.mounts.iter();
    mounts.find(|mount| path::mount_point(&mount.target).is_ok_and(|it| it == BLOBS_DIRECTORY))
}

/// Where the blobs are, for a message.
pub(crate) fn place(spec: &ServiceSpec) -> Option<String> {
    if let Some(BlobBucket { bucket, .. }) = &spec.options().blobs {
        return Some(bucket.clone());
    }
    let mount = mount(spec)?;
    Some(match &mount.kind {
        MountKind::Volume { source: Some(name), .. } => format!("volume {}", mount.name_in(name)),
        MountKind::Bind { source } => source.clone(),
        _ => "a temporary mount".to_owned(),
    })
}

/// Whether the replicas of `spec` share a volume of blobs. A templated name, or a limit of replicas
/// for each node, asks for separate ones.
pub(crate) fn stays_on_one_node(view: &View, spec: &ServiceSpec) -> bool {
    let is_shared = |mount: &Mount| match &mount.kind {
        MountKind::Volume { source: Some(name), .. } => !name.contains("{{"),
        _ => false,
    };
    mount(spec).is_some_and(is_shared)
        && spec.options().blobs.is_none()
        && matches!(spec.mode, Mode::Replicated { .. } | Mode::ReplicatedJob { .. })
        && spec.task.placement.max_replicas == 0
        && view.compat() == skep_api::Compat::Skep
}

/// Why a task may not find a blob that another has stored.
fn risk(view: &View, spec: &ServiceSpec) -> Option<Note> {
    let mount = mount(spec).filter(|_| spec.options().blobs.is_none())?;
    let has_several =
        !matches!(spec.mode, Mode::Replicated { replicas: 0 | 1 }) || spec.autoscale().is_some();
    let spreads = has_several && view.nodes().filter(|node| all_hold(spec, node)).count() > 1;
    // Replicas that an earlier release has spread stay with their own volumes.
    let is_spread = || {
        let tasks = view.service_named(&spec.name).into_iter().flat_map(|it| view.tasks_of(it.id));
        let mut nodes = tasks.filter(|it| it.is_active()).filter_map(|it| it.node);
        spreads && nodes.next().is_some_and(|first| nodes.any(|it| it != first))
    };
    let name = &spec.name;
    match &mount.kind {
        MountKind::Tmpfs { .. } => Some(warnings::blobs_in_tmpfs(name, BLOBS_DIRECTORY)),
        MountKind::Volume { source: None, .. } => {
            Some(warnings::blobs_in_anonymous_volume(name, BLOBS_DIRECTORY))
        }
        _ if spec.task.component.read_only && !mount.read_only => {
            Some(warnings::read_only_blobs(name))
        }
        MountKind::Volume { .. } if (spreads && !stays_on_one_node(view, spec)) || is_spread() => {
            Some(warnings::separate_blobs(name))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{cluster, service_spec};

    const IMPORT: &str = "wasi:blobstore/blobstore@0.2.0-draft";

    fn spec(form: &str) -> ServiceSpec {
        let mut spec = service_spec("web", &[]);
        spec.mode = Mode::Replicated { replicas: if form == "scaled" { 2 } else { 1 } };
        if form == "global" {
            spec.mode = Mode::Global;
        }
        let mut mount = default_mount(&spec);
        match form {
            "bucket" => {
                let option = r#"{"bucket": "s3://b", "credentials_secret": "key"}"#;
                spec.labels.insert(BlobBucket::LABEL.into(), option.into());
                return spec;
            }
            "anonymous" => {
                mount.kind =
                    MountKind::Volume { source: None, labels: Default::default(), subpath: None };
            }
            "default" => {}
            _ => return spec,
        }
        spec.task.component.mounts.push(mount);
        spec
    }

    #[test]
    fn credentials_that_outlast_their_option_get_a_warning() {
        let (old, mut new) = (spec("bucket"), service_spec("web", &["secret=key"]));
        assert!(revealed_credentials(&old, &new).is_some());
        assert_eq!(revealed_credentials(&old, &spec("plain")), None);
        new.labels.clone_from(&old.labels);
        assert_eq!(revealed_credentials(&old, &new), None);
    }

    #[test]
    fn replicas_that_are_already_spread_get_a_warning() {
        let mut swarm = cluster("node n1\nnode n2");
        swarm.run("svc web replicas=2\nrun");
        let said = place_blobs(&swarm.view(), &mut spec("scaled"), None, &[IMPORT.into()]).join("");
        assert!(said.contains("separate blobs on each node"), "{said}");
    }

    #[test]
    fn blobs_get_a_place_and_each_way_to_miss_them_gets_a_warning() {
        let swarm = cluster("node n1\nnode n2");
        let (view, volume) = (swarm.view(), Some("volume web-blobs"));
        for (before, form, import, expected, warning) in [
            (None, "plain", Some(IMPORT), volume, None),
            (None, "plain", Some("wasi:io/poll@0.2.0"), None, None),
            (None, "plain", None, None, None),
            (Some("default"), "plain", None, volume, None),
            (Some("plain"), "scaled", Some(IMPORT), None, None),
            (None, "scaled", Some(IMPORT), volume, None),
            (None, "global", Some(IMPORT), volume, Some("separate blobs on each node")),
            (None, "anonymous", Some(IMPORT), Some("a temporary mount"), Some("loses its blobs")),
            (Some("default"), "bucket", Some(IMPORT), Some("s3://b"), None),
            (Some("bucket"), "plain", Some(IMPORT), volume, None),
        ] {
            let (mut new, imports) = (spec(form), Vec::from_iter(import.map(str::to_owned)));
            let said = place_blobs(&view, &mut new, before.map(spec).as_ref(), &imports).join("");
            assert_eq!(place(&new).as_deref(), expected, "{before:?} {form}");
            assert_eq!(new.options().requires_volumes == Some(true), expected == volume);
            assert!(warning.map_or(said.is_empty(), |it| said.contains(it)), "{form}: {said}");
        }
    }
}
