//! The compose file of a project that has none.

use serde_json::{Map, Value, json};

use super::withheld;
use crate::diagnostics::{Report, Result};
use crate::facts::Facts;
use crate::formats::spin;
use crate::plan::component::wash::Wash;
use crate::plan::kind::{self, App, Kind};
use crate::plan::processes::{Processes, Role};
use crate::plan::project::{Project, RELEASE, WEB};
use crate::plan::worker::Worker;
use crate::plan::{Request, instance, rust, sqlite};

/// All services have the same build. A tenant gets its own stack, and a free one of its ports.
/// `sources` also has the directories of a Rust server, which only Cargo needs otherwise.
pub(crate) fn compose_file(facts: &Facts, sources: &Facts, tenant: Option<&str>) -> Result<String> {
    let (project, report) = (Project::new(facts, Request::default()), &mut Report::default());
    let kind = match kind::decide(&project, report) {
        Ok(Some((Kind::Spin(app), _))) => return Ok(spin::compose_file(&app, tenant)),
        Err(error) if facts.has_file(spin::MANIFEST) => return Err(error),
        // The build reports it, unless it gets a target. Other commands need only the stack's name.
        found => found.ok().flatten().map(|(kind, _)| kind),
    };
    project.check_wrangler(kind.as_ref())?;
    let processes = match &kind {
        Some(kind) => Processes::of(&project, kind, report),
        None => Processes::default(),
    };
    let mut compose = of_processes(&processes, tenant);
    if let Some(Kind::App(App::Python(entry))) = &kind {
        instance::add_volume(facts, entry, &mut compose);
        sqlite::add_volume(facts, &mut compose);
    } else if let Some(Kind::App(_) | Kind::NpmComponent) | None = kind
        && !kind::has_own_manifest(&project)
        && sqlite::is_of_javascript(facts)
    {
        sqlite::mount_volume(&mut compose);
    } else if let Some(Kind::Rust) = kind
        && rust::names_tokio(facts)
    {
        withheld::add_secrets(sources, &withheld::RUST, &mut compose);
        sqlite::add_volume_for_rust(sources, &mut compose);
        for (name, value) in rust::variables(sources) {
            compose["services"][WEB]["environment"][name] = literal(&value).into();
        }
    } else if let Some(Kind::Go) = kind {
        withheld::add_secrets(facts, &withheld::GO, &mut compose);
    }
    let services = compose["services"].as_object_mut().into_iter().flat_map(Map::values_mut);
    // On another node, the app would create an empty database and accept writes to it.
    for service in services.filter(|service| !service["volumes"].is_null()) {
        service["x-skep"]["volume_affinity"] = "required".into();
    }
    if !matches!(kind, None | Some(Kind::Spin(_) | Kind::App(_) | Kind::Site(_)))
        && let Some(wash) = Wash::find(facts)?
    {
        wash.configure(facts, &mut compose)?;
    }
    Ok(format!("{compose:#}"))
}

/// The compose file for a component beside it.
pub(crate) fn of_component(file: &str, tenant: Option<&str>) -> String {
    let mut compose = of_processes(&Processes::default(), tenant);
    compose["services"][WEB]["build"] = literal(&format!("./{file}")).into();
    format!("{compose:#}")
}

fn of_processes(processes: &Processes, tenant: Option<&str>) -> Value {
    let (mut services, mut plain) = (Map::new(), json!({ "build": "." }));
    for variable in &processes.variables {
        plain["environment"][&variable.name] = literal(&variable.value).into();
    }
    let mut later = plain.clone();
    if processes.others.iter().any(|it| it.role == Role::Migration) {
        later["depends_on"][RELEASE]["condition"] = "service_completed_successfully".into();
    }
    if !processes.lacks_web {
        let mut web = later.clone();
        web["ports"] = json!([if tenant.is_some() { "0:80" } else { "8080:80" }]);
        services.insert(WEB.to_owned(), web);
    }
    for process in processes.others.iter().filter(|it| it.role != Role::Optional) {
        let mut service = if process.role == Role::Migration { &plain } else { &later }.clone();
        service["command"] = process.words.iter().map(|word| literal(word)).collect();
        match process.role {
            Role::Migration => service["x-skep"] = json!({ "before_update": true }),
            Role::Script => service["restart"] = "on-failure".into(),
            _ => {}
        }
        services.insert(process.name.clone(), service);
    }
    if let Some(worker) = &processes.worker {
        add_worker(worker, &plain, &mut services);
    }
    let name = tenant.map(|it| ("name", json!(it)));
    [("services", Value::from(services))].into_iter().chain(name).collect()
}

fn add_worker(worker: &Worker, plain: &Value, services: &mut Map<String, Value>) {
    for cron in &worker.crons {
        let mut job = plain.clone();
        job["command"] = json!(cron.command);
        // As at Cloudflare, a run is neither repeated nor skipped.
        job["deploy"] =
            json!({ "mode": "replicated-job", "restart_policy": { "condition": "none" } });
        job["x-skep"]["schedule"] = json!({ "cron": cron.schedule, "overlap": "queue" });
        services.insert(cron.name.clone(), job);
    }
    for service in services.values_mut() {
        for store in &worker.stores {
            service["x-skep"]["stores"][store] = json!({});
        }
    }
}

/// Keeps a text from being interpolated.
pub(crate) fn literal(text: &str) -> String {
    text.replace('$', "$$")
}
