//! Converting files of the compose specification to specs and back.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

use std::collections::BTreeMap;
use std::io;

use skep_compose::{
    Compat, ComposeError, Conversion, Dialect, Loaded, Options, ReadFile, SourceFile, convert,
    load, print_spec, recover,
};

struct NoFiles;

impl ReadFile for NoFiles {
    fn read(&self, _: &str) -> io::Result<Vec<u8>> {
        Err(io::ErrorKind::NotFound.into())
    }
}

fn env(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
}

fn read(text: &str, compat: Compat) -> Result<Loaded, ComposeError> {
    let options = Options { working_dir: "/p".to_owned(), compat, ..Options::default() };
    load(&[SourceFile { name: "compose.yaml", text }], &options, &NoFiles)
}

fn text(source: &str) -> Result<Loaded, ComposeError> {
    read(source, Compat::Spec)
}

/// What `docker compose config` prints of a project.
const PRINTED_BY_COMPOSE: &str = r#"
name: todo
services:
  web:
    command: null
    configs:
      - source: site
        target: /site.json
    depends_on:
      db:
        condition: service_healthy
        required: true
    deploy:
      replicas: 2
      resources:
        limits:
          cpus: 0.5
          memory: "67108864"
        reservations:
          generic_resources:
            - discrete_resource_spec: {kind: gpu, value: 2}
      placement: {}
      update_config:
        parallelism: 2
        order: start-first
      restart_policy:
        condition: on-failure
        delay: 1s
      labels:
        a: b
    entrypoint: null
    environment:
      A: "1"
      B: x$$y
    healthcheck:
      test: [CMD, /bin/check]
      interval: 10s
      retries: 3
    image: web:1
    networks:
      default: null
      back:
        aliases: [www]
      theirs: null
    ports:
      - mode: ingress
        target: 80
        published: "8080"
        protocol: tcp
      - mode: host
        target: 53
        published: "53"
        protocol: udp
    secrets:
      - source: key
        target: /run/secrets/key
        mode: "0400"
    volumes:
      - type: volume
        source: data
        target: /data
        volume: {}
      - type: bind
        source: /p/x
        target: /x
        read_only: true
        bind:
          create_host_path: true
      - type: tmpfs
        target: /t
        tmpfs: {size: "1024"}
    x-skep:
      rebalance: true
  db:
    image: db:1
    deploy: {mode: global}
    networks:
      back: null
networks:
  default:
    name: todo_default
    ipam: {}
  back:
    name: todo_back
    internal: true
    labels: {c: d}
  theirs:
    name: theirs
    external: true
volumes:
  data:
    name: todo_data
secrets:
  key:
    name: todo_key
    environment: KEY
configs:
  site:
    name: todo_site
    content: |
      {"a": 1}
"#;

fn converted(loaded: &Loaded) -> skep_compose::StackSpec {
    let conversion = Conversion { env: env(&[("KEY", "hush")]), compat: Compat::Both };
    convert("todo", &loaded.project, &conversion, &NoFiles).unwrap()
}

#[test]
fn compose_config_output_is_deployed_unchanged() {
    let loaded = read(PRINTED_BY_COMPOSE, Compat::Both).unwrap();
    assert_eq!(loaded.dialect, Dialect::Spec);
    assert_eq!(loaded.warnings, []);
    let spec = converted(&loaded);
    assert_eq!(spec.networks.len(), 2);
    assert_eq!(spec.external_networks, ["theirs"]);
    let web = spec.services.iter().find(|service| service.name == "todo_web").unwrap();
    assert_eq!(web.labels["skep.depends_on"], "todo_db:healthy");
    assert_eq!(web.labels["skep.rebalance"], "true");
    assert_eq!(web.task.component.env, ["A=1", "B=x$y"]);
    assert_eq!(web.task.component.secrets[0].target.mode, 0o400);
    assert_eq!(web.task.limits.memory.0, 64 << 20);
    assert_eq!(web.endpoint.ports.len(), 2);
    assert_eq!(spec.secrets[0].data.expose(), b"hush");
}

#[test]
fn the_file_of_a_running_stack_describes_it() {
    let loaded = read(PRINTED_BY_COMPOSE, Compat::Both).unwrap();
    let spec = converted(&loaded);
    let recovered = print_spec(&recover("todo", &spec, &BTreeMap::new()));
    let again = converted(&read(&recovered, Compat::Both).expect(&recovered));
    assert_eq!(again.services, spec.services, "{recovered}");
    assert_eq!(again.networks, spec.networks, "{recovered}");
    assert_eq!(again.external_networks, spec.external_networks);
    assert_eq!(again.configs, spec.configs, "{recovered}");
    assert_eq!(again.secrets, [], "nobody may read them");
}

#[test]
fn an_unsupported_setting_is_refused_when_it_is_deployed() {
    for (key, value) in [
        ("volumes_from", "[b]"),
        ("provider", "{type: x}"),
        ("models", "[m]"),
        ("post_start", "[{command: x}]"),
        ("pre_stop", "[{command: x}]"),
        ("use_api_socket", "true"),
    ] {
        let source = format!("services: {{a: {{image: x, {key}: {value}}}, b: {{image: x}}}}");
        let loaded = text(&source).unwrap();
        let error = convert("s", &loaded.project, &Conversion::default(), &NoFiles).unwrap_err();
        assert_eq!(error.message, format!("service a: `{key}` is not supported"));
        assert!(error.hint.is_some(), "{key}");
    }
}

#[test]
fn the_form_of_flags_in_a_file_gets_a_hint() {
    let refused = |source: &str| {
        let loaded = read(source, Compat::Both).unwrap();
        let error = convert("s", &loaded.project, &Conversion::default(), &NoFiles).unwrap_err();
        error.hint.unwrap()
    };
    let hint = refused("services: {a: {image: x, volumes: ['source=a, target=/b']}}");
    assert!(hint.contains("write a:/b, or {type: volume, source: a, target: /b}"), "{hint}");
    let hint = refused("services: {a: {image: x, secrets: ['source=a, target=b']}}");
    assert!(hint.contains("write {source: ..., target: ...}"), "{hint}");
}

#[test]
fn secrets_and_configs_take_their_content_from_variables() {
    let source = "secrets: {a: {environment: A}}\nconfigs: {b: {environment: B}}";
    let loaded = text(source).unwrap();
    let convert = |env| {
        let conversion = Conversion { env, compat: Compat::Both };
        convert("s", &loaded.project, &conversion, &NoFiles)
    };
    let spec = convert(env(&[("A", "1"), ("B", "2")])).unwrap();
    assert_eq!(
        (spec.secrets[0].data.expose(), spec.configs[0].data.as_slice()),
        (&b"1"[..], &b"2"[..])
    );
    let error = convert(env(&[("A", "1")])).unwrap_err();
    let text = "environment variable \"B\" required by config \"b\" is not set";
    assert_eq!(error.message, text);
    let both = refusal("configs: {b: {environment: B, content: x}}");
    assert_eq!(both, "config b: content and environment are mutually exclusive");
    assert_eq!(refusal("secrets: {b: {labels: [x]}}"), "secret b: no content given");
}

fn refusal(source: &str) -> String {
    text(source).unwrap_err().message
}
