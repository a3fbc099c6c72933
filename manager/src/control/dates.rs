//! Converts the swarm times in responses to dates, so that clients can compare them with their own
//! clocks.

use skep_api::{Result, Time};
use skep_manager_core::View;
use skep_wire::pb;

use super::Control;
use crate::response::{RpcResult, answer};

/// A message that contains swarm times.
pub(super) trait Dated {
    /// Replaces each with its date.
    fn convert(&mut self, view: &View);
}

impl Control {
    /// Responds with a message whose swarm times are converted.
    pub(super) fn dated<T: Dated>(&self, mut result: Result<T>) -> RpcResult<T> {
        if let Ok(message) = &mut result {
            message.convert(&self.0.group.reader().view());
        }
        answer(result)
    }
}

/// A time in nanoseconds. Zero means "never".
impl Dated for u64 {
    fn convert(&mut self, view: &View) {
        if *self != 0 {
            *self = view.date_of_past(Time::from_nanos(*self)).as_nanos();
        }
    }
}

impl<T: Dated> Dated for Option<T> {
    fn convert(&mut self, view: &View) {
        self.iter_mut().for_each(|inner| inner.convert(view));
    }
}

impl<T: Dated> Dated for Vec<T> {
    fn convert(&mut self, view: &View) {
        self.iter_mut().for_each(|inner| inner.convert(view));
    }
}

macro_rules! dated {
    ($($message:ident: $($field:ident),+;)*) => {$(
        impl Dated for pb::$message {
            fn convert(&mut self, view: &View) {
                $(self.$field.convert(view);)+
            }
        }
    )*};
}

dated! {
    Access: meta;
    Cluster: meta;
    Config: meta;
    Deed: meta;
    Demand: at;
    GetClusterResponse: cluster;
    JobStatus: last_execution;
    ListAccessesResponse: accesses;
    ListConfigsResponse: configs;
    ListDeedsResponse: deeds;
    ListNetworksResponse: networks;
    ListNodesResponse: nodes;
    ListPrunedServicesResponse: services;
    ListSecretsResponse: secrets;
    ListServicesResponse: services;
    ListTasksResponse: tasks;
    Meta: created_at, updated_at;
    Network: meta;
    Node: meta, status;
    NodeStatus: since;
    PrunedService: service, pruned_at_ns;
    Revision: until;
    Secret: meta;
    Service: meta, update_status, history, job, demand;
    ServiceRow: service;
    Task: meta, status, start_after;
    TaskRow: task;
    TaskStatus: at, started_at;
    UpdateStatus: started_at, completed_at;
}
