//! The phases of a pass, in their order. Each sees the changes of those before it.
//!
//! | phase | decides |
//! |---|---|
//! | `swarm` | What concerns no service: subnets, enrolment and the root certificate |
//! | `versions` | Which services exist, and which version each should run |
//! | `tasks` | Which slots exist, and which tasks start, stop or are replaced |
//! | `follow_ups` | What follows from those tasks: further steps of updates, pins, rotations, triggers and stale records |
//! | `placement` | Where new tasks run, and which tasks are deleted or moved |
//! | `finish` | What is left to the next pass |

use std::collections::BTreeSet;

use skep_api::{Id, Service};

use super::{Decision, Pass, place, refresh, rotation, schedule, standing, subnet, triggers};
use crate::query::dirty::Dirty;
use crate::query::orphans;
use crate::write::admit::failing_cron;
use crate::write::calendar::expiry;
use crate::write::{enrolment, revision, undone};

impl Pass<'_> {
    /// `given` has the objects that were dirty before the pass.
    pub(super) fn run(mut self, given: &Dirty) -> Decision {
        self.swarm();
        self.versions();
        let services = self.tasks(given);
        self.follow_ups(&services);
        self.placement();
        self.finish()
    }

    fn swarm(&mut self) {
        if !std::mem::take(&mut self.dirty.networks).is_empty() {
            self.step(|view, _, _| subnet::allocate(view));
        }
        self.step(|view, now, _| enrolment::reconcile(view, now));
        if std::mem::take(&mut self.dirty.authority) || !self.dirty.nodes.is_empty() {
            self.step(|view, _, ids| rotation::finish(view, ids));
        }
    }

    /// This precedes `tasks`, because a rollback writes its service.
    fn versions(&mut self) {
        self.stops();
        self.updates();
        self.step(|view, now, _| expiry::reconcile(view, now));
        self.mark_affected_by_records();
        self.tenants();
    }

    /// Returns the services that it has reconciled.
    fn tasks(&mut self, given: &Dirty) -> BTreeSet<Id<Service>> {
        let mut services = self.services();
        let nodes = self.nodes();
        self.volumes(&services, !(nodes.is_empty() && given.records.is_empty()));
        // After the volumes, whose conversion reads the stored level.
        self.upgrade();
        self.slots();
        if given.has_calendar(self.stored) {
            self.step(|view, now, _| schedule::rewind(view, now));
            self.step(|view, now, _| triggers::rewind(view, now));
            services.extend(standing::jobs(self.stored).map(|job| job.id));
        }
        self.step(|view, now, _| schedule::reconcile(view, now));
        // A new run concerns all slots of its job.
        services.extend(&self.dirty.services);
        // After the restarts, because a slot that they give up lets a waiting slot start.
        self.jobs_with_hand_overs(&services, &nodes);
        services
    }

    fn follow_ups(&mut self, services: &BTreeSet<Id<Service>>) {
        // The tasks that the restarts stopped are no longer in flight.
        self.updates();
        self.pins();
        self.missed_secrets(services);
        self.remove_stale_node_records();
        self.step(|view, _, _| undone::clean_up(view));
        self.step(|view, _, _| orphans::clean_up(view));
        self.step(refresh::reconcile);
        self.volumes_of_new_tasks();
        self.step(|view, _, _| place::end(view));
        // After all steps that start or stop tasks, so that a node learns of both together.
        self.step(|view, now, _| triggers::reconcile(view, now));
        self.step(|view, _, _| failing_cron::clean_up(view));
        self.prune_retained(services);
        self.step(|view, _, _| revision::clean_up(view));
    }

    fn placement(&mut self) {
        let placed = self.place();
        self.reap();
        self.draft.close(placed);
        self.rebalance();
    }

    fn finish(mut self) -> Decision {
        self.leave_updates();
        self.leave_drains();
        self.left.services.append(&mut self.dirty.services);
        Decision { changes: self.draft.finish(), left: self.left }
    }
}
