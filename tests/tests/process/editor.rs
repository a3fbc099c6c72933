//! Editing a service's sources. The browser's steps are in `tests/browser/editor.mjs`.

use std::fs;
use std::process::Command;

use anyhow::Result;
use serde_json::{Value, json};
use skep_tests::{Daemon, Setup, Visitor, binary, free_port, http, repository, wait_for};

use crate::page::renew_pictures;
use crate::pages::LIMIT;
use crate::source_apps::{add_interpreter, shell};

pub(crate) fn start() -> Result<Daemon> {
    start_with(Setup::default())
}

pub(crate) fn start_with(mut setup: Setup) -> Result<Daemon> {
    setup.args.push(format!("--http-port={}", free_port()?));
    setup.args.push(format!("--https-port={}", free_port()?));
    let daemon = Daemon::start_with(setup)?;
    daemon.init_swarm()?;
    fs::write(
        daemon.dir().join("key.pub"),
        rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.public_key_pem(),
    )?;
    Ok(daemon)
}

fn edit_and_download(language: &str, interpreter: &str) -> Result<()> {
    let daemon = start()?;
    add_interpreter(&daemon, interpreter)?;
    // Not every machine has Landlock.
    let invite = format!(
        "skep swarm update --wasi-0-3 everyone --tenant-domain demo.test --ui-host console.test >&2
         skep new --starter {language} demo >&2
         skep invite create --set require=seccomp --set cpus=unlimited --no-shell-build --starter demo"
    );
    let mut browser = Command::new("node");
    browser
        .arg(repository().join("tests/browser/editor.mjs"))
        .env("PACKAGES", repository().join("target/browser"))
        .env("SHOTS", repository().join("target/page"))
        .env("LINK", shell(&daemon, &invite)?.trim())
        .env("LANGUAGE", language)
        .env("ARCHIVE", daemon.dir().join("project.tar.gz"))
        .env("SIGNING_KEY", daemon.dir().join("key.pub"))
        .env("SKEP", binary()?)
        .env("SKEP_HOST", daemon.host());
    daemon.run_within(&mut browser, LIMIT)?.ok()?;

    let port = free_port()?;
    // The project's node gets the compiled interpreter too.
    let up = format!(
        "unset SKEP_HOST; export XDG_STATE_HOME=$PWD/state
         tar -xzf project.tar.gz; cd ann_web; sed -i s/8080/{port}/ compose.yaml
         data=../state/skep/up/ann-$(printf '%s\\0ann' $(pwd -P) | sha256sum | cut -c-12)/data
         mkdir -p $data/cache; echo '{{\"format\":1}}' > $data/skep.json
         cp -r ../data/cache/[0-9a-f]* $data/cache
         trap 'skep down' EXIT; skep up -d; test -d $data/images
         curl -sS 127.0.0.1:{port}/ 127.0.0.1:{port}/visits"
    );
    let pages = shell(&daemon, &up)?;
    assert!(pages.contains("Hello from ann") && pages.contains("Draft 1"), "{pages}");
    renew_pictures(&["editor"])
}

