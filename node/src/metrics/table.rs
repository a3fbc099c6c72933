//! All metrics there are. `docs/metrics.md` is made of this table.

/// What is known of a metric.
#[derive(Debug)]
pub(super) struct Metric {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) labels: &'static [&'static str],
    /// A sentence.
    pub(super) help: &'static str,
}

/// What can be done with the values of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// They only rise, until the node starts anew.
    Counter,
    /// They are as they are.
    Gauge,
    /// They tell how many things took how long.
    Histogram,
}

impl Kind {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

impl Metric {
    pub(super) const fn new(
        name: &'static str,
        kind: Kind,
        labels: &'static [&'static str],
        help: &'static str,
    ) -> Self {
        Self { name, kind, labels, help }
    }
}

/// Makes a constant of each metric, and a list of them for each part of the page.
macro_rules! metrics {
    ($($title:literal {
        $($metric:ident = $kind:ident $name:literal [$($label:literal)*] $help:literal;)*
    })*) => {
        $($(pub(super) const $metric: Metric =
            Metric::new($name, Kind::$kind, &[$($label),*], $help);)*)*
        /// All of them, by who tells them.
        #[cfg(test)]
        const PARTS: &[(&str, &[Metric])] = &[$(($title, &[$($metric),*])),*];
    };
}

metrics! {
"Every node" {
    BUILD = Gauge "skep_build_info" ["version"] "1, with the version that runs.";
    MANAGED = Gauge "skep_node_managed" [] "Whether managers can be reached; tasks go on without.";
    CERTIFICATE = Gauge "skep_node_certificate_expiry_timestamp_seconds" [] "When the node's certificate runs out; it is renewed long before.";
    CPU = Counter "process_cpu_seconds_total" [] "CPU time of the node, its tasks included.";
    RESIDENT = Gauge "process_resident_memory_bytes" [] "Memory of the node, its tasks included.";
    FILES = Gauge "process_open_fds" [] "Open files and connections.";
    FILES_MAX = Gauge "process_max_fds" [] "How many there can be.";
    STARTED = Gauge "process_start_time_seconds" [] "When the node was started.";
    DISK_FREE = Gauge "skep_disk_free_bytes" [] "What is free on the disk of the data folder.";
    PANICS = Counter "skep_panics_total" [] "Panics that ended a task or a request. Each is a bug in Skep, and is in the node's log.";
    GUEST_MEMORY = Gauge "skep_guest_memory_bytes" [] "Memory that all tasks hold together.";
    GUEST_MEMORY_MAX = Gauge "skep_guest_memory_limit_bytes" [] "Memory that they may hold together.";
    START = Histogram "skep_start_duration_seconds" ["phase"] "What starts of tasks took: fetching an image (pull), compiling it (compile), making the first instance (instantiate). What is there already is neither fetched nor compiled.";
    QUEUE = Gauge "skep_queue_length" ["queue"] "How much is under way or waits, in queues that have a limit.";
    QUEUE_MAX = Gauge "skep_queue_limit" ["queue"] "That limit; what comes beyond it waits or is refused.";
    OTLP = Counter "skep_otlp_records_total" ["kind" "outcome"] "Spans (spans) and tasks' lines (lines) for the collector of `--otlp`: taken by it (sent), or refused or without room (dropped).";
}
"Every node, of its tasks" {
    RUNNING = Gauge "skep_service_tasks_running" ["service"] "Tasks of the service that run on this node.";
    STARTS = Counter "skep_service_starts_total" ["service"] "How often one was started here.";
    SERVICE_CPU = Counter "skep_service_cpu_seconds_total" ["service"] "Their CPU time.";
    THROTTLED = Counter "skep_service_cpu_throttled_seconds_total" ["service"] "How long their CPU limits kept them from running.";
    MEMORY = Gauge "skep_service_memory_bytes" ["service"] "Memory that they hold.";
    MEMORY_MAX = Gauge "skep_service_memory_limit_bytes" ["service"] "Memory that they may hold.";
    REQUESTS = Counter "skep_service_requests_total" ["service" "outcome"] "Requests to http tasks: answered (ok), answered with 500 because the component failed (failed), turned away because too many waited (refused).";
    REQUESTS_WAITING = Gauge "skep_service_requests_waiting" ["service"] "Requests that wait for an instance.";
    REQUEST_TIMES = Histogram "skep_service_request_duration_seconds" ["service"] "How long http tasks took until an answer began.";
}
"Every node, of its network" {
    INGRESS_CONNECTIONS = Counter "skep_ingress_connections_total" ["service"] "Connections of clients to the service's published ports on this node.";
    INGRESS_REQUESTS = Counter "skep_ingress_requests_total" ["service"] "Http requests on them.";
    INGRESS_FAILURES = Counter "skep_ingress_failures_total" ["service"] "Connections and requests that no task took in time, or that broke off before an answer.";
    INGRESS_BYTES = Counter "skep_ingress_bytes_total" ["service" "direction"] "Bytes that came from clients (in) and went to them (out).";
    INGRESS_TIMES = Histogram "skep_ingress_duration_seconds" ["service"] "How long it took until a request's answer began, or until a task had the connection.";
    CALLS = Counter "skep_network_connections_total" ["service"] "Connections of this node's tasks to the service.";
    CALL_FAILURES = Counter "skep_network_failures_total" ["service"] "Those that no task took.";
    CALL_TIMES = Histogram "skep_network_connect_duration_seconds" ["service"] "How long it took until a task had the connection.";
    PEER_BYTES = Counter "skep_peer_bytes_total" ["peer" "direction"] "Bytes from (in) and to (out) another node, between tasks, with all that belongs to the link.";
    PEER_FAILURES = Counter "skep_peer_failures_total" ["peer"] "Connections to tasks of that node that came to nothing.";
    PEER_TIMES = Histogram "skep_peer_connect_duration_seconds" ["peer"] "How long it took until a task of that node had the connection, or began to answer a request that was handed to it.";
    PEER_LOST = Counter "skep_peer_lost_packets_total" ["peer"] "Packets that were lost on the way to that node.";
    PEER_RTT = Gauge "skep_peer_round_trip_seconds" ["peer"] "How long a packet takes to that node and back, while there is a link.";
}
"Managers" {
    LEADS = Gauge "skep_raft_leads" [] "Whether this manager leads.";
    HAS_LEADER = Gauge "skep_raft_has_leader" [] "Whether it knows a leader: without one nothing can be changed.";
    LEADER_CHANGES = Counter "skep_raft_leader_changes_total" [] "How often it saw another leader, its first one included.";
    TERM = Gauge "skep_raft_term" [] "The raft group's term.";
    VOTERS = Gauge "skep_raft_voters" [] "Managers with a vote.";
    LOGGED = Gauge "skep_raft_logged_index" [] "The last entry of its log.";
    APPLIED = Gauge "skep_raft_applied_index" [] "The last entry that it applied.";
    SNAPSHOT = Gauge "skep_raft_snapshot_index" [] "The last entry in its snapshot.";
    RAFT_DISK = Gauge "skep_raft_disk_bytes" [] "What log and snapshot take on the disk.";
    COMMITS = Histogram "skep_raft_commit_duration_seconds" [] "How long it took until a change was on a majority's disks and applied; only the leader makes any.";
}
"The manager that leads" {
    DECISIONS = Histogram "skep_scheduler_decision_duration_seconds" [] "How long it took to decide what follows from changes, scheduling included.";
    UNPLACED = Gauge "skep_scheduler_tasks_waiting" [] "Tasks that no node takes yet; `skep service ps` says why.";
    SESSIONS = Gauge "skep_dispatcher_sessions" [] "Nodes that are connected.";
    OBJECTS = Gauge "skep_store_objects" ["kind"] "What is stored.";
    NODE_UP = Gauge "skep_node_up" ["peer" "name"] "Whether a node is ready. `peer` is its id.";
    TASKS = Gauge "skep_tasks" ["state"] "Tasks by their state, those kept as history included.";
    WANTED = Gauge "skep_service_replicas_wanted" ["service"] "How many tasks the service is to have.";
    REPLICAS = Gauge "skep_service_replicas_running" ["service"] "How many of them run.";
}
}

