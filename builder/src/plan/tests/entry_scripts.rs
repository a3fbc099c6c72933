use serde_json::{Value, json};

use super::dockerfiles::{NO_SERVICE, try_follow};
use crate::plan::dockerfile::start::{Invocation, Launch};

const FILES: &str = "app.py>app = 1|seed.py>|write.py>|manage.py>|requirements.txt>flask";

/// `step` stands for a migration, and `/data` is a volume.
fn read(script: &str, command: &str) -> crate::Result<(Launch, String)> {
    let script = script.replace("step", "python seed.py").replace('|', "¦");
    let files = format!("{FILES}|go.sh>{script}\nexec \"$@\"");
    let text =
        format!("FROM python\nWORKDIR /w\nCOPY . .\nENTRYPOINT [\"./go.sh\"]\nCMD {command}");
    let service = Invocation { mounts: vec!["/data".to_owned()], ..Invocation::default() };
    let (_, launch, report) = try_follow(&files, &text, "", ("", ""), service)?;
    Ok((launch, report.guesses.skipped.join("\n")))
}

fn declared(launch: &Launch) -> Value {
    launch
        .variables
        .get("SKEP_ENTRY_SCRIPT")
        .map_or(Value::Null, |it| serde_json::from_str(it).unwrap())
}

/// The migrations, whether the task runs the script, and whether anything is named as unknown.
fn check(scripts: &[&str], expected: (&str, bool, bool)) {
    for script in scripts {
        let (launch, unknown) = read(script, "gunicorn app:app").unwrap();
        let all =
            Vec::from_iter(launch.migrations.iter().map(|it| it.command.join(" "))).join(", ");
        let all = all.replace("--steps python seed.py ;", "step").replace("python seed.py", "step");
        let found = (all.as_str(), !declared(&launch).is_null(), !unknown.is_empty());
        assert_eq!(found, expected, "{script}\n{unknown}");
        assert!(launch.command.is_empty(), "{script}");
    }
}

#[test]
fn a_script_in_the_grammar_needs_no_shell_and_migrates_once() {
    let scripts = [
        "set -euo pipefail; cd \"$(dirname \"$0\")\"; mkdir -p /data/a; chown a b; step",
        "until nc -z db 1; do echo waiting; sleep 1; done; step",
        "./wait-for-it.sh db:1 -- step",
        "set A=1 && step; set -- gunicorn app:app",
        "dockerize -wait tcp://db:1 -timeout 9s && step",
        "python manage.py wait_for_db && step",
        "#!/bin/bash\n[[ $MODE == live ]] && step",
        "case $MODE in x) exit 1;; y|l*) step;; esac",
        "test() { step; }; test",
        "f() { N=1; }; f; [ $N = 1 ] && (step)",
        "die() { echo \"$1\"; exit 1; }; step || die failed",
        "X=b; unset X; : ${X:=seed}; for a in $X; do python $PWD/$a.py; done",
    ];
    check(&scripts, ("step", false, false));
}

#[test]
fn a_step_behind_a_false_condition_does_not_run() {
    let scripts = [
        "f() { [ $MODE = test ] || return 0; step; }; f",
        "f() { [ $MODE = test ]; }; f && (step)",
        "X=\"${X:-true}\"; [ \"$X\" != true ] && step",
        "! [ $MODE = live ] && step",
        "F=false; $F && step",
        "(N=1); [ -n \"$N\" ] && step",
        "N=1; sh -c '[ -z \"$N\" ] || step'",
        "case $MODE in 'l*') step;; esac",
    ];
    check(&scripts, ("", false, false));
}

