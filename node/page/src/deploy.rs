//! `POST /api/deploy`: deploys a compose file with the files that it names, or previews that.
//!
//! A project's directory has much that must not leave the browser. So the page first sends only the
//! compose text, and then the files that the responses list as `wanted`.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

use axum::Json;
use axum::extract::State;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use skep_api::{Error, MountKind, Result, STACK_LABEL, ServiceSpec, Tenant, excerpt};
use skep_compose::{Conversion, Options, ReadFile, SourceFile, discover};
use skep_wire::{from_status, pb};

use crate::api::Api;
use crate::failure::Failure;

/// The project's virtual directory. It is deep, so that a path with `..` stays below [`ROOT`].
const DIRECTORY: &str = "/.upload/1/2/3/4/5/6/7/project";
const ROOT: &str = "/.upload";

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Deploy {
    /// The stack's name; may be empty if the file has one.
    stack: String,
    compose: String,
    /// Other files in Base64, by their paths in the project: env files, configs, secrets and overrides.
    files: BTreeMap<String, String>,
    /// The paths that the project lacks. Without this list, it has only `files`.
    absent: Option<BTreeSet<String>>,
    /// The path of `compose`, if the user has chosen a directory. Its `COMPOSE_FILE` then applies.
    source: String,
    /// The files that override `compose`, in order, unless `COMPOSE_FILE` names them.
    overrides: Vec<String>,
    /// Whether the stack's services that the files lack are removed.
    prune: bool,
    then: Then,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Then {
    /// Only preview the changes.
    #[default]
    Tell,
    Deploy,
}

#[derive(Default, Serialize)]
pub(crate) struct Deployed {
    /// The paths that the request must add to `files` or to `absent`. With any, nothing was done.
    wanted: BTreeSet<String>,
    stack: String,
    /// The override files that apply.
    overrides: Vec<String>,
    warnings: Vec<String>,
    actions: Vec<Action>,
    /// In a preview, the stack's services that the files lack, and that stay.
    kept: Vec<String>,
}

#[derive(Serialize)]
struct Action {
    verb: &'static str,
    kind: String,
    name: String,
    changes: Vec<String>,
    /// In a preview, each setting with its old and its new value.
    values: Vec<(String, Option<String>, Option<String>)>,
}

#[derive(Default)]
struct Files {
    sent: BTreeMap<String, Vec<u8>>,
    absent: Option<BTreeSet<String>>,
    /// The paths that were read, and are neither sent nor absent.
    wanted: RefCell<BTreeSet<String>>,
    /// The paths that were read outside the project's directory.
    outside: RefCell<BTreeSet<String>>,
}

impl Files {
    fn of(deploy: &Deploy) -> Result<Self> {
        let decode = |(name, text): (&String, &String)| match STANDARD.decode(text) {
            Ok(bytes) => Ok((name.clone(), bytes)),
            Err(_) => Err(Error::invalid(format!("the file {:?} is not Base64", excerpt(name)))),
        };
        let sent = deploy.files.iter().map(decode).collect::<Result<_>>()?;
        Ok(Self { sent, absent: deploy.absent.clone(), ..Self::default() })
    }
}

impl ReadFile for Files {
    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        let Some(path) = in_project(path) else {
            self.outside.borrow_mut().insert(path.to_owned());
            return Err(io::ErrorKind::NotFound.into());
        };
        if let Some(bytes) = self.sent.get(path) {
            return Ok(bytes.clone());
        }
        if self.absent.as_ref().is_none_or(|absent| absent.contains(path)) {
            return Err(io::ErrorKind::NotFound.into());
        }
        // An empty file lets the conversion continue, and find the others.
        self.wanted.borrow_mut().insert(path.to_owned());
        Ok(Vec::new())
    }
}

/// An absolute path in the project's directory, relative to that.
fn in_project(path: &str) -> Option<&str> {
    let rest = path.strip_prefix(DIRECTORY)?;
    if rest.is_empty() { Some(rest) } else { rest.strip_prefix('/') }
}

