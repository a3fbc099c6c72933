//! The names of objects. They are a stored format.
//!
//! A target holds one *set* for each swarm, and a swarm writes only to its own.
//!
//! ```text
//! SET/skep-backup                                        marks the set, and names its format
//! SET/writer                                             the leader that writes to the set
//! SET/manifests/NUMBER                                   what the set should contain
//! SET/snapshots/state/ORDINAL.TIME                       the swarm's state
//! SET/snapshots/store/NAME/ORDINAL.TIME.OWNER.NODE.ID    the start of a store's generation
//! SET/snapshots/volume/NAME/HOST/ORDINAL.TIME.OWNER.NODE a volume, as a tar archive
//! SET/snapshots/volume/NAME/HOST/...NODE.BASE            its changes since the snapshot BASE
//! SET/logs/ORDINAL.TIME.OWNER.NODE.ID/SEQUENCE.TIME      the later writes of that generation
//! SET/branches/...                                       empty; see `lineage`
//! SET/blobs/DIGEST.OWNER                                 a blob of an image
//! SET/unused/DIGEST.ORDINAL                              empty; no state from ORDINAL on needs the blob
//! ```
//!
//! The leader numbers all snapshots of a set in one sequence, so their order does not depend on a
//! clock. An owner is `swarm`, or `tenant-` and a tenant's ID. In names, `~` and two hex digits
//! stand for any byte except letters, digits, `_` and `-`.

use std::fmt::Write;

use skep_api::{Digest, Error, ErrorKind, Id, Node, Result, StoreRecord, Time};

pub(crate) const MARKER: &str = "skep-backup";
/// The content of a set's marker.
pub(crate) const FORMAT: &[u8] = b"skep backup set 1\n";

/// The ID of the tenant that owns an object, if any.
pub type Owner = Option<String>;

/// What a series of snapshots backs up.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// The swarm's state.
    State,
    /// A store, by name.
    Store(String),
    /// A volume, by name and node.
    Volume(String, Id<Node>),
}

/// The name of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// What it backs up.
    pub subject: Subject,
    /// Its position among all snapshots of its set.
    pub ordinal: u64,
    /// When its upload began.
    pub time: Time,
    /// The tenant that owns the data.
    pub owner: Owner,
    /// The node that uploaded a store or a volume.
    pub node: Option<Id<Node>>,
    /// The ID of a store.
    pub store: Option<Id<StoreRecord>>,
    /// The host name of a volume's node.
    pub host: String,
    /// The ordinal of the snapshot whose chain has the rest of a volume.
    pub base: Option<u64>,
}

/// The name of a blob.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blob {
    /// The digest of its plaintext.
    pub digest: Digest,
    /// The owner of the image that it was first uploaded for.
    pub owner: Owner,
}

impl Snapshot {
    /// A snapshot whose other fields are empty.
    pub fn new(subject: Subject, ordinal: u64, time: Time) -> Self {
        let node = match &subject {
            Subject::Volume(_, node) => Some(*node),
            Subject::State | Subject::Store(_) => None,
        };
        Self {
            subject,
            ordinal,
            time,
            owner: None,
            node,
            store: None,
            host: String::new(),
            base: None,
        }
    }

    /// The last part of its name, which also names its logs.
    pub fn generation(&self) -> String {
        let mut parts = vec![format!("{:012}", self.ordinal), self.time.as_nanos().to_string()];
        if self.subject != Subject::State {
            parts.push(write_owner(&self.owner));
        }
        parts.extend(self.node.map(|node| node.to_string()));
        parts.extend(self.store.map(|store| store.to_string()));
        parts.extend(self.base.map(|base| base.to_string()));
        parts.join(".")
    }

    /// Its name in the target.
    pub fn name(&self, set: &str) -> String {
        let series = match &self.subject {
            Subject::State => "state".to_owned(),
            Subject::Store(name) => format!("store/{}", escape(name)),
            Subject::Volume(name, _) => format!("volume/{}/{}", escape(name), escape(&self.host)),
        };
        format!("{}{series}/{}", snapshots(set), self.generation())
    }

    /// The inverse of [`Self::name`]. It is `None` for anything else, which is left alone.
    pub fn parse(set: &str, name: &str) -> Option<Self> {
        let (series, generation) = name.strip_prefix(&snapshots(set))?.rsplit_once('/')?;
        let series = Vec::from_iter(series.split('/'));
        let fields = Vec::from_iter(generation.split('.'));
        let ordinal = fields.first()?.parse().ok()?;
        let time = Time::from_nanos(fields.get(1)?.parse().ok()?);
        let snapshot = match (series.as_slice(), &fields[2..]) {
            (["state"], []) => Self::new(Subject::State, ordinal, time),
            (["store", store], [owner, node, id]) => Self {
                owner: read_owner(owner)?,
                node: Some(node.parse().ok()?),
                store: Some(id.parse().ok()?),
                ..Self::new(Subject::Store(unescape(store)?), ordinal, time)
            },
            (["volume", volume, host], [owner, node, base @ ..]) => Self {
                base: base.first().and_then(|base| base.parse().ok()),
                owner: read_owner(owner)?,
                host: unescape(host)?,
                ..Self::new(Subject::Volume(unescape(volume)?, node.parse().ok()?), ordinal, time)
            },
            _ => return None,
        };
        (snapshot.name(set) == name).then_some(snapshot)
    }
}

