//! Logs are read back: in order, across rotation, restarts and followers.

use futures_util::StreamExt;
use skep_api::Grant;
use tokio::net::UnixDatagram;

use super::*;
use crate::fabric::tests::assignment;

const SERVICE: u128 = 7;

fn task(id: u128) -> Id<Task> {
    Id::from_u128(id)
}

fn service() -> Id<Service> {
    Id::from_u128(SERVICE)
}

fn open(root: &Path, file_max: u64) -> Logs {
    Logs::open(root, Bytes(file_max), Id::from_u128(99)).expect("opens")
}

fn logs(file_max: u64) -> (tempfile::TempDir, Logs) {
    let root = tempfile::tempdir().expect("a directory");
    let logs = open(root.path(), file_max);
    (root, logs)
}

fn tasks(ids: &[u128]) -> LogSelection {
    LogSelection { tasks: ids.iter().map(|id| task(*id)).collect(), services: BTreeSet::default() }
}

fn services() -> LogSelection {
    LogSelection { tasks: BTreeSet::default(), services: [service()].into() }
}

fn out(log: &TaskLog, text: &str) {
    log.write(LogStream::Stdout, text.as_bytes());
}

async fn read(logs: &Logs, selection: LogSelection, options: LogOptions) -> Vec<String> {
    let lines = logs.read(selection, options).expect("starts");
    let batches: Vec<_> = lines.map(|batch| batch.expect("read")).collect().await;
    batches.into_iter().flatten().map(text).collect()
}

fn text(line: LogLine) -> String {
    String::from_utf8_lossy(&line.text).into_owned()
}

/// The next lines of a follower, as many as are expected.
async fn next(lines: &mut ReceiverStream<io::Result<Vec<LogLine>>>, count: usize) -> Vec<String> {
    let mut got = Vec::new();
    while got.len() < count {
        let batch = lines.next().await.expect("goes on").expect("read");
        got.extend(batch.into_iter().map(text));
    }
    got
}

#[tokio::test]
async fn the_lines_of_several_tasks_come_in_the_order_they_were_written() {
    let (_root, logs) = logs(1 << 20);
    let (one, two) = (
        logs.writer(task(1), service(), LogFiles::default()),
        logs.writer(task(2), service(), LogFiles::default()),
    );
    for n in 0..50 {
        out(&one, &format!("one {n}"));
        out(&two, &format!("two {n}"));
    }
    let expected: Vec<String> =
        (0..50).flat_map(|n| [format!("one {n}"), format!("two {n}")]).collect();
    assert_eq!(read(&logs, tasks(&[1, 2]), LogOptions::default()).await, expected);
    assert_eq!(read(&logs, services(), LogOptions::default()).await, expected);
    assert_eq!(read(&logs, tasks(&[3]), LogOptions::default()).await, [""; 0]);
}

#[tokio::test]
async fn lines_outlive_the_daemon_and_a_torn_one_harms_no_other() {
    let (root, logs) = logs(1 << 20);
    out(&logs.writer(task(1), service(), LogFiles::default()), "before");
    let current = root.path().join(task(1).to_string()).join("0");
    let mut torn = std::fs::read(&current).expect("read");
    torn.extend_from_slice(b"00000000000000000009 o half a li");
    std::fs::write(&current, torn).expect("written");

    let logs = open(root.path(), 1 << 20);
    out(&logs.writer(task(1), service(), LogFiles::default()), "after");
    let lines = read(&logs, tasks(&[1]), LogOptions::default()).await;
    assert_eq!(lines, ["before", "half a li", "after"], "a cut text is still what was written");

    let mut torn = std::fs::read(&current).expect("read");
    torn.extend_from_slice(b"0000000000000");
    std::fs::write(&current, torn).expect("written");
    let logs = open(root.path(), 1 << 20);
    out(&logs.writer(task(1), service(), LogFiles::default()), "at last");
    let lines = read(&logs, tasks(&[1]), LogOptions::default()).await;
    assert_eq!(lines, ["before", "half a li", "after", "at last"]);
}

