//! Sets every key of both schemas, and requires the effect, warning or refusal that
//! `docs/reference/compose-reference.md` states for it.

use std::io;

use serde_json::{Value, json};

use super::reference::stated_results;
use super::{Other, ROOT, Rule, SPEC_ROOT, Schema, Type};
use crate::{
    Compat, ComposeError, Conversion, Options, ReadFile, SourceFile, StackSpec, convert, load,
    parse,
};

/// The keys that may change nothing without a warning, and why.
const SILENT: &[(&str, &str)] = &[
    ("version", "it only selects which keys are valid"),
    ("cap_drop", "a component has no capabilities to drop"),
    ("init", "a component has no child processes to reap"),
    ("volumes.consistency", "mounts are always consistent"),
    ("volumes.bind.create_host_path", "`docker compose config` adds it to every bind mount"),
];

/// The keys that the client uses when it builds. It then leaves out their warning.
const BUILT: &[&str] = &[
    "build",
    "build.args",
    "build.context",
    "build.dockerfile",
    "build.dockerfile_inline",
    "build.target",
];

/// A service that uses one object of each kind. `*` in a schema is `web` or `obj`.
const BASE: &str = "
services:
  web:
    image: app
    networks: {obj: {}}
    volumes: [{type: volume, source: obj, target: /data}]
    secrets: [{source: obj}]
    configs: [{source: obj}]
  obj: {image: app, hostname: base}
  other: {image: app, hostname: base}
networks: {obj: {}, other: {}}
volumes: {obj: {}, other: {}}
secrets: {obj: {file: a}, other: {file: b}}
configs: {obj: {file: a}, other: {file: b}}";

/// Valid values where the type's sample is not one, by the end of the key. The first match counts.
const VALUES: &str = "{
  version: '3.13', include: sub.yml, include.path: sub.yml, extends.file: sub.yml,
  deploy.mode: global, ports.mode: host, endpoint_mode: dnsrr, protocol: udp, host_ip: 127.0.0.1,
  failure_action: continue, restart_policy.condition: none, depends_on.*.restart: true, restart: on-failure,
  cpus: '2', memory: 64m, required_bytes: 64m, limit_bytes: 64m, required: false, enable_ipv4: false,
  format: raw, template_driver: golang, extra_hosts: 'db=192.0.2.7', volumes.type: bind,
  services.*.devices: /dev/ttyS1, devices.source: /dev/ttyS1, devices.target: /dev/a, devices.permissions: r,
  secrets.*.environment: VARIABLE, configs.*.environment: VARIABLE}";

/// What a mapping must hold besides the key under test: key prefix, depth of the mapping, content.
const CONTEXTS: &[(&str, usize, &str)] = &[
    ("include.", 2, "{path: sub.yml}"),
    ("extends.file", 3, "{service: extra}"),
    ("devices.", 4, "{source: /dev/ttyS1}"),
    ("env_file.required", 4, "{path: missing}"),
    ("env_file.", 4, "{path: a}"),
    ("volumes.bind.", 4, "{type: bind, source: /a, target: /b}"),
    ("volumes.tmpfs.", 4, "{type: tmpfs, target: /b}"),
    ("volumes.image.", 4, "{type: image, target: /b}"),
    ("secrets.*.environment", 2, "{}"),
    ("secrets.*.external", 2, "{}"),
    ("secrets.*.driver_opts", 2, "{file: a}"),
    ("secrets.*.driver", 2, "{}"),
    ("configs.*.environment", 2, "{}"),
    ("configs.*.external", 2, "{}"),
    ("configs.*.content", 2, "{}"),
];

struct Files;

impl ReadFile for Files {
    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        match path {
            "/missing" | "/.env" => Err(io::ErrorKind::NotFound.into()),
            "/sub.yml" => Ok(b"services: {extra: {image: app, hostname: a$FROM}}".to_vec()),
            _ => Ok(format!("FROM='{path}'").into_bytes()),
        }
    }
}

/// A place in the schema, and a document that has everything leading to it.
#[derive(Clone)]
struct SchemaPosition {
    /// The key as the page writes it, once `services.*.` is removed.
    key: String,
    pointer: String,
    document: Value,
}

impl SchemaPosition {
    fn value(&mut self) -> &mut Value {
        self.document.pointer_mut(&self.pointer).unwrap()
    }

    fn child(&self, key: &str, name: &str) -> Self {
        let mut child = self.clone();
        child.value().as_object_mut().unwrap().entry(name).or_insert(Value::Null);
        child.key = format!("{}.{key}", self.key);
        child.pointer = format!("{}/{name}", self.pointer);
        child
    }
}

fn yaml(text: &str) -> Value {
    parse::parse(text).unwrap().value()
}

fn sample(schema: &Schema) -> Value {
    match schema {
        Schema::Scalar(_, Rule::Duration) => json!("7s"),
        Schema::Scalar(_, Rule::Among(words)) => json!(words[words.len() - 1]),
        Schema::Scalar([Type::String], Rule::Ports) => json!("7:7"),
        Schema::Scalar([Type::String] | [Type::String, Type::Null], _) => json!("other"),
        Schema::Scalar([Type::Boolean, ..], _) => json!(true),
        Schema::OneOf(alternatives) => sample(&alternatives[0]),
        _ => json!(7),
    }
}

