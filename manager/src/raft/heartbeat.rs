//! The pulse of a member: it tells the others that it leads, or listens for who does.
//!
//! | situation | what is done |
//! |---|---|
//! | alone in the group | nothing: no timer runs |
//! | leads, and a majority answers | heartbeats; what a leader does begins once its log is applied |
//! | leads, and no majority answers for a while | it falls silent, and stops what a leader does |
//! | follows, and hears the leader | asks the others once a second how far away they are |
//! | follows, and misses the leader | asks whether a majority misses it too; then it is a candidate |
//! | learns, or takes no part | nothing |
//!
//! A member that was cut off therefore changes no leader when it is back: it never stood for
//! election, and its term is the one it had.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::metrics::RaftServerMetrics;
use openraft::{BasicNode, LogIdOptionExt, ServerState};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::peer_rpc::{Heard, Why, removed};
use super::peer_state::question_limit;
use super::timing::{HEARTBEAT, lease, majority, patience};
use super::{Group, Leader, Standing};
use crate::crypt::random;
use crate::storage::{LogStore, Raft, Vote};

/// Between two questions to a member that hears the leader from others.
const SEE_EVERY: Duration = Duration::from_secs(1);
/// Between two questions to a member that is not there.
const SELDOM: Duration = Duration::from_secs(1);
/// How long what is remembered of others may wait for an append to be written with.
const REMEMBER_WITHIN: Duration = Duration::from_secs(10);

type Server = RaftServerMetrics<u64, BasicNode>;

/// Runs until the group stops.
pub(super) async fn pulse(group: Arc<Group>, raft: Raft, log: LogStore) {
    let (trouble, now) = (group.member.trouble(), Instant::now());
    let mut pulse = Pulse {
        server: raft.server_metrics(),
        trouble,
        asking: JoinSet::new(),
        term: None,
        told: HEARTBEAT,
        due: now,
        tried: now,
        tries: 0,
        remembered: now,
        dice: dice(),
        group,
        raft,
        log,
    };
    loop {
        let wake = pulse.beat().await;
        tokio::select! {
            () = pulse.group.stop.cancelled() => return,
            changed = pulse.server.changed() => if changed.is_err() {
                return pulse.end();
            },
            // The sender lives as long as the group.
            _ = pulse.trouble.changed() => {}
            () = pulse.group.poke.notified() => {}
            () = until(wake) => {}
        }
    }
}

struct Pulse {
    group: Arc<Group>,
    raft: Raft,
    log: LogStore,
    server: watch::Receiver<Server>,
    trouble: watch::Receiver<Option<skep_api::Error>>,
    /// Questions under way, one a member at most.
    asking: JoinSet<()>,
    /// What it leads under, and since when.
    term: Option<(Vote, Instant)>,
    /// How long the heartbeat lasts that the others were told of last.
    told: Duration,
    /// When the others are asked next: as the last heartbeat said.
    due: Instant,
    /// When it last stood for election.
    tried: Instant,
    /// How often it did so, since a leader was heard.
    tries: u32,
    /// When what is remembered was last written.
    remembered: Instant,
    /// How patient it is, this time.
    dice: u32,
}

/// Another member.
struct Other {
    id: u64,
    addr: String,
    votes: bool,
}

impl Pulse {
    /// Does what is due, and answers when to look again if nothing happens.
    async fn beat(&mut self) -> Option<Instant> {
        while self.asking.try_join_next().is_some() {}
        let server = self.server.borrow_and_update().clone();
        let me = self.group.member.id;
        let membership = server.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let others: Vec<Other> = membership
            .nodes()
            .filter(|(id, _)| **id != me)
            .map(|(id, node)| Other {
                id: *id,
                addr: node.addr.clone(),
                votes: voters.contains(id),
            })
            .collect();
        self.group.member.circle.keep(|id| membership.get_node(&id).is_some());
        self.group.member.addresses.retain(|id| id == me || membership.get_node(&id).is_some());
        if self.group.member.circle.is_disowned(membership.get_joint_config(), me) {
            self.group.member.give_up(removed());
        }
        self.note_term(&server);
        self.publish(&server);
        if others.is_empty() || self.trouble.borrow().is_some() {
            return None;
        }
        self.remember();
        if let Some((_, since)) = self.term {
            Some(self.lead(&server, &others, since))
        } else if voters.contains(&me) {
            Some(self.follow(&server, &others).await)
        } else {
            None
        }
    }

