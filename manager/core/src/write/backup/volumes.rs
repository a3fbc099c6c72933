//! Which volumes are backed up. The first row that applies decides.
//!
//! | a named volume on a node | is |
//! |---|---|
//! | has moved away, or its tenant is removed | no part of the swarm's data |
//! | is missing, and no service mounts it | the same |
//! | is mounted by services, but none can run on that node or has used it there | omitted: a node says itself which volumes it holds |
//! | is listed in `backup_volumes` | backed up |
//! | has the label `skep.backup=false`, or its node has | omitted |
//! | otherwise | backed up |

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{BackupPlan, Id, MountKind, Node, Service, ServiceSpec, Slot, Time};

use super::coverage::may_run_on;
use crate::query::live::live_versions;
use crate::query::mounts::{Mounts, is_for_any_slot, may_be_equal, pattern, source_of};
use crate::query::updates::replaces_tasks;
use crate::state::labels::volumes_of;
use crate::state::{HeldVolume, NodeVolumes, View, Volume, is_global};

/// The backups of a state below this feature level have only the volumes in `backup_volumes`.
const ALL_VOLUMES_SINCE: u32 = 11;

/// A volume on one node that is backed up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChosenVolume {
    /// Its name.
    pub name: String,
    /// The stack that owns it.
    pub stack: Option<String>,
    /// The ID of the tenant that owns it.
    pub tenant: Option<String>,
    /// When a service that mounts it, or else its node's report, was last written, in the swarm's time.
    pub since: Time,
    /// Whether a service lists it in `backup_volumes`.
    pub is_listed: bool,
    /// Whether it is gone from its node's disk.
    pub is_missing: bool,
    /// The services that mount it.
    pub(super) users: Vec<Id<Service>>,
}

/// One mount of a live version of a service.
struct Mount<'a> {
    service: &'a Service,
    is_listed: bool,
    /// What its label says.
    is_wanted: Option<bool>,
}

/// The mounts of all services, by the names that they have on one node.
pub(super) struct Choice<'a> {
    view: &'a View,
    node: &'a Node,
    named: BTreeMap<String, Vec<Mount<'a>>>,
    /// Those whose names vary by slot.
    patterns: Vec<(String, Mount<'a>)>,
    running: BTreeSet<Id<Service>>,
}

/// The volumes that `node` backs up.
pub fn chosen_volumes(view: &View, node: &Node) -> Vec<ChosenVolume> {
    verdicts(view, node).filter_map(|(_, verdict)| verdict.ok()).collect()
}

/// Each volume and store that is not backed up, with its place and the reason.
pub fn omitted_data(view: &View) -> Vec<String> {
    let omitted = view.nodes().flat_map(|node| {
        let host = &node.description.hostname;
        verdicts(view, node)
            .filter_map(move |(name, it)| Some(format!("{name}@{host}: {}", it.err()?)))
    });
    let mut omitted = Vec::from_iter(omitted);
    for service in view.services() {
        let (name, settings) = (&service.spec.name, view.service_settings(service));
        let volumes = settings.anonymous_volumes();
        omitted
            .extend(volumes.map(|it| format!("{it} of service {name}: it is an anonymous volume")));
        let stores = settings.options.stores.iter().filter(|it| it.1.redis.is_some());
        omitted.extend(
            stores.map(|(it, _)| format!("store {it} of service {name}: its keys are in Redis")),
        );
    }
    omitted
}

fn verdicts<'a>(
    view: &'a View,
    node: &'a Node,
) -> impl Iterator<Item = (String, Result<ChosenVolume, &'static str>)> {
    let mut names = BTreeSet::from_iter(view.volumes_on(node.id).into_keys());
    names.extend(view.volume_pages(node.id).flat_map(|page| page.missing.keys().cloned()));
    // A move may have brought a volume since the node's last report.
    let arrived = view.all::<Volume>().map(|it| it.1).filter(|it| it.node == node.id);
    names.extend(arrived.filter(|it| it.predecessors().next().is_some()).map(|it| it.name.clone()));
    let choice = names.first().map(|_| Choice::new(view, node));
    names.into_iter().filter_map(move |name| Some((name.clone(), choice.as_ref()?.of(name)?)))
}

impl<'a> Choice<'a> {
    pub(super) fn new(view: &'a View, node: &'a Node) -> Self {
        let (mut named, mut patterns) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for service in view.services() {
            for spec in live_specs(view, service) {
                let listed = volumes_of(spec);
                for mount in &spec.task.component.mounts {
                    let MountKind::Volume { source: Some(source), labels, .. } = &mount.kind else {
                        continue;
                    };
                    let Some(name) = pattern((service.id, spec), source, node) else { continue };
                    let (is_listed, is_wanted) =
                        (listed.contains(source), BackupPlan::is_wanted_by(labels));
                    let mount = Mount { service, is_listed, is_wanted };
                    match is_for_any_slot(&name) {
                        true => patterns.push((name, mount)),
                        false => named.entry(name).or_default().push(mount),
                    }
                }
            }
        }
        let running = view.tasks_on(node.id).map(|task| task.service).collect();
        Self { view, node, named, patterns, running }
    }