#[tokio::test]
async fn a_task_keeps_its_newest_lines_in_two_bounded_files() {
    let (root, logs) = logs(1000);
    let log = logs.writer(task(1), service(), LogFiles::default());
    for n in 0..200 {
        out(&log, &format!("line {n:03}"));
    }
    let dir = root.path().join(task(1).to_string());
    let mut sizes: Vec<u64> = std::fs::read_dir(&dir)
        .expect("listed")
        .map(|entry| entry.expect("entry").metadata().expect("metadata").len())
        .collect();
    sizes.sort();
    assert!(sizes.len() == 2 && sizes.iter().all(|size| *size <= 1000), "{sizes:?}");
    let lines = read(&logs, tasks(&[1]), LogOptions::default()).await;
    assert!(lines.len() > 1000 / 40 && lines.len() < 200, "{}", lines.len());
    let first = 200 - lines.len();
    let newest: Vec<String> = (first..200).map(|n| format!("line {n:03}")).collect();
    assert_eq!(lines, newest);
    // The tail reaches back over the rotation.
    for tail in [0, 1, 5, 30, 1000] {
        let options = LogOptions { tail: Some(tail as u64), ..LogOptions::default() };
        let expected = &newest[newest.len().saturating_sub(tail)..];
        assert_eq!(read(&logs, tasks(&[1]), options).await, expected, "tail {tail}");
    }
}

#[tokio::test]
async fn a_service_says_how_much_is_kept_of_its_tasks() {
    let (root, logs) = logs(1 << 20);
    let lines = async |count, from: u32| {
        let files = LogFiles { size: Some(Bytes(1000)), count: Some(count) };
        let log = logs.writer(task(1), service(), files);
        (from..from + 200).for_each(|n| out(&log, &format!("line {n:03}")));
        let files = std::fs::read_dir(root.path().join(task(1).to_string())).expect("listed");
        let sizes = files.map(|file| file.expect("entry").metadata().expect("metadata").len());
        let sizes: Vec<u64> = sizes.collect();
        assert!(sizes.len() == count as usize && sizes.iter().all(|size| *size <= 1000));
        let kept = read(&logs, tasks(&[1]), LogOptions::default()).await;
        let first = from + 200 - kept.len() as u32;
        let newest: Vec<String> = (first..from + 200).map(|n| format!("line {n:03}")).collect();
        assert_eq!(kept, newest);
        kept.len()
    };
    let five = lines(5, 0).await;
    // The excess older files are deleted.
    assert!(five > 4 * lines(1, 200).await);
}

/// A task that writes a line to each of its outputs, as the driver says.
fn write_to(logs: &Logs, log: LogGrant) -> Result<(), Error> {
    let grant = Grant { image: "web:1.0".to_owned(), log, ..Grant::default() };
    let output = logs.output(&Assignment { grant, ..assignment(1, &[]) }, None)?;
    output.line(OutputStream::Stdout, b"said");
    output.line(OutputStream::Stderr, b"two\xffbytes");
    Ok(())
}

