//! The command decides how files are read.

use skep_api::{MountKind, ServiceSpec};
use skep_compose::{Compat, ComposeError, Conversion, Options, SourceFile, advise, convert, load};

use super::{Files, service};

const FILES: Files<'static> = Files(&[
    ("a.env", b"A=\"x\"".as_slice()),
    ("b.env", b"B=1".as_slice()),
    ("one", b"1".as_slice()),
]);

/// The first service, and the warnings.
fn read(texts: &[String], compat: Compat) -> Result<(ServiceSpec, String), ComposeError> {
    let sources: Vec<_> = texts.iter().map(|text| SourceFile { name: "c.yml", text }).collect();
    let env = [("SET".to_owned(), "shell".to_owned())].into();
    let options = Options { env, compat, working_dir: "/".to_owned(), ..Options::default() };
    let mut loaded = load(&sources, &options, &FILES)?;
    advise(&mut loaded, &sources, &options, &FILES);
    let conversion = Conversion { compat, ..Conversion::default() };
    let spec = convert("s", &loaded.project, &conversion, &FILES)?.services.remove(0);
    Ok((spec, loaded.warnings.iter().map(ToString::to_string).collect()))
}

/// One file for each part of `keys` between ` | `.
fn files(keys: &str) -> Vec<String> {
    keys.split(" | ").map(service).collect()
}

/// Compares what `show` gives for `skep up`, `stack deploy` and `--compat=swarm`.
fn check(texts: &[String], show: Show, expected: [&str; 3]) {
    let found = [Compat::Spec, Compat::Both, Compat::Swarm].map(|compat| {
        read(texts, compat).map_or_else(|_| "refused".to_owned(), |(spec, _)| show(&spec))
    });
    assert_eq!(found, expected, "{texts:?}");
}

type Show = fn(&ServiceSpec) -> String;

const ENV: Show = |it| it.task.component.env.join(" ");
const ARGS: Show = |it| it.task.component.args.join(" ");
const RESTART: Show = |it| format!("{:?}", it.task.restart.condition);
const READ_ONLY: Show = |it| it.task.component.read_only.to_string();
const PER_NODE: Show = |it| it.task.placement.max_replicas.to_string();
const CHECK: Show = |it| it.task.component.healthcheck.as_ref().unwrap().test.join(" ");
const EGRESS: Show = |it| it.labels["skep.egress"].clone();
const PORTS: Show = |it| {
    let ports = it.endpoint.ports.iter().map(|port| format!("{}:{}", port.published, port.target));
    Vec::from_iter(ports).join(" ")
};
const VOLUME: Show = |it| match &it.task.component.mounts[0].kind {
    MountKind::Volume { source: Some(name), .. } => name.clone(),
    other => format!("{other:?}"),
};

#[test]
fn a_setting_that_swarm_drops_applies_in_both_commands() {
    let per_node = "deploy: {placement: {max_replicas_per_node: 2}} | \
                    deploy: {placement: {max_replicas_per_node: 0}}";
    for (keys, show, compose, swarm) in [
        ("restart: 'no'", RESTART, "None", "Any"),
        ("restart: always | restart: 'no'", RESTART, "None", "Any"),
        ("ports: ['81:80'] | ports: !reset []", PORTS, "", "81:80"),
        ("ports: ['81:80'] | ports: !override ['82:80']", PORTS, "82:80", "81:80 82:80"),
        ("ports: ['81:80'] | ports: !reset [] | ports: ['82:80']", PORTS, "82:80", "81:80 82:80"),
        ("environment: [A=1, B=2] | environment: {A: !reset ''}", ENV, "B=2", "A=1 B=2"),
        ("env_file: a.env | env_file: !override [b.env]", ENV, "B=1", "A=\"x\" B=1"),
        ("read_only: true | read_only: false", READ_ONLY, "false", "true"),
        (per_node, PER_NODE, "0", "2"),
        ("command: [a] | command: []", ARGS, "", "a"),
        ("command: [a] | command: !reset null", ARGS, "", "null"),
        ("environment: ['A=${UNSET:-${SET}}']", ENV, "A=shell", "A=${SET}"),
        ("healthcheck: {test: a} | healthcheck: {disable: true}", CHECK, "NONE", "refused"),
        ("scale: 1, env_file: a.env", ENV, "A=x", "refused"),
    ] {
        check(&files(keys), show, [compose, compose, swarm]);
    }
    let error = read(&files("healthcheck: {test: a, disable: true}"), Compat::Swarm).unwrap_err();
    assert_eq!(error.message, "service web: test and disable can't be set at the same time");
}

