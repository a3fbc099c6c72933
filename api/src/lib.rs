//! Skep's shared types: IDs, time, units, specs, objects, statuses, grants and errors.
//!
//! Plain data and its validation rules. The crate uses no I/O, clock, randomness or async runtime,
//! so it behaves identically on managers, on workers and in the simulator.
//!
//! There are three kinds of type. A *spec* is user input, which the system changes only to pin an
//! image tag to its digest. An *object* is a stored spec with its ID, its version and the system's
//! decisions. A *status* is observed state.

mod base;
mod image;
mod node;
mod record;
mod service;
mod swarm;
pub mod variables;

pub use base::abort::{AbortOnPanic, abort_on_panic};
pub use base::descriptors::DescriptorShares;
pub use base::duration::{
    ParseDurationError, format_duration, human_duration, parse_duration, parse_long_duration,
};
pub use base::durations::{DURATION_BOUNDS_US, DurationCounts, Durations};
pub use base::error::{Error, ErrorKind, Result};
pub use base::error_code::{ErrorCode, ErrorDetail, Subject};
pub use base::filter::has_labels;
pub use base::id::{Id, IdGen, IdParseError};
pub use base::ordering::{CollectMap, OrderBy, map_of};
pub use base::secret::SecretBytes;
pub use base::secret_format::SecretFormat;
pub use base::spawn::{boxed, essential_task};
pub use base::subnet::Subnet;
pub use base::text::{decode_text, edit_distance, excerpt};
pub use base::time::{Skew, Time};
pub use base::timetable::{Timetable, zoned_time};
pub use base::token_bucket::{RefillRate, TokenBucket};
pub use base::units::{Bytes, NanoCpus, ParseUnitError};
pub use base::warning::{Danger, Note, Warnings};
pub use image::allowed_host::AllowedHost;
pub use image::app::{App, AppComponent, AppRoute, AppVariable, RouteHandler, StaticSite};
pub use image::app_route::{RouteCaptures, RoutePattern};
pub use image::component::{Digest, DigestError, ImageContent, ImageInfo, Need, WorkloadKind};
pub use image::composition::{ComposedPart, PartRole};
pub use image::entry_script::EntryScript;
pub use image::reference::Reference;
pub use image::trigger::TriggerKind;
pub use image::{shell, site_rules, spin_abi};
pub use node::assignment::{
    Assignment, AssignmentItem, AssignmentKey, Assignments, AssignmentsKind, Balance, CallingTask,
    NameTable, NamedService, NamedTask, PeerNode, PeerPlace, PortRoute, RoutedTask, Sleeps,
    TaskReport,
};
pub use node::backup::BackupPlan;
pub use node::condition::{NodeCondition, NodeConditions, RaisedCondition};
pub use node::description::NodeDescription;
pub use node::engine::NodeEngine;
pub use node::grant::{
    DirGrant, DirSource, FileGrant, FileSource, FileTemplates, Grant, Limits, NetworkGrant,
    SCRATCH_DEFAULT, StartConditions,
};
pub use node::node_runs::{NodeRuns, RunTotals, ScheduleGrant};
pub use node::session_timing::SessionTiming;
pub use node::settings::{NodeSettings, PortAddress};
pub use node::slot::{SlotGrant, Verdict};
pub use node::standard_streams::StandardStreams;
pub use node::storage::{StorageGrant, TenantStorage, Tombstone, Tombstones};
pub use node::store::{
    HostedStore, NodeStoreGrant, RedisServer, STORES_MAX, StoreHome, StoreIdentity, StoreLocation,
    StoreRecord, StoreScope, StoreSpec, StoreTable,
};
pub use node::store_group::{
    StoreGroup, StoreGroupFounder, StoreGroupLeader, StoreGroupReport, StoreGroupTable,
};
pub use node::volume_report::{ReportedVolume, VolumeReport};
pub use node::{capability, membership, profile, release};
pub use record::Record;
pub use service::autoscale::{Autoscale, LoadMetric};
pub use service::blobs::{BLOBS_DIRECTORY, BLOBS_PACKAGE, BlobBucket};
pub use service::bus;
pub use service::connections::ConnectionSettings;
pub use service::demand::{Demand, ScaleToZero};
pub use service::depends::{Dependency, DependencyCondition};
pub use service::device::{Device, FlowControl, Parity, SerialPort};
pub use service::docker_api::DockerApi;
pub use service::egress::Destination;
pub use service::event_trigger::{
    CronOutcome, CronRun, CronTrigger, EventSource, EventTrigger, MqttBroker, TriggerGrant,
    TriggerSummary,
};
pub use service::exposure::FileExposure;
pub use service::external::{ExternalServer, KnownServer, ServerAddress, ServerProtocol};
pub use service::health::{HealthGrant, HealthRequest, Probe};
pub use service::host::{
    EXTRA_HOSTS_LABEL, HOST_GATEWAY, HOST_GATEWAY_NAME, is_loopback_host, parse_extra_hosts,
};
pub use service::llm::LlmEndpoint;
pub use service::logging::{LogFiles, LogGrant};
pub use service::messaging;
pub use service::options::{
    OptionChange, PlacementStrategy, ServiceLabels, ServiceOption, ServiceOptions,
};
pub use service::rollout::{LatestRequests, Portion, RequestOutcomes, RolloutStage};
pub use service::route::{
    BasicAuth, ClientNetworks, Maintenance, PasswordFile, PasswordHash, PasswordScheme, RateLimit,
    RouteBackend, RoutePorts, RouteSpec, RouteTls, ServiceRoutes, normalize_url_path,
};
pub use service::schedule::{Overlap, RunState, Schedule, ScheduleStatus, ScheduledRun};
pub use service::static_files::StaticFiles;
pub use service::update_guard::{ReadinessReport, UpdateGuard, UpdateReadiness, UpdateWindow};
pub use service::upstream::{RequestBudget, Upstream, UpstreamGrant};
pub use swarm::access::{Access, AccessSpec, Author, Deed, Role};
pub use swarm::authority::{Authority, RootCa, RootRotation};
pub use swarm::caller::{Caller, Peer, Remote};
pub use swarm::certificate::{
    AcmeDns, AcmeSettings, CertificateSource, CertificateStatus, DnsProvider, ExternalAccount,
    KeyText, RouteCertificate, TsigKey,
};
pub use swarm::object::{
    Availability, Cluster, ClusterSpec, Compat, Config, ConfigSpec, DefaultEgress, Endpoint,
    Generic, Image, Ipam, JobStatus, Meta, Network, NetworkSpec, Node, NodeRole, NodeSpec,
    NodeState, NodeStatus, RaftSeat, Revision, Secret, SecretSpec, Service, SpecVersion,
    UpdateState, UpdateStatus, VirtualIp, Workload,
};
pub use swarm::provenance::{Provenance, RevisionOrigin, RevisionSetbacks, Rollback, Save};
pub use swarm::signing_key::SigningKey;
pub use swarm::spec::{
    ComponentSpec, ConfigRef, EndpointMode, EndpointSpec, FileTarget, Healthcheck, LogDriver, Mode,
    Mount, MountKind, NetworkAttachment, Placement, PortConfig, Preference, Protocol, PublishMode,
    Resources, RestartCondition, RestartPolicy, SecretRef, ServiceSpec, TaskSpec, UpdateConfig,
    UpdateFailureAction, UpdateOrder,
};
pub use swarm::standalone;
pub use swarm::swarm_settings::{SwarmSettings, Wasi03Policy};
pub use swarm::task::{
    ExitInfo, FrozenLabels, Origin, Slot, Task, TaskAddress, TaskState, TaskStatus,
};
pub use swarm::task_error::{TaskCause, TaskError};
pub use swarm::tenant::{Quota, Quotas, Tenant, TenantDefaults, TenantGrant, TenantPolicy};
pub use swarm::trusted_proxies::TrustedProxies;
pub use swarm::verdict::{BackupVerdict, DeployVerdict, Grade, ServiceVerdict, UpgradeVerdict};
pub use swarm::web_ui::WebUiSettings;

/// The label that makes an object part of a stack, as Docker's client writes it.
pub const STACK_LABEL: &str = "com.docker.stack.namespace";
/// The service label that keeps the image as it was written in the compose file.
pub const STACK_IMAGE_LABEL: &str = "com.docker.stack.image";
/// The volume label that sets a size limit: `skep.size: 1GB`.
pub const VOLUME_SIZE_LABEL: &str = "skep.size";
/// The label of a mount whose volume is not filled from the image. The volume does not get it.
pub const VOLUME_NOCOPY_LABEL: &str = "skep.nocopy";
/// The label of a config or secret whose content is a template. Its only value is `golang`.
pub const TEMPLATE_DRIVER_LABEL: &str = "skep.template_driver";
/// The label of a later version of a secret or config: the name of its first version.
pub const VERSION_OF_LABEL: &str = "skep.version_of";
/// The label that holds, as JSON, the fields of Docker's API that have no effect but are read back.
/// It is hidden from users. It lacks the `skep.` prefix because managers refuse unknown options.
pub const DOCKER_FIELDS_LABEL: &str = "io.skep.docker-fields";
