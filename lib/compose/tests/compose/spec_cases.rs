//! Whole files by the compose specification.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

use std::collections::BTreeMap;
use std::io;

use serde_json::{Value, json};
use skep_compose::{
    Compat, ComposeError, Dialect, Loaded, Options, ReadFile, SourceFile, discover, load,
    print_spec,
};

/// Files that are not on a disk.
struct Texts(BTreeMap<String, String>);

impl ReadFile for Texts {
    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        let text = self.0.get(path).ok_or(io::ErrorKind::NotFound)?;
        Ok(text.clone().into_bytes())
    }
}

fn env(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
}

/// Loads one text, with other files beside it in `/p`.
fn text_with(
    text: &str,
    beside: &[(&str, &str)],
    options: Options,
) -> Result<Loaded, ComposeError> {
    let files = Texts(beside.iter().map(|(k, v)| (format!("/p/{k}"), (*v).to_owned())).collect());
    let options = Options { working_dir: "/p".to_owned(), ..options };
    load(&[SourceFile { name: "compose.yaml", text }], &options, &files)
}

fn text(source: &str) -> Result<Loaded, ComposeError> {
    text_with(source, &[], Options { compat: Compat::Spec, ..Options::default() })
}

fn service(loaded: &Loaded, name: &str) -> Value {
    serde_json::to_value(&loaded.project.services[name]).unwrap()
}

#[test]
fn other_files_stand_in_for_dot_env() {
    let options = Options {
        compat: Compat::Spec,
        env_files: vec!["a.env".to_owned(), "b.env".to_owned()],
        env: env(&[("C", "outside")]),
        ..Options::default()
    };
    let beside = [(".env", "A=no\nB=no"), ("a.env", "A=1\nB=1\nC=1"), ("b.env", "B=${A}2")];
    let loaded = text_with("services: {a: {image: $A-$B-$C}}", &beside, options).unwrap();
    assert_eq!(loaded.project.services["a"].image, "1-12-outside");
}

#[test]
fn services_extend_others() {
    let loaded = text_with(
        "services: {a: {extends: {file: b.yaml, service: b}, ports: ['8000:8000'], \
         ulimits: {nproc: 5}, labels: {x: 1}, depends_on: [c]}, c: {image: c}, d: {image: d}}",
        &[(
            "b.yaml",
            "services: {b: {image: b, ports: ['80:80'], labels: [y=2, x=0], \
            ulimits: {nproc: 1, core: 2}, depends_on: [d]}}",
        )],
        Options { compat: Compat::Spec, ..Options::default() },
    );
    let loaded = loaded.unwrap();
    let a = service(&loaded, "a");
    assert_eq!(a["labels"], json!({"x": "1", "y": "2"}));
    assert_eq!(a["ulimits"], json!({"core": 2, "nproc": 5}));
    assert_eq!(a["depends_on"], json!(["d", "c"]));
    assert_eq!(a["ports"].as_array().unwrap().len(), 2);
}

#[test]
fn invalid_extends_is_refused() {
    let message = |source: &str| text(source).unwrap_err().message;
    assert_eq!(
        message("services: {a: {extends: b}, b: {extends: {service: a}}}"),
        "Circular reference:\n  a in compose.yaml\n  extends b in compose.yaml\n  extends a in \
         compose.yaml"
    );
    assert_eq!(
        message("services: {a: {extends: b}}"),
        "cannot extend service \"a\" in compose.yaml: service \"b\" not found"
    );
    let error = text("services:\n  a:\n    extends: {service: b, file: no.yaml}\n").unwrap_err();
    assert_eq!(error.message, "open /p/no.yaml: no such file or directory");
    assert_eq!(error.place().unwrap(), "compose.yaml, line 3, column 5");
    // The dependencies of another file's service are not imported.
    let error = text_with(
        "services: {a: {extends: {file: b.yaml, service: with_depends_on}}}",
        &[("b.yaml", "services: {with_depends_on: {depends_on: [db]}, db: {image: db}}")],
        Options { compat: Compat::Spec, ..Options::default() },
    );
    assert_eq!(
        error.unwrap_err().message,
        "service \"a\" depends on undefined service \"db\": invalid compose project"
    );
    let mut long = "services:\n  s0: {image: x}\n".to_owned();
    for number in 1..60 {
        long.push_str(&format!("  s{number}: {{extends: s{}}}\n", number - 1));
    }
    assert_eq!(message(&long), "an `extends` chain may have at most 32 services");
}

