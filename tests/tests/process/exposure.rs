//! The secrets, configs and mounts that each component of a Spin app sees, and the warnings of a deploy.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use skep_tests::{Access, Daemon, Finished, Registry, Tenant, free_port, guest, http, wait_for};

use crate::registry::{put_blob, put_image};

/// The targets of the service's secrets and configs. `/db.conf` is a template that includes the first.
const PATHS: [&str; 4] = ["/etc/api_key", "/db.conf", "/run/secrets/other", "/site.json"];

/// Pushes an app whose component `reader` serves `/read/...`, and whose `api` uses `api_key`.
fn push_app(registry: &Registry, reader: &str) -> Result<String> {
    let kind = "application/vnd.wasm.content.layer.v1+wasm";
    let code = put_blob(registry, kind, &fs::read(guest("rt-http")?)?)?;
    let trigger = |id: &str| {
        let route = if id == reader { "/...".to_owned() } else { format!("/{id}/...") };
        json!({"trigger_type": "http", "trigger_config": {"component": id, "route": route}})
    };
    let count = json!({"component": "api", "route": "/count/..."});
    let count = json!({"trigger_type": "http", "trigger_config": count});
    let app = json!({
        "spin_lock_version": 1,
        "variables": {"api_key": {"secret": true}, "currency": {}},
        "triggers": [trigger("api"), trigger("plain"), trigger("site"), count],
        "components": [
            {"id": "api", "source": code, "config": {"all": "{{ api_key }} {{ currency }}"}},
            {"id": "plain", "source": code},
            {"id": "site", "source": code, "files": [{"path": "index.html", "inline": "aGkh"}]},
        ],
    });
    let kind = "application/vnd.fermyon.spin.application.v1+config";
    let layers = [code, put_blob(registry, kind, app.to_string().as_bytes())?];
    let config = br#"{"architecture":"wasm","os":"wasip1"}"#;
    let config = put_blob(registry, "application/vnd.oci.image.config.v1+json", config)?;
    put_image(registry, reader, &config, &layers)
}

/// Writes `app.yml`, with one service.
fn write_stack(daemon: &Daemon, image: &str, port: u16, exposed: &Value) -> Result<()> {
    let directory = daemon.dir();
    fs::write(directory.join("content"), "hunter2")?;
    fs::write(directory.join("template"), r#"key={{secret "/etc/api_key"}}"#)?;
    let content = json!({"file": "content"});
    let file = json!({
        "services": {"web": {
            "image": image,
            "ports": [format!("{port}:80")],
            "volumes": ["data:/data"],
            "environment": {"SPIN_VARIABLE_CURRENCY": "EUR"},
            "secrets": [{"source": "key", "target": PATHS[0]}, "other"],
            "configs": [{"source": "db", "target": PATHS[1]}, {"source": "site", "target": PATHS[3]}],
            "deploy": {"update_config": {"monitor": "1ms"}},
            "x-skep": {"expose_files": exposed},
        }},
        "volumes": {"data": {}},
        "secrets": {"key": content, "other": content},
        "configs": {"db": {"file": "template", "template_driver": "golang"}, "site": content},
    });
    Ok(fs::write(directory.join("app.yml"), file.to_string())?)
}

/// Deploys the stack `ann` with `run`, and checks what each component can open.
fn check_app(
    daemon: &Daemon,
    registry: &Registry,
    run: &dyn Fn(&str) -> Result<Finished>,
) -> Result<()> {
    let port = free_port()?;
    let deploy = "stack deploy --detach=false -c app.yml ann";
    for (reader, exposed, expected) in [
        ("api", json!([]), &PATHS[..]),
        ("plain", json!([]), &PATHS[2..]),
        ("site", json!(["site"]), &PATHS[2..]),
        ("site", json!(["site:/site.json"]), &PATHS[3..]),
        ("site", json!([]), &PATHS[..0]),
    ] {
        write_stack(daemon, &push_app(registry, reader)?, port, &exposed)?;
        let mut warnings = run(deploy)?;
        if exposed == json!(["site"]) {
            let file = daemon.dir().join("app.yml");
            let mut stack: Value = serde_json::from_slice(&fs::read(&file)?)?;
            stack["services"]["web"]["deploy"]["labels"] =
                json!({"skep.accept": warnings.danger_keys()?});
            fs::write(file, stack.to_string())?;
            warnings = run(deploy)?;
        }
        let is_warned = warnings.stderr.contains("`/run/secrets/other` lies inside `/`");
        ensure!(is_warned == (exposed == json!(["site"])), "{exposed}: {}", warnings.stderr);
        warnings.ok()?;
        let readable = || {
            let status = |path: &str| Ok(http::get(port, &format!("/read{path}"))?.status);
            PATHS.into_iter().map(status).collect::<Result<Vec<_>>>()
        };
        let statuses = PATHS.map(|path| if expected.contains(&path) { 200 } else { 404 });
        wait_for(&format!("{reader} with {exposed}"), readable, |found| *found == statuses)?;
        let environment = http::get(port, "/?describe")?.body;
        ensure!(environment.contains("CURRENCY") == (reader == "api"), "{reader}: {environment}");
    }
    ensure!(http::get(port, "/read/index.html")?.body == "hi!");
    write_stack(daemon, &push_app(registry, "site")?, port, &json!(["sight"]))?;
    let error = run(deploy)?.refused()?;
    ensure!(error.contains("`sight` is not a component") && error.contains("`site`"), "{error}");
    Ok(())
}

#[test]
fn a_component_sees_only_the_files_that_it_was_given() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let run =
        |line: &str| daemon.run(daemon.client().current_dir(daemon.dir()).args(line.split(' ')));
    check_app(&daemon, &Registry::start(Access::Open)?, &run)
}