    /// Notes when it begins to lead, and finds out when all of its log is applied.
    fn note_term(&mut self, server: &Server) {
        let leads = server.state == ServerState::Leader;
        let vote = leads.then_some(server.vote);
        if self.term.map(|(vote, _)| vote.leader_id) == vote.map(|vote| vote.leader_id) {
            return;
        }
        self.term = vote.map(|vote| (vote, Instant::now()));
        self.group.ready.send_replace(None);
        if let Some(vote) = vote {
            // Nobody else is to be voted for now.
            self.group.member.circle.heard(None);
            self.due = Instant::now();
            self.asking.spawn(ready(self.group.clone(), self.raft.clone(), vote));
        }
    }

    /// Whether a majority answered what was asked not long ago, since it leads.
    fn holds(&self, server: &Server) -> bool {
        let Some((_, since)) = self.term else { return false };
        let circle = &self.group.member.circle;
        let oldest = Instant::now().checked_sub(lease(circle.awaited())).unwrap_or(since);
        let configs = server.membership_config.membership().get_joint_config();
        circle.majority_since(configs, self.group.member.id, since.max(oldest))
    }

    /// Tells the rest of the manager who leads.
    fn publish(&self, server: &Server) {
        let (group, me) = (&self.group, &self.group.member);
        if self.trouble.borrow().is_some() {
            return group.publish(Standing::default());
        }
        let ready = *group.ready.borrow();
        let leads = self
            .term
            .filter(|(vote, _)| self.holds(server) && ready == Some(vote.leader_id))
            .map(|(vote, _)| vote.leader_id.term);
        let leader = match (self.term, server.current_leader) {
            (Some(_), _) => leads.is_some().then(|| Leader { id: me.id, addr: me.addr() }),
            (None, Some(id)) if id != me.id && !me.circle.misses_leader() => {
                let node = server.membership_config.membership().get_node(&id);
                node.map(|node| Leader { id, addr: me.addresses.of(id, &node.addr) })
            }
            _ => None,
        };
        group.publish(Standing { leader, leads });
    }

    fn lead(&mut self, server: &Server, others: &[Other], since: Instant) -> Instant {
        let circle = &self.group.member.circle;
        let (beat, now) = (circle.beat(), Instant::now());
        if now < self.due {
            return self.due;
        }
        if self.told != beat {
            tracing::info!(?beat, "adjusted the heartbeat interval to the slowest manager link");
            self.told = beat;
        }
        // Silent without a majority: the others must be able to elect a leader that has one.
        let speaks = self.holds(server) || now.duration_since(since) < lease(beat);
        // The same applies while Raft waits for disk space.
        let why = if speaks && !self.group.space.is_stalled() { Why::Lead(beat) } else { Why::See };
        for other in others {
            self.ask(other, why);
        }
        self.due = now + beat;
        self.due
    }

    async fn follow(&mut self, server: &Server, others: &[Other]) -> Instant {
        let now = Instant::now();
        if now >= self.due {
            // Links between voters are what a leader's heartbeat follows, whoever leads next.
            self.group.member.circle.beat();
            for other in others.iter().filter(|other| other.votes) {
                self.ask(other, Why::See);
            }
            self.due = now + SEE_EVERY;
        }
        if self.group.member.circle.heard_at() > self.tried {
            self.tries = 0;
        }
        if now >= self.impatient_at() {
            self.campaign(server, others).await;
            self.tried = Instant::now();
            self.dice = dice();
        }
        let wake = self.impatient_at().min(self.due);
        // Once two heartbeats are missing, calls are not passed on to that leader any more.
        let circle = &self.group.member.circle;
        let missed_at = circle.heard_at() + circle.awaited() * 2;
        if missed_at > now { wake.min(missed_at) } else { wake }
    }

