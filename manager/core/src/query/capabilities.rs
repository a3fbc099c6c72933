//! The host interfaces that a service can require of its nodes.

use std::collections::BTreeSet;

use skep_api::{App, AppComponent, ImageContent, Note, Service, ServiceSpec};

use crate::query::constraint::all_hold;
use crate::query::devices;
use crate::state::{Change, Object, View, warnings};

/// Spin's interfaces to servers, with the schemes under which allowed hosts permit those servers.
const CLIENTS: &[(&str, &[&str])] = &[
    ("postgres", &["postgres"]),
    ("mysql", &["mysql"]),
    ("redis", &["redis", "rediss"]),
    ("mqtt", &["mqtt", "mqtts"]),
];

/// Records which host interfaces the services in `changes` need. `imports` lists the imports of an
/// image and the other capabilities that it needs, or nothing if they are not known.
///
/// An import counts only if a node that meets the service's constraints and has its serial ports
/// advertises it. Any other import restricts no placement, and traps when it is called.
pub fn note_interfaces(view: &View, changes: &mut [Change], imports: impl Fn(&str) -> Vec<String>) {
    for change in changes {
        if let Change::Create(Object::Service(service)) | Change::Update(Object::Service(service)) =
            change
            && let Some(workload) = &mut service.workload
        {
            let imports = imports(&service.spec.task.component.image);
            if !imports.is_empty() {
                let (mut needed, _) = split_by_availability(view, &service.spec, &imports);
                // An update that replaces no task must not disqualify a node that has one.
                let old = view.service(service.id).filter(|old| old.spec.task == service.spec.task);
                needed.retain(|name| old.is_none_or(|old| !runs_without(view, old, name)));
                workload.capabilities = needed.into_iter().map(str::to_owned).collect();
                workload.content = ImageContent::of(&imports);
            }
        }
    }
}

/// Whether a task of the current spec runs on a node that lacks the import `name`.
fn runs_without(view: &View, service: &Service, name: &str) -> bool {
    let current = view.tasks_of(service.id).filter(|task| {
        task.status.started_at.is_some()
            && task.is_wanted()
            && view.spec_of(task).is_some_and(|spec| spec.task == service.spec.task)
    });
    let mut nodes = current.filter_map(|task| view.node(task.node?));
    name.contains('/') && nodes.any(|node| !node.description.has(name))
}

/// The warning for a service whose constraints exclude every node that has one of its imports.
pub fn excluded_imports_warning(
    view: &View,
    spec: &ServiceSpec,
    imports: &[String],
) -> Option<Note> {
    if spec.task.placement.constraints.is_empty() && spec.options().devices.is_empty() {
        return None;
    }
    let (_, excluded) = split_by_availability(view, spec, imports);
    (!excluded.is_empty()).then(|| warnings::excluded_imports(&spec.name, excluded.join(", ")))
}

/// The imports without those that the image cannot call with success. SDKs import every interface,
/// and a Spin app must not be kept off a node for one that its manifest does not permit.
pub fn usable_imports(app: Option<&App>, mut imports: Vec<String>) -> Vec<String> {
    imports.retain(|import| {
        let Some(name) = spin_interface(import) else { return true };
        let is_permitted = |component: &AppComponent| may_use(component, name);
        !name.ends_with("-types") && app.is_none_or(|app| app.components.iter().any(is_permitted))
    });
    imports
}

/// Whether a workload needs the interface for publishing MQTT messages.
pub(crate) fn can_publish(workload: &skep_api::Workload) -> bool {
    workload.capabilities.iter().any(|name| spin_interface(name) == Some("mqtt"))
}

/// The name of one of Spin's interfaces, without its package and version.
fn spin_interface(import: &str) -> Option<&str> {
    let (package, name) = import.split('@').next()?.split_once('/')?;
    (package == "fermyon:spin" || package.starts_with("spin:")).then_some(name)
}

fn may_use(component: &AppComponent, interface: &str) -> bool {
    let Some((_, schemes)) = CLIENTS.iter().find(|(name, _)| *name == interface) else {
        return interface != "llm" || !component.ai_models.is_empty();
    };
    component.allowed_hosts.iter().any(|template| {
        let scheme = template.split("://").next().unwrap_or_default().trim().to_ascii_lowercase();
        scheme == "*" || scheme.contains("{{") || schemes.contains(&scheme.as_str())
    })
}