impl Blob {
    /// A blob's name.
    pub fn new(digest: Digest, owner: Owner) -> Self {
        Self { digest, owner }
    }

    /// Its name in the target.
    pub fn name(&self, set: &str) -> String {
        format!("{}{}.{}", blobs(set), self.digest.hex(), write_owner(&self.owner))
    }

    /// The inverse of [`Self::name`].
    pub fn parse(set: &str, name: &str) -> Option<Self> {
        let (hex, owner) = name.strip_prefix(&blobs(set))?.split_once('.')?;
        Some(Self { digest: format!("sha256:{hex}").parse().ok()?, owner: read_owner(owner)? })
    }
}

/// Whether `name` has the form of a set's ID.
pub fn is_set(name: &str) -> bool {
    name.parse::<Id<()>>().is_ok()
}

/// Whether `name` has the form of a store's generation.
pub fn is_generation(name: &str) -> bool {
    Snapshot::parse("set", &format!("{}store/name/{name}", snapshots("set"))).is_some()
}

/// Whether a volume's snapshot of this generation has a base.
pub fn is_incremental(generation: &str) -> bool {
    let name = format!("{}volume/name/host/{generation}", snapshots("set"));
    Snapshot::parse("set", &name).is_some_and(|snapshot| snapshot.base.is_some())
}

/// The name of the object that marks a set.
pub fn marker(set: &str) -> String {
    format!("{set}/{MARKER}")
}

/// The prefix of all snapshots.
pub fn snapshots(set: &str) -> String {
    format!("{set}/snapshots/")
}

/// The prefix of all blobs.
pub fn blobs(set: &str) -> String {
    format!("{set}/blobs/")
}

/// The prefix of the logs of all generations.
pub fn generations(set: &str) -> String {
    format!("{set}/logs/")
}

/// The prefix of the logs of one generation.
pub fn logs(set: &str, generation: &str) -> String {
    format!("{}{generation}/", generations(set))
}

/// The name of a log.
pub fn log(set: &str, generation: &str, sequence: u64, time: Time) -> String {
    format!("{}{sequence:012}.{}", logs(set, generation), time.as_nanos())
}

/// The sequence number and the time in the name of a log.
pub fn parse_log(name: &str) -> Option<(u64, Time)> {
    let (sequence, time) = name.rsplit('/').next()?.split_once('.')?;
    Some((sequence.parse().ok()?, Time::from_nanos(time.parse().ok()?)))
}

/// The logs to replay, in order, and an error if later ones follow a missing one. Of the copies
/// that a retried upload left, the first is used.
pub fn log_chain(names: Vec<String>) -> (Vec<String>, Option<Error>) {
    let parsed = names.into_iter().filter_map(|name| Some((parse_log(&name)?, name)));
    let mut all = Vec::from_iter(parsed);
    all.sort();
    all.dedup_by_key(|((sequence, _), _)| *sequence);
    let mut chain = Vec::new();
    for (expected, ((sequence, _), name)) in (1_u64..).zip(all) {
        if sequence != expected {
            let message = format!("the backup lacks log {expected}, which precedes {name}");
            return (chain, Some(Error::new(ErrorKind::FailedPrecondition, message)));
        }
        chain.push(name);
    }
    (chain, None)
}

/// The prefix of all marks of unused blobs.
pub fn unused_marks(set: &str) -> String {
    format!("{set}/unused/")
}

/// The name of the mark that no state from `ordinal` on needs a blob.
pub fn unused_mark(set: &str, blob: Digest, ordinal: u64) -> String {
    format!("{}{}.{ordinal}", unused_marks(set), blob.hex())
}

/// The inverse of [`unused_mark`].
pub fn parse_unused_mark(set: &str, name: &str) -> Option<(Digest, u64)> {
    let (hex, ordinal) = name.strip_prefix(&unused_marks(set))?.split_once('.')?;
    Some((format!("sha256:{hex}").parse().ok()?, ordinal.parse().ok()?))
}

