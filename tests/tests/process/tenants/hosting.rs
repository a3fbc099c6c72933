//! Invitations, shared images, provisioners and expiry, on a real daemon.

use std::fs;
use std::net::TcpStream;

use anyhow::{Context, Result, ensure};
use skep_tests::{Invitation, files_below, free_port, http, wait_for};

use super::Class;

const STARTER: &str = "
services:
  web:
    build: app.wasm
    environment: {WHO: '${SKEP_TENANT} at ${SKEP_TENANT_HOST}'}
    volumes: ['data:/data']
    secrets: [key]
volumes: {data: {}}
secrets: {key: {file: key.txt}}
";
/// Without requirements, the tasks run on any kernel.
const INVITE: &str = "invite create --no-shell-build --set require= --starter starter.yaml";

fn count(class: &Class, kind: &str) -> Result<usize> {
    Ok(class.admin(&format!("{kind} ls -q"))?.lines().count())
}

fn refusal(class: &Class, token: Option<&str>, line: &str, expected: &str) -> Result<()> {
    let error = class.run(token, line)?.refused()?;
    ensure!(error.contains(expected), "{line}: {error}");
    Ok(())
}

/// Creates an invitation with three uses, after those whose starter would not work.
fn invite(class: &Class) -> Result<Invitation> {
    class.write("key.txt", "hidden")?;
    for (key, flags, expected) in [
        ("ports: ['20001:80']", "", "only one visitor could publish port 20001"),
        ("x-skep: {routes: [a.test]}", "", "only one visitor could have the route"),
        ("init: false", "--set tasks=0", "quota `tasks` exceeded for tenant NAME"),
    ] {
        class.write("starter.yaml", &STARTER.replace("secrets: [key]", key))?;
        refusal(class, None, &format!("{INVITE} {flags} demo"), expected)?;
    }
    refusal(class, None, "invite create --starter app.wasm", "{web: {build: app.wasm}}")?;
    assert_eq!((class.admin("image share")?.as_str(), count(class, "image")?), ("", 0));
    class.write("starter.yaml", STARTER)?;
    // The starter has a secret, to show that expiry removes it.
    let line = format!("{INVITE} --uses 3 demo");
    let created = class.daemon.skep_accepting(&Vec::from_iter(line.split(' ')))?;
    assert!(created.stderr.contains("can run on a manager"), "{created:?}");
    Invitation::at(&created.ok()?)
}

#[test]
fn visitors_get_exactly_the_invited_tenants_and_expiry_leaves_nothing() -> Result<()> {
    let class = &Class::start("")?;
    class.admin("swarm update --tenant-domain demo.test")?;
    let invitation = &invite(class)?;
    let state = || class.admin("invite ls --format {{.State}},{{.Uses}}");
    class.admin("image prune -a -f")?;
    assert_eq!(state()?, "open,0/3");
    let credential = invitation.credential()?;
    assert!(invitation.accept("ann", &credential)?.body.contains("reserved or taken"));
    class.admin("image unshare starter/demo/web")?;
    let broken = invitation.accept("bea", &credential)?.body;
    assert!(broken.contains("does not work") && !broken.contains("starter/"), "{broken}");
    assert_eq!((state()?.as_str(), count(class, "tenant")?), ("broken,0/3", 1));
    class.admin("image share starter/demo/web")?;

    let bea = invitation.accept("bea", &credential)?.json()?;
    let url = bea["urls"][0].as_str().context("a URL")?;
    assert!(url.starts_with("https://bea.demo.test:"), "{bea}");
    let credentials = (0..12).map(|_| invitation.credential()).collect::<Result<Vec<_>>>()?;
    let responses = std::thread::scope(|scope| {
        let threads = credentials.iter().map(|it| scope.spawn(move || invitation.accept("", it)));
        let threads = Vec::from_iter(threads).into_iter();
        threads.map(|thread| thread.join().expect("no panic")).collect::<Result<Vec<_>>>()
    })?;
    assert_eq!(responses.iter().filter(|it| it.body.contains("is used up")).count(), 10);
    assert_eq!(invitation.accept("bea", &credential)?.json()?, bea, "a repeated request");
    assert_eq!((state()?.as_str(), count(class, "tenant")?), ("used up,3/3", 4));

    let get = |path| {
        http::get_over(TcpStream::connect(("127.0.0.1", class.http_port))?, "bea.demo.test", path)
    };
    wait_for("the starter", || get("/default/set/a/kept"), |got| got.status == 200)?;
    let run = |line: &str| class.run(Some(&credential), line)?.ok();
    assert!(run("service inspect bea_web")?.contains("WHO=bea at bea.demo.test"));
    assert_eq!(run("image ls --format {{.Repository}}")?, "starter/demo/web\n");
    refusal(class, Some(&credential), "image rm starter/demo/web", "shared by an administrator")?;
    class.ann("service create -d --name ann_web --replicas 0 starter/demo/web")?.ok()?;
    let claims = files_below(&class.daemon.data().join("images"))?;
    assert!(!claims.iter().any(|path| path.iter().any(|part| part == "owners")), "{claims:?}");

    fs::copy(skep_tests::guest("hello-http")?, class.daemon.dir().join("own.wasm"))?;
    run("image load own.wasm -t bea/own")?;
    let mut visitors = class.admin("tenant ls -q")?;
    visitors = Vec::from_iter(visitors.lines().filter(|name| *name != "ann")).join(" ");
    class.admin(&format!("tenant update --expires 100ms --delete-after 0s {visitors}"))?;
    let kinds = ["tenant", "access", "service", "image", "secret", "store", "volume"];
    let left = || kinds.iter().map(|kind| count(class, kind)).collect::<Result<Vec<_>>>();
    wait_for("only what ann has", left, |left| *left == [1, 1, 1, 1, 0, 0, 0])?;
    let metrics = || http::get_unix(&class.daemon.socket(), "/metrics");
    wait_for("no trace in the metrics", metrics, |page| !page.body.contains("\"bea"))?;
    assert_eq!(state()?, "used up,3/3");

    let slow = Invitation::at(&class.admin("invite create --no-shell-build --rate 1/h slow")?)?;
    let [first, second] = ["cat", "dan"].map(|name| slow.accept(name, &slow.credential()?));
    assert_eq!(first?.status, 200);
    assert!(second?.body.contains("too many visitors"));
    class.admin("invite rm demo slow")?;
    assert_eq!(slow.accept("dan", &credentials[0])?.status, 404);
    Ok(())
}

