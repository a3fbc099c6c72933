use super::*;
use crate::facts::{INCOMPLETE, RECORD};
use crate::plan::packages::State;

const MANIFEST: &str = r#"package.json>{"dependencies": {"a": "^1"}}"#;
const LOCK: &str = r#"package-lock.json>{"packages": {"node_modules/a": {"version": "1.1.0"},
    "node_modules/b": {"version": "2.0.0"}, "node_modules/mac": {"version": "1.0.0", "optional": true},
    "node_modules/tool": {"version": "1.0.0", "dev": true}}}"#;

fn installed(name: &str, version: &str) -> String {
    format!(r#"node_modules/{name}/package.json>{{"version": "{version}"}}"#)
}

fn packages(directory: &Path, needs: Needs) -> (Packages, String) {
    let mut report = Report::default();
    (Packages::of(&read(directory, ""), needs, &mut report), report.messages().join("\n"))
}

#[test]
fn the_lock_file_selects_the_manager_and_its_version() {
    let pinned = r#"package.json>{"packageManager": "pnpm@9.1.0+sha512.ab"}"#;
    let engine = |it: &str| format!(r#"package.json>{{"devEngines": {{"packageManager": {it}}}}}"#);
    for (files, expected, warning) in [
        ("", "npm", ""),
        ("pnpm-lock.yaml>lockfileVersion: '9.0'", "pnpm@10", ""),
        ("pnpm-lock.yaml>\u{feff}lockfileVersion: '6.0'\r\n", "pnpm@8", ""),
        ("yarn.lock># yarn lockfile v1", "yarn@1", ""),
        ("yarn.lock>#\n__metadata:\n  version: 8\n", "@yarnpkg/cli-dist@4", ""),
        ("bun.lockb>", "bun@1", ""),
        ("yarn.lock>|package-lock.json>{}", "npm", "Warning: yarn.lock: it is not used"),
        (
            &format!("{pinned}|pnpm-lock.yaml>|package-lock.json>{{}}"),
            "pnpm@9.1.0",
            "Warning: package-lock.json",
        ),
        (pinned, "pnpm@9.1.0", ""),
        (&engine(r#"{"name": "pnpm", "version": "12.0.0"}"#), "pnpm@12.0.0", ""),
        (&engine(r#"[{"name": "pnpm", "version": "^12.1"}]"#), "pnpm@^12.1", ""),
        (&engine(r#"{"name": "pnpm", "version": "1.0/../x"}"#), "pnpm@10", ""),
        (&engine(r#"{"name": "yarn"}"#), "yarn@1", ""),
    ] {
        let (packages, messages) =
            packages(project(&format!("package.json>{{}}|{files}")).path(), Needs::App);
        assert_eq!(packages.manager.package, expected, "{files}");
        assert!(
            messages.starts_with(warning) && messages.is_empty() == warning.is_empty(),
            "{messages}"
        );
    }
}

#[test]
fn installed_packages_count_only_with_the_locked_versions() {
    let project = project(MANIFEST);
    let state_after = |files: &str| {
        add(project.path(), files);
        packages(project.path(), Needs::App).0.state
    };
    assert_eq!(state_after(""), State::Missing);
    assert_eq!(state_after(&installed("a", "2.0.0")), State::Missing);
    assert_eq!(state_after(&installed("a", "1.0.0")), State::Current);
    assert_eq!(state_after(LOCK), State::Different);
    assert_eq!(state_after(&installed("a", "1.1.0")), State::Different);
    assert_eq!(state_after(&installed("b", "2.0.0")), State::Current);
    assert_eq!(packages(project.path(), Needs::Build).0.state, State::Different);
    let from_git = |commit: &str| {
        LOCK.replace("\"2.0.0\"", &format!(r#""2.0.0", "resolved": "git+x#{commit}""#))
    };
    assert_eq!(
        state_after(&format!("{}|node_modules/.{}", from_git("b"), from_git("a"))),
        State::Different
    );
    assert_eq!(state_after(&from_git("a")), State::Current);
    assert_eq!(state_after(&format!("{INCOMPLETE}>")), State::Missing);
}

#[test]
fn another_managers_installation_counts_until_its_inputs_change() {
    let project = project(&format!("{MANIFEST}|pnpm-lock.yaml>|{}", installed("a", "1.0.0")));
    let current = || packages(project.path(), Needs::Build).0;
    for change in
        ["", "pnpm-lock.yaml>new", &installed("a", "1.2.0"), "node_modules/.pnpm/lock.yaml>"]
    {
        add(project.path(), change);
        assert_eq!(current().state, State::Unchecked, "{change}");
        fs::write(project.path().join(RECORD), current().record).unwrap();
        assert_eq!(current().state, State::Current, "{change}");
    }
}

#[test]
fn an_outdated_or_invalid_lock_file_is_named() {
    for (lock, expected) in [
        (&*LOCK.replace("1.1.0", "0.9.0"), "it has no a ^1"),
        ("package-lock.json><<<", "not valid"),
    ] {
        let (_, messages) = packages(project(&format!("{MANIFEST}|{lock}")).path(), Needs::App);
        assert!(
            messages.starts_with("Warning: package-lock.json: ") && messages.contains(expected),
            "{messages}"
        );
    }
}

#[test]
fn a_member_of_a_workspace_follows_its_lock_file() {
    let parent =
        project("pnpm-workspace.yaml>packages: ['!apps/b', './{apps,libs}/*']|pnpm-lock.yaml>");
    for (name, is_member) in [("apps/a", true), ("apps/b", false), ("docs", false)] {
        add(&parent.path().join(name), MANIFEST);
        let (packages, _) = packages(&parent.path().join(name), Needs::App);
        assert_eq!(
            (packages.lock.is_some(), packages.portable.is_none()),
            (is_member, is_member),
            "{name}"
        );
    }
}

#[test]
fn the_packages_of_a_workspaces_other_members_count() {
    let lock = r#"package-lock.json>{"packages": {"node_modules/a": {"link": true},
        "libs/a/node_modules/b": {"version": "2.0.0"}}}"#;
    let parent = project(&format!(
        r#"package.json>{{"workspaces": ["*", "libs/*"]}}|{lock}|libs/a/x>|node_modules/.x>|app/{MANIFEST}"#
    ));
    std::os::unix::fs::symlink("../libs/a", parent.path().join("node_modules/a")).unwrap();
    let app = &parent.path().join("app");
    assert_eq!(packages(app, Needs::App).0.state, State::Different);
    add(&parent.path().join("libs/a"), &installed("b", "2.0.0"));
    assert_eq!(packages(app, Needs::App).0.state, State::Current);
    fs::remove_file(parent.path().join("package-lock.json")).unwrap();
    add(parent.path(), "yarn.lock>\"a@1.0.0\", a@~1.0:\n  version 1");
    assert!(packages(app, Needs::App).1.starts_with("Warning: ../yarn.lock: it has no a ^1"));
}

#[test]
fn only_an_app_without_its_own_installation_or_patches_uses_the_cache() {
    let patched =
        r#"package.json>{"dependencies": {"a": "1"}, "scripts": {"postinstall": "patch-package"}}"#;
    for (files, is_cached) in [("", true), (&*installed("a", "1.0.0"), false), (patched, false)] {
        let project = project(&format!("{MANIFEST}|yarn.lock>|{files}"));
        assert_eq!(packages(project.path(), Needs::App).0.portable.is_some(), is_cached, "{files}");
    }
}

#[test]
fn an_install_script_runs_if_it_may_change_packages_and_is_named_if_that_is_unknown() {
    for (scripts, files, expected) in [
        (r#""prepare": "husky && patch-package""#, "", "runs"),
        (
            r#""install": "npm run a", "a": "yarn b", "b": "npm run a; npx patch-package""#,
            "",
            "runs",
        ),
        (r#""prepare": "pnpm a", "a": "true", "posta": "prisma generate""#, "", "runs"),
        (r#""prepare": "run-s 'fix:*'", "fix:a": "sed -i s/a/b/ node_modules/a/a.js""#, "", "runs"),
        (r#""postinstall": "node fix.js""#, "fix.js>edit('node_modules/a/a.js')", "runs"),
        (r#""postinstall": "sh fix.sh""#, "patches/a.diff>", "runs"),
        (r#""postinstall": "sh fix.sh""#, "", "postinstall"),
        (r#""prepare": "node_modules/.bin/husky ¦¦ true", "fix": "patch-package""#, "", "skipped"),
    ] {
        let manifest = format!(r#"{{"dependencies": {{"a": "1"}}, "scripts": {{{scripts}}}}}"#);
        let project = project(&format!("package.json>{manifest}|{files}"));
        let (packages, _) = packages(project.path(), Needs::App);
        let outcome = packages.portable.map(|_| packages.unknown_script.unwrap_or("skipped"));
        assert_eq!(outcome.unwrap_or("runs"), expected, "{scripts}");
    }
}

#[test]
fn a_changed_patch_or_a_missing_optional_package_has_the_manager_run_once() {
    for (manifest, change) in [
        (r#""scripts": {"prepare": "patch-package"}"#, "patches/a+1.0.0.patch>new"),
        (r#""optionalDependencies": {"b": "2"}"#, &*installed("b", "1.0.0")),
        (r#""peerDependencies": {"b": "2"}"#, &*installed("b", "1.0.0")),
    ] {
        let manifest = format!(r#"package.json>{{"dependencies": {{"a": "1"}}, {manifest}}}"#);
        let project = project(&format!("{manifest}|{}", installed("a", "1.0.0")));
        let current = || packages(project.path(), Needs::App).0;
        for change in ["", change] {
            add(project.path(), change);
            assert_eq!(current().state, State::Unchecked, "{manifest} {change}");
            fs::write(project.path().join(RECORD), current().record).unwrap();
            assert_eq!(current().state, State::Current, "{manifest} {change}");
        }
    }
}

#[test]
fn an_app_with_only_optional_dependencies_gets_them() {
    let project = project(r#"index.js>|package.json>{"optionalDependencies": {"a": "1"}}"#);
    let Ok(Plan::JavaScript(app, _)) = plan_in(project.path(), "").0 else { panic!("no app") };
    assert_eq!(app.dependencies, ["a"]);
    assert!(!app.packages.is_empty && app.packages.state == State::Unchecked);
}

#[test]
fn an_oversized_lock_file_stops_the_build() {
    let parent =
        project(&format!(r#"package.json>{{"workspaces": ["a"]}}|a/{MANIFEST}|a/index.js>"#));
    for lock in ["package-lock.json", "a/pnpm-lock.yaml"] {
        fs::File::create(parent.path().join(lock)).unwrap().set_len(513 << 20).unwrap();
        let error = plan_in(&parent.path().join("a"), "").0.err().unwrap().message;
        assert!(error.contains(lock) && error.contains("the limit is 512MiB"), "{error}");
    }
}

#[test]
fn python_dependencies_are_installed_named_or_refused() {
    let poetry = "pyproject.toml>[tool.poetry.dependencies]";
    for (files, expected) in [
        ("requirements/base.txt>|requirements/production.txt>", "requirements/production.txt"),
        ("pyproject.toml># No dependencies|requirements/base.txt>", "requirements/base.txt"),
        ("pyproject.toml>project.dynamic = ['dependencies']", "pyproject.toml"),
        (poetry, "pyproject.toml"),
        (&format!("{poetry}|poetry.lock>"), "poetry.lock, else pyproject.toml"),
        ("Pipfile>|Pipfile.lock>", "Pipfile.lock"),
        (
            r#"Pipfile>packages = {Flask = '*', new = '*'}|Pipfile.lock>{"default": {"flask": {}}}"#,
            "Pipfile.lock Warning: Pipfile.lock: it lacks new, which the project requires; lock it again",
        ),
        (
            "requirements.txt>|uv.lock>",
            "requirements.txt Warning: uv.lock: its versions are not used, because requirements.txt comes first",
        ),
        (
            "pyproject.toml>project.dependencies = ['A_b>1', 'new']|uv.lock>package = [{name = 'a-b'}]",
            "uv.lock Warning: uv.lock: it lacks new, which the project requires; lock it again",
        ),
        ("setup.cfg>[flake8]|setup.py>setup(install_requires=[])", "setup.py"),
        ("requirements-dev.txt>", "none"),
        ("requirements/web.txt>", "requirements/web.txt"),
        ("requirements>|requirements-dev.txt>", "requirements"),
        ("requirements/web.txt>|requirement.txt>", "error"),
        ("pyproject.toml>[project", "error"),
        ("Pipfile>", "error"),
    ] {
        let mut report = Report::default();
        let found = Requirements::of(&read(project(files).path(), ""), "", &mut report).map(|it| {
            let fallback = it.fallback.map(|name| format!(", else {name}")).unwrap_or_default();
            format!(
                "{}{fallback} {}",
                it.manifest.as_deref().unwrap_or("none"),
                report.messages().join(" ")
            )
        });
        assert_eq!(found.as_deref().map_or("error", str::trim), expected, "{files}");
    }
}