#[test]
fn included_projects_have_their_own_variables() {
    let beside = [
        ("a/b.yaml", "services: {b: {image: '$X-$Y'}}\nvolumes: {v: {}}"),
        ("a/.env", "X=inner\nY=inner"),
        (".env", "Y=outer"),
    ];
    let options = || Options { compat: Compat::Spec, ..Options::default() };
    let load = |text: &str| text_with(text, &beside, options());
    let loaded = load("include: [a/b.yaml, {path: a/b.yaml}]\nservices: {a: {image: '$X-$Y'}}");
    let loaded = loaded.unwrap();
    assert_eq!(loaded.project.services["a"].image, "-outer");
    assert_eq!(loaded.project.services["b"].image, "inner-outer");
    let error = load("include: [a/b.yaml]\nservices: {b: {image: x}}").unwrap_err();
    assert_eq!(error.message, "services.b conflicts with imported resource");
    assert_eq!(error.place().unwrap(), "compose.yaml, line 1, column 11");
}

#[test]
fn cycles_of_services_are_refused() {
    let error = text("services: {a: {depends_on: [b]}, b: {depends_on: [a]}}").unwrap_err();
    assert_eq!(error.message, "dependency cycle detected: a -> b -> a");
    let diamond = "services: {a: {image: x, depends_on: [b, c]}, b: {image: x, depends_on: [d]}, \
                   c: {image: x, depends_on: [d]}, d: {image: x}}";
    assert!(text(diamond).is_ok());
}

#[test]
fn profiles_choose_services() {
    let source = "services: {a: {image: x}, b: {image: x, profiles: [dev, test]}, \
                  c: {image: x, depends_on: {b: {condition: service_started, required: false}}}}";
    let names = |options: Options| {
        let options = Options { compat: Compat::Spec, ..options };
        let loaded = text_with(source, &[], options).unwrap();
        let needs = loaded.project.services["c"].depends_on.0.len();
        (loaded.project.services.keys().cloned().collect::<Vec<_>>().concat(), needs)
    };
    let profiles = |names: &[&str]| Options {
        profiles: names.iter().map(|name| (*name).to_owned()).collect(),
        ..Options::default()
    };
    assert_eq!(names(Options::default()), ("ac".to_owned(), 0));
    assert_eq!(names(profiles(&["test"])), ("abc".to_owned(), 1));
    assert_eq!(names(profiles(&["*"])), ("abc".to_owned(), 1));
    let from_env = Options { env: env(&[("COMPOSE_PROFILES", "x,dev")]), ..Options::default() };
    assert_eq!(names(from_env), ("abc".to_owned(), 1));
    let error = text("services: {a: {image: x, depends_on: [b]}, b: {image: x, profiles: [p]}}");
    assert_eq!(
        error.unwrap_err().message,
        "service \"b\" is required by \"a\" but is disabled. Can be enabled by profiles [\"p\"]"
    );
}

#[test]
fn files_say_how_they_are_put_over_others() {
    let files = [
        "services: {a: {image: x, command: c, ports: ['80:80'], environment: {A: 1, B: 2}, \
         dns: [1.1.1.1]}}",
        "services: {a: {command: !reset null, ports: !override ['81:81'], \
         environment: {A: !reset null}, dns: !reset []}}",
    ];
    let sources = files.map(|text| SourceFile { name: "f", text });
    let options = Options { compat: Compat::Spec, ..Options::default() };
    let loaded = load(&sources, &options, &Texts(BTreeMap::new())).unwrap();
    let a = service(&loaded, "a");
    assert_eq!(a["environment"], json!({"B": "2"}));
    assert_eq!(a["ports"][0]["published"], 81);
    assert_eq!((a.get("command"), a.get("dns"), a["ports"].get(1)), (None, None, None));
}

