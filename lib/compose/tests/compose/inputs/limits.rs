//! Each limit refuses input that exceeds it, and names its value.

use super::{deploy, service};

const PROJECT: &str = "a project may expand to at most 50331648 bytes";

/// `count` copies of `pattern`, with `#` replaced by the number of the copy.
fn numbered(pattern: &str, count: usize) -> String {
    (0..count).map(|number| pattern.replace('#', &number.to_string())).collect()
}

fn assert_refused(text: &str, dotenv: &str, limit: &str) {
    let error = deploy(&[text], &[(".env", dotenv.as_bytes())]).map(drop).expect_err(limit);
    assert!(error.message.contains(limit), "{limit}: {error}");
}

#[test]
fn the_structure_of_a_file_is_limited() {
    let long = "a".repeat(100_000);
    for (text, limit) in [
        (format!("x-a: &a {long}\nx-b: [{}]", "*a,".repeat(200)), "at most 16777216 bytes"),
        (format!("x-a: [[{}]]", "1,".repeat(500_000)), "at most 500000 punctuation"),
        (format!("? x-{long}\n: 1"), "at most 2048 bytes"),
        (numbered("x-#: !reset 1\n", 2001), "at most 2000 `!reset`"),
        (format!("services:\n{}", numbered("  s#: {}\n", 10_001)), "at most 10000 services"),
        (service(&format!("ports: [{}]", numbered("#-65535,", 5000))), "at most 65536 ports"),
        (format!("include: [{{path: a, project_directory: {long}}}]"), "at most 1024 bytes"),
        (format!("x-b: $1\nx-a: '{}'", "${A:-{}".repeat(5000)), "at most 8 may have"),
    ] {
        assert_refused(&text, "", limit);
    }
}

#[test]
fn expansion_is_limited() {
    let dotenv = format!("A={}", "a ".repeat(50_000));
    let services = |keys: &str| {
        format!("services:\n{}", numbered(&format!("  s#: {{image: a, {keys}}}\n"), 600))
    };
    for (text, limit) in [
        (format!("x-a: {}", "$A".repeat(1000)), "exceed 4194304 bytes"),
        (numbered("x-#: $A\n", 1000), "at most 16777216 bytes"),
        (services("environment: [A]"), PROJECT),
        (services("env_file: [{path: .env, format: raw}]"), PROJECT),
        (services("extends: base") + "  base: {command: $A}", PROJECT),
        (services("volumes: ['data:/d']") + "volumes: {data: {labels: {a: $A}}}", PROJECT),
        (format!("configs:\n{}", numbered("  c#: {file: .env}\n", 600)), PROJECT),
    ] {
        assert_refused(&text, &dotenv, limit);
    }
    assert_refused("services: {}", &"A=\n".repeat(50_001), "at most 50000 variables");
}

#[test]
fn a_large_real_project_is_within_the_limits() {
    let keys = format!("image: app, environment: {{{}}}", numbered("VARIABLE_#: value #, ", 20));
    let text = format!("services:\n{}", numbered(&format!("  s#: {{{keys}}}\n"), 1500));
    let printed = skep_compose::print(&super::load(&[&text], &[]).unwrap().project);
    let names: String = printed.lines().filter(|line| line.starts_with("  s")).collect();
    assert_eq!(names, numbered("  s#:", 1500));
}
