//! The secrets of upstreams. A spec names one without a version, so a rotation changes no spec and
//! restarts no task. [`of_upstream`] says whose secret it can be.

use skep_api::{
    Error, FileSource, Result, Secret, ServiceSpec, Task, Tenant, Upstream, UpstreamGrant,
};

use super::action::Actions;
use crate::query::secrets::named::{self, of_upstream};
use crate::query::secrets::version;
use crate::state::{Change, Key, Loan, Object, View};

/// Refuses changes that leave an upstream without a usable key, or that return it to a replaced one.
pub(crate) fn admit_upstreams(view: &View, changes: &[Change]) -> Result<()> {
    let (mut services, mut affects_secrets) = (Vec::new(), false);
    for change in changes {
        match change {
            Change::Create(object) | Change::Update(object) => match object {
                Object::Service(it) if it.spec.has_option(Upstream::LABEL) => services.push(it),
                Object::Secret(_) | Object::Access(_) => affects_secrets = true,
                other => affects_secrets |= other.is_record::<Tenant>(),
            },
            other => affects_secrets |= matches!(other, Change::Remove(Key::Secret(_))),
        }
    }
    if services.is_empty() && !(affects_secrets && any_exists(view)) {
        return Ok(());
    }
    let mut draft = Actions::new(view);
    draft.add(changes.to_vec());
    let after = draft.view();
    for service in services {
        check_spec(&after, &service.meta.stack, &service.spec).map_err(|error| Error {
            message: format!("service {}: {}", service.spec.name, error.message),
            ..error
        })?;
    }
    for (user, stack, upstream) in named::upstreams(&after) {
        let Some(old) = of_upstream(view, stack, &upstream) else { continue };
        let used =
            format!("secret '{}' is in use by upstream {} of {user}", old.spec.name, upstream.name);
        match of_upstream(&after, stack, &upstream) {
            Some(new) if new.id == old.id => {}
            Some(new) if view.secret(new.id).is_none() => {
                check_secret(&after, stack, &upstream)?;
            }
            _ if after.secret(old.id).is_some() => {
                return Err(Error::invalid(format!("{used}, which could then no longer use it"))
                    .hint(
                        "a stack with a tenant or a credential of its own needs its own secret",
                    ));
            }
            _ => return Err(Error::invalid(used).hint("remove that upstream first")),
        }
    }
    Ok(())
}

/// The valid secret of an upstream of `stack`.
pub(crate) fn check_secret<'a>(
    view: &'a View,
    stack: &str,
    upstream: &Upstream,
) -> Result<&'a Secret> {
    let found =
        of_upstream(view, stack, upstream).ok_or_else(|| {
            upstream.invalid("its secret was not found").hint(match stack {
            "" => "set `secret` to the NAME of `skep secret create NAME FILE`, outside any stack",
            _ => "declare it under the top-level `secrets`; a stack with a tenant or a credential \
                  of its own can use only its own secrets",
        })
        })?;
    if view.is_template(FileSource::Secret(found.id)) {
        return Err(upstream.invalid("its secret cannot be a template"));
    }
    upstream.key_in(found.spec.data.expose()).map(|_| found)
}

/// Whether the task has an upstream.
pub(crate) fn has_any(view: &View, task: &Task) -> bool {
    view.task_settings(task).is_some_and(|it| !it.options.upstreams.is_empty())
        || !Loan::upstreams_of(view, task.service).is_empty()
}

/// Whether the swarm has an upstream.
pub(crate) fn any_exists(view: &View) -> bool {
    named::upstreams(view).next().is_some()
}

/// The upstreams of a placed task. Its service's own hide those of its invitation.
pub(crate) fn grants(view: &View, task: &Task) -> Vec<UpstreamGrant> {
    let node = task.node.filter(|_| has_any(view, task)).and_then(|id| view.node(id));
    let (Some(_), Some(service), Some(settings)) =
        (node, view.service(task.service), view.task_settings(task))
    else {
        return Vec::new();
    };
    let own = settings.options.upstreams.iter().map(|it| (service.meta.stack.as_str(), it));
    let lent = Loan::upstreams_of(view, service.id).iter();
    let lent = lent.filter(|it| settings.options.upstreams.iter().all(|own| own.name != it.name));
    Vec::from_iter(own.chain(lent.map(|it| ("", it))).map(|(stack, upstream)| UpstreamGrant {
        upstream: upstream.clone(),
        key: of_upstream(view, stack, upstream).map(|it| it.id),
    }))
}

/// Whether an upstream uses this version of a secret.
pub(super) fn uses(view: &View, key: Key) -> bool {
    named::upstreams(view).any(|(_, stack, it)| {
        of_upstream(view, stack, &it).is_some_and(|it| Key::Secret(it.id) == key)
    })
}

fn check_spec(view: &View, stack: &str, spec: &ServiceSpec) -> Result<()> {
    for upstream in &spec.options().upstreams {
        let key = Key::Secret(check_secret(view, stack, upstream)?.id);
        if version::references(&spec.task.component)
            .any(|it| it == key || version::are_versions(view, it, key))
        {
            return Err(upstream
                .invalid("the service also mounts its secret, so tasks could read it")
                .hint(format!("remove {} from the service's own `secrets`", upstream.secret)));
        }
    }
    Ok(())
}
