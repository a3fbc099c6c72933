//! Key-value and SQLite stores on one node: grants, administration and Redis.

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::FileExt;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};
use skep_tests::{Daemon, Finished, Setup, SmallDisk, Tenant, free_port, http, wait_for};

fn skep(daemon: &Daemon, line: &str) -> Result<Finished> {
    daemon.run(daemon.client().current_dir(daemon.dir()).args(line.split(' ')))
}

/// Deploys a stack of one service with these options, and returns its port.
fn deploy(daemon: &Daemon, stack: &str, options: &str) -> Result<u16> {
    let port = free_port()?;
    let service = format!("image: 'app:1', ports: ['{port}:80'], secrets: [pw], x-skep: {options}");
    let compose = format!("services:\n  web: {{{service}}}\nsecrets:\n  pw: {{file: pw}}\n");
    fs::write(daemon.dir().join("pw"), "sesame\n")?;
    fs::write(daemon.dir().join("compose.yml"), compose)?;
    daemon.load("store-client", "app:1")?;
    skep(daemon, &format!("stack deploy -c compose.yml {stack}"))?.ok()?;
    wait_for("a response", || http::get(port, "/"), |response| response.status == 200)?;
    Ok(port)
}

fn get(port: u16, path: &str) -> Result<String> {
    Ok(http::get(port, path)?.body)
}

/// Every backend behaves like this. Leaves `n` at 42.
fn check_key_value_calls(port: u16, label: &str) -> Result<()> {
    for (call, expected) in [
        ("get/a", "missing"),
        ("race/a/first", "[true, false]"),
        ("race/a/second", "[true, false]"),
        ("get/a", "second"),
        ("exists/a", "true"),
        ("delete/a", ""),
        ("exists/a", "false"),
        ("increment/n", "1"),
        ("set/n/41", ""),
        ("increment/n", "42"),
        ("keys", "n"),
    ] {
        assert_eq!(get(port, &format!("/{label}/{call}"))?, expected, "{call}");
    }
    Ok(())
}

#[test]
fn a_full_store_and_its_failing_service_are_problems_until_they_work_again() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let port = deploy(&daemon, "shop", "{stores: {default: {size: 1MB}}}")?;
    let output = |line: &str| skep(&daemon, line)?.ok();
    let problems = || output("problems --format {{.Kind}}:{{.Object}}");
    assert!(get(port, "/default/sql/CREATE+TABLE+t+AS+SELECT+zeroblob(2e6)")?.contains("Full"));
    for _ in 0..8 {
        assert_eq!(http::get(port, "/undeclared/get/n")?.status, 500);
    }
    let both = ["requests-failing:shop_web\n", "store-full:shop/default\n"];
    wait_for("two problems", problems, |listed| both.iter().all(|it| listed.contains(it)))?;
    assert!(output("stack deploy -c compose.yml shop")?.contains("most of its requests fail"));

    output("problems ack shop_web")?;
    assert_eq!(problems()?, both[1]);
    assert!(output("problems --all")?.contains("until it changes"));
    assert_eq!(output("service ls --format {{.Replicas}}")?, "1/1 (requests fail)\n");
    output("problems unack shop_web")?;
    assert!(problems()?.contains(both[0]));

    (0..16).try_for_each(|_| get(port, "/default/increment/n").map(drop))?;
    wait_for("no problem", problems, String::is_empty)?;
    assert_eq!(output("service ls --format {{.Replicas}}")?, "1/1\n");
    Ok(())
}

#[test]
fn a_store_belongs_to_its_stack_and_outlives_it() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let shop = deploy(&daemon, "shop", "{stores: {cache: {size: 1MB}}}")?;
    let blog = deploy(&daemon, "blog", "{}")?;
    assert!(!daemon.data().join("worker/stores").exists());
    check_key_value_calls(shop, "default")?;
    check_key_value_calls(blog, "default")?;
    assert!(get(blog, "/cache/get/n")?.contains("NoSuchStore"));
    assert!(get(shop, "/cache/sql/CREATE+TABLE+t+AS+SELECT+zeroblob(2e6)")?.contains("Full"));
    // More than a task and a store can have in use.
    assert_eq!(get(shop, "/cache/idle-connections/260")?, "260");
    assert_eq!(skep(&daemon, "store ls -q")?.ok()?, "blog/default\nshop/cache\nshop/default\n");
    assert_eq!(skep(&daemon, "store inspect -f {{.Usage.Keys}} shop/default")?.ok()?, "1\n");
    assert!(skep(&daemon, "store rm shop/cache")?.refused()?.contains("in use by shop_web"));

    skep(&daemon, "stack rm shop")?.ok()?;
    skep(&daemon, "store rm shop/cache")?.ok()?;
    assert_eq!(get(deploy(&daemon, "shop", "{}")?, "/default/get/n")?, "42");
    assert_eq!(skep(&daemon, "store ls -q -f stack=shop")?.ok()?, "shop/default\n");
    Ok(())
}

