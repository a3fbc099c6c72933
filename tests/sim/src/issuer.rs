//! A leader's loop for the certificates of routes, with a local CA and an ACME server that sign nothing.

use skep_api::{CertificateSource, Error, RouteCertificate, Secret, Time};
use skep_manager_core::certificates::{Failure, date, fail, inputs, install, plan};
use skep_manager_core::{Change, View};

use crate::chance::Chance;
use crate::features::ShellBug;

const LIFETIME_SECS: u64 = 90 * 24 * 3600;
const BACKDATE_SECS: u64 = 3600;

/// An order that reached the ACME server.
pub(crate) struct Order {
    pub(crate) host: String,
    /// The delay that the server demanded before the next one.
    pub(crate) retry_after_secs: Option<u64>,
}

/// The leader's record of its last plan.
#[derive(Default)]
pub(crate) struct Issuer {
    /// The store's version, and the plan's inputs in it.
    seen: Option<(u64, Vec<u64>)>,
    wake_at: Option<u64>,
    /// The hosts that the plan has yet to sign and to order for.
    sign: Vec<String>,
    order: Vec<String>,
}

impl Issuer {
    pub(crate) fn is_due(&mut self, view: &View, time: Time, bug: Option<ShellBug>) -> bool {
        let Some((version, seen)) = &mut self.seen else { return true };
        let is_changed = *version != view.version() && {
            let now = inputs(view);
            match bug == Some(ShellBug::StaleCertificates) {
                true => now.len() != seen.len(),
                false => now != *seen,
            }
        };
        if !is_changed {
            *version = view.version();
        }
        is_changed
            || !(self.sign.is_empty() && self.order.is_empty())
            || self.wake_at.is_some_and(|at| at <= seconds(time))
    }

    /// Signs, sends one order, or plans. Returns the changes to commit before the next step.
    pub(crate) fn step(
        &mut self,
        view: &View,
        time: Time,
        true_date: Time,
        chance: &mut Chance,
        orders: &mut Vec<Order>,
    ) -> Vec<Change> {
        let now = seconds(time);
        if !self.sign.is_empty() {
            let sign = |host| certificate(host, CertificateSource::Local, date(view, now));
            return self
                .sign
                .drain(..)
                .map(sign)
                .flat_map(|new| install(view, &new, now))
                .collect();
        }
        if let Some(host) = self.order.pop() {
            let acme = &view.swarm_settings().acme;
            let failure = Failure {
                message: "refused".to_owned(),
                retry_after_secs: chance.permille(200).then(|| chance.pick(&[20, 86_400])),
                ..Default::default()
            };
            orders.push(Order { host: host.clone(), retry_after_secs: failure.retry_after_secs });
            if failure.retry_after_secs.is_some() || chance.permille(200) {
                return fail(view, acme, &host, &failure, now);
            }
            let source = CertificateSource::Acme(acme.directory.clone());
            return install(view, &certificate(host, source, seconds(true_date)), now);
        }
        let import = |_: &str, _: &Secret| Err(Error::invalid("no route names a secret"));
        let plan = plan(view, now, &Default::default(), &import);
        self.seen = Some((view.version(), inputs(view)));
        self.wake_at = plan.wake_at;
        self.sign = plan.sign;
        self.order = plan.order;
        plan.changes
    }
}

fn certificate(host: String, source: CertificateSource, date: u64) -> RouteCertificate {
    RouteCertificate {
        host,
        source,
        not_before: date.saturating_sub(BACKDATE_SECS),
        not_after: date + LIFETIME_SECS,
        ..Default::default()
    }
}

pub(crate) fn seconds(time: Time) -> u64 {
    time.since(Time::ZERO).as_secs()
}
