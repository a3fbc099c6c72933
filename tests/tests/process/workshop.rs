//! A visitor's versions, grace period and remixes, and the host's view of the class. The browser's
//! steps are in `tests/browser/`.

mod bad_days;

use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use skep_tests::{
    Daemon, Invitation, Setup, Visitor, binary, free_port, http, repository, wait_for,
};

use crate::editor::start;
use crate::page::renew_pictures;
use crate::pages::LIMIT;
use crate::source_apps::{add_interpreter, shell};

#[test]
fn a_class_is_run_in_a_browser() -> Result<()> {
    let daemon = start()?;
    add_interpreter(&daemon, "JavaScript")?;
    // Not every machine has Landlock. The web UI shares the tenants' domain, as in the guide.
    shell(
        &daemon,
        "skep swarm update --wasi-0-3 everyone --tenant-domain lab.test --ui-host console.lab.test
         skep new --starter js demo; skep build -t guestbook:1 demo
         skep tenant template create --require seccomp --cpus unlimited class
         skep tenant template create --require seccomp --disk 6m small",
    )?;
    daemon.run_within(&mut browser(&daemon, "workshop.mjs")?, LIMIT)?.ok()?;
    renew_pictures(&["history", "class"])
}

#[test]
fn a_draft_in_a_browser_reaches_no_later_visitor() -> Result<()> {
    let daemon = start()?;
    let link = invite(&daemon, "demo", "")?;
    daemon.run_within(browser(&daemon, "drafts.mjs")?.env("LINK", link.trim()), LIMIT)?.ok()?;
    Ok(())
}

fn browser(daemon: &Daemon, script: &str) -> Result<Command> {
    let mut browser = Command::new("node");
    browser
        .arg(repository().join("tests/browser").join(script))
        .env("PACKAGES", repository().join("target/browser"))
        .env("SHOTS", repository().join("target/page"))
        .env("DIRECTORY", daemon.dir())
        .env("SKEP", binary()?)
        .env("SKEP_HOST", daemon.host());
    Ok(browser)
}

/// A visitor with the static starter.
struct Guest {
    session: Visitor,
    token: String,
    service: String,
    app: (Ipv4Addr, u16),
}

/// Every swarm gives its visitors the same ports, so this one publishes them at its own address.
fn start_apart() -> Result<(Daemon, Ipv4Addr)> {
    let at = own_address()?;
    let daemon = Daemon::start_with(Setup { ingress: Some(at.into()), ..Setup::default() })?;
    daemon.init_swarm()?;
    Ok((daemon, at))
}

/// The port's reservation keeps other tests from choosing the same one.
fn own_address() -> Result<Ipv4Addr> {
    let [high, low] = free_port()?.to_be_bytes();
    Ok(Ipv4Addr::new(127, high, low, 1))
}

fn invite(daemon: &Daemon, name: &str, flags: &str) -> Result<String> {
    let script = format!(
        "mkdir -p site; echo starter > site/index.html
         echo 'services: {{web: {{build: site, ports: [\"80\"]}}}}' > compose.yaml
         skep invite create --no-shell-build --set require=seccomp {flags} \\
            --starter compose.yaml {name}"
    );
    shell(daemon, &script)
}

impl Guest {
    fn join(at: Ipv4Addr, link: &str, name: &str) -> Result<Self> {
        let invitation = Invitation::at(link)?;
        let token = invitation.credential()?;
        let accepted = invitation.accept(name, &token)?.json()?;
        let url = accepted["urls"][0].as_str().with_context(|| accepted.to_string())?;
        let port = url.trim_end_matches('/').rsplit(':').next().context("a port")?.parse()?;
        let address = link.split_once("/invite#").context("a link")?.0;
        let session = Visitor::enter(&format!("{address}/#{token}"))?;
        let guest = Self { session, token, service: format!("{name}_web"), app: (at, port) };
        guest.serves("starter\n")?;
        Ok(guest)
    }

    fn get(&self, path: &str) -> Result<Value> {
        self.session.ask("GET", &format!("{path}?service={}", self.service), "")?.json()
    }

    fn post(&self, path: &str, mut body: Value) -> Result<(u16, String)> {
        body["service"] = self.service.as_str().into();
        body["base"] = self.get("/api/sources")?["image"].take();
        let response = self.session.ask("POST", path, &body.to_string())?;
        Ok((response.status, response.body))
    }

