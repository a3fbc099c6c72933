//! Writing services.

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use serde::Serialize;
use serde_json::Value;
use skep_api::SecretBytes;
use skep_wire::pb;

use super::dropped::{self, Source};
use super::input::{Read, ServiceSpec};
use super::preserved::Preserved;
use crate::api::Api;
use crate::body::{Input, registry_auth, typed, version};
use crate::failure::Failure;
use crate::filters::Params;
use crate::json::Json;

/// `POST /services/create`. A tag is pinned to its digest if the client did not do that.
pub(crate) async fn create(
    State(api): State<Api>,
    headers: HeaderMap,
    Input(given): Input<Value>,
) -> Result<impl IntoResponse, Failure> {
    let (Read { spec, warnings }, _) = read(given, &headers)?;
    let request =
        pb::CreateServiceRequest { spec: Some((&spec).into()), resolve_image: String::new() };
    let created = api.control().create_service(request).await?.into_inner();
    let body = Created { id: created.id, warnings: all(warnings, created.warnings) };
    Ok((StatusCode::CREATED, Json(body)))
}

/// `POST /services/{id}/update`
pub(crate) async fn update(
    State(api): State<Api>,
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
    let (spec, warnings) = match rollback {
        // Only the version of the service counts then.
        true => (None, Vec::new()),
        false => {
            let (Read { mut spec, mut warnings }, source) = read(given, &headers)?;
            // If the service changes after this read, `version` makes the update fail.
            let current = api.control().get_service(pb::ByName { name: id.clone() }).await?;
            let current = skep_api::Service::try_from(current.into_inner())?;
            warnings.extend(dropped::reconcile(&current.spec, &mut spec, source));
            (Some((&spec).into()), warnings)
        }
    };
    let request = pb::UpdateServiceRequest { id, version, spec, rollback, ..Default::default() };
    let updated = api.control().update_service(request).await?.into_inner();
    Ok(Json(Updated { warnings: all(warnings, updated.warnings) }))
}

/// `DELETE /services/{id}`
pub(crate) async fn remove(
    State(api): State<Api>,
    Path(name): Path<String>,
) -> Result<(), Failure> {
    api.control().remove_service(pb::ByName { name }).await?;
    Ok(())
}

fn read(body: Value, headers: &HeaderMap) -> Result<(Read, Source), Failure> {
    let given: ServiceSpec = typed(body.clone())?;
    let preserved: Preserved = typed(body)?;
    let source = given.source();
    let Read { mut spec, mut warnings } = given.read()?;
    warnings.extend(preserved.warnings());
    if spec.task.limits.pids != 0 {
        warnings.push("Pids has no effect: components have no processes".to_owned());
    }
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
    use crate::service::spec::{Defaults, ServiceSpec as Shown};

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

    #[test]
    fn empty_fields_store_nothing_and_wrong_types_are_refused() {
        let with = |fields: Value| write(json!({"TaskTemplate": {"ContainerSpec": fields}}));
        let empty = json!({"Init": false, "Privileges": {"NoNewPrivileges": false}});
        assert_eq!(with(empty), Ok(skep_api::ServiceSpec::default()));
        assert!(with(json!({"init": "yes"})).unwrap_err().message().contains("Init"));
    }
}
