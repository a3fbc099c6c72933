//! The feature levels, in order. Each constant is the first level at which its description holds.
//!
//! A swarm reaches a level once every manager supports it; [`crate::membership::FEATURE_LEVEL`] is
//! the latest. Record kinds (the manager core's `kinds.rs`) and [capabilities](crate::capability)
//! have their levels in their own rows.

// Release 0.1.0

/// Managers store credentials, the audit log and the stack that owns an object.
pub const OWNERS_LEVEL: u32 = 2;
/// Managers store the demand for a service that scales to zero.
pub const SCALE_TO_ZERO_LEVEL: u32 = 3;

// Release 0.2.0

/// Managers store records, and nodes read extensions.
pub const RECORDS_LEVEL: u32 = 4;

// Release 0.3.0

/// Every manager reads the interfaces in a workload's platform.
pub const INTERFACES_LEVEL: u32 = 5;
/// Managers store reserved names and a tenant's `fresh_stacks`.
pub const NAMES_LEVEL: u32 = 5;
/// No leader stops a service with a route for `APP--NAME.DOMAIN`.
pub const APP_HOSTS_LEVEL: u32 = 6;
/// Managers make continuous backups.
pub const BACKUP_LEVEL: u32 = 6;
/// Managers record the calendar.
pub const CALENDAR_LEVEL: u32 = 6;
/// Managers schedule serial ports.
pub const DEVICES_LEVEL: u32 = 6;
/// Managers use DNS-01 and external account binding.
pub const DNS_CHALLENGE_LEVEL: u32 = 6;
/// Managers store tenant templates, provisioners, invitations and times of deletion.
pub const HOSTING_LEVEL: u32 = 6;
/// Managers pass a language model endpoint to workers.
pub const LLM_LEVEL: u32 = 6;
/// Updates wait for migrations.
pub const MIGRATIONS_LEVEL: u32 = 6;
/// The swarm replicates stores.
pub const REPLICATION_LEVEL: u32 = 6;
/// Managers keep the previous version during an update.
pub const ROLLOUTS_LEVEL: u32 = 6;
/// Every manager parses a label with the options of routes.
pub const ROUTE_OPTIONS_LEVEL: u32 = 6;
/// Nodes report their stores.
pub const STORE_CATALOG_LEVEL: u32 = 6;
/// Managers coordinate event triggers.
pub const TRIGGERS_LEVEL: u32 = 6;
/// Managers store the web UI's host name.
pub const UI_HOST_LEVEL: u32 = 6;
/// Managers record where volumes are.
pub const VOLUMES_LEVEL: u32 = 6;

// Release 0.4.0

/// The header of a state in a backup lists its credentials.
pub const BACKUP_CREDENTIALS_LEVEL: u32 = 7;
/// The upload period and the tenants' budget are settings.
pub const BACKUP_TUNING_LEVEL: u32 = 7;
/// Managers pass the option `connections` to workers.
pub const CONNECTIONS_LEVEL: u32 = 7;
/// Managers store named tokens and joins.
pub const ENROLMENT_LEVEL: u32 = 7;
/// Managers pass the time limit of event handlers to workers.
pub const EVENT_TIMEOUT_LEVEL: u32 = 7;
/// Managers keep which tasks of a roll-out fail too many requests.
pub const FAILED_REQUESTS_LEVEL: u32 = 7;
/// The store group's record names damaged and full members.
pub const GROUP_FAULTS_LEVEL: u32 = 7;
/// Every manager applies an image's `HEALTHCHECK` and `VOLUME`.
pub const IMAGE_DEFAULTS_LEVEL: u32 = 7;
/// A node lists its data after each request for a backup.
pub const INVENTORY_LEVEL: u32 = 7;
/// Every manager expands `.Node.Labels` in templates.
pub const NODE_LABELS_LEVEL: u32 = 7;
/// A restore replaces a volume's files. An earlier node merges them.
pub const VOLUME_REPLACE_LEVEL: u32 = 7;

// Release 0.5.0

/// Managers back up single stores on request.
pub const BACKUP_FLUSH_LEVEL: u32 = 8;
/// Every leader tells the nodes about `traffic: local`.
pub const LOCAL_TRAFFIC_LEVEL: u32 = 8;
/// Managers store pins.
pub const PINS_LEVEL: u32 = 8;
/// Managers store revisions.
pub const REVISIONS_LEVEL: u32 = 8;
/// Managers keep the bases of volume backups, and a node saves what a restore replaces.
pub const VOLUME_BASES_LEVEL: u32 = 8;
/// Managers store webhooks.
pub const WEBHOOKS_LEVEL: u32 = 8;

// Release 0.6.0

/// Managers pass a bucket for blobs to workers.
pub const BUCKETS_LEVEL: u32 = 9;
/// Managers tell the devices on a bus from serial ports.
pub const BUSES_LEVEL: u32 = 9;
/// Every leader knows a task as a caller, and protects its spec.
pub const DOCKER_API_LEVEL: u32 = 9;
/// Every leader tells nodes about an external server.
pub const EXTERNAL_LEVEL: u32 = 9;
/// Every leader tells nodes about a function call.
pub const INVOKE_LEVEL: u32 = 9;
/// Revisions record setbacks and rollbacks, and a pin can hold any revision.
pub const OUTCOMES_LEVEL: u32 = 9;
/// Every leader checks the parts of a composed image.
pub const PARTS_LEVEL: u32 = 9;
/// The leader owns a stack's restore.
pub const STACK_RESTORE_LEVEL: u32 = 9;
/// Every leader waits for the nodes' update windows and locks.
pub const UPDATE_GUARD_LEVEL: u32 = 9;
/// Every leader passes upstreams to workers.
pub const UPSTREAMS_LEVEL: u32 = 9;
/// Nodes fill a `VOLUME` with the image's files.
pub const VOLUME_FILL_LEVEL: u32 = 9;
/// Managers record the moves of volumes, and nodes run their jobs.
pub const VOLUME_MOVES_LEVEL: u32 = 9;

// Release 0.7.0

/// Every leader places entry scripts and health checks in the shell on nodes that run them.
pub const CHILDREN_LEVEL: u32 = 10;
/// Managers close and renew the link of an invitation.
pub const LINKS_LEVEL: u32 = 10;
/// Managers pass the option `static_files` to workers.
pub const STATIC_FILES_LEVEL: u32 = 10;
/// Managers keep one record for each volume, and nodes check a move before it stops a task.
pub const VOLUME_RECORDS_LEVEL: u32 = 10;

// Release 0.8.0

/// Backups have every named volume that has not opted out.
pub const ALL_VOLUMES_LEVEL: u32 = 11;
/// A tenant's record can waive its confinement, and a restore can suspend a loan.
pub const WAIVER_LEVEL: u32 = 11;
/// A task's status tells whether it has had a client.
pub const SERVED_LEVEL: u32 = 11;
