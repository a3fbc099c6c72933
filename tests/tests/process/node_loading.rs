//! A project's modules load as in Node.js, and its build script runs first.

use std::fs;
use std::os::unix::fs::symlink;

use anyhow::{Context, Result, ensure};
use skep_tests::{Daemon, repository};

use crate::source_apps::{add_interpreter, shell};

/// A daemon whose directory has the projects of `tests/apps/loading`.
fn with_projects() -> Result<Daemon> {
    let daemon = Daemon::start_swarm()?;
    add_interpreter(&daemon, "JavaScript")?;
    let text = fs::read_to_string(repository().join("tests/apps/loading/project.txt"))?;
    for file in text.split("\n--- ").skip(1) {
        let (line, content) = file.split_once('\n').unwrap_or((file, ""));
        let (name, target) = line.split_once(" -> ").unwrap_or((line, ""));
        let path = daemon.dir().join(name);
        fs::create_dir_all(path.parent().context("no directory")?)?;
        if target.is_empty() { fs::write(path, content) } else { symlink(target, path) }?;
    }
    Ok(daemon)
}

#[test]
fn modules_load_as_in_node_in_javascript() -> Result<()> {
    let daemon = with_projects()?;
    let expected = shell(&daemon, "cd node; npm --silent start 2>/dev/null")?;
    shell(&daemon, "skep build -t app:1 node")?;
    assert_eq!(shell(&daemon, "skep run --rm app:1 npm start")?, expected);

    assert_eq!(shell(&daemon, "skep run --rm app:1 node passwords.cjs")?, "true\ntrue false\n");
    assert_eq!(
        shell(&daemon, "skep run --rm app:1 node writers.cjs")?,
        "impatient SQLITE_BUSY\ndeadlock SQLITE_BUSY\nfirst ok\nsecond ok\nclose ok\n"
    );
    assert_eq!(shell(&daemon, "skep run --rm app:1 node old/open.cjs")?, "ok\n");
    assert_eq!(shell(&daemon, "skep run --rm app:1 node heap.cjs")?, "true\n");
    assert_eq!(shell(&daemon, "skep run --rm app:1 node zstd.cjs")?, "true\nhello\n");

    assert_eq!(shell(&daemon, "skep run --rm app:1 node logs.cjs")?, "> early\n> late\nclosed\n");

    let listing = "skep run --rm app:1 node -p 'require(\"fs\").readdirSync(\"node_modules\", {recursive: true}).join()'";
    let listing = shell(&daemon, listing)?;
    ensure!(
        listing.contains("computed/")
            && !listing.contains("lint-tool")
            && !listing.contains(".env"),
        "{listing}"
    );

    let replaced = "echo 'module.exports = \"mounted\"' | skep config create other - >&2
        skep service create -q --name job --mode replicated-job \
          --config source=other,target=/app/lib/self.cjs app:1 node main.cjs >&2
        skep service logs --raw job";
    ensure!(shell(&daemon, replaced)?.contains("self \"mounted\""), "compiled code hides a mount");

    let addons = "skep build -t app:2 --target addons.cjs node >&2; skep run --rm app:2 addons.cjs";
    let expected = "true false\ntrue\naddon.resize is not supported on Skep\n";
    assert_eq!(shell(&daemon, addons)?, expected);
    for (source, expected) in [
        ("console.log(require('./route.cjs'))", "loaded\n"),
        ("console.log(require('pdfjs-dist'))", "DOMMatrix\n"),
        ("try { require('./route.cjs') } catch { console.log('fallback') }", "fallback\n"),
    ] {
        fs::write(daemon.dir().join("node/addons.cjs"), source)?;
        assert_eq!(shell(&daemon, addons)?, expected);
    }

    for (source, is_built, message) in [
        ("require('addon')", true, "use jimp"),
        ("if (process.env.A) require('absent')", true, "absent, which is not installed"),
        ("/*\nrequire('absent')\n*/", true, "Loaded image"),
        ("require('_stream_readable')", true, "Loaded image"),
        ("require('absent')", false, "absent, which is not installed"),
        ("require('lib/once.cjs')", true, "NODE_PATH=/app"),
        ("import './secret.js'", false, "ignored"),
        ("\nfunction (", false, "main.cjs:2"),
    ] {
        let entry = if source.starts_with("import") { "other.mjs" } else { "main.cjs" };
        fs::write(daemon.dir().join("node").join(entry), source)?;
        let not = if is_built { "" } else { "!" };
        let output =
            shell(&daemon, &format!("{not} skep build -t app:2 --target {entry} node 2>&1"))?;
        ensure!(output.contains(message), "{source}: {output}");
        ensure!(message != "Loaded image" || !output.contains("Warning"), "{output}");
    }

    let typescript = "skep build -t app:3 workspace/app >&2; skep run --rm app:3 node src/index.ts";
    assert_eq!(
        shell(&daemon, typescript)?,
        "ui hoisted Red index.ts,package.json\nparts/index.ts:12\n"
    );
    Ok(())
}

