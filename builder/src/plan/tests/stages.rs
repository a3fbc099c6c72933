use super::dockerfiles::{PYTHON, follow, plan, try_follow};
use super::*;
use crate::formats::dockerfile::parse;
use crate::plan::dockerfile::choice::is_final;
use crate::plan::dockerfile::files::{Context, Source, of_context};
use crate::plan::dockerfile::start::Invocation;

#[test]
fn the_escape_directive_makes_a_backslash_plain() {
    let text = "# escape=`\nFROM python\nCOPY . /w\n\u{a0}ENV X=x\\d`$A Y='a\\b'";
    let variables = follow(PYTHON, text, "").1.variables;
    assert_eq!([&variables["X"], &variables["Y"]], ["x\\d$A", "a\\b"]);
}

#[test]
fn an_invalid_dockerfile_or_one_past_a_limit_never_falls_back() {
    let doubled = |at| format!("\nFROM python\nCOPY --from={at} / /a\nCOPY --from={at} / /b");
    for (lines, expected) in [
        ("CPOY . .".to_owned(), "CPOY"),
        ("COPY none.py .".to_owned(), "Dockerfile:3: none.py is missing"),
        ("COPY --exlude=a . .".to_owned(), "`--exlude` is not an option"),
        ("ENV A=${B:?}".to_owned(), "`${B:?}` has no value"),
        (format!("ENV A=a{}", "\nENV A=$A$A".repeat(18)), "at most 131072 bytes"),
        ("#".repeat(300_000), "the limit is 262144"),
        ("FROM python\n".repeat(100), "1 to 100 stages"),
        (format!("RUN {}", "true;".repeat(10_001)), "at most 10000 statements"),
        (format!("CMD {}true{}", "( ".repeat(25), " )".repeat(25)), "at most 24 levels"),
        (String::from_iter((0..25).map(doubled)), "at most 100000 files"),
    ] {
        let text = format!("FROM python\nCOPY . /w\n{lines}");
        let error = try_follow(PYTHON, &text, "", ("", ""), Invocation::default()).err().unwrap();
        assert!(error.message.contains(expected) && is_final(&error, ""), "{expected}: {error}");
    }
}

#[test]
fn a_link_out_of_the_context_is_left_out() {
    let (project, mut report) = (project(PYTHON), Report::default());
    std::os::unix::fs::symlink("/usr", project.path().join("link")).unwrap();
    let files = of_context(&read(project.path(), ""), Request::default(), &mut report).unwrap();
    assert!(!files.contains_key(Path::new("/link")));
    assert!(report.messages().concat().contains("Leaving out link"));
}

#[test]
fn the_last_stage_has_the_packages_that_reach_it() {
    let files = r#"a.js>|package.json>{"devDependencies":{"b":"1"}}"#;
    let fresh = "FROM node\nWORKDIR /w\nCOPY . .";
    for (lines, named, has_development) in [
        ("RUN npm ci".to_owned(), "null", true),
        (
            "RUN npm i --omit=dev a@2 @c/d b\nCOPY . .".to_owned(),
            r#"{"@c/d":"*","a":"2","b":"1"}"#,
            false,
        ),
        ("ENV NODE_ENV=production\nRUN npm install".to_owned(), "null", false),
        ("RUN npm i --loglevel error --omit dev -w api".to_owned(), "null", false),
        ("RUN npm ci && npm prune --production".to_owned(), "null", false),
        (format!("RUN yarn add a\n{fresh}"), "null", false),
        (
            format!("RUN yarn add a\n{fresh}\nCOPY --from=0 /w/node_modules node_modules"),
            r#"{"a":"*"}"#,
            true,
        ),
    ] {
        let (layout, start, _) =
            plan(files, &format!("{fresh}\n{lines}"), "", ("", ""), Invocation::default()).unwrap();
        let text = if let Source::Text(it) = &layout.files[Path::new("/w/package.json")] {
            it
        } else {
            "{}"
        };
        let package: serde_json::Value = serde_json::from_str(text).unwrap();
        let named: serde_json::Value = serde_json::from_str(named).unwrap();
        assert_eq!(
            (&package["dependencies"], start.has_development),
            (&named, has_development),
            "{lines}"
        );
    }
}

