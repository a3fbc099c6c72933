//! Writing services.

use axum::Extension;
use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use serde::Serialize;
use serde_json::Value;
use skep_api::SecretBytes;
use skep_wire::pb;

use super::dropped::{self, Source};
use super::input::{Read, ServiceSpec};
use super::preserved::Preserved;
use super::spec::{Defaults, ServiceSpec as Shown};
use super::spelling::{Spelling, is_like_provider, seen_by};
use crate::api::Api;
use crate::body::{Input, is_docker_cli, is_go_library, registry_auth, typed, version};
use crate::failure::Failure;
use crate::filters::Params;
use crate::json::Json;

/// `POST /services/create`. A tag is pinned to its digest if the client did not do that.
pub(crate) async fn create(
    Extension(api): Extension<Api>,
    headers: HeaderMap,
    Input(given): Input<Value>,
) -> Result<impl IntoResponse, Failure> {
    let Read { spec, warnings } = read_new(given, &headers)?;
    let request = pb::CreateServiceRequest { spec: Some((&spec).into()), ..Default::default() };
    let created = api.control().create_service(request).await?.into_inner();
    let body = Created { id: created.id, warnings: all(warnings, created.warnings) };
    Ok((StatusCode::CREATED, Json(body)))
}

/// `POST /services/{id}/update`
pub(crate) async fn update(
    Extension(api): Extension<Api>,
    Path(id): Path<String>,
    params: Params,
    headers: HeaderMap,
    Input(given): Input<Value>,
) -> Result<impl IntoResponse, Failure> {
    let version = version(&params, "service")?;
    let rollback = match params.get("rollback").map_or("", String::as_str) {
        "" | "none" => false,
        "previous" => true,
        other => {
            let shown = skep_api::excerpt(other);
            return Err(Failure::invalid(format!("unrecognized rollback option {shown}")));
        }
    };
    // Without new credentials, managers take those that either spec has for the image's registry.
    match params.get("registryAuthFrom").map_or("", String::as_str) {
        "" | "spec" | "previous-spec" => {}
        other => {
            let shown = skep_api::excerpt(other);
            return Err(Failure::invalid(format!("unsupported registryAuthFrom value {shown:?}")));
        }
    }
    let mut is_from_file = false;
    let (spec, warnings) = match rollback {
        // Only the version of the service counts then.
        true => (None, Vec::new()),
        false => {
            // An invalid spec is refused even if the service does not exist.
            let (Read { spec, .. }, source) = read(given.clone(), &headers)?;
            is_from_file = source == Source::StackDeploy;
            let states_defaults = spec.update.is_some()
                && spec.rollback.is_some()
                && spec.task.component.stop_grace_period.is_some();
            let defaults = if states_defaults {
                super::inserted_defaults(&api).await?
            } else {
                Defaults::AsStored
            };
            // If the service changes after this read, `version` makes the update fail.
            let current = api.control().get_service(pb::ByName { name: id.clone() }).await?;
            let current = skep_api::Service::try_from(current.into_inner())?;
            let Read { mut spec, warnings } = read_update(given, &headers, &current, defaults)?;
            // This is how `docker stack deploy` replaces a service.
            skep_api::RouteSpec::keep_logins(&mut spec.labels, Some(&current), &[]);
            (Some((&spec).into()), warnings)
        }
    };
    let request = pb::UpdateServiceRequest {
        id,
        version,
        spec,
        rollback,
        is_from_file,
        ..Default::default()
    };
    let updated = api.control().update_service(request).await?.into_inner();
    Ok(Json(Updated { warnings: all(warnings, updated.warnings) }))
}

/// `DELETE /services/{id}`
pub(crate) async fn remove(
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
) -> Result<(), Failure> {
    api.control().remove_service(pb::ByName { name }).await?;
    Ok(())
}

pub(crate) fn read_new(body: Value, headers: &HeaderMap) -> Result<Read, Failure> {
    let mut spelling = Spelling::of(&body);
    spelling.provider.take_if(|_| !is_like_provider(&body, headers));
    let (mut new, _) = read(body, headers)?;
    if !is_docker_cli(headers) {
        spelling.store(&mut new.spec);
    }
    Ok(new)
}