pub(crate) async fn deploy(
    State(api): State<Api>,
    Json(mut deploy): Json<Deploy>,
) -> std::result::Result<Json<Deployed>, Failure> {
    let env = tenant_variables(&api).await;
    let (request, mut warnings) = {
        let files = Files::of(&deploy)?;
        apply_compose_file(&mut deploy, &files, &env)?;
        // The override files are not known until `.env` is.
        let is_known = files.wanted.borrow().is_empty();
        let converted = is_known.then(|| request(&deploy, &files, env));
        let wanted = files.wanted.into_inner();
        match converted.filter(|_| wanted.is_empty()) {
            Some(converted) => converted?,
            None => return Ok(Json(Deployed { wanted, ..Deployed::default() })),
        }
    };
    let (stack, mut kept) = (request.stack.clone(), Vec::new());
    if request.dry_run && !request.prune {
        kept = dropped_services(&api, &request).await.map_err(|status| from_status(&status))?;
    }
    let answer = api.control().deploy_stack(request).await;
    let answer = answer.map_err(|status| from_status(&status))?;
    let pb::DeployStackResponse { actions, warnings: further, .. } = answer.into_inner();
    warnings.extend(further);
    let action = |action: pb::Action| {
        let verb = match action.verb() {
            pb::ActionVerb::Create => "create",
            pb::ActionVerb::Update => "update",
            pb::ActionVerb::Remove => "remove",
        };
        let kind = action.kind().to_string();
        let values = action.values.into_iter().map(|it| (it.setting, it.old, it.new)).collect();
        Action { verb, kind, name: action.name, changes: action.changes, values }
    };
    let actions = actions.into_iter().map(action).collect();
    let overrides = deploy.overrides;
    Ok(Json(Deployed { stack, overrides, warnings, actions, kept, ..Deployed::default() }))
}

/// Takes the override files from `COMPOSE_FILE`, as the CLI does in the project's directory.
fn apply_compose_file(
    deploy: &mut Deploy,
    files: &Files,
    env: &BTreeMap<String, String>,
) -> Result<()> {
    if deploy.source.is_empty() {
        return Ok(());
    }
    let named = discover::named_files(DIRECTORY, env, files).map_err(Error::from);
    let named = named.map_err(|error| Error { message: as_written(&error.message), ..error })?;
    let Some(named) = named else { return Ok(()) };
    let mut named = named.iter().map(|name| name.trim_start_matches("./").to_owned());
    let first = named.next().unwrap_or_default();
    if first != deploy.source {
        let (first, source) = (excerpt(&first), excerpt(&deploy.source));
        let message =
            format!("COMPOSE_FILE in .env begins with {first}, but the form has {source}");
        return Err(Error::invalid(message)
            .hint("choose that file and those that it needs, or use `skep stack deploy`"));
    }
    deploy.overrides = named.collect();
    Ok(())
}

/// The names of the stack's services that `request` lacks.
async fn dropped_services(
    api: &Api,
    request: &pb::DeployStackRequest,
) -> tonic::Result<Vec<String>> {
    let labels = vec![format!("{STACK_LABEL}={}", request.stack)];
    let listed =
        api.control().list_services(pb::ListRequest { labels, ..Default::default() }).await;
    let names =
        listed?.into_inner().services.into_iter().filter_map(|it| Some(it.service?.spec?.name));
    Ok(names.filter(|name| request.services.iter().all(|it| it.name != *name)).collect())
}

/// The starter of an invitation, and warnings about ignored settings.
pub(crate) fn starter(
    compose: String,
    env: BTreeMap<String, String>,
) -> Result<(pb::DeployStackRequest, Vec<String>)> {
    let stack = Tenant::NAME_PLACEHOLDER.to_owned();
    let deploy = Deploy { stack, compose, then: Then::Deploy, ..Deploy::default() };
    let (converted, warnings) = request(&deploy, &Files::default(), env)?;
    if converted.expires.is_some() {
        return Err(Error::invalid("a starter cannot have `x-skep.expires`")
            .hint("it ends with its tenant; set the visitors' time instead"));
    }
    Ok((converted, warnings))
}

/// The variables of the caller's tenant.
async fn tenant_variables(api: &Api) -> BTreeMap<String, String> {
    let caller = api.operations().get_caller(pb::GetCallerRequest {}).await;
    match caller.map(|caller| caller.into_inner()) {
        Ok(pb::GetCallerResponse { tenant, tenant_domain, .. }) if !tenant.is_empty() => {
            let host = Tenant::default_host(&tenant, &tenant_domain);
            skep_compose::tenant_variables(&tenant, host.as_deref())
        }
        _ => BTreeMap::new(),
    }
}

/// The deploy request, and warnings about ignored settings.
fn request(
    deploy: &Deploy,
    files: &Files,
    env: BTreeMap<String, String>,
) -> Result<(pb::DeployStackRequest, Vec<String>)> {
    let (request, warnings) = convert(deploy, files, env)
        .map_err(|error| Error { message: as_written(&error.message), ..error })?;
    Ok((request, warnings.iter().map(|it| as_written(it)).collect()))
}

