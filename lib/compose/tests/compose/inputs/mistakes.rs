//! A newcomer's mistakes get the line, and advice that is valid.

use skep_api::{Error, RestartCondition, Subject};
use skep_compose::{Conversion, Options, SourceFile, advise, convert_files, locate_refusal};

use super::{Files, deploy, load};

/// A file whose fourth line is the first of `rest`.
fn file(rest: &str) -> String {
    format!("services:\n  web:\n    image: app\n{rest}\n")
}

fn advice(rest: &str, files: &[(&str, &[u8])]) -> String {
    let text = file(rest);
    let mut loaded = load(&[&text], files).unwrap();
    let sources = [SourceFile { name: "c.yml", text: &text }];
    advise(&mut loaded, &sources, &Options::default(), &Files(files));
    loaded.warnings.iter().map(ToString::to_string).collect()
}

#[test]
fn an_error_has_its_line_and_a_hint() {
    for (rest, line, hint) in [
        ("    x-skep:\n      route: [a.test]", 5, "did you mean `routes`?"),
        ("    x-skep:\n      skep.routes: [a.test]", 5, "did you mean `routes`?"),
        ("    x-skep:\n      rebalance: often", 5, "for example: `rebalance: true`"),
        ("    x-skep:\n      egress: [api.test]", 5, "HOST:PORT"),
        ("    routes: [a.test]", 4, "put it under `x-skep`"),
        ("    hostname: a\n    secrets: [key]", 5, "declare it"),
        ("    volumes: ['data:/data']", 4, "declare it"),
        ("    deploy:\n      mode: job", 5, "`replicated-job`"),
        ("    healthcheck:\n      interval: 10", 5, "as in 10s"),
        ("    environment:\n      - A: b", 5, "`- NAME=value`"),
        ("    env_file: missing.env", 4, ""),
        ("    depends_on:\n      wbe: {condition: service_healthy}", 5, "did you mean `web`?"),
        ("secrets:\n  key:\n    file: missing.txt", 6, "`external: true`"),
        ("  db:\n    image: ./db.wasm", 5, "`build: ./db.wasm`"),
        ("\tports: []", 4, "indent with spaces"),
    ] {
        let text = file(rest);
        let sources = [SourceFile { name: "c.yml", text: &text }];
        let converted = load(&[&text], &[]).and_then(|loaded| {
            convert_files("s", &loaded.project, &Conversion::default(), &Files(&[]), &sources)
        });
        let error = converted.unwrap_err();
        assert_eq!(error.line, Some(line), "{rest}: {error}");
        assert!(error.hint.as_deref().unwrap_or_default().contains(hint), "{rest}: {error:?}");
    }
}

#[test]
fn a_refusal_by_the_managers_gets_the_line_of_its_key() {
    let text = file("    ports: ['2377:80']\n    x-skep:\n      schedule: '@daily'");
    let project = load(&[&text], &[]).unwrap().project;
    let hint = |error: Error| {
        let sources = [SourceFile { name: "c.yml", text: &text }];
        locate_refusal(error, "s", &project, &sources).hint.unwrap_or_default()
    };
    let no = || Error::invalid("no");
    let service = |name: &str| Subject::Object { kind: "service".into(), name: name.into() };
    let option = Error::invalid_option("skep.schedule", "no");
    assert_eq!(hint(no().about(Subject::Port(2377))), "see c.yml, line 4, column 5");
    assert_eq!(
        hint(no().in_setting("ports").about(service("s_web"))),
        "see c.yml, line 4, column 5"
    );
    assert_eq!(hint(option.about(service("s_web"))), "see c.yml, line 6, column 7");
    assert_eq!(hint(no().about(service("s_web"))), "see c.yml, line 2, column 3");
    assert_eq!(hint(no().about(service("other"))), "");
}

#[test]
fn the_user_is_warned_where_compose_and_swarm_differ() {
    let files = [("a.env", &b"PASSWORD=\"hunter2\"\nSAME=1"[..])];
    let warning = advice("    env_file: a.env", &files);
    assert!(warning.contains(": PASSWORD (service web).") && !warning.contains("hunter2"));
    assert_eq!(advice("    restart: 'no'", &[]), "");
    assert_eq!(advice("    restart: always\n    environment: {A: b}", &[]), "");
}

#[test]
fn slips_without_another_symptom_get_a_warning() {
    let warning = advice("    command: [$A, '${B}', $$C, '${D:-$E}', 'pa$word']", &[]);
    assert!(warning.contains("become empty: A, B, word."), "{warning}");
    assert!(advice("    depends_on: [db]", &[]).contains("`db`, which is not a service"));
    assert!(advice("    x-skp: {}", &[]).contains("did you mean `x-skep`?"));
    assert!(advice("    x-skep: {before_update: true}", &[]).contains("has no effect until"));
}

#[test]
fn a_migration_runs_once_unless_it_has_a_restart_policy() {
    for (keys, expected) in [
        ("", RestartCondition::None),
        ("restart: on-failure", RestartCondition::OnFailure),
        ("deploy: {mode: replicated-job}", RestartCondition::Any),
    ] {
        let text = file(&format!(
            "    depends_on: {{migrate: {{condition: service_completed_successfully}}}}\n  \
             migrate: {{image: app, {keys}}}"
        ));
        let services = deploy(&[&text], &[]).unwrap().services;
        let conditions: Vec<_> = services.iter().map(|spec| spec.task.restart.condition).collect();
        assert_eq!(conditions, [expected, RestartCondition::Any], "{keys}");
    }
}