#[cfg(test)]
mod tests {
    use std::fmt::Write;

    use super::*;

    const HEAD: &str = "\
# Metrics

Made from the code (`cargo xtask fix`); `docs/monitoring/` has a dashboard for Grafana and rules for alerts.

Every node answers `GET /metrics` in Prometheus' format, always on its own socket:

    curl --unix-socket /run/skep/skep.sock http://skep/metrics

and for a Prometheus on an address of its own, which is off by default, speaks plain http, and gives nothing but
this page to whoever reaches it:

    skep daemon --metrics-addr 192.0.2.7:9323

Nothing is collected while nobody asks. Label `service` has the first 500 services of a node by name, `peer` as
many other nodes; the rest is counted together as `(others)`. Of what all managers know the leader alone tells,
so that sums over all nodes are right.
";

    fn page() -> String {
        let mut page = HEAD.to_owned();
        for (title, metrics) in PARTS {
            let _ = write!(page, "\n## {title}\n\n| metric | labels | |\n|---|---|---|\n");
            for Metric { name, kind, labels, help } in *metrics {
                let labels = labels.iter().map(|label| format!("`{label}`")).collect::<Vec<_>>();
                let (kind, labels) = (kind.name(), labels.join(", "));
                let _ = writeln!(page, "| `{name}` ({kind}) | {labels} | {help} |");
            }
        }
        page
    }

    #[test]
    fn the_page_for_users_has_every_metric() {
        expect_test::expect_file!["../../../docs/metrics.md"].assert_eq(&page());
    }

    #[test]
    fn names_say_what_they_count_and_in_what() {
        for Metric { name, kind, help, .. } in PARTS.iter().flat_map(|(_, metrics)| *metrics) {
            assert_eq!(name.ends_with("_total"), *kind == Kind::Counter, "{name}");
            assert!(*kind != Kind::Histogram || name.ends_with("_duration_seconds"), "{name}");
            assert!(help.ends_with('.') && !help.contains('\n'), "{name}: {help}");
        }
    }
}