#[tokio::test]
async fn the_journal_gets_each_line_in_its_own_protocol() {
    let (root, mut logs) = logs(1 << 20);
    let inner = Arc::get_mut(&mut logs.0).expect("nobody else has it");
    inner.journal = root.path().join("journal");
    let journald = || LogGrant::Journald { tag: "shop".to_owned() };
    let refused = write_to(&logs, journald()).expect_err("nobody listens").message;
    assert!(
        refused.starts_with("log driver `journald`: no journal listens on this node"),
        "{refused}"
    );

    let journal = UnixDatagram::bind(root.path().join("journal")).expect("bound");
    write_to(&logs, journald()).expect("written");
    let mut entries = Vec::new();
    for _ in 0..2 {
        let mut entry = vec![0; 1 << 16];
        let len = journal.recv(&mut entry).await.expect("an entry");
        entries.push(fields(&entry[..len]));
    }
    let field = |entry: usize, name: &str| entries[entry][name].as_slice();
    assert_eq!((field(0, "MESSAGE"), field(0, "PRIORITY")), (&b"said"[..], &b"6"[..]));
    assert_eq!((field(1, "MESSAGE"), field(1, "PRIORITY")), (&b"two\xffbytes"[..], &b"3"[..]));
    assert_eq!(
        (field(0, "SYSLOG_IDENTIFIER"), field(0, "CONTAINER_TAG")),
        (&b"shop"[..], &b"shop"[..])
    );
    assert_eq!(
        (field(0, "CONTAINER_NAME"), field(0, "IMAGE_NAME")),
        (&b"task.1"[..], &b"web:1.0"[..])
    );
    assert_eq!(field(0, "SKEP_TASK_ID"), task(1).to_string().as_bytes());
    assert_eq!(read(&logs, tasks(&[1]), LogOptions::default()).await.len(), 2, "and to its files");

    write_to(&logs, LogGrant::Nowhere).expect("written");
    assert_eq!(read(&logs, tasks(&[1]), LogOptions::default()).await.len(), 2, "and nowhere");
}

#[tokio::test]
async fn the_journal_gets_a_whole_burst_and_the_longest_line() {
    let (root, _) = logs(1 << 20);
    let path = root.path().join("journal");
    let socket = UnixDatagram::bind(&path).expect("bound");
    let journal =
        Journal::open(&path, &crate::fabric::tests::assignment(1, &[]), "shop").expect("open");
    let lines = (0..2000).map(|n| n.to_string()).chain(["x".repeat(skep_runtime::LINE_MAX)]);
    lines.clone().for_each(|line| journal.line(OutputStream::Stdout, line.as_bytes()));
    drop(journal);
    let mut entry = vec![0; 1 << 20];
    for line in lines {
        let received =
            tokio::time::timeout(std::time::Duration::from_secs(60), socket.recv(&mut entry));
        let len = received.await.expect("no line is lost").expect("an entry");
        assert!(fields(&entry[..len])["MESSAGE"] == line.as_bytes());
    }
}

/// An entry's fields, read as systemd.io/JOURNAL_NATIVE_PROTOCOL has them.
fn fields(mut entry: &[u8]) -> BTreeMap<String, Vec<u8>> {
    let mut fields = BTreeMap::new();
    while let Some(end) = entry.iter().position(|byte| *byte == b'\n') {
        let name = String::from_utf8(entry[..end].to_vec()).expect("a name");
        let (len, rest) = entry[end + 1..].split_first_chunk().expect("a length");
        let (value, rest) = rest.split_at(u64::from_le_bytes(*len) as usize);
        fields.insert(name, value.to_vec());
        entry = rest.strip_prefix(b"\n").expect("the end of a field");
    }
    fields
}

#[tokio::test]
async fn lines_are_chosen_by_stream_and_time() {
    let (_root, logs) = logs(1 << 20);
    let log = logs.writer(task(1), service(), LogFiles::default());
    for n in 0..4 {
        out(&log, &format!("out {n}"));
        log.write(LogStream::Stderr, format!("err {n}").as_bytes());
    }
    let stderr = LogOptions { stream: Some(LogStream::Stderr), ..LogOptions::default() };
    assert_eq!(
        read(&logs, tasks(&[1]), stderr.clone()).await,
        ["err 0", "err 1", "err 2", "err 3"]
    );
    let last = LogOptions { tail: Some(2), ..stderr };
    assert_eq!(read(&logs, tasks(&[1]), last).await, ["err 2", "err 3"]);

    let all = logs.read(tasks(&[1]), LogOptions::default()).expect("starts");
    let all: Vec<LogLine> = all.map(|b| b.expect("read")).concat().await;
    let since = LogOptions { since: Some(all[5].at), ..LogOptions::default() };
    let expected: Vec<String> =
        all.iter().filter(|line| line.at >= all[5].at).cloned().map(text).collect();
    assert_eq!(read(&logs, tasks(&[1]), since).await, expected);
    assert!(expected.len() >= 3 && expected.len() < 8, "{expected:?}");
}

