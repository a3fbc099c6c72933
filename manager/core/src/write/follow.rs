//! Services that follow their tag. The leader polls, and writes a new digest as a user would.
//!
//! | the tag's digest | the service |
//! |---|---|
//! | is the one that it has | stays |
//! | was rolled back, automatically or by a user, or its update paused | stays, until a user deploys that digest |
//! | is another, and an update is in progress | waits for its end |
//! | is another | is updated, within the limits of a stack's credential if one has written it |

use std::collections::BTreeMap;
use std::time::Duration;

use skep_api::{
    DependencyCondition, Digest, Error, Note, Reference, Result, STACK_IMAGE_LABEL, Service,
    ServiceSpec, UpdateState,
};

use crate::state::{CAUSE_BYTES_MAX, Change, FollowedTag, Key, View, one_line, warnings};
use crate::write::tenant_data::{image_history, pinned_digest};

/// The call that the audit log names for the leader's own updates.
pub const CALL: &str = "FollowTag";
/// The shortest interval, unless the registry is on the leader's own machine.
const INTERVAL_MIN: Duration = Duration::from_secs(60);
/// The longest delay that failures cause.
const BACKOFF_MAX: Duration = Duration::from_secs(3600);
/// The failed digests that a service remembers. A tag does not return to older ones in practice.
const FAILED_MAX: usize = 100;
/// The failures in a row that make a problem. A signature may come a little after its image.
const FAILURES_MIN: u32 = 3;

/// A tag that a service follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tag<'a> {
    /// The image without its digest.
    pub name: &'a str,
    /// Its registry.
    pub host: &'a str,
    interval: Duration,
}

impl<'a> Tag<'a> {
    /// The tag that `spec` follows. A digest in a compose file is meant exactly.
    pub fn of(spec: &'a ServiceSpec) -> Option<Self> {
        let (interval, image) = (spec.options().follow_tag?, &spec.task.component.image);
        let parsed = Reference::parse(image)?;
        let is_exact = parsed.digest.is_some()
            && (parsed.tag.is_none()
                || spec.labels.get(STACK_IMAGE_LABEL).is_some_and(|it| image.ends_with(it)));
        let host =
            parsed.host.filter(|_| !is_exact && !skep_api::ExternalServer::is_bound(spec))?;
        Some(Self { name: image.split('@').next()?, host, interval })
    }

    /// The time between two polls, after that many failures in a row.
    pub fn delay(&self, failures: u32) -> Duration {
        let is_local =
            ["localhost", "127.0.0.1"].contains(&self.host.split(':').next().unwrap_or(""));
        let least = if is_local { Duration::from_secs(1) } else { INTERVAL_MIN };
        let interval = self.interval.max(least);
        interval.saturating_mul(2_u32.saturating_pow(failures)).min(BACKOFF_MAX).max(interval)
    }
}

/// The warning for a spec whose image is pinned, if its option has no effect.
pub fn warning(spec: &ServiceSpec) -> Option<Note> {
    (spec.options().follow_tag.is_some() && Tag::of(spec).is_none())
        .then(|| warnings::unfollowed_tag(&spec.name))
}

/// Whether `service` is to be updated now that its tag has this digest.
pub fn is_wanted(view: &View, service: &Service, digest: Digest) -> bool {
    digest_of(service) != Some(digest)
        && !service.update_state().is_some_and(UpdateState::is_in_progress)
        && !failed(view, service).contains(&digest.to_string())
}

/// The stack to which the leader's updates of `service` are limited. Otherwise a registry of its own
/// would give a stack's credential the images and rights of an administrator.
pub fn scope<'a>(view: &View, service: &'a Service) -> Option<&'a str> {
    let is_scoped = view.get_by_id::<FollowedTag>(service.id).is_some_and(|it| it.is_scoped);
    let stack = service.meta.stack.as_str();
    (is_scoped || view.tenant_of_stack(stack).is_some()).then_some(stack)
}

