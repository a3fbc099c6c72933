//! The commands of each operation.
//!
//! Release N has the image `app:N`, the secret `token-N` and the password file `staff-N`. All
//! releases share the secret `key`, whose value is the number of the step that rotated it.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use skep_tests::{Finished, wait_for};

use super::cluster::Cluster;
use super::model::Model;
use super::observe::State;
use super::plan::{
    Fault, Flaw, Operation, Order, Placement, Protection, Release, Routes, Shape, Stages, Step,
    WORKER, Wait,
};
use super::visitors::{FORMER_HASH, HOST, OFFICE, STAFF_HASH};

/// The service has one of these names at a time.
pub(super) const NAMES: [&str; 2] = ["shop_web", "shop_site"];
/// The page that visitors request.
pub(super) const PATH: &str = "/admin/orders";
/// A template that takes the place of the image's file `/app/flaw`.
const WORKER_FLAW: &str = r#"{{if eq .Node.Hostname "w1"}}Unhealthy{{else}}None{{end}}"#;
/// The client's exit code for an invalid flag.
const USAGE_ERROR: i32 = 125;

pub(super) fn prepare(cluster: &Cluster) -> Result<()> {
    cluster.publish(&format!("{}/migrate:1", cluster.registry), "exit-code", &[])?;
    create_secret(cluster, "key", "0")
}

/// The result of a step's commands.
#[derive(Default)]
pub(super) struct Outcome {
    /// The exit code of the main command.
    pub(super) code: i32,
    /// The file that was deployed.
    pub(super) file: Option<Value>,
    pub(super) dry_run: Option<Finished>,
}

pub(super) fn perform(
    cluster: &mut Cluster,
    model: &Model,
    step: &Step,
    state: &State,
) -> Result<Outcome> {
    let name = state.service.unwrap_or(NAMES[0]);
    let new = |name, release| {
        stack(cluster, model.shape, (name, step.number), release, state.replicas.unwrap_or(2))
    };
    let (file, flags) = match (step.operation, model.files.get(state.revision())) {
        (Operation::Deploy(release), _) => (new(name, release)?, "-c -"),
        (Operation::Rename(release), _) => {
            (new(NAMES[usize::from(name == NAMES[0])], release)?, "--prune -c -")
        }
        (Operation::Redeploy, Some(file)) => {
            // A replica count is not part of a revision.
            let mut file = file.clone();
            let services = file["services"].as_object_mut().into_iter().flatten();
            for count in services.filter_map(|(_, it)| it.pointer_mut("/deploy/replicas")) {
                *count = json!(state.replicas);
            }
            (file, "-c -")
        }
        _ => {
            return Ok(Outcome {
                code: command(cluster, model, step, state)?,
                ..Outcome::default()
            });
        }
    };
    let (line, input) = (format!("stack deploy {flags} shop"), file.to_string());
    let dry_run = cluster.run(&cluster.manager(), &format!("{line} --dry-run"), &input)?;
    let code = change(cluster, step.wait, &line, &input)?;
    Ok(Outcome { code, file: Some(file), dry_run: Some(dry_run) })
}

