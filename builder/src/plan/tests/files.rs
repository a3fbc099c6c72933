use std::os::unix::fs::symlink;
use std::process::Command;

use super::*;
use crate::plan::site::{Location, select};

fn empty_files(names: &str) -> String {
    names.split_whitespace().map(|name| format!("{name}>x|")).collect()
}

/// The names of the files that an image of `root` gets.
fn selected(project: &Path, root: &str, content: Content, private: &[&str]) -> Result<Vec<String>> {
    let facts = Facts::read(project, Purpose::Build, &scope::of_site(root.as_ref()))?;
    let mut selector = Selector::new(&facts, &facts, root.as_ref(), content)?;
    selector.keep_private(
        &Vec::from_iter(private.iter().map(|it| facts.root.join(it))),
        &Origin::Default,
    );
    let files = selector.select(&mut Report::default())?.into_iter();
    Ok(files
        .filter(|(_, path)| facts.has_file(path))
        .map(|(name, _)| name.display().to_string())
        .collect())
}

fn sources(project: &Path) -> Vec<String> {
    let all = selected(project, "", Content::Sources, &[]).unwrap();
    all.into_iter().filter(|name| !name.ends_with(".gitignore")).collect()
}

fn git(directory: &Path, arguments: &str) {
    let mut git = Command::new("git");
    git.args(["-c", "user.name=test", "-c", "user.email=test@example.com"]);
    let output = git.args(arguments.split(' ')).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn private_and_ignored_files_stay_out_of_an_image() {
    let kept = ".well-known/a a/b.log app.py docs/keep.md module.wasm";
    let omitted = ".env a/.env.local .git/config compose.yaml token.txt b.log a/b.key \
                   .dev.vars .dev.vars.staging .wrangler/state/a .yarnrc.yml \
                   docs/other.md env/pyvenv.cfg node_modules/a.js dist/index.html dist/a.key";
    let project = project(&empty_files(&format!("{kept} {omitted}")));
    let at = |name: &str| project.path().join(name);
    add(&at(""), ".dockerignore># a\n*.log\n**.key\n./docs/\n!docs/keep.md\n/dist\n");
    symlink(".env", at("link")).unwrap();
    let list = |root| selected(&at(""), root, Content::Sources, &["token.txt"]);
    assert_eq!(list("").unwrap().join(" "), kept);
    assert_eq!(list("dist").unwrap(), ["index.html"]);
    let outside = tempfile::tempdir().unwrap();
    symlink(outside.path(), at("outside")).unwrap();
    assert!(list("").is_err_and(|error| error.message.contains("outside the project")));
}

#[test]
fn what_git_ignores_stays_out_unless_it_is_output_or_asked_for() {
    let kept = "api_pb2.py client/dist/a.db css/site.css data/wanted.csv index.html keyboard.py \
                models/a.bin seed.db vendor/a/b.txt";
    let omitted = "app.db src/a.db token local_settings.py apiKeys.py coverage/index.html build/a.db \
                   data/other.csv data/a.js static/uploads/a.png notes.txt www/index.html.gz";
    let repository = project(".git/info/exclude>notes.txt|.gitignore>*.db\ndist/");
    let web = &repository.path().join("web");
    add(web, &empty_files(&format!("{kept} {omitted}")));
    add(web, ".gitignore>!seed.db\n/token\n*.css\n*.py\ncoverage\nvendor/*\ndata\nmodels\nwww");
    add(web, "static/.gitignore>uploads/|.dockerignore>!src\n!data/wanted.csv\n!models");
    symlink("token", web.join("link")).unwrap();
    // Git does not accept this repository yet, so its files are read.
    assert!(read(web, "").git_failure.is_some());
    assert_eq!(sources(web).join(" "), kept);
    git(repository.path(), "init --quiet");
    assert_eq!(read(web, "").git_failure, None);
    assert_eq!(sources(web).join(" "), kept);
    assert_eq!(selected(web, "www", Content::Sources, &[]).unwrap(), ["index.html.gz"]);
    assert!(
        selected(web, "static", Content::Output, &[]).unwrap().contains(&"uploads/a.png".into())
    );
    let has = |name: &str| sources(web).contains(&name.to_owned());
    git(repository.path(), "add --force web/data/other.csv");
    assert!(has("data/other.csv") && !has("data/a.js"));
    add(repository.path(), ".gitignore>*");
    assert!(has("app.db") && !has("token"));
}

#[test]
fn git_is_asked_in_worktrees_and_nested_repositories() {
    let parent = project("main/app.js>|excludes>personal.txt");
    let (main, linked) = (&parent.path().join("main"), &parent.path().join("linked"));
    for command in
        ["init --quiet", "add app.js", "commit --quiet -m a", "worktree add --quiet ../linked"]
    {
        git(main, command);
    }
    git(main, &format!("config core.excludesFile {}", parent.path().join("excludes").display()));
    add(main, ".git/info/exclude>\nnotes.txt");
    add(linked, "notes.txt>|personal.txt>|:odd>|inner/a.txt>|inner/b.txt>");
    git(&linked.join("inner"), "init --quiet");
    add(linked, "inner/.git/info/exclude>b.txt");
    assert_eq!(sources(linked), [":odd", "app.js", "inner/a.txt"]);
    assert!(summary(linked).contains("/.git/info/exclude:2)"));
}

#[test]
fn an_ignore_file_that_git_cannot_read_still_counts() {
    let utf16 = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    let appended = [b"a\r\n".to_vec(), utf16("token\r\n")].concat();
    for content in [utf16("\u{feff}a\r\ntoken\r\n"), b"a\rtoken\r".to_vec(), appended] {
        let project = project("app.js>|token>");
        git(project.path(), "init --quiet");
        fs::write(project.path().join(".gitignore"), &content).unwrap();
        assert!(summary(project.path()).contains("ignored: token (.gitignore:2)"), "{content:?}");
    }
}

#[test]
fn secrets_stay_out_under_any_name() {
    let key = "-----BEGIN EC PRIVATE KEY-----";
    let parent = project("compose.prod.yaml>secrets: {a: {file: web/token}}");
    let web = &parent.path().join("web");
    add(
        web,
        &empty_files(
            "token settings prod.env .git/config api/app.py www/index.html www/draft.html",
        ),
    );
    add(web, "stack.yml>services: {a: {image: '${A:?}', env_file: [{path: settings}]}}");
    add(web, "ca.pem>-----BEGIN CERTIFICATE-----");
    add(web, &format!("backup.txt># A comment\nAGE-SECRET-KEY-PQ-1{}", "A".repeat(58)));
    add(
        web,
        &format!(
            "tls.pem>{key}|wanted.pem>{key}|.dockerignore>!*.pem\n!wanted.pem\nwww\n!www/index.html"
        ),
    );
    symlink(".git/config", web.join("remote")).unwrap();
    symlink("api/app.py", web.join("code")).unwrap();
    let list = |root| selected(web, root, Content::Sources, &["", "api"]).unwrap();
    assert_eq!(list(""), ["ca.pem", "wanted.pem", "www/index.html"]);
    assert_eq!(list("www"), ["index.html"]);
}

#[test]
fn links_are_copied_unless_they_loop_or_multiply() {
    let project = project("node_modules/a/dist/a.js>|.gitignore>node_modules|a/x>|b/x>");
    let at = |name: &str| project.path().join(name);
    symlink("node_modules/a/dist", at("vendor")).unwrap();
    symlink("../b", at("a/link")).unwrap();
    assert_eq!(sources(&at("")), ["a/link/x", "a/x", "b/x", "vendor/a.js"]);
    let error = || selected(&at(""), "", Content::Sources, &[]).unwrap_err().message;
    symlink("../a", at("b/link")).unwrap();
    assert!(error().ends_with("which contains it or is outside the project"));
    fs::remove_file(at("b/link")).unwrap();
    for level in 0..25 {
        fs::create_dir(at(&level.to_string())).unwrap();
        for name in ["a", "b"] {
            symlink(format!("../{}", level + 1), at(&format!("{level}/{name}"))).unwrap();
        }
    }
    assert!(error().ends_with("has more than 100000 files"));
}

#[test]
fn an_ignored_directory_is_not_read() {
    let project = project("app.js>|.gitignore>data|.dockerignore>models|data/a>|models/a>|src/a>");
    let facts = read(project.path(), "");
    assert_eq!(["data", "models", "src"].map(|name| facts.names(name).len()), [0, 0, 1]);
}

fn site(files: &str, name: &str) -> (Result<Vec<String>>, Report) {
    let (project, mut report) = (project(files), Report::default());
    let facts = read(project.path(), "");
    let root = facts.resolve(name).unwrap();
    let location = Location { name, facts: &facts, root: &root, content: Content::Sources };
    let files = select(&facts, location, Request::default(), &mut report);
    (files.map(|files| files.keys().map(|it| it.display().to_string()).collect()), report)
}

#[test]
fn sources_are_not_taken_for_a_site() {
    for (file, is_site) in [
        (r#"package.json>{"scripts": {"dev": "vite"}}"#, false),
        (r#"package.json>{"scripts": {"dev": "npx vite@6"}}"#, false),
        (r#"package.json>{"scripts": {"dev": "../node_modules/.bin/vite"}}"#, false),
        (r#"package.json>{"devDependencies": {"parcel": "2"}}"#, false),
        (r#"package.json>{"scripts": {"dev": "serve"}}"#, true),
        ("api/src/shop.ts>import { Hono } from 'hono'", false),
        ("web.js>require('http').createServer()", false),
        ("app.js>export default { load() { fetch('http') } }", true),
        ("api/shop.py>from flask import Flask", false),
        ("resize.py>import sys", true),
        ("contact.php>", false),
        ("api/go.mod>", false),
        ("ignored/go.mod>", true),
    ] {
        let (files, _) = site(&format!("index.html>|.dockerignore>ignored|{file}"), ".");
        assert_eq!(files.is_ok(), is_site, "{file}");
    }
}

#[test]
fn a_sites_rules_are_reported_and_other_hosts_settings_are_not_published() {
    let files = "index.html>|netlify.toml>|wrangler.toml>|draft.html>|.assetsignore>draft.*\n_*|\
                 .gitignore>_headers|_headers>/staff/*\n  Basic-Auth: ann:secret|_redirects>/a /b 301\n/c";
    let (files, report) = site(files, ".");
    assert_eq!(
        files.unwrap(),
        [".assetsignore", ".gitignore", "_headers", "_redirects", "index.html"]
    );
    assert!(report.choices().contains(&["site rule", "applies", "_headers:2"].map(str::to_owned)));
    assert!(
        report.messages().iter().any(|it| it.starts_with("Warning: _redirects:2: ")),
        "{report:?}"
    );
}

#[test]
fn skeps_own_tokens_keys_and_backups_stay_out_of_an_image() {
    let (random, padding) = ("aB3".repeat(15), "x\n".repeat(100_000));
    let project = project(&format!(
        "index.html>skep_TOKEN|shop.token>skep_{random}|tokens.log>{padding}ann skep_{random}|\
         state.key>SKEPBACKUP-1-{random}|first.backup>skep backup 2\n\0{padding}|a/b.json>[\"whsec_{random}\"]"
    ));
    assert_eq!(sources(project.path()), ["index.html"]);
    assert_eq!(selected(project.path(), "", Content::Output, &[]).unwrap(), ["index.html"]);
    add(project.path(), &format!("app.js>const token = 'skep_{random}'"));
    let error = selected(project.path(), "", Content::Sources, &[]).unwrap_err();
    assert!(error.message.starts_with("app.js contains a secret (access token)"), "{error}");
    add(project.path(), ".dockerignore>!app.js");
    assert_eq!(sources(project.path()), ["app.js", "index.html"]);
}

#[test]
fn a_valid_rule_without_its_usual_effect_is_named() {
    for (rules, warning) in [
        ("_headers>/staff/\n  Basic-Auth: a:b", "Warning: _headers: its passwords protect no file"),
        ("_headers>/staff/*\n  Basic-Auth: a:b", ""),
        ("_redirects>/staff/* / 302", "Warning: _redirects: staff/a.html is served"),
        ("_redirects>/staff/* / 302!", ""),
    ] {
        let messages =
            site(&format!("wrangler.toml>|staff/a.html>|{rules}"), ".").1.messages().concat();
        assert!(
            messages.starts_with(warning) && messages.is_empty() == warning.is_empty(),
            "{messages}"
        );
    }
}

#[test]
fn a_protection_that_does_not_apply_stops_the_build_and_is_not_published() {
    for (files, root, named) in [
        ("_headers>/*\n Basic-Auth: a:b", "public", "_headers"),
        ("_headers.txt>Basic-Auth: a:b", ".", "_headers.txt"),
        ("public/_worker.js/index.js>", "public", "public/_worker.js"),
        ("functions/_middleware.js>export const onRequest = guard", ".", "functions"),
        ("functions/_middleware.js>export const onRequest = guard", "public", "functions"),
    ] {
        let (files, report) = site(&format!("{root}/index.html>|{files}"), root);
        assert_eq!(files.unwrap(), ["index.html"]);
        let is_named = |it: &String| it.starts_with(&format!("Warning: {named}: "));
        assert!(report.messages().iter().any(is_named) && report.unknowns.has_risk(), "{report:?}");
    }
    let (files, _) =
        site("index.html>|A.PDF>|staff/a.html>|.assetsignore>.*\n*.pdf\nstaff/\n!*.html", ".");
    assert_eq!(files.unwrap(), ["index.html"]);
}

#[test]
fn the_build_compiles_each_catalogue_that_has_no_result() {
    let project = project(
        "app.py>app = 1|Procfile>web: pybabel compile -d . && gunicorn app:app|draft.po>|\
         de/LC_MESSAGES/a.po>|fr/LC_MESSAGES/a.po>|fr/LC_MESSAGES/a.mo>",
    );
    let (Ok(Plan::Python(app, _)), report) = plan_in(project.path(), "") else { panic!("no plan") };
    assert_eq!(app.translations, [PathBuf::from("de/LC_MESSAGES/a.po")]);
    assert!(report.messages().is_empty(), "{report:?}");
}

#[test]
fn a_setting_that_cannot_be_read_is_not_taken_for_absent() {
    let python = "app.py>def app(environ, start_response): pass";
    let node = "package.json>{}|server.js>require('http').createServer().listen(80)";
    for (files, names) in [
        (python, ".dockerignore .gitignore Dockerfile pyproject.toml requirements.txt spin.toml"),
        (node, "package-lock.json wrangler.toml"),
        ("index.html>x", "package.json"),
    ] {
        for (name, is_link) in names.split(' ').flat_map(|it| [(it, true), (it, false)]) {
            let project = project(files);
            let path = project.path().join(name);
            let created = if is_link { symlink("gone", path) } else { fs::create_dir(path) };
            created.unwrap();
            let plan =
                decide(&read(project.path(), ""), Request::default(), &mut Report::default());
            let error = plan.err().expect(name).to_string();
            assert!(error.contains(&format!("{name}: it is a")), "{error}");
        }
    }
}

#[test]
fn no_file_is_selected_if_the_rules_that_protect_it_cannot_be_read() {
    let project = project("index.html>x");
    let error = || selected(project.path(), "", Content::Sources, &[]).unwrap_err().to_string();
    symlink("gone", project.path().join("_headers")).unwrap();
    assert!(error().contains("_headers: it is a broken link to gone"));
    fs::File::create(project.path().join("compose.yaml")).unwrap().set_len(5 << 20).unwrap();
    assert!(error().contains("compose.yaml is too large"));
    add(project.path(), ".dockerignore>_headers\ncompose.yaml");
    assert_eq!(sources(project.path()), ["index.html"]);
}