/// Records the outcome of a poll: the tag's digest, or its error with the number of failures in a row.
pub fn note_outcome(
    view: &View,
    service: &Service,
    outcome: std::result::Result<Option<Digest>, (&str, u32)>,
) -> Option<Change> {
    let key = service.id.to_string();
    let stored = view.get::<FollowedTag>(&key)?;
    let error = match outcome {
        Err((_, failures)) if failures < FAILURES_MIN => return None,
        Err((text, _)) => one_line(text, CAUSE_BYTES_MAX),
        Ok(Some(digest)) if failed(view, service).contains(&digest.to_string()) => {
            format!("its tag has {digest}, whose update was paused or undone")
        }
        Ok(_) => String::new(),
    };
    (error != stored.error)
        .then(|| view.put_record(&key, "", &FollowedTag { error, ..stored.clone() }))
}

fn digest_of(service: &Service) -> Option<Digest> {
    pinned_digest(&service.spec.task.component.image)
}

/// The digests that `service` does not follow to, oldest first.
fn failed(view: &View, service: &Service) -> Vec<String> {
    let Some(record) = view.get_by_id::<FollowedTag>(service.id) else { return Vec::new() };
    let has_failed = record.written != digest_of(service).map(|it| it.to_string())
        || service.update_state() == Some(UpdateState::Paused);
    record.failed.iter().chain(record.written.as_ref().filter(|_| has_failed)).cloned().collect()
}

/// Checks the services in `changes` that follow a tag, and adds their records. `scope` is the stack
/// that the caller is limited to, and `call` is the one that it makes.
pub(crate) fn admit(
    view: &View,
    scope: Option<&str>,
    call: &str,
    changes: &mut Vec<Change>,
) -> Result<()> {
    let mut records = BTreeMap::new();
    for change in changes.iter() {
        if let Some(service) = change.written_service() {
            check_migrations(&service.spec)?;
            records.insert(service.id, record(view, scope, call, service));
        } else if let Change::Remove(Key::Service(id)) = change {
            records.insert(*id, view.remove_record::<FollowedTag>(&id.to_string()));
        }
    }
    // At the front, so that no service lacks its scope if the changes span several entries.
    changes.splice(0..0, records.into_values().flatten());
    Ok(())
}

fn check_migrations(spec: &ServiceSpec) -> Result<()> {
    let options = spec.options();
    let mut needs = options.depends_on.iter().filter(|_| options.follow_tag.is_some());
    match needs.find(|it| it.condition == DependencyCondition::CompletedSuccessfully) {
        None => Ok(()),
        Some(need) => Err(Error::invalid(format!(
            "service {} cannot follow its tag, because a new version could start before that of \
             its migration {}",
            spec.name, need.service
        ))
        .hint("remove `follow_tag`, and update both with `skep stack deploy`")),
    }
}