#[test]
fn an_import_replaces_a_store_only_with_force_a_valid_file_and_the_right() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let port = deploy(&daemon, "shop", "{}")?;
    get(port, "/default/increment/n")?;
    skep(&daemon, "store export shop/default -o one.db")?.ok()?;
    get(port, "/default/increment/n")?;
    let token = |rights: &str| skep(&daemon, &format!("access create {rights}"))?.ok();
    let (own, viewer) = (token("--role operator --stack shop a")?, token("--role viewer b")?);
    let other = token("--role operator --stack blog c")?;
    let store = |token: &str, line: &str| {
        let mut client = daemon.client();
        client.env("SKEP_TOKEN", token.trim()).current_dir(daemon.dir());
        daemon.run(client.arg("store").args(line.split(' ')))
    };
    for (token, line, error) in [
        (&own, "import shop/default one.db", "already exists"),
        (&own, "import -f shop/default compose.yml", "not a database"),
        (&own, "export shop/default -o one.db", "exists"),
        (&own, "import service:shop/default one.db", "Permission denied"),
        (&viewer, "export shop/default", "Permission denied"),
        (&other, "import -f shop/default one.db", "Permission denied"),
        (&other, "export shop/default", "no such store"),
        (&other, "rm -f shop/default", "no such store"),
        (&viewer, "get shop/default n", "Permission denied"),
        (&other, "set shop/default n 3", "no such store"),
    ] {
        let refusal = store(token, line)?.refused()?;
        assert!(refusal.contains(error), "{line}: {refusal}");
    }
    assert_eq!(store(&other, "ls -q")?.ok()?, "");
    assert_eq!(get(port, "/default/get/n")?, "2");
    store(&own, "import -f shop/default one.db")?.ok()?;
    wait_for("the imported value", || get(port, "/default/get/n"), |value| value == "1")?;
    Ok(())
}

