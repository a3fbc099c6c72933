//! `skep build` without compilers. Other tests build each project template with the real ones.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use anyhow::{Result, ensure};
use skep_tests::{Daemon, guest, repository};

use crate::source_apps::shell;

#[test]
fn a_missing_tool_is_named_with_its_install_command() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    for language in ["rust", "python", "js"] {
        daemon.skep(&["new", "--lang", language, language])?.ok()?;
    }
    std::os::unix::fs::symlink(repository().join("tests/apps/released"), daemon.dir().join("old"))?;
    for (project, tool, install) in [
        ("rust", "cargo", "rustup target add wasm32-wasip2"),
        ("python", "`python3`", "install Python"),
        ("js", "npm", "install Node.js"),
        ("old/python", "componentize-py", "pip install componentize-py"),
        ("old/js", "npm", "apt install npm"),
    ] {
        let mut build = daemon.client();
        build.env("XDG_CACHE_HOME", daemon.dir().join("cache"));
        build.args(["build", project]).env("PATH", daemon.dir()).env_remove("CARGO");
        let error = daemon.run(&mut build)?.refused()?;
        ensure!(
            error.contains(&format!("cannot run {tool}")) && error.contains(install),
            "{error}"
        );
    }
    Ok(())
}

#[test]
fn a_missing_rust_target_is_named_before_cargo_resolves_the_project() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    // The real compiler, with an empty directory in place of its libraries.
    let script = r#"exec 2>&1; skep new --lang rust-spin app; mkdir empty; unset CARGO
        printf '#!/bin/sh\nexec rustc --sysroot %s "$@"' "$PWD/empty" >bare; chmod +x bare
        RUSTC=$PWD/bare skep build app || test ! -e app/Cargo.lock"#;
    let printed = shell(&daemon, script)?;
    ensure!(printed.contains("Rust's target wasm32-wasip2 is not installed"), "{printed}");
    Ok(())
}

#[test]
fn a_build_runs_during_anothers_installation_and_a_new_entry_point_installs_nothing() -> Result<()>
{
    // It refuses the interpreter's own packages, which ends each build after its installation.
    const NPM: &str = r#"#!/bin/sh
        [ "$1" = install ] || exit 1
        echo begin >>"$ROOT/log"
        ! grep -q outer package.json || "$CLIENT" build -t inner "$ROOT/inner"
        echo end >>"$ROOT/log""#;
    let daemon = Daemon::start_swarm()?;
    let root = daemon.dir();
    fs::write(root.join("npm"), NPM)?;
    fs::set_permissions(root.join("npm"), fs::Permissions::from_mode(0o755))?;
    for main in ["first.js", "second.js"] {
        for name in ["outer", "inner"] {
            let (project, start) = (root.join(name), format!("node {main}"));
            let manifest =
                serde_json::json!({ "scripts": { "start": start }, "dependencies": { name: "1" } });
            fs::create_dir_all(&project)?;
            fs::write(project.join("package.json"), manifest.to_string())?;
            fs::write(project.join(main), "require('http').createServer().listen(80);")?;
        }
        let mut build = daemon.client();
        build.env("CLIENT", daemon.client().get_program()).env("ROOT", root);
        build.env("PATH", format!("{}:/usr/bin:/bin", root.display()));
        build.env("XDG_CACHE_HOME", root.join("cache")).args(["build", "-t", "outer", "outer"]);
        let error = daemon.run(&mut build)?.refused()?;
        ensure!(error.contains("the interpreter's packages"), "{error}");
        assert_eq!(fs::read_to_string(root.join("log"))?, "begin\nbegin\nend\nend\n");
    }
    Ok(())
}

#[test]
fn images_are_loaded_only_if_every_selected_service_builds() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    fs::copy(guest("files")?, daemon.dir().join("a.wasm"))?;
    let compose = "name: app\nservices: {a: {build: a.wasm}, b: {build: home}, c: {image: x}}\n";
    fs::write(daemon.dir().join("compose.yaml"), compose)?;
    for (command, reason) in [
        (&["build"][..], "cannot build b: no project"),
        (&["stack", "deploy", "--build"], "cannot build b: no project"),
        (&["build", "a", "c"], "\"c\" is not a service with `build:`"),
    ] {
        let error = daemon.skep(command)?.refused()?;
        ensure!(error.contains(reason), "{error}");
    }
    assert_eq!(daemon.skep(&["image", "ls", "--format", "yaml"])?.ok()?, "---\n[]\n");
    assert_eq!(daemon.skep(&["build", "a"])?.ok()?, "Loaded image: app-a:latest\n");
    assert_eq!(daemon.skep(&["build", "-t", "one:1", "a.wasm"])?.ok()?, "Loaded image: one:1\n");
    Ok(())
}

#[test]
fn mistakes_in_the_compose_file_are_reported_before_the_first_build() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    for (rest, reason) in [
        ("b: {image: x, secrets: [apikey]}}", "apikey"),
        ("b: {image: x}}, secrets: {key: {file: key.txt}}", "key.txt: no such file"),
        ("b: {image: x}}, configs: {page: {file: page.html}}", "page.html: no such file"),
        ("b: {build: typo}}", "check the build context of b"),
        ("b: {build: ., image: 'app-a:latest'}}", "two different builds"),
        // The build may create this one.
        ("b: {image: x}}, configs: {page: {file: home/page.html}}", "cannot build a: no project"),
    ] {
        let compose = format!("{{name: app, services: {{a: {{build: home}}, {rest}}}");
        fs::write(daemon.dir().join("compose.yaml"), compose)?;
        let error = daemon.skep(&["stack", "deploy", "--build"])?.refused()?;
        ensure!(error.contains(reason), "{rest}: {error}");
    }
    Ok(())
}

