//! `POST /api/deploy`: deploys a pasted or dropped compose file and its companion files, after a
//! preview of the changes.

use std::collections::BTreeMap;
use std::io;

use axum::Json;
use axum::extract::State;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use skep_api::{Error, Result, Tenant, excerpt};
use skep_compose::{Conversion, Options, ReadFile, SourceFile};
use skep_wire::{from_status, pb};

use crate::api::Api;
use crate::failure::Failure;

/// The files' virtual directory.
const DIRECTORY: &str = "/";

#[derive(Debug, Deserialize)]
pub(crate) struct Deploy {
    /// The stack's name; may be empty if the file has one.
    stack: String,
    compose: String,
    /// Other dropped files by name, in Base64: env files, configs and secrets.
    #[serde(default)]
    files: BTreeMap<String, String>,
    then: Then,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Then {
    /// Only preview the changes.
    Tell,
    Deploy,
}

#[derive(Serialize)]
pub(crate) struct Deployed {
    stack: String,
    warnings: Vec<String>,
    actions: Vec<Action>,
}

#[derive(Serialize)]
struct Action {
    verb: &'static str,
    kind: String,
    name: String,
    changes: Vec<String>,
}

struct Files(BTreeMap<String, Vec<u8>>);

impl Files {
    fn decode(encoded: BTreeMap<String, String>) -> Result<Self> {
        let decode = |(name, text): (String, String)| match STANDARD.decode(text) {
            Ok(bytes) => Ok((name, bytes)),
            Err(_) => Err(Error::invalid(format!("the file {:?} is not Base64", excerpt(&name)))),
        };
        encoded.into_iter().map(decode).collect::<Result<_>>().map(Self)
    }
}

impl ReadFile for Files {
    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        let found = self.0.get(path.trim_start_matches(DIRECTORY));
        found.cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

pub(crate) async fn deploy(
    State(api): State<Api>,
    Json(deploy): Json<Deploy>,
) -> std::result::Result<Json<Deployed>, Failure> {
    let (request, mut warnings) = request(deploy, tenant_variables(&api).await)?;
    let stack = request.stack.clone();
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
        Action { verb, kind: action.kind().to_string(), name: action.name, changes: action.changes }
    };
    Ok(Json(Deployed { stack, warnings, actions: actions.into_iter().map(action).collect() }))
}

/// The starter of an invitation, and warnings about ignored settings.
pub(crate) fn starter(
    compose: String,
    env: BTreeMap<String, String>,
) -> Result<(pb::DeployStackRequest, Vec<String>)> {
    let stack = Tenant::NAME_PLACEHOLDER.to_owned();
    let (converted, warnings) =
        request(Deploy { stack, compose, files: BTreeMap::new(), then: Then::Deploy }, env)?;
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

/// The deploy request, and warnings about ignored settings. A stack must not see the manager's own
/// environment or files.
fn request(
    deploy: Deploy,
    env: BTreeMap<String, String>,
) -> Result<(pb::DeployStackRequest, Vec<String>)> {
    let Deploy { stack, compose, files, then } = deploy;
    let files = Files::decode(files)?;
    let source = SourceFile { name: "compose.yml", text: &compose };
    let options = Options { env, working_dir: DIRECTORY.to_owned(), ..Options::default() };
    let mut loaded = skep_compose::load(&[source], &options, &files)?;
    skep_compose::advise(&mut loaded, &[source], &options, &files);
    let stack = match stack.trim() {
        "" => loaded.project.name.clone(),
        name => name.to_owned(),
    };
    if stack.is_empty() {
        return Err(
            Error::invalid("the stack has no name").hint("enter one, or set `name:` in the file")
        );
    }
    let conversion = Conversion { env: options.env.clone(), compat: options.compat };
    let spec =
        skep_compose::convert_files(&stack, &loaded.project, &conversion, &files, &[source])?;
    let request = pb::DeployStackRequest {
        stack,
        networks: spec.networks.iter().map(Into::into).collect(),
        secrets: spec.secrets.iter().map(Into::into).collect(),
        configs: spec.configs.iter().map(Into::into).collect(),
        services: spec.services.iter().map(Into::into).collect(),
        external_networks: spec.external_networks,
        dry_run: then == Then::Tell,
        expires: loaded.project.expires()?.filter(|it| !it.is_empty()).map(str::to_owned),
        ..Default::default()
    };
    let warnings = loaded.warnings.iter().map(|warning| warning.to_string().trim().to_owned());
    Ok((request, warnings.collect()))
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
        let deploy = Deploy {
            stack: stack.to_owned(),
            compose: compose.to_owned(),
            files: files.collect(),
            then: Then::Tell,
        };
        request(deploy, BTreeMap::new()).map(|(request, _)| request)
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
    }
}