#[test]
fn late_imports_settle_and_omitted_packages_are_not_found_in_javascript() -> Result<()> {
    let daemon = with_projects()?;
    shell(&daemon, "skep build -t app:1 node")?;
    assert_eq!(
        shell(&daemon, "skep run --rm app:1 node late.mjs")?,
        "waited waited waited! waited\nring-member ring-member beside-member member\n\
         refused refused refused refused\n"
    );
    assert_eq!(
        shell(&daemon, "skep run --rm app:1 node optional.cjs")?,
        "MODULE_NOT_FOUND MODULE_NOT_FOUND MODULE_NOT_FOUND ERR_MODULE_NOT_FOUND ENOENT\n"
    );
    Ok(())
}

#[test]
fn a_missing_preload_stops_the_build_in_javascript() -> Result<()> {
    let daemon = with_projects()?;
    let preload = r#"mkdir hook; cd hook; echo 'console.log(1)' > a.js
        echo '{"scripts": {"start": "node -r absent-guard a.js"}}' > package.json; ! skep build -t app:2 2>&1"#;
    let refused = shell(&daemon, preload)?;
    ensure!(
        refused.contains("absent-guard is not loaded") && refused.contains("SKEP_ACCEPT="),
        "{refused}"
    );
    Ok(())
}

#[test]
fn the_build_script_runs_when_its_inputs_change_in_javascript() -> Result<()> {
    let daemon = with_projects()?;
    let build = |word: &str| shell(&daemon, &format!("WORD={word} skep build -t app:1 built 2>&1"));
    let run = || shell(&daemon, "skep run --rm app:1 npm start");
    build("1")?;
    assert_eq!(run()?, "1 [ 'server.js', 'index.js' ]\n");
    let again = build("1")?;
    ensure!(again.contains("`npm run build` is up to date"), "{again}");
    shell(&daemon, "echo 'console.log(0)' > built/dist/server.js")?;
    build("1")?;
    assert_eq!(run()?, "1 [ 'server.js', 'index.js' ]\n");
    build("2")?;
    assert_eq!(run()?, "2 [ 'server.js', 'index.js' ]\n");

    let failed =
        shell(&daemon, "echo 'throw 1' > built/make.js; ! skep build -t app:1 built 2>&1")?;
    ensure!(failed.contains("`npm run build` failed"), "{failed}");
    // Its sources could run, but a compiler has found a mistake in them.
    let script = "cd built; mkdir src; echo 'console.log(3 as number)' > src/server.ts
        printf '#!/bin/sh\nexit 2' > ../tsc; chmod +x ../tsc; sed -i 's/node make.js/tsc/' package.json
        ! PATH=$PWD/..:$PATH skep build -t app:1 . 2>&1";
    let failed = shell(&daemon, script)?;
    ensure!(
        failed.contains("`npm run build` failed") && !failed.contains("SKEP_ACCEPT"),
        "{failed}"
    );
    let script =
        "sed -i 's/\"tsc/\"missing-compiler/' built/package.json; ! skep build -t app:1 built 2>&1";
    let refused = shell(&daemon, script)?;
    ensure!(refused.contains("running src/server.ts without that build"), "{refused}");
    let (_, key) = refused.split_once("SKEP_ACCEPT=").context(refused.clone())?;
    shell(&daemon, &format!("SKEP_ACCEPT={} skep build -t app:1 built", &key[..8]))?;
    assert_eq!(run()?, "3\n");
    Ok(())
}

#[test]
fn an_image_has_what_the_projects_tools_provide_in_javascript() -> Result<()> {
    let daemon = with_projects()?;
    // Its versions of React conflict.
    let build = "skep build --no-cache -t app:1 toolbox 2>&1; test ! -e toolbox/a.css";
    let built = shell(&daemon, build)?;
    ensure!(built.contains("installing with `--legacy-peer-deps`"), "{built}");
    assert_eq!(
        shell(&daemon, "skep run --rm -e WORD=service app:1 npm run job")?,
        "String\nUser\n1000 file a{top:3;} WORD=\ndotenv,dotenv-safe,ms,react main.ts:13\n"
    );
    let prepared = "skep build -t app:2 prepared >&2; skep run --rm app:2 index.js";
    assert_eq!(shell(&daemon, prepared)?, "written\n");
    Ok(())
}
