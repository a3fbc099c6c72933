//! The numbered behaviours of Docker's stack loader (semantics part 14).

use std::io;

use skep_api::{MountKind, ServiceSpec};

use crate::{Compat, ComposeError, Conversion, Loaded, Options, ReadFile, SourceFile};

struct Files;

impl ReadFile for Files {
    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        match path {
            "/app/base.env" => Ok(b"A=base\nB=base\nC=base\n".to_vec()),
            "/app/site.env" => Ok(b"B=site\nC=site\n".to_vec()),
            _ => Err(io::ErrorKind::NotFound.into()),
        }
    }
}

fn load(texts: &[&str]) -> Result<Loaded, ComposeError> {
    let env = [("SET", "bee"), ("EMPTY", ""), ("N", "3"), ("FLAG", "true")];
    let options = Options {
        env: env.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        working_dir: "/app".to_owned(),
        home: Some("/home/ann".to_owned()),
        compat: Compat::Swarm,
        ..Options::default()
    };
    let files: Vec<_> = texts.iter().map(|text| SourceFile { name: "c.yaml", text }).collect();
    crate::load(&files, &options, &Files)
}

/// A file with one service that has these keys.
fn web(keys: &str) -> String {
    format!("services: {{web: {{image: web, {keys}}}}}\n")
}

fn printed(texts: &[&str]) -> String {
    crate::print(&load(texts).expect("a valid file").project)
}

fn spec(text: &str) -> ServiceSpec {
    let project = load(&[text]).expect("a valid file").project;
    crate::convert("s", &project, &Conversion::default(), &Files)
        .expect("a stack")
        .services
        .remove(0)
}

#[track_caller]
fn same(keys: &str, other_keys: &str) {
    assert_eq!(printed(&[&web(keys)]), printed(&[&web(other_keys)]));
}

#[track_caller]
fn refused(text: &str, part: &str) {
    let message = skep_api::Error::from(load(&[text]).expect_err(text)).message;
    assert!(message.contains(part), "{message}");
}

#[test]
fn behaviour_164_order_and_short_forms_make_no_difference() {
    let file = |x: &str, y: &str| {
        format!("services: {{{x}: {{image: i}}, {y}: {{image: i}}}}\nnetworks: {{{x}: , {y}: }}")
    };
    assert_eq!(printed(&[&file("b", "a")]), printed(&[&file("a", "b")]));
    same("labels: [a=b], secrets: [k]", "labels: {a: b}, secrets: [{source: k}]");
    same("command: a 'b c', networks: [x]", "command: [a, b c], networks: {x: }");
}

#[test]
fn behaviour_165_the_version_is_an_optional_string_of_the_third_format() {
    assert!(printed(&["services: {}"]).starts_with("version: \"3.13\"\n"));
    refused("version: '2'", "unsupported Compose file version: 2");
    refused("version: 3", "version must be a string");
    refused("[services]", "top-level object must be a mapping");
}

#[test]
fn behaviour_166_and_177_unknown_keys_are_refused_and_extensions_are_kept() {
    refused("Services: {}", "Additional property Services is not allowed");
    refused(&web("colour: red"), "Additional property colour is not allowed");
    for (before, since, body) in
        [("3.3", "3.4", "x-note: 1".into()), ("3.6", "3.7", web("x-note: 1"))]
    {
        refused(&format!("version: '{before}'\n{body}"), "x-note is not allowed");
        assert!(printed(&[&format!("version: '{since}'\n{body}")]).contains("x-note: 1"));
    }
}

#[test]
fn behaviour_167_values_of_the_wrong_type_are_named() {
    for section in ["services", "networks", "volumes"] {
        refused(&format!("{section}: [a]"), &format!("{section} must be a mapping"));
    }
    refused("services: {web: {image: [a]}}", "services.web.image must be a string");
}

#[test]
fn behaviour_168_a_variable_without_a_value_takes_the_clients() {
    same("environment: [A=1, SET, UNSET]", "environment: {A: 1, SET: bee, UNSET: }");
    refused(&web("environment: {A: true}"), "must be a string, number or null");
}

#[test]
fn behaviour_169_later_env_files_win_and_environment_wins_over_all() {
    let service = spec(&web("env_file: [base.env, site.env], environment: [C=own]"));
    assert_eq!(service.task.component.env, ["A=base", "B=site", "C=own"]);
    refused(&web("env_file: gone.env"), "/app/gone.env: no such file");
}

#[test]
fn behaviour_170_values_are_interpolated_and_cast_but_keys_are_not() {
    assert_eq!(spec(&web("labels: {$SET: $SET$$N}")).task.component.labels["$SET"], "bee$N");
    same("read_only: $FLAG, deploy: {replicas: $N}", "read_only: true, deploy: {replicas: 3}");
    refused(&web("deploy: {replicas: $SET}"), "services.web.deploy.replicas: failed to cast");
}