/// Runs an operation that deploys no file, and returns the exit code of its main command.
fn command(cluster: &mut Cluster, model: &Model, step: &Step, state: &State) -> Result<i32> {
    let (number, service) = (step.number, state.service.unwrap_or(NAMES[0]));
    let change = |line: &str, input: &str| change(cluster, step.wait, line, input);
    match step.operation {
        Operation::Deploy(_) | Operation::Rename(_) | Operation::Redeploy => Ok(0),
        Operation::Restore(choice) => match model.revision_to_restore(state, choice) {
            Some((id, _)) => restore(cluster, step.wait, id),
            None => Ok(0),
        },
        Operation::Place(placement) => {
            let old = state.placement.constraint().filter(|_| state.placement != placement);
            let mut flags = Vec::from_iter(old.map(|it| format!("--constraint-rm {it}")));
            flags.extend(placement.constraint().map(|it| format!("--constraint-add {it}")));
            flags.push(format!("--reserve-memory {}", placement.memory()));
            change(&format!("service update {} {service}", flags.join(" ")), "")
        }
        Operation::Pin => {
            Ok(cluster.run(&cluster.manager(), &format!("node pin {WORKER}"), "")?.code)
        }
        Operation::Unpin => {
            cluster.insist(&cluster.manager(), &format!("node unpin {WORKER} shop"), "").map(|()| 0)
        }
        Operation::Promote => change(&format!("service rollout promote {service}"), ""),
        Operation::Abort => change(&format!("service rollout abort {service}"), ""),
        Operation::RollBackService => change(&format!("service rollback {service}"), ""),
        Operation::RollBackStack => change("stack rollback shop", ""),
        Operation::Scale(count) => change(&format!("service scale {service}={count}"), ""),
        Operation::RotateSecret => change("secret rotate key -", &number.to_string()),
        Operation::RevokePassword => {
            let file = state.password_file.as_deref().unwrap_or("staff-1");
            change(&format!("secret rotate {file} -"), STAFF_HASH)
        }
        Operation::EditRoutes(edit) => {
            let label = format!("skep.routes={}", routes(cluster, number, edit)?);
            change(&format!("service update --label-add {label} {service}"), "")
        }
        Operation::RemoveSecrets => {
            let names = Vec::from_iter(state.secrets.iter().cloned()).join(" ");
            Ok(cluster.run(&cluster.manager(), &format!("secret rm {names}"), "")?.code)
        }
        Operation::PruneImages => cluster
            .healthy()
            .iter()
            .try_fold(0, |code, node| Ok(cluster.run(node, "image prune -af", "")?.code.max(code))),
        Operation::Inject(fault, node) => inject(cluster, fault, node).map(|()| 0),
        Operation::Repair => repair(cluster).map(|()| 0),
    }
}

fn change(cluster: &Cluster, wait: Wait, line: &str, input: &str) -> Result<i32> {
    match wait {
        Wait::Success => {
            cluster.insist(&cluster.manager(), &format!("{line} -q"), input).map(|()| 0)
        }
        _ => Ok(attempt(cluster, wait, line, input)?.code),
    }
}

fn attempt(cluster: &Cluster, wait: Wait, line: &str, input: &str) -> Result<Finished> {
    // Giving up is not a failure: the next step then interrupts this one.
    let flag = if wait == Wait::Detach { "--detach" } else { "--timeout 25s" };
    let done = cluster.run(&cluster.manager(), &format!("{line} -q {flag}"), input)?;
    ensure!(done.code != USAGE_ERROR && !done.stderr.contains("panicked at cli/"), "{done:?}");
    Ok(done)
}

/// Repeats a rollback until it is accepted, because an election can interrupt it.
fn restore(cluster: &Cluster, wait: Wait, id: &str) -> Result<i32> {
    let line = format!("stack rollback --to {id} shop");
    let has_begun = |done: &Finished| done.code == 0 || done.stdout.contains(" service shop_");
    let done = wait_for("an offered rollback", || attempt(cluster, wait, &line, ""), has_begun);
    Ok(done.context("broken: every offered rollback works")?.code)
}

/// Creates the image and secrets of a release, and returns its compose file.
fn stack(
    cluster: &Cluster,
    shape: Shape,
    (service, number): (&str, u32),
    release: Release,
    replicas: u64,
) -> Result<Value> {
    let (Release { flaw, stages, placement, .. }, registry) = (release, &cluster.registry);
    let (service, image) =
        (service.trim_start_matches("shop_"), publish(cluster, number, release)?);
    let token = format!("token-{number}");
    create_secret(cluster, &token, "token")?;

    let action = if release.rolls_back { "rollback" } else { "pause" };
    let mut file = json!({
        "services": {service: {
            "image": image,
            "environment": {"TASK": "{{.Task.ID}}"},
            "secrets": ["key", token],
            "healthcheck": health_check("/health"),
            "deploy": {
                "update_config": {"monitor": "1s", "failure_action": action},
                "rollback_config": {"monitor": "1s"},
            },
            "x-skep": {"routes": routes(cluster, number, release.routes)?, "wait_for_task": "1m"},
        }},
        "secrets": {"key": {"external": true}, token: {"external": true}},
    });
    let web = &mut file["services"][service];
    place(web, shape, placement, replicas);
    if stages != Stages::None {
        let watch = if flaw == Flaw::Traps { "20s" } else { "1s" };
        web["x-skep"]["rollout"] =
            json!([{"count": 1, "watch": watch, "manual": stages == Stages::Manual}]);
    }
    match shape.order {
        Order::Default => {}
        Order::StartFirst => {
            web["deploy"]["update_config"]["order"] = json!("start-first");
            web["deploy"]["rollback_config"]["order"] = json!("start-first");
        }
        Order::Volume => {
            web["volumes"] = json!(["data:/data"]);
            file["volumes"] = json!({"data": {}});
        }
    }
    if flaw == Flaw::UnhealthyOnWorker {
        file["services"][service]["configs"] = json!([{"source": "flaw", "target": "/app/flaw"}]);
        file["configs"] = json!({"flaw": {"content": WORKER_FLAW, "template_driver": "golang"}});
    }
    if shape.has_migration {
        let services = &mut file["services"];
        services[service]["depends_on"]["migrate"]["condition"] =
            json!("service_completed_successfully");
        let code = u8::from(flaw == Flaw::FailedMigration);
        services["migrate"] = json!({
            "image": format!("{registry}/migrate:1"),
            "environment": {"RELEASE": number, "EXIT_CODE": code},
            "deploy": {"update_config": {"monitor": "1s"}},
        });
    }
    Ok(file)
}

