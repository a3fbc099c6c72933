//! Table tests of the CPU time that each group gets.

use super::*;

const MS: Nanos = 1_000_000;
/// How long a guest runs until it yields.
const SLICE: Nanos = 5 * MS;
const SECOND: Nanos = 1000 * MS;

fn cpus(milli: u64) -> NanoCpus {
    NanoCpus(milli * 1_000_000)
}

fn share(limit_milli: u64, reserved_milli: u64) -> Share {
    Share::new(cpus(limit_milli), cpus(reserved_milli))
}

/// Simulates busy loops, given each group's share and number of loops. Returns each group's CPU
/// time within `span`, in milliseconds. The first group may idle briefly after each slice.
fn busy(threads: usize, groups: &[(Share, usize)], first: Polled, span: Nanos) -> Vec<u64> {
    let mut shares = Shares::default();
    let ids: Vec<GroupId> = groups.iter().map(|(share, _)| shares.add(*share)).collect();
    for (id, (_, loops)) in ids.iter().zip(groups) {
        for _ in 0..*loops {
            shares.push(*id, (), 0).unwrap();
        }
    }
    let mut used: BTreeMap<GroupId, Nanos> = BTreeMap::new();
    // When each thread is free again.
    let mut free: Vec<(Nanos, Option<GroupId>)> = vec![(0, None); threads];
    loop {
        free.sort();
        let (now, ran) = free[0];
        if now >= span {
            break;
        }
        if let Some(id) = ran {
            *used.entry(id).or_default() += SLICE;
            shares.charge(id, SLICE, if id == ids[0] { first } else { Polled::Again });
            shares.push(id, (), 0).unwrap();
        }
        free[0] = match shares.pick(now) {
            Pick::Run(id, ()) => (now + SLICE, Some(id)),
            Pick::Wait(until) => (until.unwrap_or(span).min(now + MS), None),
        };
    }
    ids.iter().map(|id| used.get(id).copied().unwrap_or(0) / MS).collect()
}

/// A description, the number of cores, the tasks with their job counts, and the expected times.
type Row<'a> = (&'a str, usize, &'a [(Share, usize)], &'a [u64]);

#[test]
fn busy_groups_get_their_shares() {
    let free = share(0, 0);
    let rows: &[Row<'_>] = &[
        ("alone, it has a thread", 2, &[(free, 1)], &[1000]),
        ("alone, with many jobs it has all threads", 2, &[(free, 9)], &[2000]),
        ("equals share equally", 2, &[(free, 1), (free, 1), (free, 1), (free, 1)], &[500; 4]),
        ("many jobs do not make a group more", 1, &[(free, 1), (free, 100)], &[500, 500]),
        ("by reservation", 1, &[(share(0, 250), 1), (share(0, 750), 1)], &[250, 750]),
        (
            "what is reserved is had beside many that reserve nothing",
            1,
            &[(share(0, 500), 1), (free, 1), (free, 1), (free, 1), (free, 1), (free, 1)],
            &[833, 33, 33, 33, 33, 33],
        ),
        ("a quota holds on an idle machine", 2, &[(share(250, 0), 1)], &[250]),
        ("a quota above one CPU needs as many jobs", 4, &[(share(2500, 0), 4)], &[2500]),
        ("a tiny quota is exact over time", 1, &[(share(10, 0), 1)], &[10]),
        ("others have what a quota leaves", 1, &[(share(250, 0), 1), (free, 1)], &[250, 750]),
        (
            "a quota above the fair share changes nothing",
            1,
            &[(share(900, 0), 1), (free, 1)],
            &[500, 500],
        ),
    ];
    for (what, threads, groups, expected) in rows {
        let got: Vec<u64> = busy(*threads, groups, Polled::Again, 10 * SECOND)
            .into_iter()
            .map(|ms| ms / 10)
            .collect();
        for (got, expected) in got.iter().zip(*expected) {
            assert!(got.abs_diff(*expected) <= 10, "{what}: {got} is not {expected}");
        }
    }
}