/// Of the `names` that some node advertises: those that a service needs, and the imports that only
/// nodes outside its constraints have. While no node meets the constraints, it needs them all.
fn split_by_availability<'a>(
    view: &View,
    spec: &ServiceSpec,
    names: &'a [String],
) -> (Vec<&'a str>, Vec<&'a str>) {
    let names: BTreeSet<_> = names.iter().map(String::as_str).collect();
    let mut anywhere = BTreeSet::<&str>::new();
    let mut eligible: Option<BTreeSet<&str>> = None;
    let ports = &spec.options().devices;
    for node in view.nodes() {
        let provided = Vec::from_iter(names.iter().copied().filter(|it| node.description.has(it)));
        if all_hold(spec, node) && devices::missing(node, ports).is_none() {
            eligible.get_or_insert_default().extend(provided.iter().copied());
        }
        anywhere.extend(provided);
    }
    anywhere.into_iter().partition(|name: &&str| {
        // Without one of the other capabilities, a task would run with a part missing.
        let may_trap = name.contains('/') && !name.starts_with(skep_api::BLOBS_PACKAGE);
        !may_trap || eligible.as_ref().is_none_or(|eligible| eligible.contains(*name))
    })
}

#[cfg(test)]
mod tests {
    use skep_api::{Workload, WorkloadKind};

    use super::*;
    use crate::explain_service;
    use crate::tests::{Cluster, cluster};

    const KEY_VALUE: &str = "wasi:keyvalue/store@0.2.0-draft";
    const LATER: &str = "example:queue/publish@1.0.0";
    const UNKNOWN: &str = "office:printer/paper@0.3.0";

    /// Three nodes with different triggers and interfaces.
    fn swarm(service: &str) -> Cluster {
        let mut swarm = cluster(&format!("node first\nnode second\nnode later\nsvc web {service}"));
        let view = swarm.view();
        let mut changes = Vec::new();
        for mut node in view.nodes().cloned() {
            let description = &mut node.description;
            let (triggers, interfaces): (&[&str], &[&str]) = match description.hostname.as_str() {
                "first" => (&["command", "http"], &[]),
                "second" => (&["command", "http"], &[KEY_VALUE]),
                _ => (&["http"], &[KEY_VALUE, LATER]),
            };
            description.advertise(&["wasip2"], triggers, interfaces);
            changes.push(Change::Update(Object::Node(node)));
        }
        swarm.apply(changes);
        swarm
    }

    fn deploy(swarm: &mut Cluster, kind: WorkloadKind, platform: &str, imports: &[&str]) {
        let view = swarm.view();
        let mut web = view.service_named("web").expect("web").clone();
        web.workload = Some(Workload::new(kind, platform));
        let mut changes = vec![Change::Update(Object::Service(web))];
        note_interfaces(&view, &mut changes, |_| {
            imports.iter().map(|&name| name.to_owned()).collect()
        });
        swarm.apply(changes);
        swarm.run("run");
    }

    fn hosts(swarm: &Cluster) -> String {
        let view = swarm.view();
        let nodes = view.tasks().filter_map(|task| view.node(task.node?));
        let names: BTreeSet<_> = nodes.map(|node| node.description.hostname.as_str()).collect();
        Vec::from_iter(names).join(" ")
    }

    #[test]
    fn a_task_runs_only_on_nodes_with_its_capabilities() {
        use WorkloadKind::{Command, Http};
        for (kind, platform, imports, expected) in [
            (Http, "wasip2", &[][..], "first later second"),
            (Command, "wasip2", &[], "first second"),
            (Http, "wasip2", &[KEY_VALUE], "later second"),
            (Http, "wasip2", &[UNKNOWN], "first later second"),
            (Http, "wasip2", &[KEY_VALUE, LATER, UNKNOWN], "later"),
            (Http, "wasip3", &[], ""),
        ] {
            let mut swarm = swarm("replicas=6");
            deploy(&mut swarm, kind, platform, imports);
            assert_eq!(hosts(&swarm), expected, "{kind} {platform} {imports:?}");
        }
    }

    #[test]
    fn an_import_counts_only_if_a_node_within_the_constraints_has_it() {
        for (constraint, import, expected, is_warned) in [
            ("node.hostname==second", LATER, "second", true),
            ("node.hostname!=first", LATER, "later", false),
            ("node.hostname==second", KEY_VALUE, "second", false),
            ("node.hostname==second", "trigger:later", "", false),
        ] {
            let mut swarm = swarm(&format!("replicas=2 constraint={constraint}"));
            let mut later = swarm.view().find_node("later").unwrap().clone();
            later.description.advertise(&["wasip2"], &["http", "later"], &[KEY_VALUE, LATER]);
            swarm.apply(vec![Change::Update(Object::Node(later))]);
            deploy(&mut swarm, WorkloadKind::Http, "wasip2", &[import, UNKNOWN]);
            assert_eq!(hosts(&swarm), expected, "{constraint} {import}");
            let view = swarm.view();
            let spec = &view.service_named("web").unwrap().spec;
            let warning = excluded_imports_warning(&view, spec, &[import.into(), UNKNOWN.into()]);
            assert_eq!(warning.is_some(), is_warned, "{constraint} {import}");
        }
    }