#[test]
fn a_managers_groups_reach_the_installation() {
    for (command, expected) in [
        ("uv sync --group g --extra=x", "group g\nextra x\ndefault-groups"),
        ("poetry install --only main", ""),
        ("poetry export --with a,b", "group a\ngroup b"),
        ("pipenv install --dev", "default-groups"),
    ] {
        let (layout, ..) =
            follow(PYTHON, &format!("FROM python\nWORKDIR /w\nCOPY . .\nRUN {command}"), "");
        let found = layout.files.get(Path::new("/w/Dockerfile.groups.txt")).cloned();
        assert_eq!(found.unwrap_or(Source::Text(String::new())), Source::Text(expected.to_owned()));
    }
}

#[test]
fn cp_keeps_an_existing_file_only_with_its_option() {
    for (option, expected) in [("-n", "b.py"), ("-f", "a.py")] {
        let text = format!("FROM python\nWORKDIR /w\nCOPY . .\nRUN cp {option} a.py b.py");
        let (layout, ..) = follow(PYTHON, &text, "");
        assert_eq!(layout.files[Path::new("/w/b.py")], Source::File(expected.into()));
    }
}

#[test]
fn a_mounted_stage_gives_its_packages() {
    let text = "FROM python AS wheels\nRUN pip wheel -w /wheels a\nFROM python\nWORKDIR /w\nCOPY . .\n\
                RUN --network=none --mount=from=wheels,src=/wheels,dst=/x pip install /x/*";
    let found = &follow(PYTHON, text, "").0.files[Path::new("/w/Dockerfile.requirements.txt")];
    assert_eq!(*found, Source::Text("a".to_owned()));
}

#[test]
fn a_health_check_keeps_its_variables() {
    let line = "curl -f http://localhost:$PORT/$PREFIX";
    let text = format!("FROM python\nCOPY . /w\nENV PORT=80 PREFIX=a\nHEALTHCHECK CMD {line}");
    let (layout, start, _) = plan(PYTHON, &text, "", ("", ""), Invocation::default()).unwrap();
    assert_eq!(layout.process(&start, None)["Healthcheck"]["Test"][1], line);
}

#[test]
fn a_web_servers_image_has_its_own_directory() {
    let (layout, ..) = follow("index.html>", "FROM httpd:2\nCOPY . htdocs/", "");
    assert_eq!(layout.root, Path::new("/usr/local/apache2/htdocs"));
}

#[test]
fn later_lines_apply_to_a_scripts_output() {
    let text = "FROM node\nWORKDIR /w\nCOPY . .\nRUN npm run build && rm out/*.tmp\n\
                FROM scratch\nCOPY --from=0 --exclude=out/private/ /w /x\n\
                FROM nginx\nWORKDIR /usr/share/nginx/html\nCOPY --from=1 --exclude=*.map /x/out .\n\
                COPY live a.json";
    let (layout, ..) = follow("package.json>{}|live>", text, "");
    let own = |name: &str| (Path::new("/").join(name), Source::File(name.into()));
    let files = ["package.json", "live"].map(own).into();
    let context =
        Context { name: "", files, arguments: [].into(), read: &|_| None, exists: &|_| true };
    let written = ["a.js", "a.json", "a.map", "a.tmp", "b/a.map", "private/a"]
        .map(|it| Path::new("/w/out").join(it));
    let results =
        [(layout.pending[0].id, written.map(|it| (it.clone(), Source::File(it))).into())].into();
    let instructions = parse("", text).unwrap();
    let (files, pending) = layout
        .with_results(&context, (&instructions, ""), &results, &mut Report::default())
        .unwrap();
    let sources = files
        .values()
        .filter_map(|it| if let Source::File(path) = it { path.to_str() } else { None });
    assert_eq!(
        (Vec::from_iter(sources), pending.len()),
        (vec!["/w/out/a.js", "live", "/w/out/b/a.map"], 0)
    );
}

#[test]
fn a_deletion_that_does_not_run_stops_a_site() {
    let text =
        "FROM nginx\nWORKDIR /usr/share/nginx/html\nCOPY . .\nRUN find . -name '*.map' -delete";
    assert!(follow("index.html>|a.map>", text, "").2.unknowns.has_risk());
}

