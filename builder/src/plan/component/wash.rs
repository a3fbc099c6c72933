//! The project files of wasmCloud's `wash`: `.wash/config.*`, and the earlier `wasmcloud.toml`.

use serde_json::{Map, Value, json};
use skep_compose::Secret;

use super::workers::{apply_settings, is_worker};
use super::{CARGO, wit};
use crate::diagnostics::{Error, Origin, Report, Result, warnings};
use crate::facts::Facts;
use crate::plan::project::WEB;
use crate::plan::stack::generated::literal;
use crate::plan::stack::withheld::secret_name;

pub(in crate::plan) const DIRECTORY: &str = ".wash";
pub(in crate::plan) const EARLIER: &str = "wasmcloud.toml";
const FILES: [&str; 5] =
    [".wash/config.yaml", ".wash/config.yml", ".wash/config.json", ".wash/config.toml", EARLIER];
/// It sorts after `web`, whose build writes its file.
const SIDECAR: &str = "web-service";
/// The keys of `dev` and `workload` that a generated compose file has, or that Skep does not need.
const FOLLOWED: &str = "dev.address dev.service dev.service_file dev.service_image dev.volumes \
    dev.wasi_keyvalue_path dev.wasi_blobstore_path dev.wasi_otel workload.environment \
    workload.config workload.allowedHosts";

/// The lists of `workload.environment`, each with the table that defines its entries.
const SOURCES: &[(&str, &str)] = &[("configFrom", "configs"), ("secretFrom", "secrets")];
const CONFIGS: &[(&str, &str)] = SOURCES.split_at(1).0;
const SECRETS: &[(&str, &str)] = SOURCES.split_at(1).1;

pub(crate) struct Wash {
    name: &'static str,
    value: Value,
}

impl Wash {
    pub(crate) fn find(facts: &Facts) -> Result<Option<Self>> {
        let Some(name) = FILES.into_iter().find(|it| facts.has_file(it)) else { return Ok(None) };
        let text = facts.required_text(name)?.unwrap_or_default();
        let value: Result<Value, String> = match name.ends_with(".toml") {
            true => toml::from_str(&text).map_err(|error| error.message().to_owned()),
            false => serde_yaml::from_str(&text).map_err(|error| error.to_string()),
        };
        let invalid =
            |reason| Error::new(format!("{name} is not valid: {reason}")).hint("correct the file");
        Ok(Some(Self { name, value: value.map_err(invalid)? }))
    }

    /// The file that the command writes.
    pub(crate) fn output(&self, facts: &Facts) -> Option<String> {
        let keys = ["/build/component_path", "/build/artifact_path", "/component/build_artifact"];
        let directory = facts.root.file_name().filter(|_| self.name != EARLIER);
        let default = directory.map(|name| format!("{}.wasm", name.display()));
        self.text(&keys).map(str::to_owned).or(default)
    }

    /// The files among `dev.components`.
    #[cfg(feature = "composition")]
    pub(crate) fn component_files(&self) -> impl Iterator<Item = &str> {
        let all = self.get("/dev/components").as_array().into_iter().flatten();
        all.filter_map(|it| it["file"].as_str())
    }

    pub(in crate::plan) fn command(&self) -> Option<&str> {
        self.text(&["/build/command", "/component/build_command"])
    }

    pub(super) fn origin(&self) -> Origin {
        Origin::file(self.name)
    }

    pub(super) fn get(&self, pointer: &str) -> &Value {
        self.value.pointer(pointer).unwrap_or(&Value::Null)
    }

    pub(super) fn build_variables(&self, facts: &Facts) -> Vec<(String, String)> {
        let output = self.output(facts).map(|path| ("WASH_COMPONENT_PATH".to_owned(), path));
        pairs(self.get("/build/env")).chain(output).collect()
    }

    pub(super) fn world(&self) -> Option<String> {
        self.text(&["/build/tinygo/wit_world", "/component/wit_world"]).map(str::to_owned)
    }

    pub(super) fn uses_tinygo(&self) -> bool {
        self.get("/build/tinygo").is_object() || self.get("/language") == "tinygo"
    }

    pub(super) fn tinygo(&self, key: &str) -> &Value {
        &self.get(if self.name == EARLIER { "/tinygo" } else { "/build/tinygo" })[key]
    }