#[test]
fn any_other_script_runs_in_the_task() {
    let scripts = [
        "python write.py",
        "python write.py >a; step",
        "grep -q a b && step",
        "python write.py || step",
        "step | tee log",
        "python write.py; [ $? = 0 ] && step",
        "set -u; unset A; case a in \"$A\") echo;; esac; step",
        "die() { exit 1; }; [ -f /data/a ] || die; step",
        "if [ -d /data/a ]; then exec \"$@\"; fi; step",
        "N=$(cat a); if [ -z \"$N\" ]; then step; fi",
        "export DATA=$HOME/data",
        "S=$(cat a); export KEY=key-$S",
        "[ -z \"$SECRET\" ] && exit 1",
        ": \"${SECRET:?}\"",
        "until step; do sleep 1; done",
        "while true; do if false; then step; fi; sleep 9; done",
        "#!/bin/sh\n[[ $MODE != a ]] && step",
        "if [ $(id -u) = 0 ]; then exec gosu app \"$0\" \"$@\"; fi; step",
        ". /data/env; step",
        "python - <<E\nstep\nE",
        "f() { f; }; f",
        "#!/bin/bash\n[[ ! $MODE == l* ]] && step",
        "#!/bin/zsh\nstep",
        "{ step; } <<E\nyes\nE",
        "A='a b'; export B=${A%%[[:space:]]*}",
        "IFS=,; export B=\"$*\"",
        "export B=$npm_package_version",
        "F=false; shift 9; $F && step; set -- gunicorn app:app",
    ];
    check(&scripts, ("", true, false));
}

#[test]
fn the_shell_skips_what_has_run_once_and_what_is_named_as_missing() {
    let script = "set -e; export A=1; step; python write.py; cron";
    let (launch, unknown) = read(script, "gunicorn app:app").unwrap();
    assert_eq!(declared(&launch)["skipped"], json!([["python", "seed.py"], ["cron"]]));
    assert_eq!(declared(&launch)["server"][0], json!(["gunicorn", "app:app"]));
    assert_eq!(
        (launch.migrations[0].variables["A"].as_str(), launch.variables.get("A")),
        ("1", None)
    );
    assert!(unknown.starts_with("go.sh:1: `cron` does not run"), "{unknown}");
    check(&["until psql -c a; do sleep 1; done; step", "step &"], ("", true, true));
}

#[test]
fn no_step_runs_behind_a_program_that_a_task_lacks() {
    let scripts = [
        "psql -c a && step",
        "psql -c a || step",
        "set -e; psql -c a; step",
        "psql -c a || exit 1; step",
        "psql -c a; [ $? = 0 ] && step",
        "[ -z \"$(psql -c a)\" ] && step",
        "if psql -c a; then exit 0; fi; step",
        "r() { until psql; do [ $N = 9 ] && return 1; sleep 1; done; }; r && step",
        "for i in 1 2; do if psql; then E=1; break; fi; sleep 1; done; [ \"$E\" = 1 ] && step",
        "python manage.py flush",
    ];
    check(&scripts, ("", false, true));
    check(&["if psql -c a; then echo a; fi; step", "pip install a && step"], ("step", false, true));
}

#[test]
fn a_function_and_a_sourced_file_export_variables() {
    let (launch, _) =
        read("f() { export A=1; }; f; set -a; B=2; : ${C:=3}", "gunicorn app:app").unwrap();
    assert_eq!(["A", "B", "C"].map(|it| launch.variables[it].as_str()), ["1", "2", "3"]);
}

#[test]
fn makemigrations_shares_its_task_with_the_next_step() {
    let script = "python manage.py makemigrations\npython manage.py migrate";
    let joined = "--steps python manage.py makemigrations ; python manage.py migrate &&";
    check(&[script], (joined, false, false));
}

#[test]
fn a_jobs_script_is_its_command() {
    let (launch, _) = read("while true; do python write.py; sleep 60; done", "true").unwrap();
    assert_eq!(launch.command[0], "./go.sh");
    assert_eq!(
        (&declared(&launch)["task_command"], &declared(&launch)["server"]),
        (&json!(launch.command), &json!([]))
    );
    let error = read("if psql; then exit 0; fi", "python write.py").unwrap_err();
    assert!(error.message.contains("cannot decide whether the script starts"), "{error}");
}