#[test]
fn behaviour_171_a_colon_makes_empty_count_as_unset() {
    let hostname = |text: &str| format!("hostname: 'h{text}'");
    for (template, value) in
        [("${UNSET-d}", "d"), ("${EMPTY-d}", ""), ("${EMPTY:-d}", "d"), ("${EMPTY?e}", "")]
    {
        same(&hostname(template), &hostname(value));
    }
    for template in ["${UNSET?e}", "${EMPTY:?e}"] {
        refused(&web(&hostname(template)), "is missing a value: e");
    }
    for template in ["${", "${}", "${ SET}", "${SET!}", "${SET:+y}"] {
        refused(
            &web(&hostname(template)),
            "invalid interpolation format for services.web.hostname",
        );
    }
}

#[test]
fn behaviour_172_external_objects_take_one_name_and_no_settings() {
    refused("volumes: {v: {external: true, labels: [a=b]}}", "conflicting parameters");
    for section in ["volumes", "networks", "secrets", "configs"] {
        refused(&format!("{section}: {{a: {{external: {{name: b}}, name: c}}}}"), "name conflict");
    }
}

#[test]
fn behaviour_173_short_volumes_are_anonymous_named_or_bound() {
    for (short, long) in [
        ("/t", "type: volume"),
        ("data:/t:ro", "type: volume, source: data, read_only: true"),
        ("data:/t:nocopy", "type: volume, source: data, volume: {nocopy: true}"),
        ("/h:/t:rshared", "type: bind, source: /h, bind: {propagation: rshared}"),
        (r"D:\h:/t", r"type: bind, source: 'D:\h'"),
    ] {
        same(&format!("volumes: ['{short}']"), &format!("volumes: [{{target: /t, {long}}}]"));
    }
    for (path, source) in [("./h", "/app/h"), ("~/h", "/home/ann/h")] {
        let mounts = spec(&web(&format!("volumes: ['{path}:/t']"))).task.component.mounts;
        assert_eq!(mounts[0].kind, MountKind::Bind { source: source.to_owned() });
    }
}

/// Docker drops a host address with a warning. Skep binds it.
#[test]
fn behaviour_174_port_ranges_expand() {
    same(
        "ports: ['90-91:70-71/udp']",
        "ports: ['90:70/udp', {published: 91, target: 71, protocol: udp, mode: ingress}]",
    );
    refused(&web("ports: ['90-95:70-71']"), "services.web.ports.0");
}

#[test]
fn behaviour_175_each_key_merges_by_its_own_rule() {
    for (key, base, over, merged) in [
        ("hostname", "a", "b", "b"),
        ("environment", "[A=1, B=1]", "{B: 2}", "[A=1, B=2]"),
        ("ports", "['80:1', '81:1']", "['81:2']", "['80:1', '81:2']"),
        ("secrets", "[a, b]", "[{source: b, target: t}]", "[a, {source: b, target: t}]"),
        ("volumes", "['aa:/a', 'bb:/b']", "['cc:/b']", "['aa:/a', 'cc:/b']"),
        ("logging", "{options: {a: x}}", "{options: {b: x}}", "{options: {a: x, b: x}}"),
        ("logging", "{driver: a, options: {a: x}}", "{driver: b}", "{driver: b}"),
        ("ulimits", "{nofile: 1}", "{nofile: 2}", "{nofile: 2}"),
        ("dns_search", "[a]", "[b]", "[a, b]"),
    ] {
        let file = |value: &str| web(&format!("{key}: {value}"));
        assert_eq!(printed(&[&file(base), &file(over)]), printed(&[&file(merged)]));
    }
    assert_eq!(printed(&["volumes: {a: }", "volumes: {b: }"]), printed(&["volumes: {a: , b: }"]));
    let error = load(&["version: '3.5'", "version: '3.8'"]).expect_err("two versions");
    assert!(error.message.contains("version mismatched"), "{error}");
}

#[test]
fn behaviour_176_keys_of_single_hosts_are_refused_or_reported() {
    for key in ["cpu_shares", "mem_limit"] {
        refused(&web("cpu_shares: 1, mem_limit: 1g"), key);
    }
    let warnings = load(&[&web("links: [a], container_name: c")]).expect("valid").warnings;
    let text: String = warnings.iter().map(ToString::to_string).collect();
    assert!(text.contains("Ignoring unsupported options: links"), "{text}");
    assert!(text.contains("Ignoring deprecated options:\n\ncontainer_name: "), "{text}");
}