    fn impatient_at(&self) -> Instant {
        let circle = &self.group.member.circle;
        circle.heard_at().max(self.tried) + patience(circle.awaited(), self.dice, self.tries)
    }

    /// Stands for election if a majority misses the leader too.
    async fn campaign(&mut self, server: &Server, others: &[Other]) {
        let (group, me) = (&self.group, self.group.member.id);
        #[cfg(test)]
        group.member.pre_votes.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let limit = question_limit(group.member.circle.longest());
        let configs = server.membership_config.membership().get_joint_config();
        let mut answers: FuturesUnordered<_> = others
            .iter()
            .filter(|other| other.votes)
            .map(|other| async {
                (other.id, group.ask(other.id, &other.addr, Why::Campaign).await)
            })
            .collect();
        let mut willing = BTreeSet::from([me]);
        let poll = async {
            while let Some((id, heard)) = answers.next().await {
                if heard == (Heard::Answer { willing: true }) {
                    willing.insert(id);
                }
                if majority(configs, |id| willing.contains(&id)) {
                    return;
                }
            }
        };
        tokio::select! {
            () = group.stop.cancelled() => return,
            // Somebody else was elected, or asks to be.
            _ = self.server.changed() => {
                self.server.mark_changed();
                return;
            }
            _ = tokio::time::timeout(limit, poll) => {}
        }
        if majority(configs, |id| willing.contains(&id)) && group.member.circle.misses_leader() {
            tracing::info!(id = me, "no heartbeat from the leader; starting an election");
            // It fails only once raft has ended, which shows in its metrics.
            let _ = self.raft.trigger().elect().await;
            self.tries += 1;
        }
    }

    fn ask(&mut self, other: &Other, why: Why) {
        if !self.group.member.circle.may_ask(other.id) {
            return;
        }
        let (group, id, addr) = (self.group.clone(), other.id, other.addr.clone());
        self.asking.spawn(async move {
            let heard = group.ask(id, &addr, why).await;
            if heard == Heard::Silence && group.member.circle.is_away(id) {
                tokio::time::sleep(SELDOM).await;
            }
            group.member.circle.done(id);
            if matches!(why, Why::Lead(_)) {
                // Whether a majority answers may have changed.
                group.answered();
            }
        });
    }

    /// Has what is remembered of the others written, with entries or by itself.
    fn remember(&mut self) {
        if let Some(news) = self.group.member.circle.news() {
            self.log.remember(news);
        }
        if self.remembered.elapsed() >= REMEMBER_WITHIN && !self.group.is_disk_full() {
            self.remembered = Instant::now();
            // Heartbeats must not wait for the database, which a snapshot can hold for seconds.
            let log = self.log.clone();
            self.asking.spawn(async move {
                if let Err(error) = log.write_remembered().await {
                    tracing::warn!(%error, "cannot store the other managers' Raft progress");
                }
            });
        }
    }

    /// Raft has ended.
    fn end(&self) {
        self.group.publish(Standing::default());
        if let Err(fatal) = &self.raft.metrics().borrow().running_state
            && !self.group.stop.is_cancelled()
        {
            let why = format!("raft stopped: {fatal}");
            self.group.member.give_up(
                skep_api::Error::internal(why)
                    .hint("see the manager's log; its disk may be full or damaged"),
            );
        }
    }
}

/// Says when all entries up to the first own one are applied.
async fn ready(group: Arc<Group>, raft: Raft, vote: Vote) {
    let mut metrics = raft.metrics();
    let mut goal = None;
    loop {
        {
            let now = metrics.borrow_and_update();
            let leads = now.state == ServerState::Leader;
            if leads && now.vote.leader_id == vote.leader_id && goal.is_none() {
                goal = Some(now.last_log_index);
            }
            if goal.is_some_and(|goal| now.last_applied.index() >= goal) {
                break;
            }
            if goal.is_some() && !leads {
                return;
            }
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
    group.ready.send_replace(Some(vote.leader_id));
    group.poke.notify_one();
}

fn dice() -> u32 {
    // A system without random numbers could not have made the manager's key.
    random().map(u32::from_le_bytes).unwrap_or_default()
}

async fn until(wake: Option<Instant>) {
    match wake {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}