#[test]
fn stack_deploy_keeps_the_rest_of_swarms_reading() {
    let egress = "x-skep: {egress: ['a.test:1']} | x-skep: {egress: ['b.test:1']}";
    for (keys, show, compose, swarm) in [
        ("env_file: a.env", ENV, "A=x", "A=\"x\""),
        ("env_file: a.env, restart: 'no' | ports: !reset []", ENV, "A=x", "A=\"x\""),
        ("environment: [SET=]", ENV, "SET=", "SET=shell"),
        ("environment: [A=1] | environment: ['A=${UNSET}']", ENV, "A=", "A=1"),
        ("command: [$SET-b]", ARGS, "shell-b", "shell"),
        ("command: ['$${A:-$${B}} $SET-b']", ARGS, "${A:-${B}} shell-b", "${A:-${B}} shell"),
        ("ports: ['81:80'] | ports: ['81:90']", PORTS, "81:80 81:90", "81:90"),
        (egress, EGRESS, "b.test:1", "a.test:1,b.test:1"),
        ("depends_on: [web]", ARGS, "refused", ""),
        ("depends_on: [db]", ARGS, "refused", ""),
    ] {
        check(&files(keys), show, [compose, swarm, swarm]);
    }
    check(&relabelled_volume(), VOLUME, ["old", "s_data", "s_data"]);
}

fn relabelled_volume() -> Vec<String> {
    let base = service("volumes: ['data:/d']") + "volumes: {data: {name: old}}";
    vec![base, "volumes: {data: {labels: {a: b}}}".to_owned()]
}

#[test]
fn files_that_swarm_refuses_stay_composes_if_an_override_removes_the_cause() {
    for keys in [
        "env_file: missing.env | env_file: !override [a.env]",
        "env_file: a.env | ports: !reset null",
    ] {
        check(&files(keys), ENV, ["A=x", "A=x", "refused"]);
    }
}

#[test]
fn stack_deploy_names_the_credentials_and_data_that_compose_reads_differently() {
    let secret = vec![
        service("secrets: [key]") + "secrets: {key: {external: true, name: old}}",
        "secrets: {key: {external: true}}".to_owned(),
    ];
    for (texts, named) in [
        (files("env_file: a.env"), "A"),
        (files("command: [$SET-b]"), "`command`"),
        (relabelled_volume(), "the volume at /d"),
        (files("volumes: [{type: bind, source: /$SET-data, target: /d}]"), "the volume at /d"),
        (secret, "the secret key"),
    ] {
        let expected = format!("differently: {named} (service web).");
        let warns = |compat| read(&texts, compat).unwrap().1.contains(&expected);
        let all = [Compat::Both, Compat::Spec, Compat::Swarm];
        assert_eq!(all.map(warns), [true, false, false], "{texts:?}");
    }
    let same = files("env_file: b.env, restart: 'no', ports: ['81:80'] | ports: !reset []");
    for compat in [Compat::Spec, Compat::Both] {
        assert_eq!(read(&same, compat).unwrap().1, "");
    }
}

#[test]
fn a_writable_mount_of_the_projects_directory_is_an_input() {
    let text = "services: {web: {image: web, volumes: ['.:/data', './logs:/logs', '..:/all:ro']}}";
    let sources = [SourceFile { name: "compose.yaml", text }];
    let options = Options { working_dir: "/srv/ci/../shop".to_owned(), ..Options::default() };
    let mut loaded = load(&sources, &options, &FILES).unwrap();
    skep_compose::add_inputs(&mut loaded, &sources, &options, &FILES);
    let inputs = Vec::from_iter(loaded.inputs.iter().map(|(name, is_there)| (&**name, *is_there)));
    assert_eq!(inputs, [("directory *", false), ("directory /srv/shop", true)]);
}