#[tokio::test]
async fn a_follower_sees_old_and_new_lines_also_of_later_tasks() {
    let (_root, logs) = logs(1 << 20);
    let one = logs.writer(task(1), service(), LogFiles::default());
    out(&one, "old");
    let options = LogOptions { follow: Follow::Yes, ..LogOptions::default() };
    let mut lines = logs.read(services(), options).expect("starts");
    assert_eq!(next(&mut lines, 1).await, ["old"]);
    out(&one, "new");
    assert_eq!(next(&mut lines, 1).await, ["new"]);
    let two = logs.writer(task(2), service(), LogFiles::default());
    out(&two, "later");
    assert_eq!(next(&mut lines, 1).await, ["later"]);
    out(&logs.writer(task(3), Id::from_u128(8), LogFiles::default()), "of another service");
    out(&one, "again");
    assert_eq!(next(&mut lines, 1).await, ["again"]);
}

#[tokio::test]
async fn a_follower_reads_on_over_rotation() {
    let (_root, logs) = logs(400);
    let log = logs.writer(task(1), service(), LogFiles::default());
    let options = LogOptions { follow: Follow::Yes, ..LogOptions::default() };
    let mut lines = logs.read(tasks(&[1]), options).expect("starts");
    for n in 0..100 {
        let written = format!("line {n}");
        out(&log, &written);
        assert_eq!(next(&mut lines, 1).await, [written]);
    }
}

#[tokio::test]
async fn a_follower_that_fell_behind_misses_only_what_rotation_took() {
    let (_root, logs) = logs(400);
    let log = logs.writer(task(1), service(), LogFiles::default());
    let options = LogOptions { follow: Follow::Yes, ..LogOptions::default() };
    let mut lines = logs.read(tasks(&[1]), options).expect("starts");
    out(&log, "first");
    assert_eq!(next(&mut lines, 1).await, ["first"]);
    for n in 0..100 {
        out(&log, &format!("line {n}"));
    }
    let mut seen = Vec::new();
    while seen.last().map(String::as_str) != Some("line 99") {
        seen.extend(next(&mut lines, 1).await);
    }
    let numbers: Vec<u32> = seen.iter().map(|line| line[5..].parse().expect("a number")).collect();
    assert!(numbers.is_sorted(), "{numbers:?}");
}

/// The service's lines, with those of removed tasks.
async fn history(logs: &Logs, tail: Option<u64>) -> Vec<String> {
    let options = LogOptions { tail, ..LogOptions::default() };
    let lines = logs.read_from(LogSource::AllTasks, services(), options).expect("starts");
    lines.map(|batch| batch.expect("read")).concat().await.into_iter().map(text).collect()
}

/// Has each task write its number, and removes it.
fn run_tasks(logs: &Logs, ids: std::ops::RangeInclusive<u128>) {
    for id in ids {
        out(&logs.writer(task(id), service(), LogFiles::default()), &id.to_string());
        logs.retire(task(id));
    }
}

#[tokio::test]
async fn lines_outlive_their_task_and_go_with_their_service() {
    let (root, logs) = logs(1 << 20);
    run_tasks(&logs, 1..=3);
    let logs = open(root.path(), 1 << 20);
    std::fs::create_dir(root.path().join("not-a-task")).expect("made");
    // Before the assignments arrive, any log may be that of a running task.
    logs.sweep(0);
    logs.know(task(2), service());
    logs.retire_unlisted();
    logs.sweep(u64::MAX);
    assert_eq!(history(&logs, None).await, ["1", "2", "3"]);
    assert_eq!(read(&logs, services(), LogOptions::default()).await, ["2"]);

    logs.orphan(&[service()].into());
    logs.sweep(u64::MAX);
    assert_eq!(history(&logs, None).await, ["2"]);
    logs.retire(task(2));
    logs.sweep(u64::MAX);
    assert_eq!(std::fs::read_dir(root.path()).expect("listed").count(), 1);
}

