//! Converts changes and entries to and from protobuf. Disk and wire formats never depend on a Rust
//! layout, so versions of Skep can read each other's data.

use std::sync::Arc;
use std::time::Duration;

use skep_api::{CollectMap, Id, SpecVersion, TaskState, Time};
use skep_manager_core::{
    Change, Entry, FEATURE_LEVEL, KeptSpec, Key, Object, RecordError, RestoreError, Snapshot,
};
use skep_wire::{WireError, pb};

use crate::migrate;

/// A message is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DecodeError {
    /// A required field is missing.
    #[error("`{0}` is missing")]
    Missing(&'static str),
    /// A field's value is invalid.
    #[error("`{0}` is not a {1}")]
    Value(String, &'static str),
    /// An object in it is invalid.
    #[error(transparent)]
    Wire(WireError),
    /// A record in it is damaged.
    #[error(transparent)]
    Record(RecordError),
    /// The objects of a snapshot do not form a store.
    #[error(transparent)]
    Snapshot(RestoreError),
}

/// An entry as it is stored and sent.
pub(crate) fn entry_to_pb(entry: &Entry) -> pb::Entry {
    pb::Entry {
        time: entry.time.as_nanos(),
        changes: entry.changes.iter().map(change_to_pb).collect(),
        level: entry.level(),
    }
}

/// An entry that was stored or sent. A damaged record makes it unreadable: if the store only refused
/// the entry, this manager would continue without a change that others may have applied.
pub(crate) fn entry_from_pb(mut entry: pb::Entry) -> Result<Entry, DecodeError> {
    migrate::entry(&mut entry);
    let changes: Vec<_> =
        entry.changes.into_iter().map(change_from_pb).collect::<Result<_, _>>()?;
    changes.iter().try_for_each(Change::check_record).map_err(DecodeError::Record)?;
    Ok(Entry { time: Time::from_nanos(entry.time), changes })
}

/// A change as it is stored and sent.
pub(crate) fn change_to_pb(change: &Change) -> pb::Change {
    use pb::change::Change as To;
    let change = match change {
        Change::Create(object) => To::Create(object_to_pb(object)),
        Change::Update(object) => To::Update(object_to_pb(object)),
        Change::Remove(key) => To::Remove(key_to_pb(*key)),
        Change::TaskStatus { task, status } => To::TaskStatus(pb::TaskStatusChange {
            task: task.to_string(),
            status: Some(status.into()),
        }),
        Change::TaskDesired { task, desired } => To::TaskDesired(pb::TaskDesiredChange {
            task: task.to_string(),
            desired: u32::from(*desired as u16),
        }),
        Change::ServiceDemand { service, tasks } => {
            let service = service.to_string();
            To::ServiceDemand(pb::ServiceDemandChange { service, tasks: *tasks })
        }
        Change::Level(level) => To::Level(*level),
        Change::TaskKill { task, grace } => To::TaskKill(pb::TaskKillChange {
            task: task.to_string(),
            grace_ns: skep_wire::nanos(*grace),
        }),
        Change::TaskAssign { task, node, ports, addresses, generic, node_labels, status } => {
            let generic = generic.iter().map(|(kind, of_kind)| (kind.clone(), of_kind.into()));
            To::TaskAssign(pb::TaskAssignChange {
                generic: generic.collect_map(),
                node_labels: node_labels.as_deref().map(Into::into),
                task: task.to_string(),
                node: node.map(|node| node.to_string()),
                ports: ports.iter().map(Into::into).collect(),
                addresses: addresses.iter().map(Into::into).collect(),
                status: Some(status.into()),
            })
        }
    };
    pb::Change { change: Some(change) }
}

fn change_from_pb(change: pb::Change) -> Result<Change, DecodeError> {
    use pb::change::Change as From;
    Ok(match need(change.change, "change")? {
        From::Create(object) => Change::Create(object_from_pb(object)?),
        From::Update(object) => Change::Update(object_from_pb(object)?),
        From::Remove(key) => Change::Remove(key_from_pb(key)?),
        From::TaskStatus(c) => {
            Change::TaskStatus { task: id(&c.task)?, status: wire(need(c.status, "status")?)? }
        }
        From::TaskDesired(c) => {
            Change::TaskDesired { task: id(&c.task)?, desired: state(c.desired)? }
        }
        From::ServiceDemand(c) => {
            Change::ServiceDemand { service: id(&c.service)?, tasks: c.tasks }
        }
        From::Level(level) => Change::Level(level),
        From::TaskKill(c) => {
            Change::TaskKill { task: id(&c.task)?, grace: Duration::from_nanos(c.grace_ns) }
        }
        From::TaskAssign(c) => Change::TaskAssign {
            task: id(&c.task)?,
            node: c.node.as_deref().map(id).transpose()?,
            ports: c.ports.into_iter().map(wire).collect::<Result<_, _>>()?,
            addresses: c.addresses.into_iter().map(wire).collect::<Result<_, _>>()?,
            generic: c
                .generic
                .into_iter()
                .map(|(kind, generic)| Ok((kind, wire(generic)?)))
                .collect::<Result<_, DecodeError>>()?,
            node_labels: c.node_labels.map(|labels| Box::new(labels.into())),
            status: wire(need(c.status, "status")?)?,
        },
    })
}

/// An object as it is stored and sent.
pub(crate) fn object_to_pb(object: &Object) -> pb::Object {
    use pb::object::Object as To;
    let object = match object {
        Object::Cluster(o) => To::Cluster(o.into()),
        Object::Authority(o) => To::Authority(o.into()),
        Object::Node(o) => To::Node(o.into()),
        Object::Service(o) => To::Service(o.into()),
        Object::Task(o) => To::Task(o.into()),
        Object::Network(o) => To::Network(o.into()),
        Object::Secret(o) => To::Secret(o.into()),
        Object::Config(o) => To::Config(o.into()),
        Object::Image(o) => To::Image(o.into()),
        Object::Access(o) => To::Access(o.into()),
        Object::Deed(o) => To::Deed(o.into()),
    };
    pb::Object { object: Some(object) }
}

/// An object that was stored or sent.
pub(crate) fn object_from_pb(object: pb::Object) -> Result<Object, DecodeError> {
    use pb::object::Object as From;
    Ok(match need(object.object, "object")? {
        From::Cluster(o) => Object::Cluster(wire(o)?),
        From::Authority(o) => Object::Authority(wire(o)?),
        From::Node(o) => Object::Node(wire(o)?),
        From::Service(o) => Object::Service(wire(o)?),
        From::Task(o) => Object::Task(wire(o)?),
        From::Network(o) => Object::Network(wire(o)?),
        From::Secret(o) => Object::Secret(wire(o)?),
        From::Config(o) => Object::Config(wire(o)?),
        From::Image(o) => Object::Image(wire(o)?),
        From::Access(o) => Object::Access(wire(o)?),
        From::Deed(o) => Object::Deed(wire(o)?),
    })
}

/// A store's snapshot as it is stored and sent.
pub(crate) fn snapshot_to_pb(snapshot: &Snapshot) -> pb::Snapshot {
    let kept = |kept: &KeptSpec| pb::KeptSpec {
        service: kept.service.to_string(),
        version: kept.version.0,
        spec: Some(kept.spec.as_ref().into()),
    };
    pb::Snapshot {
        version: snapshot.version,
        time: snapshot.time.as_nanos(),
        // Its objects have the current form even before the leader has raised the swarm's level.
        level: snapshot.level.max(FEATURE_LEVEL),
        swarm_level: Some(snapshot.level).filter(|level| *level < FEATURE_LEVEL),
        objects: snapshot.objects.iter().map(object_to_pb).collect(),
        specs: snapshot.specs.iter().map(kept).collect(),
    }
}

/// A store's snapshot that was stored or sent.
pub(crate) fn snapshot_from_pb(mut snapshot: pb::Snapshot) -> Result<Snapshot, DecodeError> {
    migrate::snapshot(&mut snapshot);
    let kept = |kept: pb::KeptSpec| {
        Ok(KeptSpec {
            service: id(&kept.service)?,
            version: SpecVersion(kept.version),
            spec: Arc::new(wire(need(kept.spec, "spec")?)?),
        })
    };
    Ok(Snapshot {
        version: snapshot.version,
        time: Time::from_nanos(snapshot.time),
        level: snapshot.swarm_level.unwrap_or(snapshot.level),
        specs: snapshot.specs.into_iter().map(kept).collect::<Result<_, DecodeError>>()?,
        objects: snapshot.objects.into_iter().map(object_from_pb).collect::<Result<_, _>>()?,
    })
}

fn key_to_pb(key: Key) -> pb::Key {
    use pb::key::Key as To;
    let key = match key {
        Key::Cluster(id) => To::Cluster(id.to_string()),
        Key::Authority(id) => To::Authority(id.to_string()),
        Key::Node(id) => To::Node(id.to_string()),
        Key::Service(id) => To::Service(id.to_string()),
        Key::Task(id) => To::Task(id.to_string()),
        Key::Network(id) => To::Network(id.to_string()),
        Key::Secret(id) => To::Secret(id.to_string()),
        Key::Config(id) => To::Config(id.to_string()),
        Key::Image(id) => To::Image(id.to_string()),
        Key::Access(id) => To::Access(id.to_string()),
        Key::Deed(id) => To::Deed(id.to_string()),
    };
    pb::Key { key: Some(key) }
}

fn key_from_pb(key: pb::Key) -> Result<Key, DecodeError> {
    use pb::key::Key as From;
    Ok(match need(key.key, "key")? {
        From::Cluster(text) => Key::Cluster(id(&text)?),
        From::Authority(text) => Key::Authority(id(&text)?),
        From::Node(text) => Key::Node(id(&text)?),
        From::Service(text) => Key::Service(id(&text)?),
        From::Task(text) => Key::Task(id(&text)?),
        From::Network(text) => Key::Network(id(&text)?),
        From::Secret(text) => Key::Secret(id(&text)?),
        From::Config(text) => Key::Config(id(&text)?),
        From::Image(text) => Key::Image(id(&text)?),
        From::Access(text) => Key::Access(id(&text)?),
        From::Deed(text) => Key::Deed(id(&text)?),
    })
}

/// A required field.
pub(crate) fn need<T>(part: Option<T>, name: &'static str) -> Result<T, DecodeError> {
    part.ok_or(DecodeError::Missing(name))
}

/// Parses an ID.
pub(crate) fn id<T>(text: &str) -> Result<Id<T>, DecodeError> {
    text.parse().map_err(|_| DecodeError::Value(text.chars().take(64).collect(), "id"))
}

/// Converts a message to a domain object.
pub(crate) fn wire<P, D: TryFrom<P, Error = WireError>>(message: P) -> Result<D, DecodeError> {
    D::try_from(message).map_err(DecodeError::Wire)
}

fn state(number: u32) -> Result<TaskState, DecodeError> {
    let known = TaskState::ALL.into_iter().find(|state| u32::from(*state as u16) == number);
    known.ok_or_else(|| DecodeError::Value(number.to_string(), "task state"))
}
