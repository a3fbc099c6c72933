use super::*;

/// The entry point with its preloads and arguments, and then what the build script does.
fn started(package: &str, files: &str, target: &str) -> String {
    let project = project(&format!("package.json>{package}|{files}"));
    let (plan, report) = plan_in(project.path(), target);
    let text = match plan {
        Ok(Plan::JavaScript(app, _)) => {
            let words = [&app.options.preloads[..], &[app.entry], &app.options.arguments].concat();
            let script = app.build.map_or("not built".to_owned(), |it| match it.source {
                Some(source) if source != words[app.options.preloads.len()] => {
                    format!("built, or else {source}")
                }
                _ => "built".to_owned(),
            });
            format!("{}: {script}", words.join(" "))
        }
        Ok(Plan::Site(site, _)) => site.to_string(),
        _ => "other".to_owned(),
    };
    [&[text][..], report.messages()].concat().join("\n")
}

fn package(build: &str, start: &str, dependency: &str) -> String {
    let mut package = serde_json::json!({ "dependencies": { dependency: "1" } });
    for (name, script) in [("build", build), ("start", start)] {
        if !script.is_empty() {
            package["scripts"][name] = script.into();
        }
    }
    package.to_string()
}

#[test]
fn a_framework_runs_the_server_that_its_build_writes() {
    let (next, nitro) = (".next/standalone/server.js: built", ".output/server/index.mjs: built");
    let (auto, node) = ("@sveltejs/adapter-auto", "@astrojs/node");
    let (svelte, astro) =
        (format!("vite.config.ts>import a from '{auto}'"), format!("astro.config.mjs>'{node}'"));
    let (site, export) = ("static site from the build script", "next.config.js>output: 'export'");
    for (build, start, dependency, files, expected) in [
        ("next build", "next start -p $PORT", "next", "", next),
        ("next build", "", "next", "next.config.js>// output: 'export'", next),
        ("next build", "next start", "next", export, "static site in out/"),
        ("next build", "node server.js", "next", "server.js>", "server.js: built"),
        ("nuxt build", "", "nuxt", "", nitro),
        ("vite build", "node .output/server/index.mjs", "nitro", "", nitro),
        ("nuxt generate", "", "nuxt", "", "static site in .output/public/"),
        ("vite build", "", auto, &svelte, "build/index.js: built"),
        ("vite build", "node build", auto, &svelte, "build/index.js: built"),
        ("vite build", "", auto, "svelte.config.js>'@sveltejs/adapter-static'", site),
        ("astro build", "astro dev", node, &astro, "dist/server/entry.mjs: built"),
        ("astro build", "astro dev", "astro", "astro.config.mjs>", site),
        ("npx @11ty/eleventy", "npx @11ty/eleventy --serve", "luxon", "", site),
        ("vitepress build docs", "", "vitepress", "", "static site in docs/.vitepress/dist/"),
        ("nest build", "nest start", "@nestjs/cli", "src/main.ts>", "dist/main.js: built"),
    ] {
        assert_eq!(started(&package(build, start, dependency), files, ""), expected, "{build}");
    }
}

#[test]
fn start_names_a_source_an_output_or_a_command_of_a_package() {
    let serve = "node_modules/.bin/react-router-serve ./build/a.js: built";
    let fastify = "node_modules/.bin/fastify start -l info -p 80 a.js: not built";
    for (build, start, dependency, target, expected) in [
        ("", "node dist/a.js", "hono", "", "src/a.ts: not built"),
        ("tsc", "node dist/a", "hono", "", "dist/a.js: built, or else src/a.ts"),
        (
            "tsc",
            "npm run build && node dist/a.js",
            "hono",
            "",
            "dist/a.js: built, or else src/a.ts",
        ),
        ("vite build", "node dist/other.js", "pg", "", "dist/other.js: built"),
        ("vite build", "node a.js", "express", "", "a.js: built"),
        ("vite build", "node a.js", "express", "a.js", "a.js: built"),
        ("vite build", "node a.js", "express", "js:a.js", "a.js: not built"),
        ("vite build", "node a.js", "express", "src/a.ts", "src/a.ts: not built"),
        ("tsc", "", "express", "dist/a.js", "dist/a.js: built, or else src/a.ts"),
        ("router build", "react-router-serve ./build/a.js", "@react-router/serve", "", serve),
        ("", "fastify start -l info -p $PORT a.js", "fastify-cli", "", fastify),
        ("", "node -r tsx/cjs --import=./b.js a.js -v", "tsx", "", "./b.js a.js -v: not built"),
    ] {
        let found = started(&package(build, start, dependency), "a.js>|src/a.ts>", target);
        assert_eq!(found, expected, "{start}");
    }
}

#[test]
fn only_an_ignored_directory_or_that_of_the_entry_point_is_output() {
    let files = format!(
        "package.json>{}|.gitignore>out\ndata|out/a>|data/a>|build/a>|dist/a.js>|.next/a>",
        package("make", "", "hono")
    );
    let facts = read(project(&files).path(), "");
    assert_eq!(build_script::outputs(&facts, "dist/a.js"), [".next", "out", "dist"]);
    assert_eq!(build_script::outputs(&facts, "src/a.js"), [".next", "out"]);
}