#[test]
fn a_setting_that_does_not_reach_the_build_is_named() {
    for (line, expected) in [
        ("RUN --mount=type=secret,id=a npm ci", "a secret is not mounted"),
        ("RUN npm ci --registry https://a.test", "`--registry` and its values"),
        ("RUN npm config set registry https://a.test", "`config` and its values"),
        ("RUN npm run build --workspace=a", ""),
        ("RUN yarn build --filter=a", ""),
        ("RUN <<E\n#!/usr/bin/env node\nrm a.js\nE", "`node` does not run"),
        ("COPY --exclude=*.js . x", "`--exclude=*.js` does not leave out b/c.js"),
        ("COPY --exclude=**/*.js . x", ""),
        ("ADD a.txz .", "a.txz is copied, but not unpacked"),
        ("COPY .git/HEAD .", ".git/HEAD is not copied"),
    ] {
        let text = format!("FROM node\nWORKDIR /w\nCOPY . .\n{line}");
        let said = follow("package.json>{}|a.js>|a.txz>|b/c.js>|.git/HEAD>", &text, "").2;
        let said =
            String::from_iter(said.messages().iter().filter(|it| it.contains(":4: ")).cloned());
        assert!(
            said.contains(expected) && said.is_empty() == expected.is_empty(),
            "{line}: {said}"
        );
    }
}

#[test]
fn a_frameworks_usual_dockerfile_leads_to_its_server() {
    let (next, nitro) = (".next/standalone/server.js", ".output/server/index.mjs");
    for (name, last, entry) in [
        ("next", "COPY --from=0 /w/.next/standalone ./\nCMD [\"node\", \"server.js\"]", next),
        ("nuxt", "COPY --from=0 /w/.output .output\nCMD node .output/server/index.mjs", nitro),
        ("nuxt", "COPY --from=0 /w/.output/ ./\nCMD node /app/server/index.mjs", nitro),
    ] {
        let files = format!(
            r#"package.json>{{"scripts":{{"build":"{name} build"}},"dependencies":{{"{name}":"1"}}}}"#
        );
        let text = format!(
            "FROM node\nWORKDIR /w\nCOPY . .\nRUN npm ci && npm run build\n\
             FROM node\nWORKDIR /app\nEXPOSE 80\n{last}"
        );
        let (_, start, report) = plan(&files, &text, "", ("", ""), Invocation::default()).unwrap();
        assert!(start.line.unwrap().0.ends_with(&format!("'node' '{entry}'")), "{last}");
        assert!(report.messages().is_empty(), "{:?}", report.messages());
    }
}

#[test]
fn an_image_has_the_development_packages_that_only_another_package_imports() {
    let package = r#"package.json>{"devDependencies":{"class-transformer":"1","eslint":"1"}}"#;
    let facts = read(project(package).path(), "");
    for (is_installed, expected) in [(true, "class-transformer"), (false, "")] {
        let all = crate::plan::tools::dependencies(&facts, [].iter(), false, is_installed);
        assert_eq!(all.join(" "), expected);
    }
}

#[test]
fn the_project_does_not_stand_in_for_another_programs_named_dockerfile() {
    for (line, expected) in [("RUN adduser a", true), ("COPY . /w", false)] {
        let text = format!("FROM acme/sshd\n{line}");
        let error = try_follow(PYTHON, &text, "", ("", ""), Invocation::default()).err().unwrap();
        assert_eq!((is_final(&error, "ssh/Dockerfile"), is_final(&error, "")), (expected, false));
    }
}

#[test]
fn npms_packages_in_a_python_image_are_listed() {
    for (lines, expected) in [
        ("RUN yarn install --modules-folder static/vendor", false),
        ("RUN yarn install", true),
        ("COPY --from=0 /w/node_modules node_modules", true),
        ("COPY --from=0 /w/package.json .", false),
    ] {
        let text = format!(
            "FROM node\nWORKDIR /w\nCOPY . .\nRUN npm ci\nFROM python\nWORKDIR /w\nCOPY . .\n{lines}"
        );
        let said = follow(&format!("{PYTHON}|package.json>{{}}"), &text, "").2.messages().concat();
        assert_eq!(said.contains("no packages from npm"), expected, "{lines}: {said}");
    }
}

