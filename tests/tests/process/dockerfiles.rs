//! A Dockerfile's settings in a deploy.

use std::fs;

use anyhow::{Context, Result, ensure};
use skep_tests::{Daemon, guest};

#[test]
fn a_scratch_dockerfile_runs_its_wasm_file_with_its_files_and_settings() -> Result<()> {
    let (daemon, project) = (Daemon::start_swarm()?, tempfile::tempdir()?);
    let write = |name: &str, text: &str| fs::write(project.path().join(name), text);
    fs::create_dir(project.path().join("target"))?;
    fs::copy(guest("files")?, project.path().join("target/menu.wasm"))?;
    write("target/CACHEDIR.TAG", "")?;
    write("today.txt", "soup")?;
    write(
        "Dockerfile",
        r#"FROM scratch
        ENV DAY=Monday
        WORKDIR /data
        COPY target/*.wasm /
        COPY today.txt .
        ENTRYPOINT ["/menu.wasm", "env", "DAY"]
        CMD ["cat", "/data/today.txt"]"#,
    )?;
    let context = project.path().display().to_string();
    let build = || daemon.skep(&["build", "--platform=wasi/wasm", "-t", "menu:1", &context]);
    build()?.ok()?;
    let usual = daemon.skep(&["run", "--rm", "menu:1"])?.ok()?;
    assert_eq!(usual.trim_end(), "env DAY: Monday\ncat /data/today.txt: soup");
    let other = daemon.skep(&["run", "--rm", "menu:1", "ls", "/data"])?.ok()?;
    assert_eq!(other.trim_end(), "env DAY: Monday\nls /data: today.txt");

    write(".dockerignore", "target")?;
    let error = build()?.refused()?;
    ensure!(error.contains("/menu.wasm is not a copy of a `.wasm` file"), "{error}");
    Ok(())
}

#[test]
fn a_service_that_ran_without_its_dockerfile_gets_none_of_it_unasked() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("hello-http", "web:1")?;
    let project = tempfile::tempdir()?;
    let write = |name: &str, text: &str| fs::write(project.path().join(name), text);
    write("package.json", "{}")?;
    write("server.js", "require('http').createServer().listen(80);")?;
    write("reset.js", "")?;
    let file = project.path().join("compose.yaml").display().to_string();
    // Whether the service then has the variable, and the step.
    let deploy = |stack: &str, arguments: &str| -> Result<[bool; 2]> {
        let build = format!("{{context: ., args: [{arguments}]}}");
        write("compose.yaml", &format!("services: {{web: {{image: 'web:1', build: {build}}}}}"))?;
        daemon.skep(&["stack", "deploy", "--detach", "--prune", "-c", &file, stack])?.ok()?;
        let spec = daemon.skep(&["service", "inspect", &format!("{stack}_web")])?.ok()?;
        let services = daemon.skep(&["stack", "services", stack])?.ok()?;
        Ok([spec.contains("DATA=/other"), services.contains("web-migrate")])
    };
    deploy("old", "")?;

    let rest = "ENV DATA=/other\nEXPOSE 80\nCMD node reset.js && node server.js";
    write("Dockerfile", &format!("FROM node\nWORKDIR /srv\nCOPY . .\n{rest}\n"))?;
    for (stack, arguments, follows) in [
        ("old", "", false),
        // The image outlives a stack, as its volumes do.
        ("again", "", false),
        ("old", "SKEP_DOCKERFILE=follow", true),
        ("old", "", true),
        ("again", "SKEP_DOCKERFILE=ignore", false),
    ] {
        assert_eq!(deploy(stack, arguments)?, [follows; 2], "{stack} {arguments}");
    }
    Ok(())
}

#[test]
fn a_service_changes_its_way_of_building_only_when_the_user_says_so() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let project = tempfile::tempdir()?;
    let write = |name: &str, text: &str| fs::write(project.path().join(name), text);
    let file = project.path().join("compose.yaml").display().to_string();
    let deploy = |build: &str| {
        write("compose.yaml", &format!("services: {{web: {{build: {{context: ., {build}}}}}}}"))?;
        daemon.skep(&["stack", "deploy", "--build", "--detach", "-c", &file, "site"])
    };
    let is_followed = || -> Result<bool> {
        let inspect = ["service", "inspect", "--format", "{{json .Spec.Labels}}", "site_web"];
        Ok(daemon.skep(&inspect)?.ok()?.contains("followed"))
    };
    write("index.html", "")?;
    write(".dockerignore", "Containerfile")?;
    deploy("")?.ok()?;
    write("Containerfile", "FROM nginx\nCOPY . /usr/share/nginx/html")?;
    deploy("")?.ok()?;
    ensure!(!is_followed()?);
    // Its rules count although it is not used.
    write("Containerfile", "FROM nginx\nCOPY . /usr/share/nginx/html\nCMD guard")?;
    ensure!(deploy("")?.refused()?.contains("command does not run"));
    write("Containerfile", "FROM nginx\nCOPY . /usr/share/nginx/html")?;
    deploy("dockerfile: Containerfile")?.ok()?;
    ensure!(is_followed()?);

    write("Containerfile", "FROM busybox\nCOPY . /www")?;
    let error = deploy("")?.refused()?;
    let (_, rest) = error.split_once("SKEP_ACCEPT=").context(error.clone())?;
    ensure!(error.contains("Containerfile: it is not used") && is_followed()?, "{error}");
    deploy(&format!("args: [SKEP_ACCEPT={}]", &rest[..8]))?.ok()?;
    ensure!(!is_followed()?);
    Ok(())
}

#[test]
fn a_command_with_two_servers_lists_that_one_does_not_run() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let project = tempfile::tempdir()?;
    let write = |name: &str, text: &str| fs::write(project.path().join(name), text);
    write("package.json", "{}")?;
    write("web.js", "require('http').createServer().listen(80);")?;
    write("api.js", "require('http').createServer().listen(81);")?;
    let command = r#"CMD concurrently "node web.js" "node api.js""#;
    write("Dockerfile", &format!("FROM node\nWORKDIR /app\nCOPY . .\n{command}\n"))?;
    let directory = project.path().display().to_string();
    let plan = daemon.skep(&["build", "--plan", "-t", "web", &directory])?;
    for text in ["JavaScript, web.js", "`node api.js` does not run", "needs a service of its own"] {
        crate::stack::ends(&plan, 0, text)?;
    }
    Ok(())
}

#[test]
fn a_site_with_a_rule_that_it_cannot_apply_is_deployed_only_once_that_is_accepted() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let image =
        "FROM nginx\nCOPY staff /usr/share/nginx/html/staff\nCOPY own /etc/nginx/conf.d/a.conf";
    let own = "server { root /usr/share/nginx/html; location /staff/ { deny all; } }";
    for (stack, files) in [
        ("apache", &[("staff/.htaccess", "Require valid-user")][..]),
        ("nginx", &[("Dockerfile", image), ("own", own)]),
    ] {
        let project = tempfile::tempdir()?;
        let write = |name: &str, text: &str| fs::write(project.path().join(name), text);
        fs::create_dir(project.path().join("staff"))?;
        let pages = [("index.html", ""), ("staff/list.txt", "wages")];
        pages.iter().chain(files).try_for_each(|(name, text)| write(name, text))?;
        let file = project.path().join("compose.yaml").display().to_string();
        let deploy = |key: &str| {
            let build = format!("{{context: ., args: [SKEP_ACCEPT={key}]}}");
            write("compose.yaml", &format!("services: {{web: {{build: {build}}}}}"))?;
            daemon.skep(&["stack", "deploy", "--build", "--detach", "-c", &file, stack])
        };
        let error = deploy("")?.refused()?;
        let (_, rest) = error.split_once("SKEP_ACCEPT=").context(error.clone())?;
        ensure!(!daemon.skep(&["service", "ls"])?.ok()?.contains(stack));
        deploy(&rest[..8])?.ok()?;
    }
    Ok(())
}