#[test]
fn a_script_of_package_json_is_followed_too() {
    let text = "FROM node\nWORKDIR /w\nCOPY . .\nEXPOSE 80\nCMD npm start";
    for (first, expected) in
        [("wait-on tcp:db:1", (1, false)), ("test -f x", (0, true)), ("psql", (0, false))]
    {
        let files =
            r#"seed.js>|b.js>|package.json>{"scripts":{"start":"@ && node seed.js && node b.js"}}"#;
        let service = Invocation { is_reached: true, ..Invocation::default() };
        let (_, launch, _) =
            try_follow(&files.replace('@', first), text, "", ("", ""), service).unwrap();
        assert_eq!((launch.migrations.len(), !declared(&launch).is_null()), expected, "{first}");
    }
}

#[test]
fn a_mounted_script_replaces_the_images() {
    let files = format!("{FILES}|init.sh>python seed.py");
    let text = "FROM python\nWORKDIR /w\nCOPY . .\nEXPOSE 80\nCMD ./init.sh; gunicorn app:app";
    for (target, count) in [("/data", 1), ("/w/init.sh", 0)] {
        let settings = vec![(target.to_owned(), Some("true".to_owned()), target.into())];
        let service =
            Invocation { mounts: vec![target.to_owned()], settings, ..Invocation::default() };
        let (_, launch, _) = try_follow(&files, text, "", ("", ""), service).unwrap();
        assert_eq!(launch.migrations.len(), count, "{target}");
    }
}

#[test]
fn an_image_without_a_service_reads_its_variables_in_the_task() {
    for (line, has_script) in [
        ("exec gunicorn -b :${PORT:-80} app:app", false),
        ("export URL=db://$HOST/a; gunicorn app:app", true),
        ("[ $MODE = test ] && python seed.py; gunicorn app:app", true),
    ] {
        let text = format!("FROM python\nWORKDIR /w\nCOPY . .\nCMD {line}");
        let (_, launch, report) =
            try_follow(FILES, &text, "", NO_SERVICE, Invocation::default()).unwrap();
        assert_eq!(!declared(&launch).is_null(), has_script, "{line}");
        assert_eq!(report.notes().concat().contains("the entry script runs"), has_script, "{line}");
    }
}

#[test]
fn a_guess_from_a_steps_name_is_reported_either_way() {
    for (step, expected) in [
        ("seed.py", "Warning: Dockerfile:4: `python seed.py` is taken for a migration"),
        (
            "write.py",
            "Dockerfile:4: the entry script runs at each task's start, for `python write.py`",
        ),
        ("manage.py migrate", ""),
    ] {
        let text =
            format!("FROM python\nWORKDIR /w\nCOPY . .\nCMD python {step} && gunicorn app:app");
        let (.., report) = try_follow(FILES, &text, "", ("", ""), Invocation::default()).unwrap();
        assert_eq!(report.messages().concat(), expected);
    }
}

#[test]
fn a_javascript_database_file_is_migrated_apart_only_on_a_volume() {
    let files = r#"seed.js>|b.js>|package.json>{"dependencies":{"@libsql/client":"1"}}"#;
    let text = "FROM node\nWORKDIR /w\nCOPY . .\nEXPOSE 80\nCMD node seed.js && node b.js";
    for (url, count) in [("file:/data/a.db", 1), ("file:./a.db", 0), ("", 0)] {
        let variables = [("URL".to_owned(), url.to_owned())].into();
        let mounts = vec!["/data".to_owned()];
        let service = Invocation { variables, mounts, is_reached: true, ..Invocation::default() };
        let (_, launch, _) = try_follow(files, text, "", ("", ""), service).unwrap();
        assert_eq!((launch.migrations.len(), declared(&launch).is_null()), (count, count == 1));
    }
}
