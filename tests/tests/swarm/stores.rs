//! Stores that replicas on several nodes share.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use anyhow::{Result, ensure};
use skep_tests::swarm::Swarm;
use skep_tests::{Registry, Sample, Setup, SmallDisk, guest, http, wait_for};

const NODES: [&str; 3] = ["m1", "w1", "w2"];

fn skep(swarm: &Swarm, line: &str) -> Result<String> {
    let manager = &swarm["m1"];
    manager.run(manager.client().current_dir(manager.dir()).args(line.split(' ')))?.ok()
}

fn get(swarm: &Swarm, node: &str, call: &str) -> Result<String> {
    let response = swarm.get(node, 8080, &format!("/default/{call}"))?;
    ensure!(response.status == 200, "{}: {}", response.status, response.body);
    Ok(response.body)
}

/// Six replicas on three nodes, whose store is at home on `w1`.
fn counter() -> Result<Swarm> {
    let swarm = Swarm::form(1, 2)?;
    swarm.load("store-client", "app:1")?;
    skep(&swarm, "service create --name app --constraint node.hostname==w1 -p 8080:80 app:1")?;
    wait_for("the store", || get(&swarm, "w1", "get/n"), |value| value == "missing")?;
    skep(&swarm, "service update -d --constraint-rm node.hostname==w1 --replicas 6 app")?;
    let tasks = swarm.wait_tasks("m1", "app", 6, |_| true)?;
    assert_eq!(BTreeSet::from_iter(tasks.iter().map(|task| task.node.as_str())), NODES.into());
    Ok(swarm)
}

#[test]
fn a_counter_is_exact_across_nodes_and_survives_a_kill_of_its_home() -> Result<()> {
    let mut swarm = counter()?;
    let increments = |node| (0..40).map(|_| get(&swarm, node, "increment/n")).collect();
    let sums: Vec<Vec<String>> = thread::scope(|scope| {
        let start = |node| scope.spawn(move || -> Result<Vec<String>> { increments(node) });
        let clients = Vec::from_iter(NODES.repeat(2).into_iter().map(start));
        clients.into_iter().map(|client| client.join().expect("no panic")).collect::<Result<_>>()
    })?;
    swarm["w1"].kill()?;
    assert_eq!(BTreeSet::from_iter(sums.concat()), (1..=240).map(|n| n.to_string()).collect());

    swarm.wait_tasks("m1", "app", 6, |node| node != "w1")?;
    let read = || swarm.get("w2", 8080, "/default/get/n");
    wait_for("an error", read, |response| response.body.contains("home node w1 is unreachable"))?;
    assert!(skep(&swarm, "store ls")?.contains("Unavailable"));

    swarm["w1"].restart()?;
    for node in NODES {
        assert_eq!(wait_for("the store", || get(&swarm, node, "get/n"), |_| true)?, "240");
    }
    Ok(())
}

#[test]
fn a_store_moves_to_another_node_with_its_keys_and_tables() -> Result<()> {
    let mut swarm = counter()?;
    get(&swarm, "w2", "set/n/7")?;
    get(&swarm, "w2", "sql/CREATE+TABLE+t(a)")?;
    for node in NODES {
        let insert = "sql/BEGIN/INSERT+INTO+t+VALUES(randomblob(2e6))";
        assert_eq!(get(&swarm, node, insert)?, "");
        assert_eq!(get(&swarm, node, &format!("{insert}/COMMIT"))?, "");
    }
    let id = skep(&swarm, "store ls --format {{.ID}}")?;
    let old = swarm["w1"].data().join("worker/stores").join(id.trim());
    skep(&swarm, "store export service:app/default -o app.db")?;
    assert!(old.exists());
    skep(&swarm, "store import --force --node w2 service:app/default app.db")?;
    assert!(!old.exists());
    swarm["w1"].stop()?;
    let count = || get(&swarm, "m1", "sql/SELECT+count(*)+FROM+t");
    wait_for("the committed rows", count, |count| count == "Value::Integer(3)")?;
    wait_for("the key", || get(&swarm, "m1", "get/n"), |value| value == "7")?;
    Ok(())
}

