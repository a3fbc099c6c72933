//! Skep's shared types: IDs, time, units, specs, objects, statuses, grants and errors.
//!
//! Plain data and its validation rules. The crate uses no I/O, clock, randomness or async runtime,
//! so it behaves identically on managers, on workers and in the simulator.
//!
//! There are three kinds of type. A *spec* is user input, which the system changes only to pin an
//! image tag to its digest. An *object* is a stored spec with its ID, its version and the system's
//! decisions. A *status* is observed state.

mod abort;
mod access;
mod allowed_host;
mod app;
mod app_route;
mod assignment;
mod authority;
mod autoscale;
mod backup;
mod binds;
mod blobs;
pub mod bus;
mod call_options;
mod caller;
pub mod capability;
mod certificate;
mod codec;
mod component;
mod composition;
mod condition;
mod connections;
mod demand;
mod depends;
mod descriptors;
mod device;
mod docker_api;
mod duration;
mod durations;
mod egress;
mod entry_script;
mod error;
mod error_code;
mod event_trigger;
mod exposure;
mod extension;
mod external;
mod filter;
mod grant;
mod health;
mod host;
mod id;
mod image_settings;
mod item;
pub mod levels;
mod llm;
mod logging;
pub mod membership;
mod node_runs;
mod object;
mod option_fields;
mod options;
mod ordering;
pub mod profile;
mod provenance;
mod record;
mod recovery;
mod reference;
mod rollout;
mod route;
mod schedule;
mod secret;
mod session_timing;
pub mod shell;
mod signing_key;
pub mod site_rules;
mod slot;
mod spawn;
mod spec;
pub mod spin_abi;
pub mod standalone;
mod standard_streams;
mod static_files;
mod storage;
mod store;
mod store_group;
mod subnet;
mod swarm_settings;
mod task;
mod tenant;
mod text;
mod time;
mod timetable;
mod token_bucket;
mod trigger;
mod trusted_proxies;
mod units;
mod update_guard;
mod upstream;
pub mod variables;
mod volume_report;
mod web_ui;