#[test]
fn commands_read_and_write_a_stores_data() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let port = deploy(&daemon, "shop", "{stores: {own: {scope: node}}}")?;
    let store =
        |args: &[&str], input: &[u8]| daemon.skep_input(&[&["store"], args].concat(), input);
    let migration = "\u{feff}CREATE TABLE t(a, b);\r\nINSERT INTO t VALUES (1, x'00ff'), (2.0, NULL);\r\n\
                     INSERT INTO t VALUES (char(27, 10) || ';', 9007199254740993);";
    let done = store(&["sql", "shop/default"], migration.as_bytes())?;
    assert_eq!((done.code, done.stderr.as_str()), (0, "3 statements ran, and 3 rows changed.\n"));
    assert_eq!(get(port, "/default/sql/SELECT+count(*)+FROM+t")?, "Value::Integer(3)");
    let table = store(&["sql", "shop/default", "SELECT * FROM t"], b"")?.ok()?;
    let cells = ["a", "b", "1", "x'00ff'", "2.0", "NULL", r"\u001b\n;", "9007199254740993"];
    assert_eq!(Vec::from_iter(table.split_whitespace()), cells);
    let query = ["sql", "--format", "json", "shop/default", "SELECT b, b FROM t WHERE b NOTNULL"];
    let rows = r#"{"b":{"hex":"00ff"},"b:1":{"hex":"00ff"}} {"b":9007199254740993,"b:1":9007199254740993} "#;
    assert_eq!(store(&query, b"")?.ok()?.replace('\n', " "), rows);

    let largest = Vec::from_iter((0..=u8::MAX).cycle().take(8 << 20));
    store(&["set", "-f", "-", "shop/default", "a\nb"], &largest)?.ok()?;
    assert!(store(&["get", "shop/default", "a\nb"], b"")?.stdout_bytes == largest);
    store(&["set", "shop/default", "n", "-2"], b"")?.ok()?;
    assert_eq!(get(port, "/default/increment/n")?, "-1");
    assert_eq!(skep(&daemon, "store keys shop/default")?.ok()?, "a\\nb\nn\n");
    skep(&daemon, "store set --delete shop/default n")?.ok()?;
    assert_eq!(skep(&daemon, "store keys --prefix n shop/default")?.ok()?, "");
    get(port, "/own/set/n/here")?;
    let own = || skep(&daemon, "store ls -q -f name=own")?.ok();
    let own = wait_for("the per-node store", own, |name| !name.is_empty())?;
    for (line, error) in [
        ("store get shop/default n", "has no key \"n\""),
        ("store get shop/own n", "`shop/own@NODE`"),
        ("store sql SELECT(1)", "name is missing before the SQL"),
        ("store sql shop/typo SELECT(1)", "no such store"),
        ("store sql shop/default compose.yml", "--file compose.yml"),
        ("store sql shop/default SELECT(zeroblob(9e6))", "8MiB"),
    ] {
        let refusal = skep(&daemon, line)?.refused()?;
        assert!(refusal.contains(error), "{line}: {refusal}");
    }
    fs::write(daemon.dir().join("compose.yml"), "name: shop\nservices: {web: {image: app}}")?;
    assert_eq!(skep(&daemon, "store keys default")?.ok()?, "a\\nb\n");
    skep(&daemon, "stack rm shop")?.ok()?;
    assert_eq!(skep(&daemon, &format!("store get {} n", own.trim()))?.ok()?, "here");

    let ann = Tenant::create(&daemon, "ann", "--disk 10MB", &[])?;
    ann.run("store create ann/default")?.ok()?;
    ann.run("store sql ann/default CREATE/**/TABLE[t](a)")?.ok()?;
    assert_eq!(ann.processes()?.len(), 1);
    let insert = || ann.run("store sql ann/default INSERT/**/INTO[t]VALUES(randomblob(6e6))");
    assert_eq!([insert()?.code, insert()?.code], [0, 1]);
    let audit = skep(&daemon, "events --audit")?.ok()?;
    assert!(audit.contains("run SQL in store ann/default") && !audit.contains("INSERT"), "{audit}");
    Ok(())
}

struct RedisServer(Child);

impl Drop for RedisServer {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn a_store_in_redis_needs_its_password_and_obeys_egress_rules() -> Result<()> {
    let port = free_port()?;
    let args = vec![format!("--allow-host-port={port}")];
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm()?;
    let mut server = Command::new("redis-server");
    server.args(format!("--bind 127.0.0.1 --port {port} --requirepass sesame").split(' '));
    let server = server.current_dir(daemon.dir()).stdout(Stdio::null()).spawn();
    let server = RedisServer(server.context("cannot start redis-server")?);
    wait_for("the server", || Ok(TcpStream::connect(("127.0.0.1", port))?), |_| true)?;

