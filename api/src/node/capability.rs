//! The names of node capabilities.
//!
//! A node advertises its [capabilities](crate::NodeDescription::capabilities), and a task runs only
//! on a node that has all those it needs. Besides the features named here, these are capabilities:
//!
//! | Kind | Example |
//! |---|---|
//! | A version of core WASI | `wasip2` |
//! | A trigger | `trigger:http` |
//! | A host interface beyond core WASI, by its import name | `wasi:keyvalue/store@0.2.0-draft` |

/// The node runs images with several components, with files, or with imports beyond core WASI.
pub const APPS: &str = "apps";
/// The node declares the directories that tasks may bind, each as `bind:HASH`. It also mounts single
/// files, and creates the missing directories of `run --volume`.
pub const BINDS: &str = "binds";
/// The node keeps a service's blobs in a bucket, and its credentials from the task.
pub const BLOB_BUCKETS: &str = "blob-buckets";
/// The node gives tasks children, and runs entry scripts and health checks in the shell.
pub const CHILDREN: &str = "children";
/// The node connects a command in the context of a service to its user.
pub const COMMANDS: &str = "commands";
/// The node applies a service's [connection settings](crate::ConnectionSettings).
pub const CONNECTIONS: &str = "connections";
/// The node reports the CPU load of its tasks.
pub const CPU_LOAD: &str = "cpu-load";
/// The node serves the Docker API to tasks while it is a manager.
pub const DOCKER_API: &str = "docker-api";
/// The node stops an event handler at its [time limit](crate::GrantExtension::event_timeout).
pub const EVENT_TIMEOUT: &str = "event-timeout";
/// The node runs users' commands in its tasks, and forwards their connections, unless it has [`NO_EXEC`].
pub const EXEC: &str = "exec";
/// The node reads the [items](crate::Item) that Skep 0.1.0 lacks, and so binds a published port to
/// its host address.
pub const EXTENSIONS: &str = "extensions";
/// The node forwards the ports of a service to its external server.
pub const EXTERNAL_SERVERS: &str = "external-servers";
/// The node shortens the grace period of a stopping task once it has no open connection.
pub const IDLE_STOP: &str = "idle-stop";
/// The node calls handlers that export `fermyon:spin/inbound-http`.
pub const INBOUND_HTTP: &str = "inbound-http";
/// The node runs images that have an interpreter and an app's sources.
pub const INTERPRETERS: &str = "interpreters";
/// The node loads components that only export functions, and calls a function for a user.
pub const INVOKE: &str = "invoke";
/// The node gives tasks writable layers, and fills new volumes from their images.
pub const LAYERS: &str = "layers";
/// The node forwards calls to the language model endpoint that a service names.
pub const LLM: &str = "llm";
/// The node keeps calls to a service with `traffic: local` on the caller's node.
pub const LOCAL_TRAFFIC: &str = "local-traffic";
/// The node runs Spin apps with composed HTTP middleware.
pub const MIDDLEWARE: &str = "middleware";
/// The node reports its named volumes and its busy tasks.
pub const NODE_REPORTS: &str = "node-reports";
/// The node's daemon has turned off [`EXEC`].
pub const NO_EXEC: &str = "no-exec";
/// The node keeps the slots with a [grant](crate::SlotGrant) running while it is offline.
pub const OWNED_SLOTS: &str = "owned-slots";
/// The node reads assignment items that are sent as compressed deltas.
pub const PACKED_ITEMS: &str = "packed-items";
/// The node samples the stacks of a running task.
pub const PROFILES: &str = "profiles";
/// The node encrypts its connections to a store with a `rediss://` URL.
pub const REDIS_TLS: &str = "redis-tls";
/// The node can hold copies of replicated stores, and finds their leader without managers.
pub const REPLICATED_STORES: &str = "replicated-stores";
/// The node keeps the logs of removed tasks, and sends the log of its daemon.
pub const RETAINED_LOGS: &str = "retained-logs";
/// The node applies the [options](crate::RouteSpec::options) of routes.
pub const ROUTE_OPTIONS: &str = "route-options";
/// The node matches the routes of a Spin app that split a segment at its dots.
pub const ROUTE_PATTERNS: &str = "route-patterns";
/// The node serves routes and accepts routed requests.
pub const ROUTES: &str = "routes";
/// The node calls the `run` of WASI 0.3 if a command also exports that of 0.2.
pub const RUN_0_3_FIRST: &str = "run-0-3-first";
/// The node starts the runs of scheduled global jobs itself.
pub const SCHEDULES: &str = "schedules";
/// The node applies the `_headers` and `_redirects` of a static site.
pub const SITE_RULES: &str = "site-rules";
/// The node reads images whose media types were replaced with those of the OCI image specification.
pub const STANDARD_TYPES: &str = "standard-types";
/// The node keeps a standby task for a service that is scaled to zero, to wake it without managers.
pub const STANDBY: &str = "standby";
/// The node runs Spin apps that have no component.
pub const STATIC_APPS: &str = "static-apps";
/// The node applies the option `static_files`.
pub const STATIC_FILES: &str = "static-files";
/// The node serves static sites.
pub const STATIC_SITES: &str = "static-sites";
/// The node can be the home node of a store.
pub const STORES: &str = "stores";
/// The node reports the stores that it holds, streams their pages, and creates per-node stores.
pub const STORE_CATALOG: &str = "store-catalog";
/// The node renders templated configs and secrets.
pub const TEMPLATES: &str = "templates";
/// The node confines the tasks of tenants.
pub const TENANTS: &str = "tenants";
/// The node observes update windows and update locks.
pub const UPDATE_GUARDS: &str = "update-guards";
/// The node serves upstreams to tasks, and adds their keys.
pub const UPSTREAMS: &str = "upstreams";
/// The node runs the commands of a Spin app as WAGI handlers.
pub const WAGI: &str = "wagi";
/// The node provides the release candidates of WASI 0.2 from October and November 2023.
pub const WASI_2023: &str = "wasi-2023";
/// The node runs a binary without a manager, so it cannot be promoted.
pub const WORKER_ONLY: &str = "worker-only";