    fn save(&self, text: &str) -> Result<()> {
        let saved = self.post("/api/sources", json!({ "files": { "index.html": text } }))?;
        assert_eq!(saved.0, 200, "{saved:?}");
        self.serves(text)
    }

    fn serves(&self, text: &str) -> Result<()> {
        let get = || http::get_over(TcpStream::connect(self.app)?, "localhost", "/");
        wait_for(text, get, |page| page.body == text).map(drop)
    }

    /// The image and the home page of each version.
    fn versions(&self) -> Result<Vec<(Value, Value)>> {
        let listed = self.get("/api/sources/versions")?;
        let read = |version: &Value| {
            let image = version["image"].as_str().context("an image")?;
            let path = format!("/api/sources?service={}&image={image}", self.service);
            let mut sources = self.session.ask("GET", &path, "")?.json()?;
            Ok((version["image"].clone(), sources["files"][0]["text"].take()))
        };
        listed["versions"]
            .as_array()
            .with_context(|| listed.to_string())?
            .iter()
            .map(read)
            .collect()
    }
}

#[test]
fn saves_stay_within_their_share_and_outlast_pruning_and_expiry() -> Result<()> {
    let (daemon, at) = start_apart()?;
    let refusal = invite(&daemon, "tight", "--set disk=4m").unwrap_err().to_string();
    assert!(refusal.contains("--set disk=5m"), "{refusal}");
    let ann = Guest::join(at, &invite(&daemon, "demo", "--set disk=12m")?, "ann")?;
    (1..=13).try_for_each(|number| ann.save(&number.to_string()))?;
    // The last version that completed its update stays too, however old it is.
    let state = || shell(&daemon, "skep service inspect -f {{.UpdateStatus.State}} ann_web");
    wait_for("the end of the update", state, |state| state.trim() == "completed")?;
    ann.save("14")?;
    let versions = ann.versions()?;
    let texts = Vec::from_iter(versions.iter().filter_map(|(_, text)| text.as_str()));
    assert_eq!(texts, ["14", "13", "12", "11", "10", "9", "starter\n"]);

    shell(&daemon, "skep tenant update --expires 1s ann")?;
    let is_signed_out = |response: &http::Answer| response.status == 401;
    wait_for("the expiry", || ann.session.ask("GET", "/api/visitors", ""), is_signed_out)?;
    shell(
        &daemon,
        "skep invite rm demo; skep image unshare starter/demo/web; skep image prune -af",
    )?;
    let own = json!({ "token": ann.token }).to_string();
    let files = ann.session.unpacked("POST", "/api/invite/download", &own)?;
    assert!(files.contains(&"ann_web/app/index.html 14".to_owned()), "{files:?}");
    let refused = shell(&daemon, &format!("SKEP_TOKEN={} skep service ls", ann.token));
    assert!(refused.unwrap_err().to_string().contains("has expired"));

    let url = shell(
        &daemon,
        &format!("skep tenant resume --expires 1h ann >&2; SKEP_TOKEN={} skep ui", ann.token),
    )?;
    let ann = Guest { session: Visitor::enter(&url)?, ..ann };
    assert_eq!(ann.versions()?, versions);
    for (image, text) in &versions[5..] {
        let restore = |query: &str| -> Result<Value> {
            let path = format!("/api/sources/versions?{query}");
            Ok(serde_json::from_str(&ann.post(&path, json!({ "image": image }))?.1)?)
        };
        let planned = restore("ask=always")?;
        // The history has the code that a restore replaces.
        assert!(!planned.to_string().contains("replaces code"), "{planned}");
        assert_ne!(&ann.get("/api/sources")?["image"], image);
        let digest = planned["digest"].as_str().with_context(|| planned.to_string())?;
        assert_eq!(restore(&format!("confirmed={digest}"))?["changes"], planned["changes"]);
        ann.serves(text.as_str().context("a text")?)?;
        assert_eq!(restore("ask=always")?["changes"], json!([]));
    }

    shell(&daemon, "skep tenant suspend ann; skep tenant update --expires 1s ann")?;
    wait_for("the expiry", || shell(&daemon, "skep tenant ls"), |list| list.contains("expired"))?;
    assert_eq!(ann.session.ask("POST", "/api/invite/download", &own)?.status, 403);
    Ok(())
}