#[test]
fn a_provisioner_manages_tenants_and_a_tenant_deploys_a_new_project_as_a_preview() -> Result<()> {
    let port = free_port()?;
    let class = &Class::start("")?;
    class.admin(&format!("tenant template create trial --tasks 2 --ports {port}"))?;
    let portal = class.admin("access create --role provisioner --template trial portal")?;
    let portal = Some(portal.as_str());
    assert!(class.admin("access ls")?.contains("provisioner"));
    let token = class.run(portal, "tenant create -q --template trial bob")?.ok()?;
    assert_eq!(class.run(portal, "tenant ls --format {{.Name}},{{.Tasks}}")?.ok()?, "bob,0/2\n");
    for (line, expected) in [
        ("tenant create --template trial --egress *:* eve", "cannot set `egress`"),
        ("tenant rm --force ann", "not found"),
        ("tenant inspect ann", "not found"),
        ("tenant template update trial --tasks 9", "not available to a provisioner"),
        ("node ls", "not available to a provisioner"),
    ] {
        refusal(class, portal, line, expected)?;
    }

    let bob = |line: &str| class.run(Some(token.trim()), line)?.ok();
    bob("new first")?;
    let compose = fs::read_to_string(class.daemon.dir().join("first/compose.yaml"))?;
    let compose = compose.replace("build: .", "build: app.wasm");
    class.write("compose.yaml", &format!("{compose}x-skep: {{expires: 1h}}\n"))?;
    bob("stack deploy --build")?;
    wait_for("a response", || http::get(port, "/"), |got| got.status == 200)?;
    assert!(bob("stack ls")?.contains("EXPIRES"));
    bob("stack deploy -d --expires never")?;
    assert!(!bob("stack ls")?.contains("EXPIRES"));
    let preview = class.run(Some(token.trim()), "stack deploy --dry-run --expires 1s")?;
    assert!(preview.stderr.contains("the expiry would be set to 1s"), "{preview:?}");
    bob("stack deploy -d --expires 100ms")?;
    wait_for("the stack's removal", || bob("service ls -q"), String::is_empty)?;

    class.run(portal, "tenant suspend bob")?.ok()?;
    class.run(portal, "tenant rm --force bob")?.ok()?;
    assert_eq!(class.admin("tenant ls -q")?, "ann");
    Ok(())
}

#[test]
fn a_tenant_can_run_only_the_tag_that_has_its_name() -> Result<()> {
    let class = &Class::start("")?;
    fs::create_dir(class.daemon.dir().join("site"))?;
    class.write("site/index.html", "hello")?;
    for line in ["build -t site site", "image tag site ann/web", "image tag site anna/web"] {
        class.admin(line)?;
    }
    class.ann("service create -d --replicas 0 --name ann_other anna/web")?.refused()?;
    class.ann("service create -d --replicas 0 --name ann_web ann/web")?.ok()?;
    // A tenant that is created later may be a stranger with that name, so it needs a new tag.
    let anna = class.admin("tenant create -q anna")?;
    let create = "service create -d --replicas 0 --name anna_web anna/web";
    class.run(Some(&anna), create)?.refused()?;
    class.admin("image tag site anna/web")?;
    class.run(Some(&anna), create)?.ok().map(drop)
}