    pub(super) fn tinygo_flags(&self) -> Vec<String> {
        let flag = |key: &str| {
            let name = key.replace("garbage_collector", "gc").replace('_', "-");
            Some(format!("-{name}={}", self.tinygo(key).as_str()?))
        };
        let keys = ["scheduler", "gc", "garbage_collector", "opt", "panic", "stack_size"];
        let tags = Vec::from_iter(texts(self.tinygo("tags"))).join(" ");
        let tags = (!tags.is_empty()).then(|| format!("-tags={tags}"));
        let others = texts(self.tinygo("build_flags")).map(str::to_owned);
        keys.into_iter().filter_map(flag).chain(tags).chain(others).collect()
    }

    /// Names the settings that Skep does not follow. The build `has_services` unless it is that of a single image.
    pub(in crate::plan) fn check(&self, facts: &Facts, has_services: bool, report: &mut Report) {
        let is_own = |name: &&str| name.trim_start_matches("docker-").starts_with("compose.y");
        if has_services
            && self.sources(SECRETS).next().is_some()
            && !facts.names("").iter().any(is_own)
        {
            match self.secrets(facts) {
                Some(_) => report.warn(&self.origin(), warnings::wash_secrets()),
                None => {
                    let text = "`secretFrom` gives environment variables";
                    let names = self.get("/workload/environment/secretFrom").to_string();
                    report.risk(&self.origin(), text, &names, warnings::SHOWN_SECRETS);
                }
            }
        }
        let keys = |section: &'static str| {
            let all = self.value[section].as_object().into_iter().flatten();
            all.map(move |(key, _)| format!("{section}.{key}"))
        };
        let directories =
            self.sources(SOURCES).filter(|it| !it["dir"].is_null()).map(|_| "dir".to_owned());
        let wit = keys("wit").filter(|key| key == "wit.wit_dir");
        let others = directories.chain(wit).chain(self.unread_worker_keys(facts));
        for key in keys("dev").chain(keys("workload")).chain(others) {
            let advice = match key.as_str() {
                _ if FOLLOWED.split(' ').any(|it| it == key) => continue,
                "dev.components" if self.components().iter().all(|it| is_worker(facts, it)) => {
                    continue;
                }
                "dev.components" if self.get("/dev/service") == true => continue,
                "dev.components" if !self.libraries(facts).is_empty() => continue,
                "dev.components" => {
                    " except to fill imports, without their settings; add the others to a compose file"
                }
                "wit.wit_dir" => "; run `wash wit fetch` yourself",
                _ => "",
            };
            report.warn(&self.origin(), warnings::unused_wash_key(key, advice));
        }
    }

    /// Warns if a plain `cargo build` replaces a command that does more.
    pub(in crate::plan) fn check_cargo(&self, facts: &Facts, report: &mut Report) {
        let plain = "cargo build --release --locked --workspace --target wasm32-wasip2";
        let differs =
            |line: &&str| line.split(' ').any(|word| !plain.split(' ').any(|it| it == word));
        if let Some((line, output)) = self.command().filter(differs).zip(self.output(facts)) {
            report.warn(&self.origin(), warnings::unused_wash_command(line, output));
        }
    }

    /// Gives the services of the generated `compose` file what `wash dev` gives the component.
    pub(in crate::plan) fn configure(&self, facts: &Facts, compose: &mut Value) -> Result<()> {
        let manifest = facts.text(CARGO).or_else(|| facts.text("go.mod")).unwrap_or_default();
        if ["wasmbus-rpc", "wasmcloud/actor-tinygo"].iter().any(|name| manifest.contains(name)) {
            return Err(Error::new(format!("{}: a wasmbus actor is not a component", self.name))
                .hint("port it to `wasi:http`, as wasmCloud 1.0 also requires"));
        }
        if self.get("/type") == "provider" {
            return Err(Error::new(format!("{}: a provider is a Linux program", self.name))
                .hint("run the component that uses it; Skep has HTTP and stores built in"));
        }
        if self.sources(SOURCES).any(Value::is_null) {
            let text = "`configFrom` or `secretFrom` has a name that is not defined";
            return Err(Error::new(format!("{}: {text}", self.name))
                .hint("add it to `configs` or `secrets`"));
        }
        self.add_variables(facts, compose);
        let services = &mut compose["services"];
        let web = &mut services[WEB];
        if let Some(egress) = egress(self.get("/workload")) {
            web["x-skep"]["egress"] = egress;
        }
        if let Some(volumes) = self.get("/dev/volumes").as_array() {
            let path = |value: &Value| literal(value.as_str().unwrap_or_default());
            let mount = |it: &Value| {
                let (source, target) = (path(&it["host_path"]), path(&it["guest_path"]));
                json!({"type": "bind", "source": source, "target": target})
            };
            web["volumes"] = volumes.iter().map(mount).collect();
        }
        let port = self.text(&["/dev/address"]).and_then(|it| it.rsplit_once(':'));
        if let Some((_, port)) = port.filter(|_| web["ports"][0] != "0:80") {
            web["ports"] = json!([format!("{port}:80")]);
        }
        let is_cargo = facts.has_file(CARGO) && self.command().is_some();
        let by_target = |file: &str| json!({"context": ".", "target": literal(file)});
        if let Some(output) = self.output(facts).filter(|_| is_cargo) {
            web["build"] = by_target(&output);
        }
        let shared = web.clone();
        let libraries = self.libraries(facts);
        if !libraries.is_empty() {
            web["x-skep"]["libraries"] = libraries.into();
        }
        let source = |file: Option<&str>, image: Option<&str>| {
            let mut service = match (file, image) {
                (Some(file), _) if is_cargo => json!({"build": by_target(file)}),
                (Some(file), _) => json!({"build": literal(file)}),
                (None, image) => json!({"image": literal(image?)}),
            };
            for key in ["environment", "env_file", "secrets", "volumes", "x-skep"] {
                if let Some(value) = shared.get(key) {
                    service[key] = value.clone();
                }
            }
            Some(service)
        };
        self.add_workers(facts, services, source);
        let sidecar = source(self.text(&["/dev/service_file"]), self.text(&["/dev/service_image"]));
        let sidecar = match self.front(facts, is_cargo)? {
            Some(front) => {
                services[WEB]["build"] = by_target(front["file"].as_str().unwrap_or_default());
                apply_settings(front, &mut services[WEB]);
                source(self.output(facts).as_deref(), None)
            }
            None => sidecar,
        };
        let Some(mut sidecar) = sidecar else { return Ok(()) };
        sidecar["networks"] = json!({"default": {"aliases": ["localhost"]}});
        // Under wash, it listens on the loopback that it shares with the component.
        sidecar["x-skep"]["any_listener"] = true.into();
        services[SIDECAR] = sidecar;
        Ok(())
    }

    /// With `dev.service`, the build's own output is the sidecar. This is the component that
    /// takes the requests instead, if there is one.
    fn front(&self, facts: &Facts, is_cargo: bool) -> Result<Option<&Value>> {
        let is_service = self.get("/dev/service") == true;
        let others = self.components().iter().filter(|it| is_service && !is_worker(facts, it));
        match Vec::from_iter(others).as_slice() {
            [] => Ok(None),
            [only] if is_cargo && only["file"].is_string() => Ok(Some(only)),
            _ => Err(Error::new(format!(
                "{}: with `dev.service`, Skep takes one Cargo target from `dev.components`",
                self.name
            ))
            .hint("describe the service and each component in a compose file")),
        }
    }

    /// `dev.components` without the workers, unless the main component imports no library, or
    /// one has settings besides its name and source, which a part cannot have.
    fn libraries(&self, facts: &Facts) -> Vec<String> {
        let all = self.components().iter().filter(|it| !is_worker(facts, it));
        let is_plain = |it: &Value| it.as_object().is_some_and(|keys| keys.len() <= 2);
        let is_main = self.get("/dev/service") != true;
        let all =
            (is_main && wit::imports_library(facts) && all.clone().all(is_plain)).then_some(all);
        let path = |file: &str| match file.trim_start_matches("./").strip_prefix("target/") {
            Some(rest) => format!("${{CARGO_TARGET_DIR:-./target}}/{}", literal(rest)),
            None if file.starts_with(['.', '/']) => literal(file),
            None => format!("./{}", literal(file)),
        };
        let entry =
            |it: &Value| it["file"].as_str().map(path).or(it["image"].as_str().map(literal));
        all.into_iter().flatten().filter_map(entry).collect()
    }

    /// The definition of each value of `secretFrom` as a secret. `None` if the component could not read those.
    fn secrets(&self, facts: &Facts) -> Option<Map<String, Value>> {
        let mut all = wit::imports_config(facts).then(Map::new)?;
        for source in self.sources(SECRETS) {
            let mut values = Vec::from_iter(pairs(&source["inline"]));
            if let Some(file) = source["file"].as_str() {
                values.extend(
                    skep_compose::dotenv(&facts.text(file.trim_start_matches("./"))?).ok()?,
                );
            }
            // A secret cannot be empty.
            let values = values.into_iter().filter(|it| !it.1.is_empty());
            all.extend(
                values.map(|(name, value)| (name, json!({Secret::CONTENT: literal(&value)}))),
            );
            all.extend(
                texts(&source["fromEnv"]).map(|it| (it.to_owned(), json!({"environment": it}))),
            );
        }
        Some(all)
    }

    /// As in wash, a later source overrides an earlier one.
    fn add_variables(&self, facts: &Facts, compose: &mut Value) {
        let (secrets, mut mounts) = (self.secrets(facts), Vec::new());
        let lists = if secrets.is_some() { CONFIGS } else { SOURCES };
        for (name, secret) in secrets.into_iter().flatten() {
            let source = format!("env-{}", secret_name(&name));
            compose["secrets"][&source] = secret;
            mounts.push(json!({"source": source, "target": literal(&name)}));
        }
        let service = &mut compose["services"][WEB];
        if !mounts.is_empty() {
            let earlier = service["secrets"].as_array().into_iter().flatten().cloned();
            service["secrets"] = earlier.chain(mounts).collect();
        }
        let tables = [self.get("/workload/config"), self.get("/workload/environment/config")];
        let text = |(name, value): (String, String)| (name, Value::from(literal(&value)));
        let mut variables = Map::from_iter(tables.into_iter().flat_map(pairs).map(text));
        let mut files = Vec::new();
        for source in self.sources(lists) {
            variables.extend(pairs(&source["inline"]).map(text));
            if let Some(file) = source["file"].as_str() {
                // Compose would prefer `environment`. It also reports a file that it cannot read.
                let content = facts.text(file.trim_start_matches("./")).unwrap_or_default();
                let defined = skep_compose::dotenv(&content).unwrap_or_default();
                variables.retain(|name, _| !defined.contains_key(name));
                files.push(literal(file));
            }
            variables.extend(texts(&source["fromEnv"]).map(|name| (name.to_owned(), Value::Null)));
        }
        for (name, value) in variables {
            service["environment"][name] = value;
        }
        if !files.is_empty() {
            service["env_file"] = files.into();
        }
    }

    /// The entries of these `lists`, from which the workload takes variables.
    fn sources(&self, lists: &'static [(&str, &str)]) -> impl Iterator<Item = &Value> {
        lists.iter().flat_map(move |&(list, table)| {
            texts(&self.get("/workload/environment")[list]).map(move |it| &self.value[table][it])
        })
    }

    /// The first of these settings that is set.
    fn text(&self, pointers: &[&str]) -> Option<&str> {
        pointers.iter().find_map(|pointer| self.get(pointer).as_str())
    }
}

/// The option `egress` for the `allowedHosts` of the workload or a component.
pub(super) fn egress(settings: &Value) -> Option<Value> {
    let hosts = &settings["allowedHosts"];
    hosts.is_array().then(|| texts(hosts).map(destination).collect())
}

/// An allowed host as an egress rule.
fn destination(host: &str) -> String {
    let (scheme, host) = host.trim_end_matches('/').split_once("://").unwrap_or(("", host));
    let has_port = host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    match scheme {
        _ if has_port => host.to_owned(),
        "https" => format!("{host}:443"),
        "http" => format!("{host}:80"),
        _ => format!("{host}:*"),
    }
}

fn texts(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

pub(super) fn pairs(table: &Value) -> impl Iterator<Item = (String, String)> {
    table.as_object().into_iter().flatten().map(|(name, value)| {
        (name.clone(), value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    })
}
