//! The commands of each operation.
//!
//! Release N has the image `app:N`, the secret `token-N` and the password file `staff-N`. All
//! releases share the secret `key`, whose value is the number of the step that rotated it.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::observe::State;
use super::plan::{
    Fault, Flaw, Operation, Order, Protection, Release, Routes, Shape, Stages, Step, Wait,
};
use super::visitors::{FORMER_HASH, HOST, OFFICE, STAFF_HASH};

pub(super) const SERVICE: &str = "shop_web";
/// The page that visitors request.
pub(super) const PATH: &str = "/admin/orders";
/// The client's exit code for an invalid flag.
const USAGE_ERROR: i32 = 125;

pub(super) fn prepare(cluster: &Cluster) -> Result<()> {
    cluster.publish(&format!("{}/migrate:1", cluster.registry), "exit-code", &[])?;
    create_secret(cluster, "key", "0")
}

/// Returns the exit code of the operation's main command.
pub(super) fn perform(
    cluster: &mut Cluster,
    shape: Shape,
    step: &Step,
    state: &State,
) -> Result<i32> {
    let number = step.number;
    let change = |line: &str, input: &str| change(cluster, step.wait, line, input);
    match step.operation {
        Operation::Deploy(release) => {
            let file = stack(cluster, shape, number, release, state.replicas.unwrap_or(2))?;
            change("stack deploy -c - shop", &file.to_string())
        }
        Operation::Promote => change(&format!("service rollout promote {SERVICE}"), ""),
        Operation::Abort => change(&format!("service rollout abort {SERVICE}"), ""),
        Operation::RollBackService => change(&format!("service rollback {SERVICE}"), ""),
        Operation::RollBackStack => change("stack rollback shop", ""),
        Operation::Scale(count) => change(&format!("service scale {SERVICE}={count}"), ""),
        Operation::RotateSecret => change("secret rotate key -", &number.to_string()),
        Operation::RevokePassword => {
            let file = state.password_file.as_deref().unwrap_or("staff-1");
            change(&format!("secret rotate {file} -"), STAFF_HASH)
        }
        Operation::EditRoutes(edit) => {
            let label = format!("skep.routes={}", routes(cluster, number, edit)?);
            change(&format!("service update --label-add {label} {SERVICE}"), "")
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
    let manager = cluster.manager();
    let flag = match wait {
        Wait::Detach => "--detach",
        // Giving up is not a failure: the next step then interrupts this one.
        Wait::Result => "--timeout 25s",
        Wait::Success => return cluster.insist(&manager, &format!("{line} -q"), input).map(|()| 0),
    };
    let done = cluster.run(&manager, &format!("{line} -q {flag}"), input)?;
    ensure!(done.code != USAGE_ERROR && !done.stderr.contains("panicked at cli/"), "{done:?}");
    Ok(done.code)
}

/// Creates the image and secrets of a release, and returns its compose file.
fn stack(
    cluster: &Cluster,
    shape: Shape,
    number: u32,
    release: Release,
    replicas: u64,
) -> Result<Value> {
    let Release { flaw, stages, .. } = release;
    let registry = &cluster.registry;
    let name = format!("app:{number}");
    let image = if release.is_loaded { name } else { format!("{registry}/{name}") };
    if flaw != Flaw::MissingTag {
        let guest = if flaw == Flaw::Crashes { "trap" } else { "versioned" };
        let (number, flaw) = (number.to_string(), format!("{flaw:?}"));
        cluster.publish(&image, guest, &[("/app/release", &number), ("/app/flaw", &flaw)])?;
    }
    let token = format!("token-{number}");
    create_secret(cluster, &token, "token")?;

    let action = if release.rolls_back { "rollback" } else { "pause" };
    let mut file = json!({
        "services": {"web": {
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
    let web = &mut file["services"]["web"];
    match shape.is_global {
        true => web["deploy"]["mode"] = json!("global"),
        false => web["deploy"]["replicas"] = json!(replicas),
    }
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
    if shape.has_migration {
        let services = &mut file["services"];
        services["web"]["depends_on"]["migrate"]["condition"] =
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

/// A check that finds a trap quickly, and tolerates a slow response.
pub(super) fn health_check(path: &str) -> Value {
    json!({"test": ["HTTP", path, "80"], "interval": "500ms", "timeout": "2m", "retries": 2})
}

fn routes(cluster: &Cluster, number: u32, Routes(protection, path): Routes) -> Result<Value> {
    let mut route = json!({"host": HOST, "path": path});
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