#[test]
fn a_component_with_files_sees_no_volume_and_has_its_own_tmp() -> Result<()> {
    let (daemon, registry) = (Daemon::start_swarm()?, Registry::start(Access::Open)?);
    let (image, port) = (push_app(&registry, "site")?, free_port()?);
    let deploy = ["stack", "deploy", "-c", "app.yml", "ann"];
    for (exposed, expected) in [
        (json!([]), [404, 404]),
        (json!(["site:/data"]), [200, 404]),
        (json!(["site"]), [200, 200]),
    ] {
        write_stack(&daemon, &image, port, &exposed)?;
        match exposed == json!(["site"]) {
            true => daemon.skep_accepting(&deploy)?.ok()?,
            false => daemon.run(daemon.client().current_dir(daemon.dir()).args(deploy))?.ok()?,
        };
        for (path, status) in ["/data/count", "/tmp/count"].into_iter().zip(expected) {
            let write = if path == "/tmp/count" { "/count" } else { "/count/data" };
            wait_for(write, || http::get(port, write), |written| written.status == 200)?;
            assert_eq!(
                http::get(port, &format!("/read{path}"))?.status,
                status,
                "{exposed} {path}"
            );
        }
    }
    Ok(())
}

#[test]
fn a_secret_variable_reaches_the_app_but_no_spec_or_history() -> Result<()> {
    let (daemon, registry) = (Daemon::start_swarm()?, Registry::start(Access::Open)?);
    let flags = format!("--registries 127.0.0.1:{}", registry.port());
    let ann = Tenant::create(&daemon, "ann", &flags, &[])?;
    let (image, port) = (push_app(&registry, "api")?, free_port()?);
    let admin =
        |line: &str| daemon.run(daemon.client().current_dir(daemon.dir()).args(line.split(' ')));
    let check = |service: &str, value: &str| {
        let read = || http::get(port, "/read/run/secrets/API_KEY");
        wait_for(value, read, |found| found.body == value)?;
        let shown = admin(&format!("service inspect {service}"))?.ok()?;
        ensure!(shown.contains("CURRENCY=EUR") && !shown.contains("walnut"), "{shown}");
        Ok(())
    };
    for value in ["walnut1", "walnut2"] {
        let web = json!({
            "image": image,
            "ports": [format!("{port}:80")],
            "environment": {"API_KEY": value, "CURRENCY": "EUR"},
            "deploy": {"update_config": {"monitor": "1ms"}},
        });
        fs::write(daemon.dir().join("app.yml"), json!({"services": {"web": web}}).to_string())?;
        ann.run("stack deploy -c app.yml ann")?.ok()?;
        check("ann_web", value)?;
    }
    ann.run("service update --env-add API_KEY=walnut3 ann_web")?.ok()?;
    check("ann_web", "walnut3")?;
    let history = admin("stack history --diff ann")?.ok()?;
    ensure!(!history.contains("walnut"), "{history}");
    ann.run("stack rm ann")?.ok()?;
    assert_eq!(admin("secret ls -q")?.ok()?, "");

    let flags =
        format!("--update-monitor 1ms -p {port}:80 -e CURRENCY=EUR -e API_KEY=walnut4 {image}");
    ann.run(&format!("service create --name ann_solo {flags}"))?.ok()?;
    check("ann_solo", "walnut4")?;
    admin("service update --env-add API_KEY=walnut5 ann_solo")?.ok()?;
    check("ann_solo", "walnut5")
}

#[test]
fn a_tenants_component_sees_only_the_files_that_it_was_given() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let registry = Registry::start(Access::Open)?;
    let flags = format!("--registries 127.0.0.1:{}", registry.port());
    let tenant = Tenant::create(&daemon, "ann", &flags, &[])?;
    check_app(&daemon, &registry, &|line| tenant.run(line))
}

#[test]
fn a_deploy_warns_about_secrets_and_volumes_among_the_files_of_an_image_in_a_registry() -> Result<()>
{
    let daemon = Daemon::start_swarm()?;
    let registry = Registry::start(Access::Open)?;
    let run =
        |line: &str| daemon.run(daemon.client().current_dir(daemon.dir()).args(line.split(' ')));
    fs::create_dir(daemon.dir().join("site"))?;
    fs::write(daemon.dir().join("site/page"), "hello")?;
    fs::copy(guest("rt-http")?, daemon.dir().join("web.wasm"))?;
    let image = registry.image("web:1");
    run(&format!("image load web.wasm -t {image} --files site:/srv"))?.ok()?;
    run(&format!("image push {image}"))?.ok()?;
    run(&format!("image rm {image}"))?.ok()?;
    run("secret create key site/page")?.ok()?;
    for (name, directory, warnings) in [("inside", "/srv", 2), ("outside", "/private", 0)] {
        let created = run(&format!(
            "service create -d --name {name} --replicas 0 --secret source=key,target={directory}/key \
             --mount type=volume,target={directory}/data {image}"
        ))?;
        ensure!(
            created.stderr.matches("lies inside `/srv`").count() == warnings,
            "{}",
            created.stderr
        );
        created.ok()?;
    }
    run("config create --template-driver golang page site/page")?.ok()?;
    run("service update -d --config-add source=page,target=/srv/conf outside")?.ok()?;
    for (text, is_warned) in [("plain", false), (r#"{{secret "/private/key"}}"#, true)] {
        let done = daemon.skep_input(&["config", "rotate", "-d", "page", "-"], text.as_bytes())?;
        ensure!(done.stderr.contains("secret at `/srv/conf` lies inside") == is_warned, "{done:?}");
        done.ok()?;
    }
    Ok(())
}