#[test]
fn a_restored_version_keeps_the_sites_password() -> Result<()> {
    let (daemon, at) = start_apart()?;
    let ann = Guest::join(at, &invite(&daemon, "demo", "")?, "ann")?;
    ann.save("new")?;
    shell(&daemon, "skep tenant update --domains ann.demo.test ann")?;
    shell(&daemon, "skep service update -d --label-add skep.routes=ann.demo.test ann_web")?;
    let password = json!({ "act": "set", "user": "a", "password": "b" });
    assert_eq!(ann.post("/api/password", password)?.0, 200);
    let (starter, _) = ann.versions()?.pop().context("a version")?;
    assert_eq!(ann.post("/api/sources/versions", json!({ "image": starter }))?.0, 200);
    ann.serves("starter\n")?;
    assert_eq!(ann.get("/api/password")?["protected"], json!(["ann.demo.test"]));
    Ok(())
}

#[test]
fn a_resets_confirmation_covers_its_losses() -> Result<()> {
    let (daemon, at) = start_apart()?;
    Guest::join(at, &invite(&daemon, "demo", "")?, "ann")?;
    let host = Visitor::enter(&shell(&daemon, "skep ui")?)?;
    let reset = |query: &str| -> Result<Value> {
        host.ask("POST", &format!("/api/visitors/reset?{query}"), r#"{"name":"ann"}"#)?.json()
    };
    let shown = reset("ask=always")?;
    let digest = shown["digest"].as_str().with_context(|| shown.to_string())?;
    shell(&daemon, "skep service update -d --env-add API_TOKEN=1 ann_web")?;
    let withheld = reset(&format!("confirmed={digest}"))?;
    assert!(withheld["digest"].is_string(), "{withheld}");
    assert!(withheld["losses"].to_string().contains("variable API_TOKEN"), "{withheld}");
    Ok(())
}

#[test]
fn earlier_saves_give_way_to_a_larger_project_within_the_quota() -> Result<()> {
    let (daemon, at) = start_apart()?;
    let ann = Guest::join(at, &invite(&daemon, "demo", "--set disk=8m")?, "ann")?;
    let upload = |letters: usize| {
        ann.post(
            "/api/sources",
            json!({ "files": {}, "uploads": { "z.png": "A".repeat(letters) } }),
        )
    };
    // An unfinished update keeps two versions, and two large ones leave no room for the next.
    let settle = || {
        let state = "skep service inspect -f '{{.UpdateStatus.State}}' ann_web";
        wait_for("the update", || shell(&daemon, state), |state| state.trim() == "completed")
    };
    (1..=5).try_for_each(|number| ann.save(&number.to_string()))?;
    assert_eq!(upload(2 << 20)?.0, 200);
    for number in 6..=10 {
        settle()?;
        ann.save(&number.to_string())?;
    }
    settle()?;
    let texts = Vec::from_iter(ann.versions()?.into_iter().map(|(_, text)| text));
    assert!(texts.len() <= 4, "{texts:?}");
    assert_eq!([&texts[0], &texts[1], &texts[texts.len() - 1]], ["10", "9", "starter\n"]);
    let (_, refusal) = upload(6 << 20)?;
    assert!(
        refusal.contains("quota `disk` exceeded") && refusal.contains("a large file"),
        "{refusal}"
    );
    assert_eq!(ann.post("/api/sources", json!({ "files": { "z.png": null } }))?.0, 200);
    assert_eq!(ann.get("/api/sources/versions")?["versions"][0]["message"], "Deleted z.png");
    settle()?;
    ann.save("11")
}

#[test]
fn saves_outlast_a_removed_stack_and_go_with_their_tenant() -> Result<()> {
    let (daemon, at) = start_apart()?;
    let link = invite(&daemon, "demo", "")?;
    let (ann, bob) = (Guest::join(at, &link, "ann")?, Guest::join(at, &link, "bob")?);
    ann.save("1")?;
    let files = json!({ "files": { "index.html": "2", ".vscode/tasks.json": "{}" } });
    assert_eq!(ann.post("/api/sources", files)?.0, 200);
    ann.serves("2")?;
    let remove = "skep stack rm ann; skep image rm ann/web:edited";
    shell(&daemon, &format!("(export SKEP_TOKEN={}; {remove}); skep image prune -af", ann.token))?;

    let host = Visitor::enter(&shell(&daemon, "skep ui")?)?;
    let class = || host.unpacked("GET", "/api/visitors/download?invitation=demo", "");
    let own = json!({ "token": ann.token }).to_string();
    for files in [ann.session.unpacked("POST", "/api/invite/download", &own)?, class()?] {
        let has = |file: &str| files.iter().any(|it| it == file);
        assert!(has("ann_web/app/index.html 2") && has("ann_web/omitted/1.txt {}"), "{files:?}");
    }
    let others = bob.session.unpacked("GET", "/api/visitors/download", "")?;
    assert!(others.iter().all(|file| file.starts_with("bob_web/")), "{others:?}");

    let response = host.ask("POST", "/api/visitors/reset", r#"{"name":"ann"}"#)?;
    assert_eq!(response.status, 200, "{}", response.body);
    let texts = Vec::from_iter(ann.versions()?.into_iter().map(|(_, text)| text));
    // The first file of the second save is the hidden one.
    assert_eq!(texts, ["starter\n", "{}", "1", "starter\n"]);
    assert!(class()?.contains(&"ann_web.last-save/app/index.html 2".to_owned()));

    shell(&daemon, "skep stack rm ann; skep tenant rm --force ann")?;
    assert_eq!(Guest::join(at, &link, "ann")?.versions()?.len(), 1);
    Ok(())
}

#[test]
fn a_manager_that_joins_later_gets_every_save() -> Result<()> {
    let (first, at) = start_apart()?;
    let ann = Guest::join(at, &invite(&first, "demo", "")?, "ann")?;
    (1..=3).try_for_each(|number| ann.save(&number.to_string()))?;
    let ingress = Some(own_address()?.into());
    let second = Daemon::start_with(Setup { ingress, ..Setup::default() })?;
    let join = skep_tests::swarm::printed_join(&shell(&first, "skep swarm join-token manager")?)?;
    let listen = format!("--listen-addr=127.0.0.1:{}", free_port()?);
    second.run(second.client().args(join).args(["--advertise-addr=127.0.0.1", &listen]))?.ok()?;
    for (image, _) in ann.versions()? {
        let (_, digest) = image.as_str().and_then(|it| it.split_once('@')).context("a digest")?;
        let inspect = || shell(&second, &format!("skep image inspect {digest} || true"));
        wait_for(digest, inspect, |found| found.contains(digest))?;
    }
    Ok(())
}

#[test]
fn a_remix_needs_the_owners_consent_and_the_same_invitation_and_copies_nothing_private()
-> Result<()> {
    let (daemon, at) = start_apart()?;
    let link = invite(&daemon, "demo", "")?;
    let (ann, bob) = (Guest::join(at, &link, "ann")?, Guest::join(at, &link, "bob")?);
    let eve = Guest::join(at, &invite(&daemon, "other", "")?, "eve")?;
    let files =
        json!({ "index.html": "ann", "prod.env": "KEY=ann", "_headers": "/x\n  Basic-Auth: a:b" });
    let saved =
        ann.post("/api/sources", json!({ "files": files, "uploads": { "a.png": "AP8=" } }))?;
    assert_eq!(saved.0, 200, "{saved:?}");
    let own = json!({ "files": { "old.html": "old", "bob.env": "KEY=bob" } });
    assert_eq!(bob.post("/api/sources", own)?.0, 200);
    let id = shell(&daemon, "skep service inspect --format {{.ID}} ann_web")?;
    let remix =
        |guest: &Guest| guest.post("/api/sources", json!({ "files": {}, "remix": id.trim() }));
    let share = |shared: bool| ann.post("/api/sources/share", json!({ "shared": shared }));

    let unshared = remix(&bob)?;
    assert_eq!((unshared.0, share(true)?.0, remix(&eve)?), (404, 200, unshared.clone()));
    let (status, body) = remix(&bob)?;
    assert!(status == 200 && body.contains("not copied: _headers, prod.env"), "{body}");
    bob.serves("ann")?;
    let copy = bob.get("/api/sources")?;
    let paths = copy["files"].as_array().into_iter().flatten().filter_map(|it| it["path"].as_str());
    assert_eq!(Vec::from_iter(paths), ["a.png", "bob.env", "index.html"]);
    assert_eq!((share(false)?.0, remix(&bob)?), (200, unshared));

    let theirs = ann.get("/api/sources")?["image"].take();
    assert_eq!(bob.post("/api/sources/versions", json!({ "image": theirs }))?.0, 404);
    let host = Visitor::enter(&shell(&daemon, "skep ui")?)?;
    let class = host.unpacked("GET", "/api/visitors/download?invitation=demo", "")?.join("\n");
    assert!(class.contains("ann_web/app/prod.env") && !class.contains("eve_web"), "{class}");
    Ok(())
}