/// Makes the virtual paths in `text` relative to the project.
fn as_written(text: &str) -> String {
    let (mut text, mut relative) = (text.to_owned(), ".".to_owned());
    let directories = std::path::Path::new(DIRECTORY).ancestors().filter_map(|it| it.to_str());
    for directory in directories.take_while(|it| it.starts_with(ROOT)) {
        text = text.replace(directory, &relative);
        relative = if relative == "." { "..".to_owned() } else { format!("{relative}/..") };
    }
    text
}

/// A stack must not see the manager's own environment or files.
fn convert(
    deploy: &Deploy,
    files: &Files,
    env: BTreeMap<String, String>,
) -> Result<(pb::DeployStackRequest, Vec<String>)> {
    let Deploy { stack, compose, overrides, prune, then, .. } = deploy;
    let text = |name: &String| {
        let bytes = files.read(&format!("{DIRECTORY}/{name}"));
        let unread =
            |cause: String| Error::invalid(format!("cannot read {}: {cause}", excerpt(name)));
        let bytes = bytes.map_err(|error| unread(error.to_string()))?;
        skep_api::decode_text(&bytes).map_err(|error| unread(error.message))
    };
    let texts = overrides.iter().map(text).collect::<Result<Vec<_>>>()?;
    let mut sources = vec![SourceFile { name: "compose.yml", text: compose }];
    sources.extend(overrides.iter().zip(&texts).map(|(name, text)| SourceFile { name, text }));
    let options = Options { env, working_dir: DIRECTORY.to_owned(), ..Options::default() };
    let mut loaded = skep_compose::load(&sources, &options, files)?;
    skep_compose::advise(&mut loaded, &sources, &options, files);
    skep_compose::add_inputs(&mut loaded, &sources, &options, files);
    let in_file = &loaded.project.name;
    let stack = discover::name(Some(stack.trim()), &options.env, DIRECTORY, in_file, files)?;
    let stack = stack.ok_or_else(|| {
        Error::invalid("the stack has no name").hint("enter one, or set `name:` in the file")
    })?;
    let conversion = Conversion { env: options.env.clone(), compat: options.compat };
    let spec = skep_compose::convert_files(&stack, &loaded.project, &conversion, files, &sources)?;
    spec.services.iter().try_for_each(refuse_project_binds)?;
    let request = pb::DeployStackRequest {
        stack,
        networks: spec.networks.iter().map(Into::into).collect(),
        secrets: spec.secrets.iter().map(Into::into).collect(),
        configs: spec.configs.iter().map(Into::into).collect(),
        services: spec.services.iter().map(Into::into).collect(),
        external_networks: spec.external_networks,
        prune: *prune,
        dry_run: *then == Then::Tell,
        with_values: *then == Then::Tell,
        variables: loaded.inputs.clone(),
        expires: loaded.project.expires()?.filter(|it| !it.is_empty()).map(str::to_owned),
        ..Default::default()
    };
    let warnings = loaded.warnings.iter().map(|warning| warning.to_string().trim().to_owned());
    let unread = |path| crate::warnings::outside_file(path).into();
    Ok((request, warnings.chain(files.outside.take().into_iter().map(unread)).collect()))
}

