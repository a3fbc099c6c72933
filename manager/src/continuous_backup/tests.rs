//! A session whose target is a directory that changes behind its back.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use skep_api::{Digest, ErrorKind, Id, Time};
use skep_backup::layout::{self, Blob, Snapshot, Subject};
use skep_backup::lineage::{Cause, Fork};
use skep_backup::retention::Policy;
use skep_backup::{Location, SecretKey, Target};
use skep_manager_core::backup::BackupSettings;

use super::objects::load_manifest;
use super::session::Session;

const WEEK: Duration = Duration::from_secs(7 * 86_400);

fn day(number: u64) -> Time {
    Time::from_secs((100 + number) * 86_400)
}

fn store() -> Subject {
    Subject::Store("a/b".into())
}

/// Each session has a new key, and treats the directory as a bucket.
async fn open(root: &Path, set: &str) -> Session {
    let location = Location::parse(root.to_str().unwrap(), "", "").unwrap();
    let mut settings = BackupSettings::default();
    (settings.set, settings.secret) = (set.to_owned(), Some(Id::from_u128(1)));
    settings.recipient = SecretKey::generate().public().to_string();
    Box::pin(Session::with_target(Target::open(&location, None).unwrap(), &settings)).await.unwrap()
}

async fn upload(session: &Session, subject: Subject, date: Time) -> String {
    let mut snapshot = session.begin(subject, || {
        assert!(session.known.is_locked(), "dates and ordinals must have one order");
        date
    });
    if snapshot.subject != Subject::State {
        (snapshot.node, snapshot.store) = (Some(Id::from_u128(1)), Some(Id::from_u128(2)));
    }
    let name = snapshot.name(&session.set);
    session.target.put(&name, b"data").await.unwrap();
    session.add(snapshot, (4, Digest::of(b"data")), Time::ZERO);
    name
}

async fn saved_names(session: &Session) -> Vec<String> {
    load_manifest(&session.target, &session.set).await.unwrap().objects.into_keys().collect()
}

/// Whether the file was written since the last call.
fn was_written(root: &Path, name: &str) -> bool {
    let file = fs::File::open(root.join(name)).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    modified != SystemTime::UNIX_EPOCH
}

#[tokio::test]
async fn an_emptied_bucket_makes_everything_due_and_removed_data_is_forgotten() {
    let root = tempfile::tempdir().unwrap();
    let session = open(root.path(), "s").await;
    let state = upload(&session, Subject::State, day(0)).await;
    upload(&session, store(), day(0)).await;
    fs::remove_dir_all(root.path().join("s")).unwrap();
    session.compare().await.unwrap();
    assert_eq!((session.newest(&Subject::State), session.newest(&store())), (None, None));
    assert_eq!(session.known.lock().warnings.len(), 2);
    session.forget_lost(&BTreeSet::from([Subject::State]));
    session.save_changed_manifest().await.unwrap();
    assert_eq!(saved_names(&session).await, [state]);
    session.save_changed_manifest().await.unwrap();
    assert!(root.path().join("s/manifests/000000000001").exists());
}

#[tokio::test]
async fn a_branch_outlives_its_object_or_the_manifest_but_not_its_predecessor() {
    let root = tempfile::tempdir().unwrap();
    let first = open(root.path(), "s").await;
    let name = upload(&first, store(), day(0)).await;
    let mark =
        Fork::new(Snapshot::parse("s", &name).unwrap(), &store()).opening("s", Cause::Reverted);
    first.mark(mark.clone()).await.unwrap();
    open(root.path(), "s").await.save_manifest().await.unwrap();
    fs::remove_file(root.path().join(&mark)).unwrap();
    let third = open(root.path(), "s").await;
    third.sweep_marks().await.unwrap();
    assert!(root.path().join(&mark).exists());
    third.delete(vec![name]).await.unwrap();
    third.sweep_marks().await.unwrap();
    assert!(!root.path().join(&mark).exists());
}

#[tokio::test]
async fn a_backup_is_read_before_it_becomes_the_only_one() {
    let root = tempfile::tempdir().unwrap();
    let session = open(root.path(), "s").await;
    upload(&session, store(), day(0)).await;
    fs::write(root.path().join(upload(&session, store(), day(1)).await), "date").unwrap();
    let catalog = session.compare().await.unwrap();
    session.read_back_survivors(&catalog, &[]).await.unwrap();
    assert!(session.newest(&store()).is_some());
    session.read_back_survivors(&catalog, &[&catalog.series(&store())[0]]).await.unwrap();
    assert_eq!(session.newest(&store()), None);
}