/// Refuses a name that could leave the target.
pub(crate) fn check_name(name: &str) -> Result<()> {
    let is_allowed = |byte: u8| is_plain(byte) || b"~./".contains(&byte);
    let path = name.strip_suffix('/').unwrap_or(name);
    let is_part = |part: &str| !part.is_empty() && !part.starts_with('.');
    if name.is_empty() || (name.bytes().all(is_allowed) && path.split('/').all(is_part)) {
        return Ok(());
    }
    Err(Error::invalid(format!("{:?} is not the name of a backup object", skep_api::excerpt(name))))
}

fn write_owner(owner: &Owner) -> String {
    owner.as_ref().map_or_else(|| "swarm".to_owned(), |id| format!("tenant-{}", escape(id)))
}

fn read_owner(text: &str) -> Option<Owner> {
    match text {
        "swarm" => Some(None),
        _ => unescape(text.strip_prefix("tenant-")?).map(Some),
    }
}

fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"_-".contains(&byte)
}

/// A lone `~` stands for the empty text, which cannot be part of a path.
fn escape(text: &str) -> String {
    let mut escaped = String::from(if text.is_empty() { "~" } else { "" });
    for byte in text.bytes() {
        if is_plain(byte) {
            escaped.push(char::from(byte));
        } else {
            // Writing to a String cannot fail.
            let _ = write!(escaped, "~{byte:02x}");
        }
    }
    escaped
}

fn unescape(text: &str) -> Option<String> {
    if text == "~" {
        return Some(String::new());
    }
    let mut parts = text.split('~');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (hex, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(hex, 16).ok()?);
        bytes.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_snapshots_are_stable() {
        let (one, two) = ("0000000000000000000000001", "0000000000000000000000002");
        let time = Time::from_secs(5);
        let store = Snapshot {
            owner: Some("t1".into()),
            node: Some(Id::from_u128(1)),
            store: Some(Id::from_u128(2)),
            ..Snapshot::new(Subject::Store("service:web/a.b".into()), 8, time)
        };
        let volume = Snapshot::new(Subject::Volume("shop_data".into(), Id::from_u128(1)), 9, time);
        for (snapshot, name) in [
            (Snapshot::new(Subject::State, 7, time), "state/000000000007.5000000000".to_owned()),
            (
                store,
                format!(
                    "store/service~3aweb~2fa~2eb/000000000008.5000000000.tenant-t1.{one}.{two}"
                ),
            ),
            (volume.clone(), format!("volume/shop_data/~/000000000009.5000000000.swarm.{one}")),
            (
                Snapshot { host: "../n1".into(), ..volume },
                format!("volume/shop_data/~2e~2e~2fn1/000000000009.5000000000.swarm.{one}"),
            ),
        ] {
            let name = format!("s/snapshots/{name}");
            assert_eq!(snapshot.name("s"), name);
            assert_eq!(Snapshot::parse("s", &name), Some(snapshot));
            assert_eq!(Snapshot::parse("other", &name), None);
            assert_eq!(check_name(&name), Ok(()));
        }
        for foreign in ["state/7.5", "state/notes.txt", "state/", "store/a/000000000001.5", "x"] {
            assert_eq!(Snapshot::parse("s", &format!("s/snapshots/{foreign}")), None);
        }
    }

    #[test]
    fn the_names_of_logs_and_blobs_are_stable() {
        assert_eq!(log("s", "g", 3, Time::from_secs(1)), "s/logs/g/000000000003.1000000000");
        let (blob, hex) = (Blob::new(Digest([0xab; 32]), None), "ab".repeat(32));
        assert_eq!(blob.name("s"), format!("s/blobs/{hex}.swarm"));
        assert_eq!(Blob::parse("s", &blob.name("s")).as_ref(), Some(&blob));
        assert_eq!(unused_mark("s", blob.digest, 4), format!("s/unused/{hex}.4"));
        assert_eq!(parse_unused_mark("s", &format!("s/unused/{hex}.4")), Some((blob.digest, 4)));
    }

    #[test]
    fn a_chain_takes_one_copy_of_each_log_and_reports_a_gap() {
        let name = |(sequence, secs)| log("s", "g", sequence, Time::from_secs(secs));
        let (chain, gap) = log_chain([(2, 9), (1, 5), (2, 6)].map(name).into());
        assert_eq!((chain, gap), ([(1, 5), (2, 6)].map(name).to_vec(), None));
        let (chain, gap) = log_chain([(1, 5), (3, 6)].map(name).into());
        assert_eq!(chain, [name((1, 5))]);
        assert!(gap.unwrap().message.contains("lacks log 2"));
    }

    #[test]
    fn no_name_leaves_the_target() {
        for name in ["/etc/passwd", "s/../x", "..", "s//x", "s/x?y", "s/%2e%2e/x", "/"] {
            assert!(check_name(name).is_err(), "{name}");
        }
    }
}