#[test]
fn a_general_images_command_selects_the_language() {
    use crate::plan::dockerfile::Base;
    for (lines, expected) in [
        ("COPY . .\nENTRYPOINT [\"/usr/bin/python3\", \"app.py\"]", Some(Base::Python)),
        ("COPY . .\nCMD exec gunicorn app:app", Some(Base::Python)),
        ("COPY . .\nCMD node a.js", Some(Base::Node)),
        ("COPY . .\nCMD ruby a.rb", None),
        ("CMD python3 -m http.server", None),
    ] {
        let (files, text) =
            (format!("{PYTHON}|a.js>"), format!("FROM ubuntu\nWORKDIR /w\n{lines}"));
        let found = try_follow(&files, &text, "", ("", ""), Invocation::default());
        assert_eq!(found.ok().map(|it| it.0.base), expected, "{lines}");
    }
}

#[test]
fn prismas_generator_runs_in_the_build() {
    let files = r#"server.js>|package.json>{"scripts":{"db":"prisma generate"},"dependencies":{"@prisma/client":"7"}}"#;
    for (line, expected) in [
        ("RUN npx prisma generate", (1, 0)),
        ("RUN yarn prisma generate --schema a.prisma", (1, 0)),
        ("RUN npm run db", (1, 0)),
        ("CMD npx prisma generate && node server.js", (0, 1)),
    ] {
        let text = format!("FROM node\nWORKDIR /w\nCOPY . .\nCMD node server.js\n{line}");
        let service = Invocation { is_reached: true, ..Invocation::default() };
        let (layout, start, report) = plan(files, &text, "", ("", ""), service).unwrap();
        assert_eq!((layout.generators.len(), start.generators.len()), expected, "{line}");
        assert!(report.messages().is_empty(), "{:?}", report.messages());
    }
}

#[test]
fn a_workspaces_member_is_the_project() {
    let files = r#"package.json>{"workspaces":["m/*"],"scripts":{"build":"turbo build"}}|m/a/package.json>{"name":"@w/api","scripts":{"build":"tsc","start":"node dist/a.js"}}"#;
    let copied = "FROM node\nWORKDIR /app\nCOPY --from=0";
    for (lines, root) in [
        ("RUN pnpm --filter api build\nCMD pnpm --filter @w/api start".to_owned(), "/w/m/a"),
        ("RUN npm run build -w m/a\nCMD npm start --workspace=m/a".to_owned(), "/w/m/a"),
        ("RUN yarn workspace @w/api build\nCMD yarn workspace @w/api start".to_owned(), "/w/m/a"),
        ("RUN pnpm -r build\nCMD cd m/a && node dist/a.js".to_owned(), "/w/m/a"),
        ("RUN npm run build\nCMD node m/a/dist/a.js".to_owned(), "/w/m/a"),
        (
            format!(
                "RUN yarn build\n{copied} /w/m/a/dist a/dist\nCOPY package.json b/\nCMD node a/dist/a.js"
            ),
            "/app/a",
        ),
        (format!("RUN npx turbo build\n{copied} /w/m/a/dist dist\nCMD node dist/a.js"), "/app"),
        (format!("RUN pnpm build && pnpm deploy -F api /p\n{copied} /p .\nCMD npm start"), "/app"),
    ] {
        let text = format!("FROM node\nWORKDIR /w\nCOPY . .\n{lines}");
        let (layout, ..) = follow(files, &text, "");
        let found = (layout.root.to_str(), layout.source.as_ref().and_then(|it| it.to_str()));
        assert_eq!(found, (Some(root), Some("/w/m/a")), "{lines}");
    }
}

#[test]
fn an_installation_keeps_only_the_manifests_of_its_mount() {
    let text = "FROM node\nWORKDIR /w\nRUN --mount=target=. npm ci\nCOPY a.js .\nCMD node a.js";
    let (layout, launch, _) =
        follow("package.json>{}|yarn.lock>|a.js>|dump.sql>|.env>A=1", text, "");
    let has = |name: &str| layout.files.contains_key(&Path::new("/w").join(name));
    assert_eq!(
        ["package.json", "yarn.lock", "dump.sql", ".env"].map(has),
        [true, true, false, false]
    );
    assert_eq!(launch.secrets, []);
}