/// The change of the record that accompanies the write of `next`.
fn record(view: &View, scope: Option<&str>, call: &str, next: &Service) -> Option<Change> {
    let stored = view.get_by_id::<FollowedTag>(next.id);
    if stored.is_none() && next.spec.options().follow_tag.is_none() {
        return None;
    }
    let written = digest_of(next).map(|it| it.to_string());
    let mut record = FollowedTag { written, is_scoped: scope.is_some(), ..Default::default() };
    if let Some(before) = view.service(next.id) {
        record.failed = failed(view, before);
        // A tag that moves back says nothing against the digest that it leaves.
        let is_return = digest_of(next).filter(|_| call != CALL).is_some_and(|digest| {
            let mut revisions = view.revision_images().filter(|it| *it.1 == before.meta.stack);
            image_history(before).contains(&digest) || revisions.any(|it| it.0 == digest)
        });
        record.failed.extend(digest_of(before).filter(|_| is_return).map(|it| it.to_string()));
        record.failed.dedup();
        record.failed.retain(|it| Some(it) != record.written.as_ref());
        record.failed.drain(..record.failed.len().saturating_sub(FAILED_MAX));
        // A rollback can return to a tag that such a credential chose.
        record.is_scoped |= stored.is_some_and(|it| it.is_scoped);
    }
    (stored != Some(&record)).then(|| view.put_record(&next.id.to_string(), "", &record))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::state::Object;
    use crate::tests::{Cluster, cluster, service_spec};
    use crate::{ServiceWrite, Store, admit_create_service, admit_update_service};

    fn spec(image: &str) -> ServiceSpec {
        service_spec("web", &[&format!("image={image}"), "label=skep.follow_tag:10s"])
    }

    fn version(digest: u8) -> ServiceSpec {
        spec(&format!("r.example/web:1@{}", Digest([digest; 32])))
    }

    fn web(swarm: &Cluster) -> Service {
        swarm.view().service_named("web").unwrap().clone()
    }

    fn write(swarm: &mut Cluster, scope: Option<&str>, write: ServiceWrite) {
        write_by(swarm, scope, "", write);
    }

    fn write_by(swarm: &mut Cluster, scope: Option<&str>, call: &str, write: ServiceWrite) {
        let (view, web) = (swarm.view(), web(swarm));
        let mut changes = admit_update_service(&view, web.id, web.meta.version, write).unwrap();
        admit(&view, scope, call, &mut changes).unwrap();
        swarm.apply(changes);
    }

    /// The versions that a new leader would roll out, once the service's update is over.
    fn wanted(swarm: &Cluster) -> Vec<u8> {
        let view = Store::restore(swarm.view().snapshot()).unwrap().view();
        let web = Service { update_status: None, ..web(swarm) };
        (1..=4).filter(|digest| is_wanted(&view, &web, Digest([*digest; 32]))).collect()
    }

    #[test]
    fn a_digest_that_was_rolled_back_is_not_tried_until_a_user_deploys_it() {
        let mut swarm = cluster("node n1");
        let view = swarm.view();
        let mut changes = admit_create_service(&view, version(1), &mut swarm.ids).unwrap().changes;
        admit(&view, None, "", &mut changes).unwrap();
        swarm.apply(changes);
        assert_eq!((wanted(&swarm), scope(&view, &web(&swarm))), (vec![2, 3, 4], None));
        let to = |digest| ServiceWrite::Spec(Box::new(version(digest)));
        write(&mut swarm, Some("shop"), to(2));
        // An automatic rollback passes no admission.
        let back = crate::write::revise::revise(&swarm.view(), &web(&swarm), Arc::new(version(1)));
        swarm.apply(vec![Change::Update(Object::Service(back))]);
        assert_eq!(wanted(&swarm), [3, 4]);
        write(&mut swarm, None, to(3));
        assert_eq!(wanted(&swarm), [1, 4]);
        write(&mut swarm, None, to(1));
        assert_eq!(wanted(&swarm), [4]);
        write(&mut swarm, None, to(2));
        write(&mut swarm, None, to(4));
        assert_eq!(wanted(&swarm), [2]);
        assert!(scope(&swarm.view(), &web(&swarm)).is_some());
        write_by(&mut swarm, None, CALL, to(2));
        assert_eq!(wanted(&swarm), [4]);
    }

    #[test]
    fn only_a_registrys_tag_is_polled_and_failures_slow_that_down() {
        let mut exact = version(1);
        exact.labels.insert(STACK_IMAGE_LABEL.to_owned(), exact.task.component.image.clone());
        for spec in [exact, spec("web:1"), spec(&format!("r.example/web@{}", Digest([1; 32])))] {
            assert!(warning(&spec).is_some(), "{}", spec.task.component.image);
        }
        let delays =
            |spec| [0, 1, 40].map(|failures| Tag::of(&spec).unwrap().delay(failures).as_secs());
        assert_eq!(delays(version(1)), [60, 120, 3600]);
        assert_eq!(delays(spec("localhost:5000/web:1")), [10, 20, 3600]);
    }

    #[test]
    fn a_rate_limit_doubles_the_delay_and_is_a_problem_until_a_poll_succeeds() {
        let mut swarm = cluster("node n1");
        let view = swarm.view();
        let mut changes = admit_create_service(&view, version(1), &mut swarm.ids).unwrap().changes;
        admit(&view, None, "", &mut changes).unwrap();
        swarm.apply(changes);
        let (service, refusal) = (web(&swarm), "429 Too Many Requests");
        let tag = Tag::of(&service.spec).unwrap();
        for (failures, seconds, error) in
            [(1, 120, ""), (2, 240, ""), (3, 480, refusal), (6, 3600, refusal), (0, 60, "")]
        {
            let outcome = if failures > 0 { Err((refusal, failures)) } else { Ok(None) };
            if let Some(change) = note_outcome(&swarm.view(), &service, outcome) {
                swarm.apply(vec![change]);
            }
            assert_eq!(tag.delay(failures).as_secs(), seconds);
            assert_eq!(swarm.view().get_by_id::<FollowedTag>(service.id).unwrap().error, error);
        }
    }
}
