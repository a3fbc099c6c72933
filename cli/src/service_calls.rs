//! Reads, creates and changes a service, for `skep service`, `skep run` and `skep route`.

use skep_api::{Service, ServiceSpec};
use skep_wire::pb;

use crate::args::ServiceCreate;
use crate::client::Client;
use crate::error::CliResult;
use crate::{losses, out, registry_auth};

/// Reads one service. If `name` lacks its stack's prefix, the error has a hint.
pub(crate) async fn get(client: &Client, name: &str) -> CliResult<pb::Service> {
    match client.control().get_service(pb::ByName { name: name.to_owned() }).await {
        Ok(service) => Ok(service.into_inner()),
        Err(status) if status.code() == tonic::Code::NotFound => {
            Err(crate::habits::with_full_name(client, name, status.into()).await)
        }
        Err(status) => Err(status.into()),
    }
}

/// Creates a service with a `spec` that was made from `args`, and returns its ID.
pub(crate) async fn submit_spec(
    client: &Client,
    args: &ServiceCreate,
    mut spec: ServiceSpec,
) -> CliResult<String> {
    if args.scalars.with_registry_auth {
        spec.task.component.registry_auth = registry_auth::for_image(&spec.task.component.image)?;
    }
    let call = async |offers_shell| {
        let request = pb::CreateServiceRequest {
            spec: Some((&spec).into()),
            resolve_image: resolve_image(args.scalars.no_resolve_image),
            offers_shell,
        };
        client.control().create_service(request).await
    };
    let created = crate::shell::supplied(client, call).await?.into_inner();
    warn(&created.warnings);
    Ok(created.id)
}

/// Reads a service, changes its spec and writes it back. After a concurrent write, it silently
/// reapplies the change to the new spec.
pub(crate) async fn change(
    client: &Client,
    name: &str,
    resolve_image: &str,
    apply: impl Fn(&mut ServiceSpec) -> CliResult<()>,
) -> CliResult<(String, Vec<String>)> {
    const ATTEMPTS_MAX: usize = 5;
    let mut attempt = 0;
    loop {
        attempt += 1;
        let service = Service::try_from(get(client, name).await?)?;
        let mut spec = ServiceSpec::clone(&service.spec);
        apply(&mut spec)?;
        let request = pb::UpdateServiceRequest {
            id: service.id.to_string(),
            version: service.meta.version,
            spec: Some((&spec).into()),
            resolve_image: resolve_image.to_owned(),
            ..Default::default()
        };
        match update(client, request).await {
            Ok(warnings) => return Ok((service.id.to_string(), warnings)),
            Err(status) if status.code() == tonic::Code::Aborted && attempt < ATTEMPTS_MAX => {}
            Err(status) => return Err(status.into()),
        }
    }
}

/// Shows what an update gives up, and then makes it. Returns the other warnings.
pub(crate) async fn update(
    client: &Client,
    request: pb::UpdateServiceRequest,
) -> tonic::Result<Vec<String>> {
    let call = async |request| client.control().update_service(request).await;
    let done = losses::show_first(
        client,
        request,
        call,
        |it| [&mut it.losses_first, &mut it.offers_shell],
        |it| [&mut it.losses, &mut it.warnings],
    );
    Ok(Box::pin(done).await?.warnings)
}

/// Maps `--no-resolve-image` to a value of `stack deploy --resolve-image`.
pub(crate) fn resolve_image(never: bool) -> String {
    if never { "never" } else { "always" }.to_owned()
}

pub(crate) fn warn(warnings: &[String]) {
    for warning in warnings {
        out::note(warning);
    }
}