#[test]
fn an_app_in_javascript_is_edited_in_a_browser_and_its_download_runs() -> Result<()> {
    edit_and_download("js", "JavaScript")
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn an_app_in_python_is_edited_in_a_browser_and_its_download_runs() -> Result<()> {
    edit_and_download("python", "Python")
}

fn call_a_lent_api(language: &str, interpreter: &str) -> Result<()> {
    let port = free_port()?;
    let args = vec![format!("--allow-host-port={port}")];
    let daemon = start_with(Setup { args, ..Setup::default() })?;
    add_interpreter(&daemon, interpreter)?;
    let invite = format!(
        "skep swarm update --wasi-0-3 everyone --tenant-domain demo.test --ui-host console.test >&2
         echo hunter2-a | skep secret create key - >&2; skep new --starter {language} demo >&2
         skep invite create --set require=seccomp --set cpus=unlimited --no-shell-build --starter demo class"
    );
    let mut browser = Command::new("node");
    browser
        .arg(repository().join("tests/browser/lent.mjs"))
        .env("PACKAGES", repository().join("target/browser"))
        .env("SHOTS", repository().join("target/page"))
        .env("LINK", shell(&daemon, &invite)?.trim())
        .env("LANGUAGE", language)
        .env("API_PORT", port.to_string())
        .env("ARCHIVE", daemon.dir().join("project.tar.gz"))
        .env("SKEP", binary()?)
        .env("SKEP_HOST", daemon.host());
    daemon.run_within(&mut browser, LIMIT)?.ok().map(drop)
}

#[test]
fn the_javascript_starter_calls_a_lent_api_with_its_example_in_a_browser() -> Result<()> {
    call_a_lent_api("js", "JavaScript")
}

#[test]
fn the_python_starter_calls_a_lent_api_with_its_example_in_a_browser() -> Result<()> {
    call_a_lent_api("python", "Python")
}

#[test]
fn saves_obey_roles_quotas_and_signatures_and_are_audited() -> Result<()> {
    let (daemon, port) = (start()?, free_port()?);
    let run = |script: &str| shell(&daemon, script);
    let ann = Visitor::enter(&run(&format!(
        "mkdir site; echo 0 > site/index.html; skep build -t site:1 site >&2
         skep image share site:1 >&2; skep swarm update --tenant-domain demo.test >&2
         export SKEP_TOKEN=$(skep tenant create -q ann --ports {port} --images 0 --disk 6m)
         skep service create -d --name ann_web -p {port}:80 site:1 >&2; skep ui"
    ))?)?;
    let read = |user: &Visitor| user.ask("GET", "/api/sources?service=ann_web", "");
    let image = || anyhow::Ok(serde_json::from_str::<Value>(&read(&ann)?.body)?["image"].take());
    let save = |base: &Value, path: &str, text: &str| {
        let body = json!({ "service": "ann_web", "base": base, "files": { path: text } });
        ann.ask("POST", "/api/sources", &body.to_string())
    };
    let first = image()?;
    assert!(save(&first, "index.html", "1")?.body.contains(r#""quota":"images""#));
    run("skep tenant update --images 1 ann")?;
    for text in (1..=8).map(|number| number.to_string()) {
        let saved = save(&image()?, "index.html", &text)?;
        assert_eq!(saved.status, 200, "{saved:?}");
        wait_for("the save", || http::get(port, "/"), |page| page.body == text)?;
    }
    let rollback = r#"{"act":"rollback","service":"ann_web"}"#;
    assert_eq!(ann.ask("POST", "/api/act", rollback)?.status, 200);
    wait_for("the earlier save", || http::get(port, "/"), |page| page.body == "7")?;
    run("skep service update -d --label-add skep.routes=ann.demo.test ann_web")?;
    let password = r#"{"act":"set","service":"ann_web","user":"a","password":"b"}"#;
    assert_eq!(ann.ask("POST", "/api/password", password)?.status, 200);
    // As `docker stack deploy` does.
    let mut spec = http::get_unix(&daemon.socket(), "/services/ann_web")?.json()?["Spec"].take();
    spec["Labels"]["skep.routes"] = json!("ann.demo.test");
    crate::options::update(&daemon, "/services/ann_web", &spec)?;
    let routes = ann.ask("GET", "/api/password?service=ann_web", "")?.body;
    assert!(routes.contains(r#""protected":["ann.demo.test"]"#), "{routes}");
    assert_eq!(save(&first, "index.html", "stale")?.status, 409);
    assert_eq!(save(&image()?, "../index.html", "")?.status, 400);
    assert!(run("skep events --audit")?.contains("SaveSources"));

    let viewer = run("SKEP_TOKEN=$(skep access create --role viewer --stack ann guest) skep ui")?;
    assert_eq!(read(&Visitor::enter(&viewer)?)?.status, 403);
    run("skep swarm update --signing-key key.pub")?;
    assert!(save(&image()?, "index.html", "unsigned")?.body.contains("requires signed images"));
    Ok(())
}

#[test]
fn a_tenants_saved_rules_apply_and_their_problems_are_named() -> Result<()> {
    let (daemon, port) = (start()?, free_port()?);
    let run = |script: &str| shell(&daemon, script);
    let ann = Visitor::enter(&run(&format!(
        "mkdir site; echo home > site/index.html; skep build -t site:1 site >&2
         skep image share site:1 >&2
         export SKEP_TOKEN=$(skep tenant create -q ann --ports {port})
         skep service create -d --name ann_web -p {port}:80 site:1 >&2; skep ui"
    ))?)?;
    let read = || anyhow::Ok(ann.ask("GET", "/api/sources?service=ann_web", "")?.body);
    let base = serde_json::from_str::<Value>(&read()?)?["image"].take();
    let files = json!({ "_headers": "/*\n  Basic-Auth: ann:sesame", "_redirects": "/a /\n/b" });
    let body = json!({ "service": "ann_web", "base": base, "files": files });
    let saved = ann.ask("POST", "/api/sources", &body.to_string())?;
    assert!(saved.status == 200 && saved.body.contains("_redirects:2: "), "{saved:?}");
    wait_for("the password", || http::get(port, "/"), |page| page.status == 401)?;
    // Until then, the old task takes some of the requests.
    let tasks = || run("skep service ps --format {{.CurrentState}} ann_web");
    wait_for("the old task's end", tasks, |states| states.matches("Running").count() == 1)?;
    let get = |path: &str| run(&format!("curl -sL -u ann:sesame http://127.0.0.1:{port}{path}"));
    assert_eq!([get("/a")?.trim(), get("/_headers")?.trim()], ["home", "not found"]);
    let sources = read()?;
    assert!(sources.contains("Basic-Auth: ann:$pbkdf2") && !sources.contains("sesame"));
    Ok(())
}