/// The features of this release, apart from [`APPS`], each with the feature level from which a
/// daemon advertises it.
pub(crate) const FEATURES: &[(&str, u32)] = &[
    (EXTENSIONS, 4),
    (ROUTES, 4),
    (TENANTS, 4),
    (STORES, 4),
    (REDIS_TLS, 6),
    (REPLICATED_STORES, 6),
    (RETAINED_LOGS, 7),
    (STORE_CATALOG, 6),
    (STANDBY, 6),
    (TEMPLATES, 4),
    (CPU_LOAD, 4),
    (BLOB_BUCKETS, 9),
    (CHILDREN, 10),
    (COMMANDS, 7),
    (CONNECTIONS, 7),
    (DOCKER_API, 9),
    (PACKED_ITEMS, 4),
    (PROFILES, 9),
    (IDLE_STOP, 6),
    (EVENT_TIMEOUT, 7),
    (EXEC, 10),
    (EXTERNAL_SERVERS, 9),
    (INBOUND_HTTP, 6),
    (INVOKE, 9),
    (LAYERS, 9),
    (LLM, 6),
    (LOCAL_TRAFFIC, 8),
    (OWNED_SLOTS, 7),
    (MIDDLEWARE, 6),
    (ROUTE_OPTIONS, 6),
    (ROUTE_PATTERNS, 6),
    (RUN_0_3_FIRST, 6),
    (SCHEDULES, 9),
    (STATIC_APPS, 6),
    (STATIC_FILES, 10),
    (STATIC_SITES, 7),
    (SITE_RULES, 7),
    (STANDARD_TYPES, 7),
    (INTERPRETERS, 7),
    (UPDATE_GUARDS, 9),
    (UPSTREAMS, 9),
    (WAGI, 6),
    (WASI_2023, 6),
    (NODE_REPORTS, 6),
];