#[test]
fn unused_build_keys_get_a_warning() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    fs::copy(guest("files")?, daemon.dir().join("a.wasm"))?;
    let build = "{context: a.wasm, ssh: [default], no_cache: true, network: host}";
    let compose = format!("name: app\nservices:\n  a:\n    build: {build}\n");
    fs::write(daemon.dir().join("compose.yaml"), compose)?;
    for command in [&["build"][..], &["stack", "deploy", "--build", "--detach"]] {
        let built = daemon.skep(command)?;
        for key in ["build.ssh", "build.no_cache", "build.network"] {
            ensure!(built.code == 0 && built.stderr.matches(key).count() == 1, "{built:?}");
        }
    }
    Ok(())
}

#[test]
fn a_projects_own_tools_write_its_component() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    fs::copy(guest("files")?, daemon.dir().join("a.wasm"))?;
    let script = r#"exec 2>&1; mkdir -p bin js rust/src wash/.wash wash/wit
        tool() { printf '#!/bin/sh\n%s\n' "$2" > bin/$1; chmod +x bin/$1; }
        echo '{"scripts": {"build": "jco componentize"}}' > js/package.json
        tool npm 'cp ../a.wasm one.wasm; cp ../a.wasm two.wasm'
        skep build -t js js || true
        tool npm 'cp ../a.wasm two.wasm'; rm js/two.wasm
        skep build -t js js; skep build -t js js

        echo '[package.metadata.component]' > rust/Cargo.toml; echo 'mod bindings;' > rust/src/lib.rs
        echo '{"target": {"kind": ["cdylib"], "name": "a"}, "filenames": ["a.wasm"]}' > rust/message
        tool cargo '[ $1 = component ] && cat message'; tool cargo-component true
        CARGO=cargo skep build -t rust rust

        tool wash 'mkdir wit/deps'; cd wash
        echo 'world a { export wasi:cli/run; }' > wit/a.wit
        echo 'build: {command: test -d wit/deps && cp ../a.wasm $WASH_COMPONENT_PATH}' > .wash/config.yaml
        skep stack deploy --build --detach once; skep service ls"#;
    let printed = shell(&daemon, script)?;
    for expected in [
        "`build.target` to one of one.wasm, two.wasm",
        "Using two.wasm",
        "js is up to date",
        "Loaded image: rust",
        "replicated job",
    ] {
        ensure!(printed.contains(expected), "{expected}: {printed}");
    }
    Ok(())
}

#[test]
fn a_build_without_a_usable_cache_warns_that_it_has_no_lock() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    fs::copy(guest("files")?, daemon.dir().join("a.wasm"))?;
    let script = r#"exec 2>&1; mkdir -p a/.wash
        echo 'build: {command: cp ../a.wasm $WASH_COMPONENT_PATH}' > a/.wash/config.yaml
        XDG_CACHE_HOME=$PWD/a.wasm skep build -t a a"#;
    let printed = shell(&daemon, script)?;
    ensure!(printed.contains("a.wasm/skep/locks: not a directory; run no other"), "{printed}");
    Ok(())
}

#[test]
fn services_build_side_by_side_with_their_output_in_order() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    fs::copy(guest("files")?, daemon.dir().join("a.wasm"))?;
    // `a` goes on only once `c` runs, which needs the place of `b`.
    let script = r#"exec 2>&1; export COMPOSE_PARALLEL_LIMIT=2; mkfifo started
        project() {
            mkdir -p $1/.wash; echo "$2; cp ../a.wasm \$WASH_COMPONENT_PATH" > $1/run
            echo 'build: {command: sh run}' > $1/.wash/config.yaml
        }
        echo '{name: app, services: {a: {build: a}, b: {build: b}, c: {build: c}}}' > compose.yaml
        project a 'cat ../started; echo @a'; project b 'seq 20000; echo @b >&2'
        project c 'echo @c; echo > ../started'
        skep build
        project a 'cat ../started; echo @a; exit 3'; project b 'echo @b; echo > ../started; exit 4'
        project c 'touch ../late'
        skep build || test ! -e late"#;
    let printed = shell(&daemon, script)?;
    let lines = printed.lines().filter(|it| it.starts_with(['@', 'B']));
    assert_eq!(
        Vec::from_iter(lines).join(", "),
        "Building a, @a, Building b, @b, Building c, @c, Building a, @a"
    );
    ensure!(printed.contains("a does not build: `sh run` failed (exit status: 3)"));
    Ok(())
}

#[test]
fn a_site_with_a_secret_is_told_that_it_reads_none() -> Result<()> {
    let script = "exec 2>&1; mkdir site; echo hi > site/index.html; skep build -t site site
        echo key | skep secret create key -; skep service create -d --secret key site";
    let printed = shell(&Daemon::start_swarm()?, script)?;
    ensure!(printed.contains("site neither reads") && !printed.contains("expose_"), "{printed}");
    Ok(())
}