    #[test]
    fn an_import_counts_only_if_a_node_with_the_serial_port_has_it() {
        let mut swarm = swarm("");
        let mut device = swarm.view().find_node("second").unwrap().clone();
        device.description.advertise(&["wasip2"], &["http"], &[KEY_VALUE]);
        device.description.devices = vec![vec!["/a".to_owned()]];
        swarm.apply(vec![Change::Update(Object::Node(device))]);
        swarm.run("update web label=skep.devices:/a");
        deploy(&mut swarm, WorkloadKind::Http, "wasip2", &[LATER]);
        assert_eq!(hosts(&swarm), "second");
    }

    #[test]
    fn an_update_that_replaces_no_task_keeps_its_nodes_eligible() {
        let mut swarm = swarm("replicas=6");
        deploy(&mut swarm, WorkloadKind::Http, "wasip2", &[KEY_VALUE]);
        deploy(&mut swarm, WorkloadKind::Http, "wasip2", &[KEY_VALUE, LATER]);
        let workload = swarm.view().service_named("web").unwrap().workload.clone().unwrap();
        assert_eq!(
            [KEY_VALUE, LATER].map(|name| workload.capabilities.contains(name)),
            [true, false]
        );
    }

    #[test]
    fn an_app_needs_only_the_clients_that_its_manifest_permits() {
        let imports = [
            KEY_VALUE,
            "fermyon:spin/rdbms-types@2.0.0",
            "fermyon:spin/llm@2.0.0",
            "fermyon:spin/mysql",
            "spin:postgres/postgres@4.2.0",
            "spin:redis/redis@3.0.0",
        ];
        let usable = |app: Option<&App>| {
            let usable = usable_imports(app, imports.map(str::to_owned).into());
            assert_eq!(usable[0], KEY_VALUE);
            Vec::from_iter(usable.iter().filter_map(|import| spin_interface(import))).join(" ")
        };
        assert_eq!(usable(None), "llm mysql postgres redis");
        for (host, model, expected) in [
            ("https://{{ host }}", None, ""),
            ("https://*:*", Some("small"), "llm"),
            ("Postgres://db", None, "postgres"),
            ("rediss://db:6380", None, "redis"),
            ("*://db:*", None, "mysql postgres redis"),
            ("{{ url }}", None, "mysql postgres redis"),
        ] {
            let mut component = AppComponent::new("web", skep_api::Digest([0; 32]));
            let mut app = App::default();
            app.components.push(component.clone());
            component.allowed_hosts.push(host.to_owned());
            component.ai_models.extend(model.map(str::to_owned));
            app.components.push(component);
            assert_eq!(usable(Some(&app)), expected, "{host}");
        }
    }

    #[test]
    fn a_pending_task_names_the_missing_capabilities() {
        let mut swarm = swarm("label=skep.routes:a.test");
        swarm.run("node later drain");
        deploy(&mut swarm, WorkloadKind::Http, "wasip2", &[LATER]);
        let expected = format!(
            "no suitable node (unsupported platform on 2 nodes: missing {LATER}; \
             1 node not available for new tasks)"
        );
        assert_eq!(swarm.find("web.1").status.err, expected);
        let view = swarm.view();
        let explained = explain_service(&view, view.service_named("web").unwrap(), swarm.now);
        let lines = &explained.tasks[0].1;
        assert!(lines.contains(&format!("second: lacks {LATER}")), "{lines:?}");

        swarm.run("node later active\nrun");
        assert_eq!(hosts(&swarm), "later");
    }

    #[test]
    fn a_global_task_names_what_its_own_node_lacks() {
        let mut swarm = swarm("mode=global");
        deploy(&mut swarm, WorkloadKind::Http, "wasip2", &[KEY_VALUE]);
        let view = swarm.view();
        let errors =
            view.tasks().map(|task| task.status.err.as_str()).filter(|err| !err.is_empty());
        let expected = format!("unsupported platform on 1 node: missing {KEY_VALUE}");
        assert_eq!(Vec::from_iter(errors), [expected.as_str()]);
    }
}