pub use abort::{AbortOnPanic, abort_on_panic};
pub use access::{Access, AccessSpec, Author, Deed, Role};
pub use allowed_host::AllowedHost;
pub use app::{App, AppComponent, AppRoute, AppVariable, RouteHandler, StaticSite};
pub use app_route::{RouteCaptures, RoutePattern};
pub use assignment::{
    Assignment, AssignmentItem, AssignmentKey, Assignments, AssignmentsKind, Balance, CallingTask,
    NameTable, NamedService, NamedTask, PeerNode, PeerPlace, PortRoute, RoutedTask, Sleeps,
    TaskReport,
};
pub use authority::{Authority, RootCa, RootRotation};
pub use autoscale::{Autoscale, LoadMetric};
pub use backup::BackupPlan;
pub use blobs::{BLOBS_DIRECTORY, BLOBS_PACKAGE, BlobBucket};
pub use call_options::{AnyCopy, Leaving, LossesFirst, MarkedEnd, MovingVolumes, Pruning};
pub use caller::{Caller, Peer, Remote};
pub use certificate::{
    AcmeDns, AcmeSettings, CertificateSource, CertificateStatus, DnsProvider, ExternalAccount,
    KeyText, RouteCertificate, TsigKey,
};
pub use codec::{Detail, FrozenLabels, ItemDecoder, Notice, Provisioner, Subject, TaskCause};
pub use component::{Digest, DigestError, ImageInfo, Need, WorkloadKind};
pub use composition::{ComposedPart, PartRole};
pub use condition::{NodeCondition, NodeConditions, RaisedCondition};
pub use connections::ConnectionSettings;
pub use demand::{Demand, ScaleToZero};
pub use depends::{Dependency, DependencyCondition};
pub use descriptors::DescriptorShares;
pub use device::{Device, FlowControl, Parity, SerialPort};
pub use docker_api::DockerApi;
pub use duration::{
    ParseDurationError, format_duration, human_duration, parse_duration, parse_long_duration,
};
pub use durations::{DURATION_BOUNDS_US, DurationCounts, Durations};
pub use egress::Destination;
pub use entry_script::EntryScript;
pub use error::{Error, ErrorKind, Result};
pub use error_code::{CodedError, ErrorCode, RetryAfter};
pub use event_trigger::{
    CronOutcome, CronRun, CronTrigger, EventSource, EventTrigger, MqttBroker, TriggerGrant,
    TriggerSummary,
};
pub use exposure::FileExposure;
pub use extension::{FileTemplates, GrantExtension, NodeExtension, PortAddress, StartConditions};
pub use external::{ExternalServer, KnownServer, ServerAddress, ServerProtocol};
pub use filter::has_labels;
pub use grant::{
    DirGrant, DirSource, FileGrant, FileSource, Grant, Limits, NetworkGrant, SCRATCH_DEFAULT,
};
pub use health::{HealthGrant, HealthRequest, Probe};
pub use host::{
    EXTRA_HOSTS_LABEL, HOST_GATEWAY, HOST_GATEWAY_NAME, is_loopback_host, parse_extra_hosts,
};
pub use id::{Id, IdGen, IdParseError};
pub use image_settings::ImageSettings;
pub use item::{Item, ItemKey, ItemUpdate};
pub use llm::LlmEndpoint;
pub use logging::{LogFiles, LogGrant};
pub use node_runs::{NodeRuns, RunTotals, ScheduleGrant};
pub use object::{
    Availability, Cluster, ClusterSpec, Compat, Config, ConfigSpec, DefaultEgress, Endpoint,
    Generic, Image, Ipam, JobStatus, Meta, Network, NetworkSpec, Node, NodeDescription, NodeRole,
    NodeSpec, NodeState, NodeStatus, RaftSeat, Revision, Secret, SecretSpec, Service, SpecVersion,
    UpdateState, UpdateStatus, VirtualIp, Workload,
};
pub use options::{OptionChange, PlacementStrategy, ServiceOption, ServiceOptions};
pub use ordering::{CollectMap, OrderBy, map_of};
pub use provenance::{Provenance, RevisionOrigin, RevisionSetbacks, Rollback, Save};
pub use record::{Record, Records};
pub use reference::Reference;
pub use rollout::{LatestRequests, Portion, RequestOutcomes, RolloutStage};
pub use route::{
    BasicAuth, ClientNetworks, Maintenance, PasswordFile, PasswordHash, PasswordScheme, RateLimit,
    RouteBackend, RoutePorts, RouteSpec, RouteTls, ServiceRoutes, normalize_url_path,
};
pub use schedule::{Overlap, RunState, Schedule, ScheduleStatus, ScheduledRun};
pub use secret::SecretBytes;
pub use session_timing::SessionTiming;
pub use signing_key::SigningKey;
pub use slot::{SlotGrant, Verdict, WritesRefused};
pub use spawn::{boxed, essential_task};
pub use spec::{
    ComponentSpec, ConfigRef, EndpointMode, EndpointSpec, FileTarget, Healthcheck, LogDriver, Mode,
    Mount, MountKind, NetworkAttachment, Placement, PortConfig, Preference, Protocol, PublishMode,
    Resources, RestartCondition, RestartPolicy, SecretRef, ServiceSpec, TaskSpec, UpdateConfig,
    UpdateFailureAction, UpdateOrder,
};
pub use standard_streams::StandardStreams;
pub use static_files::StaticFiles;
pub use storage::{StorageGrant, TenantStorage, Tombstone, Tombstones};
pub use store::{
    HostedStore, NodeStoreGrant, RedisServer, STORES_MAX, StoreHome, StoreIdentity, StoreLocation,
    StoreRecord, StoreScope, StoreSpec, StoreTable,
};
pub use store_group::{
    StoreGroup, StoreGroupFounder, StoreGroupLeader, StoreGroupReport, StoreGroupTable,
};
pub use subnet::Subnet;
pub use swarm_settings::{SwarmSettings, Wasi03Policy};
pub use task::{ExitInfo, Origin, Slot, Task, TaskAddress, TaskState, TaskStatus};
pub use tenant::{Quota, Quotas, Tenant, TenantDefaults, TenantGrant, TenantPolicy};
pub use text::{decode_text, edit_distance, excerpt};
pub use time::{Skew, Time};
pub use timetable::{Timetable, zoned_time};
pub use token_bucket::{RefillRate, TokenBucket};
pub use trigger::TriggerKind;
pub use trusted_proxies::TrustedProxies;
pub use units::{Bytes, NanoCpus, ParseUnitError};
pub use update_guard::{ReadinessReport, UpdateGuard, UpdateReadiness, UpdateWindow};
pub use upstream::{RequestBudget, Upstream, UpstreamGrant};
pub use volume_report::{ReportedVolume, VolumeReport};
pub use web_ui::WebUiSettings;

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
/// The label that holds, as JSON, the fields of Docker's API that have no effect but are read back.
/// It is hidden from users. It lacks the `skep.` prefix because managers refuse unknown options.
pub const DOCKER_FIELDS_LABEL: &str = "io.skep.docker-fields";
