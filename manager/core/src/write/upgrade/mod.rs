//! An upgrade of the nodes to another release of Skep: administrators' requests and nodes' reports.
//!
//! Managers only offer a release and give turns (`turns`). Each node verifies the release with its own
//! keys, and returns to its previous one by itself.

#[cfg(test)]
mod tests;
mod turns;

use std::collections::BTreeSet;

use skep_api::release::{CHECKSUMS_FILE, SIGNATURES_FILE, UpgradeProgress};
use skep_api::{Digest, Error, Id, Node, NodeRole, Result, RolloutStage, Time, UpgradeVerdict};

pub use self::turns::{Managers, is_busy, reconcile};
use crate::query::constraint::Constraint;
pub use crate::query::upgrade::{NodeUpgrade, UpgradeOrder};
use crate::state::{Change, Key, View, name_some, one_line, refused};
pub use crate::state::{Upgrade, UpgradeReport, UpgradeState};

/// A daemon needs some seconds to start, and a broken one must not keep its node for days.
const TIMEOUT_SECS: std::ops::RangeInclusive<u64> = 10..=3600;
/// An error is stored for each node.
const ERROR_BYTES_MAX: usize = 400;
/// A version and a build are shown in tables.
const NAME_BYTES_MAX: usize = 100;

/// Checks the upgrade that an administrator has `asked` for, and completes it. `is_signed_by` takes
/// the keys of a node.
pub fn plan(
    view: &View,
    asked: Upgrade,
    now: Time,
    is_signed_by: &dyn Fn(&str) -> bool,
) -> Result<Upgrade> {
    check_settings(&asked)?;
    if let Some(last) = view.upgrade().filter(|it| !it.has_ended() || !it.turns.is_empty()) {
        return Err(refused(format!("the upgrade to {} has not ended", last.version))
            .hint("see `skep swarm upgrade status`, and `resume` or `abort` it"));
    }
    let reports = view.nodes().filter_map(|node| view.upgrade_report(node));
    let keys = BTreeSet::from_iter(reports.map(|report| report.keys.as_str()));
    let others = keys.into_iter().filter(|keys| !is_signed_by(keys));
    let other_keys = others.map(|keys| Digest::of(keys.as_bytes())).collect();
    Ok(Upgrade { attempt: now.as_nanos(), other_keys, ..asked })
}

/// The change that starts a planned upgrade, unless it could not reach a single node.
pub fn admit_start(view: &View, upgrade: &Upgrade) -> Result<Change> {
    let (nodes, version) = (upgrade.nodes(view), &upgrade.version);
    let has = |wanted| nodes.iter().any(|(_, place)| *place == wanted);
    let is_manager = |node: &Node| node.role == NodeRole::Manager;
    let behind = nodes.iter().filter(|it| is_manager(it.0) && it.1 != NodeUpgrade::Upgraded);
    let stuck = behind.clone().filter(|(_, place)| !place.is_pending());
    let (message, hint) = if nodes.iter().all(|(_, place)| *place == NodeUpgrade::Upgraded) {
        (format!("every node runs {version} or a later release"), "name a newer release".to_owned())
    } else if has(NodeUpgrade::OtherKey) && !nodes.iter().any(|(_, place)| place.is_pending()) {
        (
            format!("{SIGNATURES_FILE} has no signature of {CHECKSUMS_FILE} by a node's key"),
            "sign it with the key that the nodes have as `upgrade-key`".to_owned(),
        )
    } else if let Some(names) = name_some(stuck.map(|it| it.0.description.hostname.clone())) {
        (
            format!("managers go first, and these cannot take {version}: {names}"),
            "`--dry-run` says why; give them an `upgrade-key`, or upgrade them by hand".to_owned(),
        )
    } else if !nodes.iter().any(|(_, place)| place.is_pending()) {
        (format!("no node can take {version}"), "`--dry-run` says why".to_owned())
    } else if let Some(constraint) = empty_stage(upgrade, &nodes) {
        (
            format!("the stage `{constraint}` has no worker that can take {version}"),
            "correct --rollout; `skep node inspect` shows a node's labels".to_owned(),
        )
    } else if behind.count() > 0 && view.cluster().is_some_and(|it| it.spec.autolock) {
        (
            "a restarted manager would wait for its unlock key".to_owned(),
            "upgrade the managers by hand first, or turn `--autolock` off meanwhile".to_owned(),
        )
    } else {
        return Ok(upgrade.put(view));
    };
    Err(refused(message).hint(hint))
}

/// Admits that an upgrade goes on without the workers to `skip`, and that failed nodes try again.
pub fn admit_resume(view: &View, skip: &[String], now: Time) -> Result<Vec<Change>> {
    let mut upgrade = current(view)?;
    for name in skip {
        let node = view.find_node(name)?;
        if node.role == NodeRole::Manager {
            return Err(refused(format!("{name} is a manager, and no worker may be ahead of one"))
                .hint("upgrade it by hand, or demote it"));
        }
        upgrade.skipped.insert(node.id);
    }
    if upgrade.state == UpgradeState::AwaitingPromotion {
        upgrade.stage += 1;
    }
    if let Some(constraint) = empty_stage(&upgrade, &upgrade.nodes(view)) {
        return Err(refused(format!(
            "the stage `{constraint}` would have no worker to try the release"
        ))
        .hint("`abort` the upgrade, and start it with other stages"));
    }
    if !std::mem::take(&mut upgrade.failed).is_empty() {
        upgrade.attempt = now.as_nanos().max(upgrade.attempt + 1);
    }
    if std::mem::take(&mut upgrade.state) != UpgradeState::Running {
        upgrade.watched_since = None;
    }
    Ok(vec![upgrade.put(view)])
}

