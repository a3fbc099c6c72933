//! The compose file of a project that has none.

use serde_json::{Map, Value, json};

use super::withheld;
use crate::diagnostics::{Report, Result};
use crate::facts::Facts;
use crate::formats::spin;
use crate::plan::component::wash::Wash;
use crate::plan::kind::{self, App, Kind};
use crate::plan::processes::{Process, Processes, Variable};
use crate::plan::project::{Project, WEB};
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
        None => Processes::only_web(),
    };
    let mut compose = of_processes(&processes, tenant);
    if let Some(Kind::App(App::Python(entry))) = &kind {
        instance::add_volume(facts, entry, &mut compose);
        sqlite::add_volume(facts, &mut compose);
    } else if let Some(Kind::App(App::JavaScript(entry))) = &kind {
        crate::plan::env_templates::add_secrets(facts, entry, &mut compose);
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
    if matches!(kind, Some(Kind::Rust | Kind::Go | Kind::Commands(_)))
        && let Some(wash) = Wash::find(facts)?
    {
        wash.configure(facts, &mut compose["services"])?;
    }
    Ok(format!("{compose:#}"))
}

/// The compose file for a component beside it.
pub(crate) fn of_component(file: &str, tenant: Option<&str>) -> String {
    let mut compose = of_processes(&Processes::only_web(), tenant);
    compose["services"][WEB]["build"] = literal(&format!("./{file}")).into();
    format!("{compose:#}")
}

fn of_processes(processes: &Processes, tenant: Option<&str>) -> Value {
    let (mut services, migrations) = (Map::new(), &processes.migrations);
    if let Some(variables) = &processes.web {
        let mut web = service(variables, migrations);
        web["ports"] = json!([if tenant.is_some() { "0:80" } else { "8080:80" }]);
        services.insert(WEB.to_owned(), web);
    }
    let with_command = |process: &Process, after: &[Process]| {
        let mut service = service(&process.variables, after);
        service["command"] = process.command.iter().map(|word| literal(word)).collect();
        service
    };
    for (at, migration) in migrations.iter().enumerate() {
        let mut service = with_command(migration, &migrations[..at]);
        service["x-skep"] = json!({ "before_update": true });
        services.insert(migration.name.clone(), service);
    }
    for worker in &processes.workers {
        services.insert(worker.name.clone(), with_command(worker, migrations));
    }
    if let Some(worker) = &processes.worker {
        add_worker(worker, processes.web.as_deref().unwrap_or_default(), &mut services);
    }
    let name = tenant.map(|it| ("name", json!(it)));
    [("services", Value::from(services))].into_iter().chain(name).collect()
}

fn add_worker(worker: &Worker, variables: &[Variable], services: &mut Map<String, Value>) {
    for cron in &worker.crons {
        let mut job = service(variables, &[]);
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

fn service(variables: &[Variable], migrations: &[Process]) -> Value {
    let mut service = json!({ "build": "." });
    for variable in variables {
        service["environment"][&variable.name] = literal(&variable.value).into();
    }
    for migration in migrations {
        service["depends_on"][&migration.name]["condition"] =
            "service_completed_successfully".into();
    }
    service
}

/// Keeps a text from being interpolated.
pub(crate) fn literal(text: &str) -> String {
    text.replace('$', "$$")
}