#[test]
fn a_group_that_sometimes_idles_is_boosted_but_not_into_reservations() {
    let got = |groups: &[(Share, usize)]| busy(1, groups, Polled::Idle, 10 * SECOND);
    let free = got(&[(share(0, 0), 1); 3]);
    assert!(free[0].abs_diff(4280) <= 100 && free[1].abs_diff(2850) <= 100, "{free:?}");
    let reserved = got(&[(share(0, 1000), 1); 2]);
    assert!(reserved[0].abs_diff(5000) <= 100, "{reserved:?}");
}

#[test]
fn a_waking_group_preempts_but_has_only_its_credit() {
    let mut shares = Shares::default();
    let (sleeper, one, other) = (share(0, 0), share(0, 0), share(0, 0));
    let [sleeper, one, other] = [sleeper, one, other].map(|share| shares.add(share));
    for id in [one, other] {
        assert_eq!(shares.push(id, "loop", 0), Ok(Urgency::Waits));
    }
    for _ in 0..100 {
        let Pick::Run(id, job) = shares.pick(0) else { panic!("two are ready") };
        shares.charge(id, SLICE, Polled::Again);
        assert_eq!(shares.push(id, job, 0), Ok(Urgency::Waits));
    }
    assert_eq!(shares.push(sleeper, "request", 0), Ok(Urgency::Preempts));
    // It goes first until it has used up its credit; then they take turns.
    let mut turns = Vec::new();
    for _ in 0..6 {
        let Pick::Run(id, job) = shares.pick(0) else { panic!("three are ready") };
        turns.push(id == sleeper);
        shares.charge(id, SLICE, Polled::Again);
        shares.push(id, job, 0).unwrap();
    }
    let first = turns.iter().take_while(|is_sleeper| **is_sleeper).count() as u64;
    assert!((1..=CREDIT / SLICE + 2).contains(&first), "{turns:?}");
    assert_eq!(turns.iter().filter(|is_sleeper| !**is_sleeper).count() as u64, 6 - first);
}

/// One core, four busy loops, and a service that needs a fifth of it: a millisecond in every five.
/// Returns the longest delay of a request in the last second, after the machine stalled once for
/// `held_up`.
fn latest(held_up: Nanos) -> Nanos {
    let mut shares = Shares::default();
    let service = shares.add(share(0, 0));
    for _ in 0..4 {
        let id = shares.add(share(0, 0));
        shares.push(id, 0, 0).unwrap();
    }
    let (mut now, mut due, mut latest) = (0, 0, 0);
    while now < 10 * SECOND {
        while due <= now {
            shares.push(service, due, 0).unwrap();
            due += 5 * MS;
        }
        let Pick::Run(id, came) = shares.pick(now) else { panic!("loops always want to run") };
        if id == service && now >= 9 * SECOND {
            latest = latest.max(now - came);
        }
        let was_before = now < 5 * SECOND;
        now += MS;
        if was_before && now >= 5 * SECOND {
            now += held_up;
        }
        let polled = if id == service { Polled::Idle } else { Polled::Again };
        shares.charge(id, MS, polled);
        if id != service {
            shares.push(id, 0, 0).unwrap();
        }
    }
    latest
}

#[test]
fn a_service_that_needs_its_fair_share_catches_up_after_it_was_held_up() {
    for held_up in [0, 100 * MS, 500 * MS] {
        let latest = latest(held_up);
        assert!(latest <= 2 * MS, "held up for {held_up} ns, {latest} ns late for good");
    }
}