/// Admits that no further node is upgraded. One that has restarted completes its trial.
pub fn admit_abort(view: &View) -> Result<Vec<Change>> {
    Ok(Upgrade { state: UpgradeState::Aborted, ..current(view)? }.store(view))
}

/// Whether the nodes run the release. One without a key, or that was skipped, is not meant to.
pub fn verdict(view: &View, upgrade: &Upgrade) -> UpgradeVerdict {
    let is_settled = |(_, place): &(&Node, NodeUpgrade)| {
        matches!(place, NodeUpgrade::Upgraded | NodeUpgrade::NoKey | NodeUpgrade::Skipped)
    };
    match upgrade.state {
        UpgradeState::Paused => UpgradeVerdict::Paused,
        UpgradeState::Aborted => UpgradeVerdict::Aborted,
        UpgradeState::AwaitingPromotion => UpgradeVerdict::StagePassed,
        UpgradeState::Running if is_busy(view, upgrade) => UpgradeVerdict::InProgress,
        UpgradeState::Running => UpgradeVerdict::Waiting,
        UpgradeState::Completed if upgrade.nodes(view).iter().all(is_settled) => {
            UpgradeVerdict::Succeeded
        }
        UpgradeState::Completed => UpgradeVerdict::Incomplete,
    }
}

/// Aborts the upgrade in a restored state, whose purpose may be to escape that release.
pub fn end_after_restore(view: &View) -> Vec<Change> {
    let Ok(mut upgrade) = current(view) else { return Vec::new() };
    upgrade.state = UpgradeState::Aborted;
    upgrade.turns.clear();
    upgrade.store(view)
}

/// The changes that store a node's report, if it has news. A node that is not ready returns its turn.
pub fn admit_report(view: &View, node: Id<Node>, mut report: UpgradeReport) -> Vec<Change> {
    report.error = one_line(&report.error, ERROR_BYTES_MAX);
    for name in [&mut report.version, &mut report.build] {
        *name = one_line(name, NAME_BYTES_MAX);
    }
    let (key, mut changes) = (node.to_string(), Vec::new());
    if let Some(upgrade) = view.upgrade().filter(|it| it.turns.contains_key(&node))
        && skep_api::release::is_newer(&upgrade.version, &report.version)
        && (report.attempt != upgrade.attempt
            || !matches!(report.progress, UpgradeProgress::Ready | UpgradeProgress::Failed))
    {
        let mut upgrade = upgrade.clone();
        upgrade.turns.remove(&node);
        changes.push(upgrade.put(view));
    }
    if view.node(node).is_some() && view.get(&key) != Some(&report) {
        changes.push(view.put_record(&key, "", &report));
    }
    changes
}

/// The upgrade without a node's windows and locks, if one of them holds it there.
pub(crate) fn override_guards(view: &View, node: &Node) -> Option<Upgrade> {
    let mut upgrade = current(view).ok()?;
    let progress = upgrade.report_of(view, node)?.progress;
    upgrade.overridden.insert(node.id);
    matches!(progress, UpgradeProgress::Window | UpgradeProgress::Locked).then_some(upgrade)
}

impl Upgrade {
    pub(crate) fn put(&self, view: &View) -> Change {
        view.put_record(Self::KEY, "", self)
    }

    /// Like [`Self::put`], and removes the image if the upgrade ends.
    fn store(&self, view: &View) -> Vec<Change> {
        let image = view.release_image().filter(|_| self.has_ended());
        let removal = image.map(|image| Change::Remove(Key::Image(image.id)));
        [self.put(view)].into_iter().chain(removal).collect()
    }
}

/// The constraint of a stage that has yet to pass, and that selects no worker that takes part.
fn empty_stage(upgrade: &Upgrade, nodes: &[(&Node, NodeUpgrade)]) -> Option<String> {
    let stages = RolloutStage::parse_list(&upgrade.rollout).ok()?;
    let workers = nodes.iter().filter(|it| it.0.role == NodeRole::Worker && it.1.takes_part());
    stages.into_iter().skip(upgrade.stage).filter_map(|stage| stage.constraint).find(|text| {
        Constraint::parse(text).is_ok_and(|it| !workers.clone().any(|(node, _)| it.holds(node)))
    })
}

fn current(view: &View) -> Result<Upgrade> {
    let upgrade = view.upgrade().filter(|it| !it.has_ended()).cloned();
    upgrade.ok_or_else(|| {
        refused("no upgrade is in progress").hint("start one with `skep swarm upgrade RELEASE`")
    })
}

fn check_settings(upgrade: &Upgrade) -> Result<()> {
    if upgrade.parallelism == 0 {
        return Err(Error::invalid("--parallelism must be at least 1, got 0"));
    }
    if !TIMEOUT_SECS.contains(&upgrade.timeout_secs) {
        let seconds = upgrade.timeout_secs;
        return Err(Error::invalid(format!("--timeout must be from 10s to 1h, got {seconds}s")));
    }
    let invalid = |reason: &str| Error::invalid(format!("--rollout: {reason}"));
    let stages = RolloutStage::parse_list(&upgrade.rollout)
        .map_err(|error| Error { hint: error.hint, ..invalid(&error.message) })?;
    for stage in stages {
        if stage.max_failed_requests.is_some() {
            return Err(
                invalid("`max_failed_requests` applies only to a service").hint("remove it")
            );
        }
        if let Some(text) = &stage.constraint
            && Constraint::parse(text).map_or(true, |it| it.has_unknown_key())
        {
            return Err(invalid(&format!("`{}` is not a constraint", skep_api::excerpt(text)))
                .hint("write one like `node.labels.ring == lab`"));
        }
    }
    Ok(())
}