/// Says where the service runs.
fn place(web: &mut Value, shape: Shape, placement: Placement, replicas: u64) {
    match shape.is_global {
        true => web["deploy"]["mode"] = json!("global"),
        false => web["deploy"]["replicas"] = json!(replicas),
    }
    if shape.stays {
        web["x-skep"]["stay_on_disconnect"] = json!(true);
    }
    if let Some(constraint) = placement.constraint() {
        web["deploy"]["placement"]["constraints"] = json!([constraint]);
    } else if placement == Placement::Oversized {
        web["deploy"]["resources"]["reservations"]["memory"] = json!(placement.memory());
    }
}

/// Builds the image of a release, unless its tag is missing, and returns its name.
fn publish(
    cluster: &Cluster,
    number: u32,
    Release { flaw, is_loaded, .. }: Release,
) -> Result<String> {
    let name = format!("app:{number}");
    let image = if is_loaded { name } else { format!("{}/{name}", cluster.registry) };
    if flaw != Flaw::MissingTag {
        let guest = if flaw == Flaw::Crashes { "trap" } else { "versioned" };
        let (number, flaw) = (number.to_string(), format!("{flaw:?}"));
        cluster.publish(&image, guest, &[("/app/release", &number), ("/app/flaw", &flaw)])?;
    }
    Ok(image)
}

/// A check that finds a trap quickly, and tolerates a slow response.
pub(super) fn health_check(path: &str) -> Value {
    json!({"test": ["HTTP", path, "80"], "interval": "500ms", "timeout": "2m", "retries": 2})
}

fn routes(cluster: &Cluster, number: u32, Routes(protection, path): Routes) -> Result<Value> {
    let mut route = json!({"host": HOST, "path": path, "tls": "off"});
    match protection {
        None => {}
        Some(Protection::Addresses) => route["allow_from"] = json!([OFFICE]),
        Some(Protection::Password) => {
            let name = format!("staff-{number}");
            create_secret(cluster, &name, &format!("{STAFF_HASH}\n{FORMER_HASH}"))?;
            route["basic_auth"] = json!(name);
        }
    }
    Ok(if path == "/" { json!([route]) } else { json!([route, HOST]) })
}

pub(super) fn create_secret(cluster: &Cluster, name: &str, value: &str) -> Result<()> {
    cluster.insist(&cluster.manager(), &format!("secret create {name} -"), value)
}

fn inject(cluster: &mut Cluster, fault: Fault, node: Option<&str>) -> Result<()> {
    let leader = cluster.swarm.wait_leader(&["m1", "m2", "m3"])?;
    let victim = node.unwrap_or(&leader);
    cluster.note(&format!("# {fault:?} {victim}; the leader is {leader}"));
    cluster.victim = Some(victim.to_owned());
    match fault {
        Fault::Kill => cluster.swarm[victim].kill(),
        Fault::Stop => cluster.swarm[victim].stop().map(drop),
        Fault::Partition => {
            let others = cluster.healthy();
            cluster
                .swarm
                .network()
                .part(&[victim], &Vec::from_iter(others.iter().map(String::as_str)))
        }
    }
}

fn repair(cluster: &mut Cluster) -> Result<()> {
    let victim = cluster.victim.take().context("no node has a fault")?;
    cluster.note(&format!("# Start or reconnect {victim}"));
    match cluster.swarm[&victim].is_started() {
        true => cluster.swarm.network().heal()?,
        false => cluster.swarm[&victim].restart()?,
    }
    cluster.swarm.wait_settled("m1").map(drop)
}