#[tokio::test]
async fn a_lost_or_altered_base_makes_its_volume_due() {
    let volume = Subject::Volume("v".into(), Id::from_u128(1));
    for is_lost in [true, false] {
        let root = tempfile::tempdir().unwrap();
        let (session, mut names) = (open(root.path(), "s").await, Vec::new());
        for base in [None, Some(1), Some(2)] {
            let mut snapshot = session.begin(volume.clone(), || day(0));
            snapshot.base = base;
            names.push(snapshot.name("s"));
            session.target.put(&snapshot.name("s"), b"data").await.unwrap();
            session.add(snapshot, (4, Digest::of(b"data")), Time::ZERO);
        }
        let is_current = async || {
            session.compare().await.unwrap();
            session.read_back().await.unwrap();
            session.newest(&volume).is_some()
        };
        assert!(is_current().await);
        match is_lost {
            true => fs::remove_file(root.path().join(&names[1])).unwrap(),
            false => fs::write(root.path().join(&names[1]), "date").unwrap(),
        }
        assert!(!is_current().await, "{is_lost}");
    }
}

#[tokio::test]
async fn a_damaged_marker_is_repaired_and_a_later_format_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let (session, marker) = (open(root.path(), "s").await, root.path().join(layout::marker("s")));
    fs::write(&marker, "skep ba").unwrap();
    session.target.check_set("s").await.unwrap();
    session.compare().await.unwrap();
    assert_eq!(fs::read_to_string(&marker).unwrap(), "skep backup set 1\n");
    fs::write(&marker, "skep backup set 2\n").unwrap();
    assert_eq!(session.compare().await.unwrap_err().kind, ErrorKind::FailedPrecondition);
}

#[tokio::test]
async fn a_refused_deletion_keeps_no_other_and_none_looks_like_a_loss() {
    let root = tempfile::tempdir().unwrap();
    let session = open(root.path(), "s").await;
    let refused = upload(&session, store(), day(0)).await;
    let old = upload(&session, Subject::State, day(0)).await;
    let kept = upload(&session, Subject::State, day(1)).await;
    session.save_manifest().await.unwrap();
    let parent = root.path().join("s/snapshots/store");
    fs::remove_dir_all(&parent).unwrap();
    fs::write(&parent, "not a directory").unwrap();
    assert!(session.delete(vec![refused, old.clone()]).await.is_err());
    assert!(!root.path().join(old).exists());
    assert_eq!(saved_names(&session).await, [kept]);
    session.compare().await.unwrap();
    assert!(session.known.lock().warnings.is_empty());
}

#[tokio::test]
async fn a_log_that_was_stored_despite_an_error_causes_a_snapshot_and_no_warning() {
    let root = tempfile::tempdir().unwrap();
    let session = open(root.path(), "s").await;
    let name = upload(&session, store(), day(0)).await;
    let generation = Snapshot::parse("s", &name).unwrap().generation();
    for (date, content) in [(day(1), "first"), (day(2), "second")] {
        let log = layout::log("s", &generation, 1, date);
        session.target.put(&log, content.as_bytes()).await.unwrap();
    }
    let sum = (6, Digest::of(b"second"));
    session.known.lock().manifest.objects.get_mut(&name).unwrap().record_log(1, sum);
    session.compare().await.unwrap();
    assert!(session.newest(&store()).is_some());
    session.read_back().await.unwrap();
    assert_eq!(session.newest(&store()), None);
    assert!(session.known.lock().warnings.is_empty());
}

#[tokio::test]
async fn an_object_is_rewritten_when_it_is_old_or_the_clock_went_back() {
    let root = tempfile::tempdir().unwrap();
    let session = open(root.path(), "s").await;
    let name = upload(&session, store(), day(0)).await;
    let blob = Blob::new(Digest([1; 32]), None).name("s");
    session.target.put(&blob, b"unknown").await.unwrap();
    session.compare().await.unwrap();
    assert!(was_written(root.path(), &name));
    for (today, expected) in [(7, false), (8, true), (9, false), (2, true)] {
        session.rewrite_old(&[], WEEK, day(today)).await.unwrap();
        assert_eq!(was_written(root.path(), &name), expected, "day {today}");
    }
    assert_eq!(session.known.lock().manifest.objects[&blob].checksum, None);
    fs::write(root.path().join(&name), "date").unwrap();
    let error = session.rewrite_old(&[], WEEK, day(20)).await.unwrap_err();
    assert!(error.message.contains("is damaged"));
}

#[tokio::test]
async fn the_set_of_a_former_key_is_rewritten_while_the_retention_needs_it() {
    let root = tempfile::tempdir().unwrap();
    let former = open(root.path(), "former").await;
    let names = [
        upload(&former, store(), day(0)).await,
        upload(&former, Subject::State, day(0)).await,
        upload(&former, Subject::State, day(1)).await,
        upload(&former, Subject::State, day(5)).await,
    ];
    let written = || names.each_ref().map(|name| was_written(root.path(), name));
    assert_eq!(written(), [true; 4]);
    let session = open(root.path(), "s").await;
    upload(&session, Subject::State, day(6)).await;
    let mut policy = Policy::default();
    policy.retention = WEEK;
    for (today, expected) in [(9, [true, false, true, false]), (10, [false; 4]), (14, [false; 4])] {
        session.rewrite_earlier(&["former".to_owned()], &policy, day(today)).await.unwrap();
        assert_eq!(written(), expected, "day {today}");
    }
}