/// The next spec of `current`. One that was read as stored or with `defaults` changes nothing.
pub(super) fn read_update(
    body: Value,
    headers: &HeaderMap,
    current: &skep_api::Service,
    defaults: Defaults,
) -> Result<Read, Failure> {
    let (old, mut stored) = (&*current.spec, Spelling::stored(&current.spec));
    let mut spelling = Spelling::of(&body);
    // A spec that a client read and edited has a runtime.
    let is_edit = body["TaskTemplate"]["Runtime"] == "container";
    // An edit can look like the provider's spec too, but has both parts of `Resources`.
    let lacks = |part: &str| body["TaskTemplate"]["Resources"][part].is_null();
    let is_provider = is_like_provider(&body, headers)
        && (stored.provider.is_some() || lacks("Limits") || lacks("Reservations"));
    let seen = seen_by(current.clone(), headers);
    let (Read { mut spec, mut warnings }, source) = read(body, headers)?;
    let is_as_shown = |defaults| {
        let shown = Shown::current(&seen, defaults);
        Spelling::of(&shown) == spelling && read(shown, headers).is_ok_and(|it| it.0.spec == spec)
    };
    if is_edit && [Defaults::AsStored, defaults].into_iter().any(is_as_shown) {
        let mut same = old.clone();
        same.task.component.registry_auth = spec.task.component.registry_auth;
        return Ok(Read { spec: same, warnings });
    }
    if let Some(provider) = &mut stored.provider {
        let image = &mut spec.task.component.image;
        let has_same_tag = provider.tag.as_ref() == Some(&*image);
        // A client that is shown the tag must not deploy a newer image by scaling.
        let repeats_tag = is_edit && has_same_tag && is_go_library(headers);
        if repeats_tag && spec.task.force_update == old.task.force_update {
            image.clone_from(&old.task.component.image);
        }
        provider.tag.take_if(|_| !has_same_tag && *image != old.task.component.image);
    }
    if is_docker_cli(headers) {
        spelling = stored;
    } else if !is_provider {
        spelling.provider = stored.provider;
    }
    spelling.store(&mut spec);
    warnings.extend(dropped::reconcile(old, &mut spec, source));
    Ok(Read { spec, warnings })
}

fn read(body: Value, headers: &HeaderMap) -> Result<(Read, Source), Failure> {
    let given: ServiceSpec = typed(body.clone())?;
    let preserved: Preserved = typed(body)?;
    let source = given.source();
    let Read { mut spec, mut warnings } = given.read()?;
    warnings.extend(preserved.warnings());
    preserved.store(&mut spec);
    spec.task.component.registry_auth = registry_auth(headers)?.map(SecretBytes::new);
    Ok((Read { spec, warnings }, source))
}

/// `null` if there are none, as Go has it.
fn all(mut warnings: Vec<String>, more: Vec<String>) -> Option<Vec<String>> {
    warnings.extend(more);
    (!warnings.is_empty()).then_some(warnings)
}

