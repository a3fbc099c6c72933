//! The leader's loop that obtains and renews the certificates of routes, as the core plans it.
//!
//! Certificates and challenges reach every node as assignment items.

mod acme;
mod dns;
mod local_ca;
mod transport;
mod x509;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use skep_api::{Error, Result, Time};
use skep_manager_core::certificates::{date, inputs, install, plan};
use skep_manager_core::{Change, View};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub(crate) use self::local_ca::local_ca;
use crate::Manager;
use crate::raft::{Group, ProposeError};

/// The longest sleep between plans, so that a deletion resumes once the calendar has settled.
const SLEEP_MAX: Duration = Duration::from_secs(3600);
/// The delay after a plan that could not be committed.
const RETRY: Duration = Duration::from_secs(1);
/// How many local certificates one pass signs, so that the first of thousands are served early.
const SIGNED_MAX: usize = 1000;
/// How often a write is repeated after a conflict with another writer.
const WRITES_MAX: usize = 20;

impl Manager {
    /// Names the program that publishes DNS-01 challenges while this manager leads, or none. Only
    /// the first call has an effect.
    pub fn set_dns_hook(&self, hook: Option<PathBuf>) {
        let _ = self.group.dns_hook.set(hook);
    }
}

/// Runs until `stop`, which also cancels the running orders. The next leader resumes them.
pub(crate) async fn run(group: Arc<Group>, stop: CancellationToken) {
    let issuer = Issuer { group, orders: JoinSet::new(), ordering: BTreeSet::new() };
    stop.run_until_cancelled(Box::pin(issuer.run())).await;
}

/// Refuses a secret that is not a usable certificate for `host`.
pub(crate) fn check(host: &str, secret: &skep_api::Secret, date: Time) -> Result<()> {
    x509::import(host, secret, seconds(date)).map(drop)
}

/// Swarm time in seconds.
pub(crate) fn now(group: &Group) -> u64 {
    seconds(group.reader().clock.now())
}

struct Issuer {
    group: Arc<Group>,
    orders: JoinSet<String>,
    ordering: BTreeSet<String>,
}

impl Issuer {
    async fn run(mut self) {
        let mut moved = self.group.reader().watch();
        loop {
            let view = moved.borrow_and_update().view.clone();
            let seen = inputs(&view);
            let wait = self.pass(view).await.unwrap_or_else(|error| {
                tracing::debug!(%error, "cannot update route certificates; retrying");
                RETRY
            });
            let changed = async {
                while moved.changed().await.is_ok() {
                    let (view, began) = (moved.borrow_and_update().view.clone(), Instant::now());
                    if inputs(&view) != seen {
                        return;
                    }
                    // Most writes concern tasks. Checking them takes a small share of a core.
                    tokio::time::sleep((began.elapsed() * 50).min(RETRY)).await;
                }
            };
            tokio::select! {
                () = changed => {}
                () = tokio::time::sleep(wait) => {}
                Some(Ok(host)) = self.orders.join_next() => drop(self.ordering.remove(&host)),
            }
        }
    }

    /// Performs one plan, and returns the time until the next is due.
    async fn pass(&mut self, view: View) -> Result<Duration> {
        let (now, ordering, settings) = (now(&self.group), self.ordering.clone(), view.settings());
        let has_routes = view.routed_services().next().is_some()
            || !settings.web_ui.host.is_empty()
            || !settings.tenant_domain.is_empty();
        let ca = if has_routes { Some(local_ca(&self.group).await?) } else { None };
        let date = date(&view, now);
        let prepare = move || -> Result<_> {
            let mut plan = plan(&view, now, &ordering, &|host, pem| x509::import(host, pem, date));
            plan.sign.truncate(SIGNED_MAX);
            if let Some(ca) = ca {
                let signed = local_ca::sign(&ca, &plan.sign, date)?;
                plan.changes.extend(signed.iter().flat_map(|new| install(&view, new, now)));
            }
            Ok(plan)
        };
        let plan = match has_routes {
            true => tokio::task::spawn_blocking(prepare).await.map_err(internal)??,
            false => prepare()?,
        };
        self.group.propose(plan.changes).await?;
        for host in plan.order {
            self.ordering.insert(host.clone());
            self.orders.spawn(acme::order(self.group.clone(), settings.acme.clone(), host));
        }
        for host in plan.clean {
            self.ordering.insert(host.clone());
            self.orders.spawn(dns::clean(self.group.clone(), settings.acme.dns.clone(), host));
        }
        let wait = plan.wake_at.map_or(SLEEP_MAX, |at| Duration::from_secs(at.saturating_sub(now)));
        Ok(wait.min(SLEEP_MAX))
    }
}

/// Commits the changes that `decide` derives from the current state.
async fn write(group: &Group, decide: impl Fn(&View) -> Vec<Change>) -> Result<()> {
    let mut attempts = 1;
    loop {
        let changes = decide(&group.reader().view());
        match group.propose(changes).await {
            Err(ProposeError::Refused(_)) if attempts < WRITES_MAX => attempts += 1,
            result => return Ok(result.map(drop)?),
        }
    }
}

fn seconds(time: Time) -> u64 {
    time.since(Time::ZERO).as_secs()
}

fn internal(error: impl std::fmt::Display) -> Error {
    Error::internal(format!("cannot create a certificate: {error}"))
}
