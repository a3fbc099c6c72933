//! The swarm's settings for missing imports and for WASI 0.3.
//!
//! Managers know an image only from its metadata, which can be wrong or unreachable. Workers
//! therefore check the component again, as the task's grant tells them to.

use skep_api::{
    App, Error, Result, Service, ServiceSpec, SwarmSettings, Warnings, Wasi03Policy, Workload,
    excerpt,
};

use crate::state::{View, name_some, warnings};

/// How many imports a message names. Spin's Python SDK imports about a dozen that Skep lacks.
const NAMED_MAX: usize = 16;

/// Checks the image that a service is about to get.
/// `missing` are its imports that the host lacks; `stack` is the scope of the caller's credential.
pub(crate) fn admit_imports(
    settings: &SwarmSettings,
    stack: Option<&str>,
    service: &Service,
    missing: &[String],
) -> Result<()> {
    let image = image_name(&service.spec);
    if service.workload.as_ref().is_some_and(Workload::uses_wasi_0_3) {
        let refuse = |reason: &str, policy: Wasi03Policy| {
            let fix = format!("skep swarm update --wasi-0-3 {}", policy.name());
            Err(Error::invalid(format!("image {image} uses WASI 0.3, which {reason}"))
                .hint(format!("build it for WASI 0.2, or have an administrator run `{fix}`")))
        };
        match (settings.wasi_0_3, stack) {
            (Wasi03Policy::Off, None) => return refuse("is disabled", Wasi03Policy::Admins),
            (Wasi03Policy::Off | Wasi03Policy::Admins, Some(_)) => {
                return refuse("stack-scoped credentials may not deploy", Wasi03Policy::Everyone);
            }
            _ => {}
        }
    }
    match describe_missing(&service.spec, missing) {
        Some(text) if settings.strict_imports => Err(Error::invalid(text)
            .hint("remove the imports, or run `skep swarm update --strict-imports=false`")),
        _ => Ok(()),
    }
}

/// The warnings about the imports that the host lacks, and about the models of `app`.
///
/// SDKs import all interfaces of WASI and of Spin, and call few of them. An app imports any other
/// interface in order to call it.
pub fn import_warnings(spec: &ServiceSpec, missing: &[String], app: Option<&App>) -> Warnings {
    let is_of_sdk =
        |name: &String| ["wasi:", "fermyon:", "spin:"].iter().any(|it| name.starts_with(it));
    let (of_sdk, own): (Vec<_>, Vec<_>) = missing.iter().cloned().partition(is_of_sdk);
    let mut found = Warnings::default();
    found.notes.extend(describe_missing(spec, &of_sdk).map(warnings::missing_imports));
    found
        .dangers
        .extend((!own.is_empty()).then(|| warnings::unprovided_imports(&spec.name, list(&own))));
    let components =
        app.filter(|_| spec.options().llm.is_none()).map_or(&[][..], |it| &it.components);
    let callers = Vec::from_iter(components.iter().filter(|it| !it.ai_models.is_empty()));
    match name_some(callers.iter().map(|it| excerpt(&it.id).escape_debug().to_string())) {
        None => {}
        Some(_) if callers.len() == components.len() => {
            found.dangers.push(warnings::no_model_server(&spec.name))
        }
        Some(names) => found.notes.push(warnings::failing_model_calls(&spec.name, names)),
    }
    found
}

/// Whether workers must refuse the component of a task of `service` if it uses WASI 0.3.
/// `workload` is what managers know of the task's image.
pub(crate) fn denies_wasi_0_3(
    view: &View,
    policy: Wasi03Policy,
    service: &Service,
    workload: Option<&Workload>,
) -> bool {
    match policy {
        Wasi03Policy::Off => true,
        Wasi03Policy::Everyone => false,
        // An image that is known to use it has passed admission. Any other could have been
        // deployed with one of the stack's credentials.
        Wasi03Policy::Admins => {
            let mut scopes = view.accesses().filter_map(|one| one.spec.stack.as_ref());
            !workload.is_some_and(Workload::uses_wasi_0_3)
                && scopes.any(|of| view.is_in_scope(of, &service.meta.stack))
        }
    }
}

fn describe_missing(spec: &ServiceSpec, missing: &[String]) -> Option<String> {
    let (image, names) = (image_name(spec), list(missing));
    (!missing.is_empty())
        .then(|| format!("image {image} has imports that Skep does not provide: {names}"))
}

fn list(missing: &[String]) -> String {
    let shown = |name: &String| excerpt(name).escape_debug().to_string();
    let mut names: Vec<_> = missing.iter().take(NAMED_MAX).map(shown).collect();
    if missing.len() > NAMED_MAX {
        names.push(format!("and {} more", missing.len() - NAMED_MAX));
    }
    names.join(", ")
}

fn image_name(spec: &ServiceSpec) -> &str {
    spec.task.component.image.split('@').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use skep_api::{Access, AccessSpec, Digest, Id, Meta, Role, Time, WorkloadKind};

    use super::*;
    use crate::{Change, Entry, Object, Store};

    fn service(platform: &str) -> Service {
        let mut service = Service::new(Id::from_u128(1), ServiceSpec::default());
        service.workload = Some(Workload::new(WorkloadKind::Http, platform));
        service
    }

    #[test]
    fn the_policy_decides_which_credentials_deploy_wasi_0_3() {
        for (policy, allowed) in
            [("off", [false; 2]), ("admins", [true, false]), ("everyone", [true; 2])]
        {
            let mut settings = SwarmSettings::default();
            settings.set("wasi-0-3", policy).expect("valid");
            let admits = |platform| {
                let service = service(platform);
                [None, Some("shop")].map(|by| admit_imports(&settings, by, &service, &[]).is_ok())
            };
            assert_eq!((admits("wasip3"), admits("wasip2")), (allowed, [true; 2]), "{policy}");
        }
    }

    #[test]
    fn workers_check_unverified_images_in_stacks_with_credentials() {
        let spec = AccessSpec {
            name: "ci".into(),
            role: Role::Admin,
            stack: Some("shop".into()),
            templates: Vec::new(),
            proof: Digest([0; 32]),
            expires_at: None,
        };
        let access = Access { id: Id::from_u128(2), meta: Meta::default(), spec };
        let (mut store, changes) = (Store::new(), vec![Change::Create(Object::Access(access))]);
        store.apply(1, &Entry { time: Time::from_secs(1), changes }).expect("applies");
        for (stack, platform, denied) in
            [("shop", "wasip2", true), ("shop", "wasip3", false), ("blog", "wasip2", false)]
        {
            let mut service = service(platform);
            service.meta.stack = stack.into();
            // The task's image decides, which may not be the service's.
            let workload = service.workload.take();
            let policy = Wasi03Policy::Admins;
            assert_eq!(denies_wasi_0_3(&store.view(), policy, &service, workload.as_ref()), denied);
        }
    }
}