    /// Applies the module's table. The error is the reason for an omission.
    pub(super) fn of(&self, name: String) -> Option<Result<ChosenVolume, &'static str>> {
        let (view, node) = (self.view, self.node);
        let (record, missing) = (view.volume(&name, node.id), view.missing_volume(&name, node.id));
        let held = view.held_volume(&name, node.id).or(missing.cloned());
        let held = held.or(record.as_ref().map(|it| it.held()))?;
        let mut mounts = self.mounts(&name, &held);
        let has_moved = view.volume_moved_to(&name, node.id).is_some();
        let is_mounted = !mounts.is_empty();
        mounts.retain(|it| {
            (!has_moved || is_global(it.service))
                && (self.running.contains(&it.service.id)
                    || record.is_some()
                    || may_run_on(view, it.service, node))
        });
        if held.tenant.as_ref().is_some_and(|id| view.tenants().all(|it| it.id != *id))
            || (mounts.is_empty() && (has_moved || missing.is_some()))
        {
            return None;
        }
        let is_listed = mounts.iter().any(|it| it.is_listed);
        if is_mounted && mounts.is_empty() {
            return Some(Err("no service that mounts it can run on that node"));
        } else if let Some(reason) = self.opt_out(&mounts, &held).filter(|_| !is_listed) {
            return Some(Err(reason));
        }
        let reported =
            view.record_meta::<NodeVolumes>(&node.id.to_string()).map(|it| it.updated_at);
        let since = mounts.iter().map(|it| it.service.meta.updated_at).max().or(reported);
        let (since, users) =
            (since.unwrap_or_default(), mounts.iter().map(|it| it.service.id).collect());
        let (HeldVolume { stack, tenant, .. }, is_missing) = (held, missing.is_some());
        Some(Ok(ChosenVolume { name, stack, tenant, since, is_listed, is_missing, users }))
    }

    /// Whether a volume that the node has not reported yet would belong in a backup.
    pub(super) fn includes(&self, name: &str, held: &HeldVolume) -> bool {
        let mounts = self.mounts(name, held);
        mounts.iter().any(|it| it.is_listed) || self.opt_out(&mounts, held).is_none()
    }

    /// The mounts of the services that may open the volume.
    fn mounts(&self, name: &str, held: &HeldVolume) -> Vec<&Mount<'a>> {
        let varying = self.patterns.iter().filter(|it| may_be_equal(&it.0, name)).map(|it| &it.1);
        let may_open = |it: &&Mount<'_>| {
            let Service { id, spec, meta, .. } = it.service;
            let mounts = Mounts::new(self.view, (*id, Slot::Number(1)), spec, &meta.stack);
            it.is_listed || mounts.may_open(held.stack.as_deref(), held.tenant.as_deref())
        };
        self.named.get(name).into_iter().flatten().chain(varying).filter(may_open).collect()
    }

    fn opt_out(&self, mounts: &[&Mount<'_>], held: &HeldVolume) -> Option<&'static str> {
        // A mount's label reaches the node with the next task.
        let is_wanted = mounts.iter().filter_map(|it| it.is_wanted).max().unwrap_or(!held.opts_out);
        if !is_wanted {
            Some("it has the label skep.backup=false")
        } else if BackupPlan::is_wanted_by(&self.node.spec.labels) == Some(false) {
            Some("its node has the label skep.backup=false")
        } else if self.view.level() < ALL_VOLUMES_SINCE {
            Some("it is not in `backup_volumes`, which is needed below feature level 11")
        } else {
            None
        }
    }
}

/// Whether a live version of `service` mounts the volume `name`.
pub(super) fn is_mounted_by(view: &View, service: &Service, name: &str) -> bool {
    live_specs(view, service).into_iter().any(|spec| source_of(view, spec, name).is_some())
}

/// The current spec of a service, and the live ones whose tasks may have other volumes.
fn live_specs<'a>(view: &'a View, service: &'a Service) -> Vec<&'a ServiceSpec> {
    let current = &*service.spec;
    let is_alike = |it: &ServiceSpec| {
        it.task.component.mounts == current.task.component.mounts
            && volumes_of(it) == volumes_of(current)
    };
    // Finding the live versions reads every task, and this runs for every node.
    if view.specs_of(service.id).chain(&service.previous).all(|spec| is_alike(spec)) {
        return vec![current];
    }
    // An edit of the option alone replaces no task, and applies at once.
    let live = live_versions(view, service).into_iter().map(|version| &**version.spec);
    live.filter(|spec| replaces_tasks(spec, current)).chain([current]).collect()
}

#[cfg(test)]
mod tests {
    use skep_api::{ReportedVolume, VolumeReport};

    use super::*;
    use crate::tests::{Cluster, cluster, service_spec};
    use crate::write::backup::restore::volumes::check_destination;
    use crate::{admit_create_service, admit_volume_report};

    fn report(swarm: &mut Cluster, volumes: Vec<ReportedVolume>) {
        let (view, report) = (swarm.view(), VolumeReport::new(volumes, Vec::new()));
        swarm.apply(admit_volume_report(&view, view.find_node("n1").unwrap().id, &report).unwrap());
    }

    fn chosen(swarm: &Cluster) -> String {
        let view = swarm.view();
        let all = chosen_volumes(&view, view.find_node("n1").unwrap());
        Vec::from_iter(all.into_iter().map(|it| it.name)).join(" ")
    }

    #[test]
    fn every_named_volume_is_backed_up_unless_it_or_its_node_opts_out() {
        let mut swarm = cluster("node n1");
        swarm.run("svc a volume=plain volume=part{{.Task.Slot}} volume=of-{{.Node.Hostname}}");
        swarm.run("svc b volume=listed label=skep.backup_volumes:listed");
        let mut spec = service_spec("c", &["volume=cache{{.Task.Slot}}"]);
        let MountKind::Volume { labels, .. } = &mut spec.task.component.mounts[0].kind else {
            panic!("not a volume");
        };
        labels.insert(BackupPlan::LABEL.to_owned(), "false".to_owned());
        let created = admit_create_service(&swarm.view(), spec, &mut swarm.ids).unwrap();
        swarm.apply(created.changes);
        report(&mut swarm, vec![ReportedVolume::new("imported".to_owned(), 1)]);
        swarm.run("run");
        let view = swarm.view();
        let awaited = crate::write::backup::unreported(&view, view.find_node("n1").unwrap());
        assert_eq!(Vec::from_iter(awaited.volumes), ["listed", "of-n1", "part1", "plain"]);

        let names = ["cache1", "imported", "listed", "of-n1", "part1", "plain", "scratch"];
        let volumes = names.map(|name| ReportedVolume {
            opts_out: name == "scratch",
            ..ReportedVolume::new(name.to_owned(), 1)
        });
        report(&mut swarm, volumes.to_vec());
        assert_eq!(chosen(&swarm), "imported listed of-n1 part1 plain");
        let omitted =
            ["cache1", "scratch"].map(|it| format!("{it}@n1: it has the label skep.backup=false"));
        assert_eq!(omitted_data(&swarm.view()), omitted);

        report(&mut swarm, Vec::new());
        assert_eq!(
            chosen(&swarm),
            "listed of-n1 part1 plain",
            "a missing volume stays in the state"
        );
        report(&mut swarm, volumes.to_vec());
        swarm.run("node n1 label.skep.backup=false");
        assert_eq!((chosen(&swarm).as_str(), omitted_data(&swarm.view()).len()), ("listed", 6));
    }

    #[test]
    fn anonymous_volumes_and_stores_in_redis_are_named_as_omitted() {
        let mut swarm = cluster("node n1");
        let stores = r#"label=skep.stores:{"cache":{"url":"redis://db"},"own":{}}"#;
        let mut spec = service_spec("app", &["volume=data", "volume=named", stores]);
        let MountKind::Volume { source, .. } = &mut spec.task.component.mounts[0].kind else {
            panic!("not a volume");
        };
        *source = None;
        let created = admit_create_service(&swarm.view(), spec, &mut swarm.ids).unwrap();
        swarm.apply(created.changes);
        let omitted = [
            "/data of service app: it is an anonymous volume",
            "store cache of service app: its keys are in Redis",
        ];
        assert_eq!(omitted_data(&swarm.view()), omitted);
    }

    #[test]
    fn a_restore_is_refused_a_node_on_which_the_tasks_would_not_find_the_volume() {
        let swarm = cluster("node n1\nnode n2 down\nnode n3 drain");
        let view = swarm.view();
        let id = |host: &str| view.find_node(host).unwrap().id;
        for (words, to, origin, is_accepted) in [
            ("volume=data", "n1", Some("n2"), true),
            ("volume=data", "n3", Some("n2"), false),
            ("volume=data", "n3", Some("n3"), true),
            ("volume=data constraint=node.hostname==n2", "n1", Some("n2"), false),
            ("volume=other constraint=node.hostname==n2", "n1", Some("n2"), true),
            ("volume=data mode=global", "n1", Some("n2"), false),
            ("volume=data mode=global", "n1", None, true),
            ("volume=data mode=global constraint=node.hostname==n2", "n1", None, false),
        ] {
            let specs = [service_spec("db", &Vec::from_iter(words.split(' ')))];
            let checked = check_destination(&view, ("data", id(to)), origin.map(id), &specs);
            assert_eq!(checked.is_ok(), is_accepted, "{words} to {to}");
        }
    }
}