#[test]
fn a_store_moves_while_it_is_written_and_no_call_fails() -> Result<()> {
    let swarm = counter()?;
    get(&swarm, "w1", "sql/CREATE+TABLE+t+AS+SELECT+0+AS+n,+randomblob(3e6)")?;
    let rounds = AtomicU64::new(0);
    let is_done = AtomicBool::new(false);
    let write = |node| -> Result<()> {
        while !is_done.load(Ordering::Relaxed) {
            get(&swarm, node, "increment/n")?;
            let errors = get(&swarm, node, "sql/BEGIN+IMMEDIATE/UPDATE+t+SET+n=n-1/COMMIT")?;
            ensure!(errors.is_empty(), "{errors}");
            rounds.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    };
    let move_around = || {
        ["w2", "m1", "w1"].into_iter().try_for_each(|node| {
            let before = rounds.load(Ordering::Relaxed);
            wait_for("writes", || Ok(rounds.load(Ordering::Relaxed)), |now| *now > before + 3)?;
            skep(&swarm, &format!("store move service:app/default {node}"))?;
            let home = skep(&swarm, "store ls --format {{.Node}}:{{.Status}}")?;
            ensure!(home == format!("{node}:Available\n"), "{home}");
            Ok(())
        })
    };
    thread::scope(|scope| {
        let writers = NODES.map(|node| scope.spawn(move || write(node)));
        let moved = move_around();
        is_done.store(true, Ordering::Relaxed);
        writers.into_iter().try_for_each(|writer| writer.join().expect("no panic")).and(moved)
    })?;
    let rounds = rounds.into_inner();
    assert_eq!(get(&swarm, "m1", "get/n")?, rounds.to_string());
    assert_eq!(get(&swarm, "m1", "sql/SELECT+-n+FROM+t")?, format!("Value::Integer({rounds})"));
    Ok(())
}

#[test]
fn an_open_connection_keeps_its_state_through_a_move_or_fails() -> Result<()> {
    let swarm = Swarm::form(1, 1)?;
    swarm.load("store-client", "app:1")?;
    skep(&swarm, "service create --name app --constraint node.hostname==m1 -p 8080:80 app:1")?;
    let call = |path: &str| get(&swarm, "m1", path);
    wait_for("the store", || call("sql/CREATE+TABLE+IF+NOT+EXISTS+t(a)"), String::is_empty)?;
    let scripts = [
        "sql/PRAGMA+foreign_keys=0/INSERT+INTO+t(rowid)+VALUES(42)/pause/\
         PRAGMA+foreign_keys/SELECT+last_insert_rowid()",
        "sql/CREATE+TEMP+TABLE+t(a)/pause/DELETE+FROM+t/ROLLBACK/DELETE+FROM+t",
    ];
    let [restored, lost] = thread::scope(|scope| {
        let requests = scripts.map(|script| scope.spawn(move || call(script)));
        wait_for("both connections", || call("get/paused"), |count| count == "2")?;
        skep(&swarm, "store move service:app/default w1")?;
        call("set/resume/1")?;
        anyhow::Ok(requests.map(|request| request.join().expect("no panic")))
    })?;
    assert_eq!(restored?, "Value::Integer(0)\nValue::Integer(42)");
    assert_eq!(lost?.matches("open a new connection").count(), 3);
    assert_eq!(call("sql/SELECT+rowid+FROM+t")?, "Value::Integer(42)");
    Ok(())
}

#[test]
fn a_store_moves_off_a_block_device_without_a_free_byte() -> Result<()> {
    let disk = SmallDisk::ext4(64)?;
    let mut swarm = Swarm::form(1, 0)?;
    swarm.add_with("w1", disk.setup())?;
    swarm.join("w1", "worker", "m1")?.ok()?;
    swarm.wait_settled("m1")?;
    skep(&swarm, "store create --node w1 shop/default")?;
    skep(&swarm, "store set shop/default n 7")?;
    disk.fill()?;
    skep(&swarm, "store move shop/default m1")?;
    assert_eq!(skep(&swarm, "store ls --format {{.Node}}")?, "m1\n");
    assert_eq!(skep(&swarm, "store get shop/default n")?, "7");
    Ok(())
}

#[test]
fn stores_are_adopted_after_a_restore_and_a_rejoin() -> Result<()> {
    let mut swarm = Swarm::form(1, 1)?;
    swarm.load("store-client", "app:1")?;
    let label = r#"skep.stores={"own":{"scope":"node"}}"#;
    let options = format!("--constraint node.hostname==w1 -p 8080:80 -l {label}");
    skep(&swarm, &format!("service create --name app {options} app:1"))?;
    let backup = swarm["w1"].dir().join("swarm.backup").display().to_string();
    let key = skep(&swarm, &format!("swarm backup -q {backup}"))?;
    swarm.wait_http("w1", 8080)?;
    get(&swarm, "w1", "set/n/shared")?;
    swarm["m1"].kill()?;
    assert_eq!(swarm.get("w1", 8080, "/own/set/n/offline")?.status, 200);

    swarm["m1"].lose_data()?;
    swarm["m1"].restart()?;
    let address = swarm["m1"].address().to_string();
    let restore = ["swarm", "init", "--restore", &backup, "--advertise-addr", &address];
    swarm["m1"].skep_input(&restore, key.as_bytes())?.ok()?;
    let seen = || swarm["w1"].skep(&["info"]).map(|it| it.stdout + &it.stderr + &swarm["w1"].log());
    wait_for("the worker's refusal", seen, |it| it.contains("waits for approval"))?;
    skep(&swarm, "node approve w1")?;
    let has_its_data = |swarm: &Swarm| -> Result<()> {
        let expected = "service:app/default:Available\nservice:app/own@w1:Available\n";
        let list = || skep(swarm, "store ls --format {{.Name}}:{{.Status}}");
        wait_for("both stores", list, |list| list == expected)?;
        assert_eq!(wait_for("the store", || get(swarm, "w1", "get/n"), |_| true)?, "shared");
        assert_eq!(swarm.get("w1", 8080, "/own/get/n")?.body, "offline");
        Ok(())
    };
    has_its_data(&swarm)?;

    let warns = |node: &str, line: &str| -> Result<()> {
        let done = swarm[node].skep(&Vec::from_iter(line.split(' ')))?;
        ensure!(done.code == 0 && done.stderr.contains("service:app/default"), "{done:?}");
        Ok(())
    };
    warns("m1", "node update --availability drain w1")?;
    warns("w1", "swarm leave")?;
    warns("m1", "node rm --force w1")?;
    swarm.join("w1", "worker", "m1")?.ok()?;
    has_its_data(&swarm)
}

#[test]
fn the_guestbook_is_pushed_to_a_registry_and_runs_on_three_nodes() -> Result<()> {
    let mut swarm = Swarm::new()?;
    let address = swarm.network().add("registry")?;
    let registry = swarm.network().inside("registry", Registry::start_in_namespace)?;
    let host = format!("{address}:{}", registry.port());
    let setup = Setup { args: vec![format!("--insecure-registry={host}")], ..Setup::default() };
    for node in NODES.into_iter().chain(["laptop"]) {
        swarm.add_with(node, setup.clone())?;
    }
    skep(&swarm, &format!("swarm init --advertise-addr {}", swarm["m1"].address()))?;
    for node in ["w1", "w2"] {
        swarm.join(node, "worker", "m1")?.ok()?;
    }
    let (laptop, image) = (&swarm["laptop"], format!("{host}/guestbook:1.0"));
    let mut sample = Sample::new(&swarm["m1"], "guestbook");
    let files = format!("{}:/static", sample.file("static").display());
    let load = ["image", "load", "--files", &files, "-t", &image];
    laptop.run(laptop.client().args(load).arg(guest("guestbook")?))?.ok()?;
    laptop.skep(&["image", "push", &image])?.ok()?;
    let nodes = || skep(&swarm, "node ls");
    wait_for("three nodes", nodes, |nodes| nodes.matches("Ready").count() == 3)?;
    swarm["m1"].skep_input(&["secret", "create", "guestbook_token", "-"], b"sesame\n")?.ok()?;
    sample.set("IMAGE", image);
    sample.deploy_detached(&["compose.yml"])?.ok()?;
    let tasks = swarm.wait_tasks("m1", "guestbook_web", 3, |_| true)?;
    assert_eq!(BTreeSet::from_iter(tasks.iter().map(|task| task.node.as_str())), NODES.into());

    let send = |node, method, path, token, body: &str| {
        let send = || http::send(8086, method, path, &[("authorization", token)], body.as_bytes());
        swarm.network().inside(node, send).map(|response| response.status)
    };
    for node in NODES {
        swarm.wait_http(node, 8086)?;
        assert_eq!(send(node, "POST", "/entries", "", &format!("message=%3C{node}'s"))?, 303);
    }
    assert_eq!(send("w1", "DELETE", "/entries/2", "Bearer wrong", "")?, 403);
    assert_eq!(send("w1", "DELETE", "/entries/1", "Bearer sesame", "")?, 204);
    for node in NODES {
        let page = swarm.get(node, 8086, "/")?.body;
        assert_eq!(NODES.map(|by| page.contains(&format!("&lt;{by}'s"))), [false, true, true]);
        let style = std::fs::read_to_string(sample.file("static/style.css"))?;
        assert_eq!(swarm.get(node, 8086, "/style.css")?.body, style);
    }
    Ok(())
}
