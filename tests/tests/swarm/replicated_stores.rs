//! Stores that a Raft group keeps on several nodes. `partitions` checks their histories under faults.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anyhow::{Result, ensure};
use serde_json::Value;
use skep_tests::swarm::Swarm;
use skep_tests::wait_for;

const STORE: &str = "service:app/default";
const MEMBERS: [&str; 3] = ["w1", "w2", "w3"];

fn skep(swarm: &Swarm, line: &str) -> Result<String> {
    let manager = &swarm["m1"];
    manager.run(manager.client().current_dir(manager.dir()).args(line.split(' ')))?.ok()
}

/// Calls the task on the manager, which holds no copy.
fn call(swarm: &Swarm, call: &str) -> Result<String> {
    let response = swarm.get("m1", 8080, &format!("/default/{call}"))?;
    ensure!(response.status == 200, "{}: {}", response.status, response.body);
    Ok(response.body)
}

fn label(replicated: bool) -> String {
    format!(r#"skep.stores={{"default":{{"replicated":{replicated}}}}}"#)
}

/// One manager that runs the service, and workers of which three are labelled.
fn swarm(workers: usize) -> Result<Swarm> {
    let swarm = Swarm::form(1, workers)?;
    swarm.load("store-client", "app:1")?;
    let create = format!("service create -d --name app --label {} app:1", label(true));
    let refusal = skep(&swarm, &create).expect_err("too few nodes").to_string();
    assert!(refusal.contains("needs 3 nodes, and the swarm has 1 manager"), "{refusal}");
    for node in MEMBERS {
        skep(&swarm, &format!("node update --label-add skep.stores=true {node}"))?;
    }
    Ok(swarm)
}

fn deploy(swarm: &Swarm, name: &str, options: &str) -> Result<()> {
    let place = "--constraint node.hostname==m1 -p 8080:80";
    skep(swarm, &format!("service create --name {name} {place} {options}app:1"))?;
    wait_for("the store", || call(swarm, "get/n"), |_| true).map(drop)
}

fn inspect(swarm: &Swarm) -> Result<Value> {
    Ok(serde_json::from_str::<Value>(&skep(swarm, &format!("store inspect {STORE}"))?)?[0].take())
}

/// Waits until exactly `nodes` have copies, all up to date. Returns the serving node.
fn wait_for_copies(swarm: &Swarm, nodes: &[&str]) -> Result<String> {
    let is_settled = |store: &Value| {
        let copies = store["Copies"].as_array().map_or(&[][..], Vec::as_slice);
        let names = BTreeSet::from_iter(copies.iter().filter_map(|copy| copy["Node"].as_str()));
        let is_current = |copy: &Value| copy["State"] == "serving" || copy["State"] == "current";
        names == nodes.iter().copied().collect()
            && copies.iter().all(is_current)
            && store["Status"] == "Available"
    };
    let store = wait_for("the copies", || inspect(swarm), is_settled)?;
    Ok(store["Node"].as_str().unwrap_or_default().to_owned())
}

fn has_copy(swarm: &Swarm, node: &str, id: &str) -> bool {
    swarm[node].data().join("worker/replicas/member/stores").join(id).exists()
}

fn store_id(swarm: &Swarm) -> Result<String> {
    Ok(inspect(swarm)?["ID"].as_str().unwrap_or_default().to_owned())
}

#[test]
fn a_store_survives_its_leader_a_wiped_node_a_replacement_and_a_lost_majority() -> Result<()> {
    let mut swarm = swarm(4)?;
    deploy(&swarm, "app", &format!("--label {} ", label(true)))?;
    let create = "sql/CREATE+TABLE+t(a)/BEGIN/INSERT+INTO+t+VALUES(random())/COMMIT";
    assert_eq!(call(&swarm, create)?, "");
    let random = call(&swarm, "sql/SELECT+a+FROM+t")?;
    assert_eq!(call(&swarm, "increment/n")?, "1");
    let refusal = skep(&swarm, &format!("store move {STORE} w4")).expect_err("it is replicated");
    assert!(refusal.to_string().contains("skep.stores=true"), "{refusal}");
    let refusal = skep(&swarm, "store recover --force").expect_err("it has a majority");
    assert!(refusal.to_string().contains("no recovery is needed"), "{refusal}");

    // A call waits for the next leader, which it finds without a manager's help.
    let first = wait_for_copies(&swarm, &MEMBERS)?;
    swarm[first.as_str()].kill()?;
    assert_eq!(call(&swarm, "get/n")?, "1");
    assert_eq!(call(&swarm, "increment/n")?, "2");
    assert_eq!(call(&swarm, "sql/SELECT+a+FROM+t")?, random);

    let id = store_id(&swarm)?;
    std::fs::remove_dir_all(swarm[first.as_str()].data().join("worker/replicas"))?;
    swarm[first.as_str()].restart()?;
    wait_for("a new copy", || Ok(has_copy(&swarm, &first, &id)), |has| *has)?;
    let second = wait_for_copies(&swarm, &MEMBERS)?;

    skep(&swarm, "node update --label-add skep.stores=true w4")?;
    skep(&swarm, &format!("node update --label-rm skep.stores {second}"))?;
    let members = Vec::from_iter(["w1", "w2", "w3", "w4"].into_iter().filter(|it| *it != second));
    wait_for_copies(&swarm, &members)?;
    wait_for("the old copy's deletion", || Ok(has_copy(&swarm, &second, &id)), |has| !has)?;
    assert_eq!(call(&swarm, "increment/n")?, "3");

    // The newcomer survives. One other node dies first, so that the newcomer has the last write.
    swarm[members[0]].kill()?;
    assert_eq!(call(&swarm, "get/n")?, "3");
    assert_eq!(call(&swarm, "increment/n")?, "4");
    swarm[members[1]].kill()?;
    let recover = || skep(&swarm, "store recover --force --from w4");
    assert!(wait_for("the recovery", recover, |_| true)?.contains("from node w4"));
    assert_eq!(call(&swarm, "increment/n")?, "5");
    assert_eq!(call(&swarm, "sql/SELECT+a+FROM+t")?, random);
    for node in &members[..2] {
        swarm[*node].restart()?;
    }
    wait_for_copies(&swarm, &members)?;
    assert!(swarm[members[0]].data().join("worker/replicas/set-aside/1").exists());
    swarm["w4"].kill()?;
    assert_eq!(call(&swarm, "get/n")?, "5");
    Ok(())
}

#[test]
fn a_recovery_from_a_member_without_data_is_refused_and_changes_nothing() -> Result<()> {
    let mut swarm = swarm(3)?;
    deploy(&swarm, "app", &format!("--label {} ", label(true)))?;
    assert_eq!(call(&swarm, "increment/n")?, "1");
    wait_for_copies(&swarm, &MEMBERS)?;
    MEMBERS.into_iter().try_for_each(|node| swarm[node].kill())?;
    std::fs::remove_dir_all(swarm["w3"].data().join("worker/replicas"))?;
    swarm["w3"].restart()?;
    let refusal = || match skep(&swarm, "store recover --force") {
        Ok(output) => panic!("it has recovered: {output}"),
        Err(refusal) => Ok(refusal.to_string()),
    };
    wait_for("the refusal", refusal, |text| text.contains("the copy on w3 is empty"))?;
    ["w1", "w2"].into_iter().try_for_each(|node| swarm[node].restart())?;
    wait_for("the store", || call(&swarm, "get/n"), |value| value == "1").map(drop)
}

#[test]
fn a_store_is_converted_both_ways_under_writes_and_its_commands_work() -> Result<()> {
    let swarm = swarm(3)?;
    deploy(&swarm, "app", "")?;
    assert_eq!(inspect(&swarm)?["Replicated"], false);
    let is_done = AtomicBool::new(false);
    let sums = thread::scope(|scope| -> Result<Vec<String>> {
        let writer = scope.spawn(|| {
            let mut sums = Vec::new();
            while !is_done.load(Ordering::Relaxed) {
                sums.push(call(&swarm, "increment/n")?);
            }
            Ok(sums)
        });
        let converted = [true, false, true].into_iter().try_for_each(|replicated| {
            let update = "service update --update-order start-first --update-monitor 0s";
            skep(&swarm, &format!("{update} --label-add {} app", label(replicated)))?;
            let is_converted = |store: &Value| store["Replicated"] == replicated;
            wait_for("the conversion", || inspect(&swarm), is_converted).map(drop)
        });
        is_done.store(true, Ordering::Relaxed);
        converted.and(writer.join().expect("no panic"))
    })?;
    assert_eq!(sums, Vec::from_iter((1..=sums.len()).map(|sum| sum.to_string())));
    wait_for_copies(&swarm, &MEMBERS)?;
    assert_eq!(skep(&swarm, "store ls --format {{.Status}},{{.Copies}}")?.trim(), "Available,3/3");

    skep(&swarm, &format!("store export {STORE} -o app.db"))?;
    call(&swarm, "set/n/overwritten")?;
    let old = store_id(&swarm)?;
    skep(&swarm, &format!("store import --force {STORE} app.db"))?;
    let store = inspect(&swarm)?;
    assert_eq!((&store["Replicated"], &store["Usage"]["Keys"]), (&true.into(), &1.into()));
    wait_for("the import", || call(&swarm, "get/n"), |value| Some(value) == sums.last())?;

    skep(&swarm, "service rm app")?;
    let script = "CREATE TABLE t(a); INSERT INTO t VALUES (7); SELECT a FROM t";
    assert_eq!(swarm["m1"].skep(&["store", "sql", STORE, script])?.ok()?, "a\n7\n");
    assert_eq!(Some(&skep(&swarm, &format!("store get {STORE} n"))?), sums.last());
    let ids = [old, store_id(&swarm)?];
    skep(&swarm, &format!("store rm {STORE}"))?;
    let any_copy =
        || Ok(MEMBERS.iter().any(|node| ids.iter().any(|id| has_copy(&swarm, node, id))));
    wait_for("the deletion", any_copy, |any| !any)?;

    skep(&swarm, "swarm update --replicate-stores")?;
    deploy(&swarm, "app", "")?;
    assert_eq!(inspect(&swarm)?["Replicated"], true);
    assert_eq!(call(&swarm, "get/n")?, "missing");
    skep(&swarm, "service rm app")?;
    check_a_tenant(&swarm)?;
    let left = swarm["w3"].skep(&["swarm", "leave"])?;
    assert!(left.stderr.contains("holds a copy of the replicated stores"), "{left:?}");
    Ok(())
}

/// A tenant's store needs its policy's consent, stays within its quota, and is deleted everywhere.
fn check_a_tenant(swarm: &Swarm) -> Result<()> {
    skep(swarm, "tenant create --ports 8080 --disk 10MB --nodes m1,w1,w2 ann")?;
    swarm.load("store-client", "ann/app:1")?;
    let file = "services: {app: {image: 'ann/app:1', ports: ['8080:80'], \
                deploy: {placement: {constraints: [node.hostname==m1]}}}}";
    std::fs::write(swarm["m1"].dir().join("ann.yml"), file)?;
    let deploy = || skep(swarm, "stack deploy -d -c ann.yml ann");
    let refusal = deploy().expect_err("w3 holds copies").to_string();
    assert!(refusal.contains("node w3, which the policy of tenant ann"), "{refusal}");
    skep(swarm, "tenant update --nodes m1,w1,w2,w3 ann")?;
    deploy()?;
    let id = || skep(swarm, "store ls --filter stack=ann --format {{.ID}}");
    let create = || call(swarm, "sql/CREATE+TABLE+IF+NOT+EXISTS+t(a)").and_then(|_| id());
    let id = wait_for("the tenant's store", create, |id| !id.is_empty())?;
    let insert = || call(swarm, "sql/INSERT+INTO+t+VALUES(randomblob(6e6))");
    assert_eq!([insert()?, insert()?], ["", "Error::DatabaseFull"]);
    assert_eq!(call(swarm, "sql/SELECT+count(*)+FROM+t")?, "Value::Integer(1)");
    let copies = || Ok(MEMBERS.iter().filter(|node| has_copy(swarm, node, id.trim())).count());
    wait_for("three copies", copies, |count| *count == 3)?;
    skep(swarm, "tenant rm --force ann")?;
    wait_for("their deletion", copies, |count| *count == 0).map(drop)
}