#[test]
fn texts_are_numbers_and_older_keys_are_deploy() {
    let loaded = text(
        "services: {a: {image: x, cpus: 1.5, mem_limit: 64m, mem_reservation: 1m, pids_limit: 5, \
         scale: '3', restart: 'no', tty: 'true', tmpfs: '/run:size=1k,ro', stop_grace_period: 1m, \
         ports: [{target: '80', published: '8080', host_ip: 1.1.1.1, app_protocol: http}], \
         extra_hosts: {h: [1.1.1.1, 2.2.2.2]}, healthcheck: {test: x, retries: '3'}, \
         secrets: [{source: s, mode: '0440'}], networks: {n: {priority: 5}}, gpus: all, \
         env_file: [{path: no.env, required: false}], develop: {watch: []}, \
         volumes: [{type: tmpfs, target: /t, tmpfs: {size: 2k, mode: 5}}]}}\n\
         networks: {n: {ipam: {config: [{subnet: 10.0.0.0/8, gateway: 10.0.0.1}]}}}\n\
         secrets: {s: {environment: S}}\nconfigs: {c: {content: 'x $$y'}}",
    )
    .unwrap();
    let a = service(&loaded, "a");
    let resources = json!({"limits": {"cpus": "1.5", "memory": "67108864", "pids": 5},
        "reservations": {"memory": "1048576"}});
    assert_eq!(
        a["deploy"],
        json!({"replicas": 3, "resources": resources,
        "restart_policy": {"condition": "none"}})
    );
    assert_eq!(a["ports"], json!([{"target": 80, "published": 8080, "host_ip": "1.1.1.1"}]));
    assert_eq!(a["extra_hosts"], json!(["h:1.1.1.1", "h:2.2.2.2"]));
    assert_eq!(a["secrets"], json!([{"source": "s", "mode": 0o440}]));
    assert_eq!(
        a["volumes"],
        json!([{"type": "tmpfs", "target": "/t", "tmpfs": {"size": 2048}},
        {"type": "tmpfs", "target": "/run", "read_only": true, "tmpfs": {"size": 1024}}])
    );
    assert_eq!(loaded.project.configs["c"].content.as_deref(), Some("x $y"));
    let warnings: Vec<String> = loaded.warnings.iter().map(ToString::to_string).collect();
    assert_eq!(
        warnings,
        ["Ignoring unsupported options: develop, gpus, networks.priority, \
          ports.app_protocol, tty, volumes.tmpfs.mode\n\n"]
    );
}

#[test]
fn files_that_docker_accepts_keep_their_meaning() {
    let both = |source: &str| text_with(source, &[], Options::default());
    let loaded = both("services: {a: {image: x, restart: 'no', tmpfs: /a}}").unwrap();
    assert_eq!(loaded.dialect, Dialect::Swarm);
    assert!(loaded.project.services["a"].volumes.is_empty());
    let loaded = both("name: n\nservices: {a: {image: x, restart: 'no', tmpfs: /a}}").unwrap();
    assert_eq!((loaded.dialect, loaded.project.name.as_str()), (Dialect::Spec, "n"));
    assert_eq!(loaded.project.services["a"].volumes.len(), 1);
    // Both refuse it for the same reason, and Docker's text is shown.
    let error = both("services: {a: {image: '${I:?no}'}}").unwrap_err();
    assert!(error.message.contains("invalid interpolation format for services.a.image"), "{error}");
    // Docker rejects the newer key, which is not the real error.
    let error = both("name: n\nservices: {a: {imgae: x}}").unwrap_err();
    assert_eq!(error.message, "services.a Additional property imgae is not allowed");
    assert_eq!(error.hint.as_deref(), Some("did you mean `image`?"));
    assert_eq!(error.place().unwrap(), "compose.yaml, line 2, column 16");
}

#[test]
fn dot_env_fills_in_what_the_environment_does_not_say() {
    let load = |compat| {
        let env = env(&[("A", "env")]);
        let options = Options { compat, env, ..Options::default() };
        let beside = [(".env", "A=file\nB=file")];
        text_with("services: {a: {image: '${A}-${B}'}}", &beside, options).unwrap()
    };
    let image = |compat| load(compat).project.services["a"].image.clone();
    assert_eq!(image(Compat::Swarm), "env-");
    assert_eq!(image(Compat::Both), "env-file");
    assert_eq!(image(Compat::Spec), "env-file");
    assert_eq!(load(Compat::Both).dialect, Dialect::Swarm);
}

#[test]
fn printed_projects_round_trip() {
    let source = "name: n\nx-a: {b: $$c}\nservices: {a: {image: x, environment: {A: '$$x', B: }, \
        depends_on: {b: {condition: service_healthy, restart: true}}, \
        env_file: [{path: no.env, required: false, format: raw}]}, b: {image: x}}\n\
        configs: {c: {content: ''}, d: {environment: D}}";
    let loaded = text(source).unwrap();
    let again = text(&print_spec(&loaded.project)).unwrap();
    assert_eq!(again.project, loaded.project);
}

#[test]
fn files_and_names_are_discovered() {
    let plain = Texts(env(&[("/p/compose.yaml", "")]));
    let named = Texts(env(&[("/p/.env", "COMPOSE_FILE=shop.yml\nCOMPOSE_PROJECT_NAME=shop")]));
    let none = env(&[]);
    assert_eq!(discover::files("/p", &none, &plain).unwrap(), ["compose.yaml"]);
    assert_eq!(discover::files("/p", &none, &named).unwrap(), ["shop.yml"]);
    let name =
        |flag, files: &Texts| discover::name(flag, &none, "/p", "file", files).unwrap().unwrap();
    assert_eq!(
        [name(Some("flag"), &named), name(None, &named), name(None, &plain)],
        ["flag", "shop", "file"]
    );
}