/// A node would mount one of its own directories instead.
fn refuse_project_binds(service: &ServiceSpec) -> Result<()> {
    for mount in &service.task.component.mounts {
        if let MountKind::Bind { source, .. } = &mount.kind
            && std::path::Path::new(source).starts_with(ROOT)
        {
            let (name, path) = (&service.name, excerpt(&as_written(source)));
            return Err(Error::invalid(format!(
                "service {name} mounts {path}, but the project's directory is not on the nodes"
            ))
            .hint("use a config for a file, a volume for data, or an absolute path on the node"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMPOSE: &str = "services:\n  web:\n    image: web:${TAG:-1}\n    configs: [motd]\n\
                           configs:\n  motd:\n    file: ./motd.txt\n";

    fn asked(
        stack: &str,
        compose: &str,
        files: &[(&str, &[u8])],
    ) -> Result<pb::DeployStackRequest> {
        let files = files.iter().map(|(name, data)| ((*name).to_owned(), STANDARD.encode(data)));
        let (stack, compose) = (stack.to_owned(), compose.to_owned());
        let deploy = Deploy { stack, compose, files: files.collect(), ..Deploy::default() };
        request(&deploy, &Files::of(&deploy)?, BTreeMap::new()).map(|(request, _)| request)
    }

    #[test]
    fn only_the_named_files_of_the_project_are_wanted() {
        let compose = COMPOSE.replace("./motd.txt", "conf/../texts/motd.txt")
            + "secrets:\n  key:\n    file: ./secrets/key\n";
        let (stack, absent) = ("greet".to_owned(), Some(BTreeSet::from([".env".to_owned()])));
        let deploy = Deploy { stack, compose, absent, ..Deploy::default() };
        let files = Files::of(&deploy).expect("no files");
        drop(request(&deploy, &files, BTreeMap::new()));
        assert_eq!(Vec::from_iter(files.wanted.take()), ["secrets/key", "texts/motd.txt"]);
        let outside = asked("greet", &COMPOSE.replace("./", "../"), &[("motd.txt", b"a")]);
        assert!(outside.expect_err("refused").message.contains("no such file"));
    }

    #[test]
    fn a_directory_of_the_project_is_not_mounted() {
        let compose = "services:\n  web:\n    image: web\n    volumes: ['./data:/data']\n";
        for path in ["./data", ".", "..", "../data", "../../etc"] {
            let error = asked("greet", &compose.replace("./data", path), &[]).expect_err("refused");
            let expected = format!("service greet_web mounts {path}, but");
            assert!(error.message.starts_with(&expected), "{error}");
        }
        assert!(asked("greet", &compose.replace("./data", "/project/data"), &[]).is_ok());
    }

    #[test]
    fn a_stack_has_what_came_with_its_file_and_nothing_of_the_manager() {
        let files = [("motd.txt", &b"\xff\xfe\0\x89"[..]), (".env", b"\xff\xfeT\0A\0G\0=\x002\0")];
        let request = asked("greet", COMPOSE, &files).expect("a stack");
        assert_eq!(request.configs[0].data, files[0].1);
        let component = request.services[0].task.clone().and_then(|task| task.component);
        assert_eq!(component.map(|component| component.image).as_deref(), Some("web:2"));
        assert!(request.dry_run);
        let passwords = COMPOSE.replace("./motd.txt", "/etc/passwd");
        let error = asked("greet", &passwords, &[]).expect_err("refused");
        assert!(error.message.contains("/etc/passwd: no such file"), "{error}");
    }

    #[test]
    fn the_name_is_typed_or_in_the_file() {
        let named = "name: shop\nservices:\n  web:\n    image: web\n";
        assert_eq!(asked(" ", named, &[]).expect("a stack").stack, "shop");
        assert_eq!(asked("other", named, &[]).expect("a stack").stack, "other");
        assert!(asked("", &named.replace("name: shop\n", ""), &[]).is_err());
        let env = [(".env", &b"COMPOSE_PROJECT_NAME=staging"[..])];
        assert_eq!(asked("", named, &env).expect("a stack").stack, "staging");
    }

    #[test]
    fn a_directorys_compose_file_variable_names_its_overrides() {
        let overrides = |source: &str, env: &str| {
            let files = [(".env".to_owned(), STANDARD.encode(env))].into();
            let (source, overrides) = (source.to_owned(), vec!["dev.yaml".to_owned()]);
            let mut deploy = Deploy { source, overrides, files, ..Deploy::default() };
            let files = Files::of(&deploy).expect("Base64");
            apply_compose_file(&mut deploy, &files, &BTreeMap::new()).ok()?;
            Some(deploy.overrides.join(" "))
        };
        let env = "COMPOSE_FILE=./compose.yaml:prod.yaml";
        assert_eq!(overrides("compose.yaml", env).as_deref(), Some("prod.yaml"));
        assert_eq!(overrides("compose.yaml", "A=1").as_deref(), Some("dev.yaml"));
        assert_eq!(overrides("", env).as_deref(), Some("dev.yaml"));
        assert_eq!(overrides("other.yaml", env), None);
    }

    #[test]
    fn an_optional_file_outside_the_project_is_named() {
        let compose =
            "services: {web: {image: web, env_file: [{path: ../a.env, required: false}]}}";
        let deploy = Deploy { stack: "s".into(), compose: compose.into(), ..Deploy::default() };
        let (_, warnings) = request(&deploy, &Files::default(), BTreeMap::new()).expect("a stack");
        assert_eq!(warnings, ["../a.env is outside the project's directory, so it is not read"]);
    }
}