#[derive(Serialize)]
struct Created {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Warnings")]
    warnings: Option<Vec<String>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Updated {
    warnings: Option<Vec<String>>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn write(body: Value) -> Result<skep_api::ServiceSpec, Failure> {
        read(body, &HeaderMap::new()).map(|(read, _)| read.spec)
    }

    #[test]
    fn accepted_fields_are_read_back_and_add_no_visible_label() {
        let template = json!({
            "ContainerSpec": {
                "Image": "web:1", "DNSConfig": {}, "Isolation": "default",
                "Init": true, "TTY": true, "OpenStdin": true, "StopSignal": "SIGINT",
                "Hosts": ["192.0.2.7 db database", "::1 six"], "Sysctls": {"a.b": "1"},
                "CapabilityAdd": ["CAP_NET_BIND_SERVICE"], "CapabilityDrop": ["ALL"],
                "Ulimits": [{"Name": "core", "Soft": 0, "Hard": 1}], "OomScoreAdj": -5,
                "Privileges": {"SELinuxContext": {"Type": "t"}, "NoNewPrivileges": true},
                "Mounts": [
                    {"Type": "volume", "Target": "/a"},
                    {"Type": "volume", "Target": "/b", "VolumeOptions": {"NoCopy": true}},
                    {"Type": "tmpfs", "Target": "/c", "TmpfsOptions": {"SizeBytes": 9, "Mode": 448}},
                ],
            },
            "Resources": {"Limits": {}, "Reservations": {}, "SwapBytes": 0},
            "RestartPolicy": {"Condition": "any", "MaxAttempts": 0},
            "Placement": {"Platforms": [{"Architecture": "amd64", "OS": "linux"}]},
            "Networks": [{"Target": "a"}, {"Target": "b", "DriverOpts": {"x": "y"}}],
            "ForceUpdate": 0, "Runtime": "container",
        });
        let spec = write(json!({"TaskTemplate": template})).unwrap();
        assert_eq!(spec.labels["skep.extra_hosts"], "db=192.0.2.7,database=192.0.2.7,six=::1");
        let shown = json!(Shown::new(&spec, Defaults::AsStored));
        assert_eq!((&shown["TaskTemplate"], &shown["Labels"]), (&template, &json!({})));
        assert_eq!(write(shown), Ok(spec));
    }

    const IMAGE: &str = "/TaskTemplate/ContainerSpec/Image";
    const GO: &str = "Go-http-client/1.1";
    const PYTHON: &str = "docker-sdk-python/7.1.0";

    fn agent(client: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert("user-agent", client.parse().unwrap());
        headers
    }

    /// Adds the fields that OpenTofu's provider always states.
    fn like_provider(mut body: Value) -> Value {
        let stated = json!({"TaskTemplate": {"ContainerSpec": {
            "Image": "web:1", "StopGracePeriod": 0, "Healthcheck": {}, "DNSConfig": {},
            "Isolation": "default",
        }}});
        super::super::preserved::fill(&mut body, &stated);
        body
    }

    /// A service that `client` created, and whose tag the managers pinned.
    fn created(client: &str, body: Value) -> skep_api::Service {
        let mut spec = read_new(body, &agent(client)).unwrap().spec;
        spec.task.component.image += "@sha256:1";
        skep_api::Service::new(skep_api::Id::from_u128(1), spec)
    }

    #[test]
    fn the_provider_reads_back_its_own_spelling() {
        let template = json!({
            "ContainerSpec": {
                "Image": "web:1", "DNSConfig": {}, "Isolation": "default",
                "StopGracePeriod": 0, "Healthcheck": {"Test": ["NONE"]}, "Hosts": ["192.0.2.8 b"],
                "Mounts": [{"Type": "tmpfs", "Target": "/t", "TmpfsOptions": {}}],
            },
            "Resources": {"Limits": {"MemoryBytes": 9}},
            "RestartPolicy": {"Condition": "none", "MaxAttempts": 0},
            "Placement": {}, "ForceUpdate": 0, "Runtime": "container",
        });
        let update = json!({"Parallelism": 1, "FailureAction": "pause", "MaxFailureRatio": 0.1});
        let labels = json!({"skep.extra_hosts": "a=192.0.2.7"});
        let body = json!({"TaskTemplate": template, "UpdateConfig": update, "Labels": labels});
        let service = created(GO, body);
        let stored: Value = service.spec.labels[skep_api::DOCKER_FIELDS_LABEL].parse().unwrap();
        let golden = include_str!("../../../../tests/golden/level-7.spelling.json");
        assert_eq!(stored["Spelling"], golden.parse::<Value>().unwrap());
        let shown = Shown::current(&seen_by(service.clone(), &agent(GO)), Defaults::AsStored);
        assert_eq!(shown["Labels"], labels);
        assert_eq!((&shown["TaskTemplate"], &shown["UpdateConfig"]), (&template, &update));

        let mut edited = (*service.spec).clone();
        edited.task.component.image = "web:2@sha256:2".to_owned();
        edited.task.restart.delay = std::time::Duration::ZERO;
        let shown = &Shown::previous(&edited)["TaskTemplate"];
        assert_eq!(shown["ContainerSpec"]["Image"], "web:2@sha256:2");
        assert_eq!(shown["RestartPolicy"]["Delay"], 0);
    }

    #[test]
    fn a_script_reads_the_digest_and_deploys_by_writing_the_tag() {
        let plain = json!({"TaskTemplate": {"ContainerSpec": {"Image": "web:1"}}});
        let check = json!({"TaskTemplate": {"ContainerSpec": {"Healthcheck": {"Test": ["NONE"]}}}});
        let full = like_provider(check);
        for (creator, body, script) in
            [(PYTHON, &plain, PYTHON), (GO, &plain, GO), (GO, &full, PYTHON), (PYTHON, &full, GO)]
        {
            let (mut service, headers) = (created(creator, body.clone()), agent(script));
            for round in 1..3 {
                let seen = seen_by(service.clone(), &headers);
                let mut body = Shown::current(&seen, Defaults::AsStored);
                let image = std::mem::replace(body.pointer_mut(IMAGE).unwrap(), json!("web:1"));
                assert_eq!(image, format!("web:1@sha256:{round}"), "{creator} {script}");
                let mut spec =
                    read_update(body, &headers, &service, Defaults::AsStored).unwrap().spec;
                assert_eq!(spec.task.component.image, "web:1", "{creator} {script}");
                spec.task.component.image += "@sha256:2";
                service.spec = spec.into();
            }
        }
    }

    #[test]
    fn an_edit_keeps_the_digest_behind_the_providers_tag() {
        let (tag, pinned, newer) = ("web:1", "web:1@sha256:1", "web:1@sha256:2");
        let service = created(GO, like_provider(json!({})));
        for (client, field, value, sent, shown) in [
            (GO, "/Mode/Replicated/Replicas", json!(3), pinned, tag),
            (GO, "/TaskTemplate/ForceUpdate", json!(1), tag, tag),
            (GO, "/TaskTemplate/Runtime", json!(""), tag, tag),
            (GO, IMAGE, json!(pinned), pinned, pinned),
            ("Docker-Client/28", IMAGE, json!(pinned), pinned, tag),
            ("Docker-Client/28", IMAGE, json!(newer), newer, newer),
        ] {
            let headers = agent(client);
            let mut body = like_provider(Shown::current(&service, Defaults::AsStored));
            *body.pointer_mut(field).unwrap() = value;
            let spec = read_update(body, &headers, &service, Defaults::AsStored).unwrap().spec;
            assert_eq!(spec.task.component.image, sent, "{client} {field}");
            assert_eq!(Shown::previous(&spec).pointer(IMAGE), Some(&json!(shown)), "{field}");
        }
    }

    #[test]
    fn empty_fields_store_nothing_and_wrong_types_are_refused() {
        let with = |fields: Value| write(json!({"TaskTemplate": {"ContainerSpec": fields}}));
        let empty = json!({"Init": false, "Privileges": {"NoNewPrivileges": false}});
        assert_eq!(with(empty), Ok(skep_api::ServiceSpec::default()));
        assert!(with(json!({"init": "yes"})).unwrap_err().message().contains("Init"));
    }
}