#[test]
fn a_group_out_of_quota_waits_for_its_period_and_repays_its_overdraft() {
    let mut shares = Shares::default();
    let id = shares.add(share(100, 0));
    shares.push(id, "job", 0).unwrap();
    assert_eq!(shares.pick(0), Pick::Run(id, "job"));
    // Three periods' worth at once, and a little more.
    shares.charge(id, 31 * MS, Polled::Again);
    shares.push(id, "job", 0).unwrap();
    assert_eq!(shares.pick(MS), Pick::Wait(Some(PERIOD * 3)));
    assert_eq!(shares.next_due(), Some(PERIOD * 3));
    assert_eq!(shares.pick(PERIOD * 3 - 1), Pick::Wait(Some(PERIOD * 3)));
    assert_eq!(shares.pick(PERIOD * 3), Pick::Run(id, "job"));
    assert_eq!(shares.parked_for(id), PERIOD * 3 - MS);
    // It has slept since, which saves up no quota.
    shares.charge(id, 0, Polled::Idle);
    shares.push(id, "job", 0).unwrap();
    assert_eq!(shares.pick(PERIOD * 90), Pick::Run(id, "job"));
    shares.charge(id, 10 * MS, Polled::Again);
    shares.push(id, "job", 0).unwrap();
    assert_eq!(shares.pick(PERIOD * 90), Pick::Wait(Some(PERIOD * 91)));
}

#[test]
fn jobs_of_a_group_run_in_order_and_leave_with_it() {
    let mut shares = Shares::default();
    let (stays, goes) = (shares.add(share(0, 0)), shares.add(share(10, 0)));
    for job in ["a", "b", "c"] {
        shares.push(goes, job, 0).unwrap();
    }
    assert_eq!(shares.pick(0), Pick::Run(goes, "a"));
    shares.push(stays, "d", 0).unwrap();
    assert_eq!(shares.remove(goes), ["b", "c"]);
    // A charge to a removed group is ignored.
    shares.charge(goes, SECOND, Polled::Idle);
    assert_eq!(shares.push(goes, "a", 0), Err("a"));
    assert_eq!(shares.pick(0), Pick::Run(stays, "d"));
    assert_eq!(shares.pick(0), Pick::Wait(None));
    shares.push(stays, "e", 0).unwrap();
    assert_eq!(shares.drain_all(), ["e"]);
    assert_eq!(shares.pick(0), Pick::Wait(None));
}

#[test]
fn short_jobs_that_have_begun_go_first_within_their_group_only() {
    let mut shares = Shares::default();
    let behind = shares.add(share(0, 0));
    let id = shares.add(share(0, 0));
    for (job, used) in [("new", 0), ("a", MS), ("long", SHORT_JOB_MAX), ("b", 1), ("newer", 0)] {
        shares.push(id, job, used).unwrap();
    }
    shares.push(behind, "other", 0).unwrap();
    assert_eq!(shares.pick(0), Pick::Run(behind, "other"));
    assert_eq!(shares.pick(0), Pick::Run(id, "a"));
    shares.push(id, "a", 2 * MS).unwrap();
    assert_eq!(shares.drain(id), ["b", "a", "new", "long", "newer"]);
    shares.push(id, "c", MS).unwrap();
    assert_eq!(shares.pick(0), Pick::Run(id, "c"));
}

#[test]
fn a_job_skips_the_queue_only_if_it_takes_no_other_jobs_turn() {
    let unlimited = Share::new(NanoCpus(0), NanoCpus(0));
    let mut shares = Shares::default();
    let (own, other) = (shares.add(unlimited), shares.add(unlimited));
    shares.push(own, 'a', 0).unwrap();
    assert_eq!([own, other].map(|id| shares.skip_queue(id, 0, true)), [false; 2], "a job waits");
    assert_eq!(shares.pick(0), Pick::Run(own, 'a'));
    assert!(shares.skip_queue(own, 0, false));
    assert!(!shares.skip_queue(other, 0, false), "another group has all threads");
    assert!(shares.skip_queue(other, 0, true));

    let mut shares = Shares::<char>::default();
    let limited = shares.add(Share::new(NanoCpus(100_000_000), NanoCpus(0)));
    assert!(shares.skip_queue(limited, 0, true));
    shares.charge(limited, PERIOD / 10, Polled::Idle);
    assert_eq!([1, PERIOD].map(|now| shares.skip_queue(limited, now, true)), [false, true]);
}