#[tokio::test]
async fn removed_tasks_share_one_tail_and_do_not_count_towards_the_limit_of_a_read() {
    let (_root, logs) = logs(1 << 20);
    run_tasks(&logs, 1..=1001);
    assert_eq!(history(&logs, None).await, Vec::from_iter((1..=1001).map(|id| id.to_string())));
    assert_eq!(history(&logs, Some(2)).await, ["1000", "1001"]);
}

#[tokio::test]
async fn the_log_of_an_earlier_release_is_retained_if_its_task_is_known() {
    let (root, logs) = logs(1 << 20);
    for id in [1, 2] {
        std::fs::create_dir(logs.dir(task(id))).expect("made");
        std::fs::write(logs.dir(task(id)).join("0"), "00000000000000000009 o old\n")
            .expect("written");
    }
    logs.know(task(1), service());
    logs.retire_unlisted();
    logs.retire(task(1));
    assert!(!logs.dir(task(2)).exists());
    assert_eq!(history(&open(root.path(), 1 << 20), None).await, ["old"]);
}

#[tokio::test(start_paused = true)]
async fn a_stored_log_expires_by_its_date_unless_the_clock_was_wrong() {
    use std::time::{Duration, UNIX_EPOCH};
    let (root, logs) = logs(1 << 20);
    for (id, secs) in [(1, 7), (2, 1_800_000_000), (3, 1_900_000_000)] {
        std::fs::create_dir(logs.dir(task(id))).expect("made");
        let path = logs.dir(task(id)).join("0");
        let stored = include_str!("../../../../tests/golden/level-7.task-log.txt");
        std::fs::write(&path, stored).expect("written");
        let file = std::fs::File::open(path).expect("opens");
        file.set_modified(UNIX_EPOCH + Duration::from_secs(secs)).expect("dated");
    }
    let logs = open(root.path(), 1 << 20);
    assert_eq!(history(&logs, None).await, ["failed"; 3]);
    logs.retire_unlisted();
    *logs.0.cutoff.lock() = Some((Time::from_secs(1_850_000_000), Instant::now()));
    for (hours, kept) in [(0, [true; 3]), (1, [true, false, true]), (7 * 24, [false; 3])] {
        tokio::time::advance(Duration::from_hours(hours)).await;
        logs.sweep(u64::MAX);
        assert_eq!([1, 2, 3].map(|id| logs.dir(task(id)).exists()), kept);
    }
}

#[tokio::test]
async fn a_tenants_share_applies_after_a_restart() {
    let (root, logs) = logs(1 << 20);
    let tenant = skep_api::TenantGrant { disk_bytes: 128 << 10, ..Default::default() };
    for id in 1..=3 {
        let assigned = Assignment { task: task(id), service: service(), ..assignment(1, &[]) };
        logs.assign(&assigned, Some(&tenant));
        logs.assign(&assigned, None);
    }
    run_tasks(&logs, 1..=3);
    let logs = open(root.path(), 1 << 20);
    logs.retire_unlisted();
    logs.sweep(u64::MAX);
    assert_eq!(history(&logs, None).await, ["2", "3"]);
}

#[tokio::test]
async fn a_disk_that_takes_nothing_stops_no_task() {
    let (root, logs) = logs(1 << 20);
    let log = logs.writer(task(1), service(), LogFiles::default());
    // A file where the task's directory should be: no line can be written.
    std::fs::write(root.path().join(task(1).to_string()), b"").expect("written");
    out(&log, "lost");
    std::fs::remove_file(root.path().join(task(1).to_string())).expect("removed");
    out(&log, "kept");
    assert_eq!(read(&logs, tasks(&[1]), LogOptions::default()).await, ["kept"]);
}

#[tokio::test]
async fn too_many_tasks_at_once_are_refused() {
    let (_root, logs) = logs(1 << 20);
    for id in 0..=READ_TASKS_MAX as u128 {
        logs.know(task(id), service());
    }
    let refused = logs.read(services(), LogOptions::default()).expect_err("refused");
    assert!(refused.message.contains("1000 tasks at once"), "{refused}");
}
