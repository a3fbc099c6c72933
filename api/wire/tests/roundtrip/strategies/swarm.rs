//! The swarm, its nodes and its certificate authority.

use super::*;

prop_compose! {
    pub(crate) fn node()(
        id in id(),
        meta in meta(),
        spec in node_spec(),
        description in node_description(),
        status in node_status(),
        role in role(),
        seat in option::of((any::<u64>(), text())),
    ) -> Node {
        let seat = seat.map(|(raft_id, addr)| RaftSeat { raft_id, addr });
        Node { id, meta, spec, description, status, role, seat }
    }
}

fn role() -> impl Strategy<Value = NodeRole> {
    select(vec![NodeRole::Worker, NodeRole::Manager])
}

prop_compose! {
    fn node_spec()(
        labels in labels(),
        role in role(),
        availability in select(vec![
            Availability::Active, Availability::Pause, Availability::Drain,
        ]),
    ) -> NodeSpec {
        NodeSpec { labels, role, availability }
    }
}

prop_compose! {
    fn node_description()(
        (hostname, os, arch, engine_version) in (text(), text(), text(), text()),
        (cpus, memory, tasks_max, lowest_port) in any::<(u64, u64, Option<u64>, u16)>(),
        engine_labels in labels(),
        generic in generics(),
        platforms in texts(),
        compiled in vec(any::<[u8; 32]>(), 0..3),
        issuer in option::of(any::<[u8; 32]>()),
        level: u32,
    ) -> NodeDescription {
        let issuer = issuer.map(Digest);
        let platforms = platforms.into_iter().collect();
        let compiled = compiled.into_iter().map(Digest).collect();
        let (cpus, memory) = (NanoCpus(cpus), Bytes(memory));
        NodeDescription {
            hostname, os, arch, cpus, memory, tasks_max, engine_version, engine_labels, lowest_port,
            generic, platforms, compiled, issuer, level,
        }
    }
}

prop_compose! {
    fn node_status()(
        state in select(vec![
            NodeState::Unknown, NodeState::Down, NodeState::Ready, NodeState::Disconnected,
        ]),
        message in text(),
        addr in text(),
        mesh_port: u16,
        since in time(),
        spec_version: u64,
        clock: i64,
    ) -> NodeStatus {
        let (spec_version, clock) = (SpecVersion(spec_version), Skew::from_nanos_ahead(clock));
        NodeStatus { state, message, addr, mesh_port, since, spec_version, clock }
    }
}

prop_compose! {
    pub(crate) fn cluster()(
        id in id(),
        meta in meta(),
        (task_history_limit, snapshot_interval, subnet_size) in any::<(i64, u64, u8)>(),
        (heartbeat_period, node_cert_expiry) in (duration(), duration()),
        default_addr_pool in text(),
        compat in select(vec![Compat::Skep, Compat::Swarm]),
        autolock: bool,
        default_egress in select(vec![DefaultEgress::Allow, DefaultEgress::Deny]),
    ) -> Cluster {
        let spec = ClusterSpec {
            task_history_limit, snapshot_interval, heartbeat_period, node_cert_expiry,
            default_addr_pool, subnet_size, compat, autolock, default_egress,
        };
        Cluster { id, meta, spec }
    }
}

prop_compose! {
    fn root_ca()(cert in bytes(), key in secret_bytes()) -> RootCa {
        RootCa { cert, key }
    }
}

prop_compose! {
    pub(crate) fn authority()(
        id in id(),
        meta in meta(),
        root in root_ca(),
        (worker_secret, manager_secret) in (secret_bytes(), secret_bytes()),
        rotation in option::of((root_ca(), bytes(), time())),
        removed in btree_map(id(), time(), 0..3),
        unlock_key in option::of(secret_bytes()),
    ) -> Authority {
        let rotation = rotation
            .map(|(root, cross_signed, since)| RootRotation { root, cross_signed, since });
        Authority { id, meta, root, worker_secret, manager_secret, rotation, removed, unlock_key }
    }
}