    let url = format!("url: 'redis://host.docker.internal:{port}/2'");
    let stores = format!("stores: {{default: {{{url}, password_secret: pw}}, anon: {{{url}}}}}");
    let shop = deploy(&daemon, "shop", &format!("{{{stores}}}"))?;
    check_key_value_calls(shop, "default")?;
    assert_eq!(skep(&daemon, "store ls -q")?.ok()?, "");
    assert!(skep(&daemon, "store set shop/default n 1")?.refused()?.contains("redis-cli"));
    assert!(get(shop, "/anon/get/n")?.contains("NOAUTH"));
    let another_port = "egress: ['host.docker.internal:1']";
    let confined = deploy(&daemon, "confined", &format!("{{{stores}, {another_port}}}"))?;
    let denial = get(confined, "/default/get/n")?;
    assert!(denial.contains("access denied"), "{denial}");
    let typo = deploy(&daemon, "typo", &format!("{{{}}}", stores.replace("pw", "wp")));
    assert!(typo.is_err_and(|error| error.to_string().contains("has no secret")));
    drop(server);
    assert!(get(shop, "/default/get/n")?.contains("Redis server host.docker.internal"));
    Ok(())
}

#[test]
fn damaged_and_missing_files_are_reported_and_a_directory_can_be_imported() -> Result<()> {
    let mut daemon = Daemon::start_swarm()?;
    let port = deploy(&daemon, "shop", "{}")?;
    let rows = "WITH+RECURSIVE+n(i)+AS+(SELECT+1+UNION+ALL+SELECT+i-1+FROM+n+LIMIT+2000)";
    let fill = format!("CREATE+TABLE+t+AS+{rows}+SELECT+randomblob(200)+FROM+n");
    let unchecked = "PRAGMA+ignore_check_constraints=1/INSERT+INTO+c+VALUES(0)";
    assert_eq!(
        get(port, &format!("/default/sql/{fill}/CREATE+TABLE+c(a+CHECK(a))/{unchecked}"))?,
        ""
    );
    get(port, "/default/set/n/7")?;
    let id = skep(&daemon, "store ls --format {{.ID}}")?.ok()?;
    let directory = daemon.data().join("worker/stores").join(id.trim());
    assert!(fs::read_to_string(directory.join("store.json"))?.contains("\"shop/default\""));
    let size = skep(&daemon, "store ls --format {{.Size}}")?.ok()?;
    let usage = skep(&daemon, "system df --format {{.Type}}:{{.Active}}:{{.Size}}")?.ok()?;
    assert!(usage.ends_with(&format!("Stores:1:{size}")), "{usage}");

    // The copy has no log, so its file holds every page.
    skep(&daemon, &format!("store import copy/default {}", directory.display()))?.ok()?;
    assert_eq!(skep(&daemon, "store inspect -f {{.Usage.Keys}} copy/default")?.ok()?, "1\n");
    let id = skep(&daemon, "store ls -f stack=copy --format {{.ID}}")?.ok()?;
    let copy = directory.with_file_name(id.trim());
    daemon.stop()?;
    let file = fs::File::options().write(true).open(copy.join("sqlite.db"))?;
    file.write_all_at(&[0; 4096], 50 * 4096)?;
    daemon.restart()?;
    let status = || skep(&daemon, "store ls -f stack=copy --format {{.Status}}")?.ok();
    wait_for("the node", status, |status| status == "Available\n")?;
    let refusal = skep(&daemon, "store export copy/default -o copy.db")?.refused()?;
    assert!(refusal.contains("--no-check"), "{refusal}");
    assert!(!daemon.dir().join("copy.db").exists());
    let saved = skep(&daemon, "store export --no-check copy/default -o copy.db")?;
    assert!(saved.code == 0 && saved.stderr.contains("warning"), "{saved:?}");

    // Before any command has listed the stores again.
    fs::remove_file(directory.join("sqlite.db"))?;
    let problems = || Ok(skep(&daemon, "problems")?.stdout);
    wait_for("the problem", problems, |text| text.contains("its files are missing"))?;
    fs::remove_file(copy.join("key-value.db"))?;
    assert_eq!(status()?, "Missing\n");
    assert!(skep(&daemon, "system df -v")?.ok()?.contains("Missing"));
    Ok(())
}

#[test]
fn a_volume_import_and_a_store_on_a_block_device_survive_a_power_loss() -> Result<()> {
    let disk = SmallDisk::ext4(256)?;
    let mut daemon = Daemon::start_with(disk.setup())?;
    daemon.init_swarm()?;
    fs::create_dir_all(daemon.dir().join("files/below"))?;
    fs::write(daemon.dir().join("files/below/note"), "kept across the outage")?;
    let mut tar = Command::new("tar");
    daemon.run(tar.args(["-cf", "in.tar", "files"]).current_dir(daemon.dir()))?.ok()?;
    skep(&daemon, "store create shop/default")?.ok()?;
    skep(&daemon, "volume create data")?.ok()?;
    skep(&daemon, "volume import data in.tar")?.ok()?;
    daemon.kill()?;
    disk.lose_power()?;
    daemon.restart()?;
    let status = || skep(&daemon, "store ls --format {{.Status}}")?.ok();
    wait_for("the store", status, |status| status == "Available\n")?;
    let archive = skep(&daemon, "volume export data")?.ok()?;
    assert!(archive.contains("kept across the outage"));
    Ok(())
}