/// Collects every scalar position below `place`, in every form, with a sample value.
fn leaves(schema: &Schema, mut place: SchemaPosition, out: &mut Vec<(SchemaPosition, Value)>) {
    match schema {
        Schema::Scalar([Type::Null], _) => {}
        Schema::Scalar(..) => out.push((place, sample(schema))),
        Schema::OneOf(forms) => forms.iter().for_each(|form| leaves(form, place.clone(), out)),
        Schema::List { item, .. } => {
            if !place.value().is_array() {
                *place.value() = json!([null]);
            }
            place.pointer.push_str("/0");
            leaves(item, place, out);
        }
        Schema::Object(object) => {
            if !place.value().is_object() {
                let required = object.fields.iter().filter(|f| object.required.contains(&f.name));
                *place.value() = required.map(|f| (f.name, sample(&f.schema))).collect();
            }
            for field in object.fields {
                leaves(&field.schema, place.child(field.name, field.name), out);
            }
            if let Other::Named(entry)
            | Other::NamedLoosely(entry)
            | Other::Lowercase(entry)
            | Other::Each(entry) = object.other
            {
                let name = if place.key == ".services" { "web" } else { "obj" };
                leaves(entry, place.child("*", name), out);
            }
        }
    }
}

/// The project's name and specs, and the warnings.
fn deploy(document: &Value, compat: Compat) -> Result<((String, StackSpec), String), ComposeError> {
    let options = Options { compat, ..Options::default() };
    let loaded = load(&[SourceFile { name: "f", text: &document.to_string() }], &options, &Files)?;
    let env = [("VARIABLE".to_owned(), "content".to_owned())].into();
    let stack = convert("s", &loaded.project, &Conversion { env, compat: Compat::Both }, &Files)?;
    let warnings = loaded.warnings.iter().map(ToString::to_string);
    Ok((
        (loaded.project.name, stack),
        warnings.filter(|text| text.starts_with("Ignoring")).collect(),
    ))
}

/// Deploys with and without the key, and describes the difference in the page's words.
fn outcome(key: &str, mut place: SchemaPosition, value: Value, compat: Compat) -> String {
    if let Some((_, depth, context)) = CONTEXTS.iter().find(|row| key.starts_with(row.0)) {
        let steps: Vec<&str> = place.pointer.split('/').collect();
        let mapping = place.document.pointer_mut(&steps[..=*depth].join("/")).unwrap();
        let own = mapping[steps[depth + 1]].take();
        *mapping = yaml(context);
        mapping[steps[depth + 1]] = own;
    }
    if key == "depends_on.*.required" {
        place.document["services"].as_object_mut().unwrap().remove("obj");
    }
    *place.value() = value;
    let with = deploy(&place.document, compat);
    let (parent, last) = place.pointer.rsplit_once('/').unwrap();
    match place.document.pointer_mut(parent).unwrap() {
        Value::Object(map) => drop(map.remove(last)),
        list => *list = json!([]),
    }
    let without = deploy(&place.document, compat).ok().map(|(result, _)| result);
    let named = key.split('.').next().unwrap();
    match with {
        Err(error) if error.message.contains("is not supported") => "refused".to_owned(),
        Err(error) => format!("invalid sample: {error}"),
        Ok((_, warnings)) if warnings.contains(named) => "warning".to_owned(),
        Ok((result, _)) if Some(&result) != without.as_ref() => "supported".to_owned(),
        Ok(_) => "accepted".to_owned(),
    }
}

#[test]
fn every_key_has_an_effect_a_warning_or_a_refusal() {
    let values = yaml(VALUES);
    let mut problems = Vec::new();
    for (root, compat) in [(&ROOT, Compat::Swarm), (&SPEC_ROOT, Compat::Spec)] {
        let mut all = Vec::new();
        let start =
            SchemaPosition { key: String::new(), pointer: String::new(), document: yaml(BASE) };
        leaves(&Schema::Object(root), start, &mut all);
        assert!(all.len() > 150, "{} keys", all.len());
        for (place, sample) in all {
            let mut values = values.as_object().unwrap().iter();
            let value = values.find(|(end, _)| place.key.ends_with(&format!(".{end}")));
            let value = value.map_or(sample, |(_, value)| value.clone());
            let key =
                place.key[1..].trim_start_matches("services.*.").trim_end_matches(".*").to_owned();
            let found = outcome(&key, place, value, compat);
            let is_built = BUILT.contains(&key.as_str()) && found == "warning";
            let found = if is_built { "supported".to_owned() } else { found };
            let may_be_silent = SILENT.iter().any(|(silent, _)| *silent == key);
            if !stated_results(&key).contains(&found.as_str())
                || may_be_silent != (found == "accepted")
            {
                problems.push(format!("{compat:?}: {key}: {found}"));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}
