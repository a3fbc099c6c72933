//! The services that `stack deploy --rollback-on-failure` has rolled back. Their status is that of
//! a user's rollback, which is not a problem.

use skep_api::{Id, Service, Time};

use crate::state::{Change, UndoneDeploy, View};

/// The change that follows the rollback of the failed deploy of the service `id`.
pub(crate) fn record(view: &View, id: Id<Service>, cause: &str) -> Option<Change> {
    let service = view.service(id)?;
    let record = UndoneDeploy { version: service.spec_version.0, cause: cause.to_owned() };
    Some(view.put_record(&id.to_string(), &service.meta.stack, &record))
}

/// The deploy of `service` that was undone at or after `start`.
pub(crate) fn since<'a>(
    view: &'a View,
    service: &Service,
    start: Time,
) -> Option<&'a UndoneDeploy> {
    let key = service.id.to_string();
    view.record_meta::<UndoneDeploy>(&key).filter(|meta| meta.updated_at >= start)?;
    view.get(&key)
}

/// Removes the records of services that are gone.
pub(crate) fn clean_up(view: &View) -> Vec<Change> {
    let service = |key: &str| view.service(key.parse().ok()?);
    view.remove_records::<UndoneDeploy>(|key, _| service(key).is_none())
}
