//! A service's schema in the compose specification.

use super::spec::{ANYTHING, MAP_OR_LIST, extensible};
use super::{
    ANY_OBJECT, BOOLEAN_OR_TEXT, COMMAND, DURATION, Field, INTEGER_OR_TEXT, Items, NULLABLE_OBJECT,
    OPTIONS, Object, Other, Rule, STRING, STRING_NUMBER_OR_NULL, STRING_OR_LIST, STRING_OR_NUMBER,
    STRINGS, Schema, Type, UNIQUE_STRINGS, field,
};

pub(crate) const SERVICE_FIELDS: &[Field] = &[
    field("annotations", MAP_OR_LIST),
    field("attach", BOOLEAN_OR_TEXT),
    field("blkio_config", Schema::Object(&BLKIO)),
    field("build", CONTEXT_OR_BUILD),
    field("cap_add", UNIQUE_STRINGS),
    field("cap_drop", UNIQUE_STRINGS),
    field("cgroup", Schema::Scalar(&[Type::String], Rule::Among(&["host", "private"]))),
    field("cgroup_parent", STRING),
    field("command", NULLABLE_COMMAND),
    field("configs", FILE_REFERENCES),
    field("container_name", STRING),
    field("cpu_count", INTEGER_OR_TEXT),
    field("cpu_percent", STRING_OR_NUMBER),
    field("cpu_period", STRING_OR_NUMBER),
    field("cpu_quota", STRING_OR_NUMBER),
    field("cpu_rt_period", STRING_OR_NUMBER),
    field("cpu_rt_runtime", STRING_OR_NUMBER),
    field("cpu_shares", STRING_OR_NUMBER),
    field("cpus", STRING_OR_NUMBER),
    field("cpuset", STRING),
    field(
        "credential_spec",
        Schema::Object(&extensible(&[
            field("config", STRING),
            field("file", STRING),
            field("registry", STRING),
        ])),
    ),
    field("depends_on", DEPENDENCIES),
    field("deploy", Schema::Object(&DEPLOY)),
    field("develop", Schema::Object(&DEVELOP)),
    field("device_cgroup_rules", UNIQUE_STRINGS),
    field("devices", DEVICES),
    field("dns", STRING_OR_LIST),
    field("dns_opt", UNIQUE_STRINGS),
    field("dns_search", STRING_OR_LIST),
    field("domainname", STRING),
    field("entrypoint", NULLABLE_COMMAND),
    field("env_file", ENV_FILES),
    field("environment", MAP_OR_LIST),
    field("expose", Schema::List { item: &STRING_OR_NUMBER, items: Items::Unique }),
    field("extends", EXTENDS),
    field("external_links", UNIQUE_STRINGS),
    field("extra_hosts", HOSTS),
    field("gpus", GPUS),
    field("group_add", Schema::List { item: &STRING_OR_NUMBER, items: Items::Unique }),
    field("healthcheck", Schema::Object(&HEALTHCHECK)),
    field("hostname", STRING),
    field("image", STRING),
    field("init", BOOLEAN_OR_TEXT),
    field("ipc", STRING),
    field("isolation", STRING),
    field("label_file", STRING_OR_LIST),
    field("labels", MAP_OR_LIST),
    field("links", UNIQUE_STRINGS),
    field("logging", Schema::Object(&LOGGING)),
    field("mac_address", STRING),
    field("mem_limit", STRING_OR_NUMBER),
    field("mem_reservation", STRING_OR_NUMBER),
    field("mem_swappiness", INTEGER_OR_TEXT),
    field("memswap_limit", STRING_OR_NUMBER),
    field("models", MODELS),
    field("network_mode", STRING),
    field("networks", NETWORKS),
    field("oom_kill_disable", BOOLEAN_OR_TEXT),
    field("oom_score_adj", INTEGER_OR_TEXT),
    field("pid", Schema::Scalar(&[Type::String, Type::Null], Rule::None)),
    field("pids_limit", STRING_OR_NUMBER),
    field("platform", STRING),
    field("ports", Schema::List { item: &PORT, items: Items::Unique }),
    field("post_start", HOOKS),
    field("pre_stop", HOOKS),
    field("privileged", BOOLEAN_OR_TEXT),
    field("profiles", UNIQUE_STRINGS),
    field("provider", Schema::Object(&PROVIDER)),
    field("pull_policy", STRING),
    field("pull_refresh_after", STRING),
    field("read_only", BOOLEAN_OR_TEXT),
    field("restart", STRING),
    field("runtime", STRING),
    field("scale", INTEGER_OR_TEXT),
    field("secrets", FILE_REFERENCES),
    field("security_opt", UNIQUE_STRINGS),
    field("shm_size", STRING_OR_NUMBER),
    field("stdin_open", BOOLEAN_OR_TEXT),
    field("stop_grace_period", DURATION),
    field("stop_signal", STRING),
    field("storage_opt", ANYTHING),
    field("sysctls", MAP_OR_LIST),
    field("tmpfs", STRING_OR_LIST),
    field("tty", BOOLEAN_OR_TEXT),
    field("ulimits", Schema::Object(&ULIMITS)),
    field("use_api_socket", BOOLEAN_OR_TEXT),
    field("user", STRING),
    field("userns_mode", STRING),
    field("uts", STRING),
    field("volumes", Schema::List { item: &VOLUME, items: Items::Unique }),
    field("volumes_from", UNIQUE_STRINGS),
    field("working_dir", STRING),
];

const NULLABLE_COMMAND: Schema =
    Schema::OneOf(&[Schema::Scalar(&[Type::String, Type::Null], Rule::None), STRINGS]);

const CONTEXT_OR_BUILD: Schema = Schema::OneOf(&[STRING, Schema::Object(&BUILD)]);

static BUILD: Object = extensible(&[
    field("additional_contexts", MAP_OR_LIST),
    field("args", MAP_OR_LIST),
    field("cache_from", STRINGS),
    field("cache_to", STRINGS),
    field("context", STRING),
    field("dockerfile", STRING),
    field("dockerfile_inline", STRING),
    field("entitlements", STRINGS),
    field("extra_hosts", HOSTS),
    field("isolation", STRING),
    field("labels", MAP_OR_LIST),
    field("network", STRING),
    field("no_cache", BOOLEAN_OR_TEXT),
    field("platforms", STRINGS),
    field("privileged", BOOLEAN_OR_TEXT),
    field("provenance", BOOLEAN_OR_TEXT),
    field("pull", BOOLEAN_OR_TEXT),
    field("sbom", BOOLEAN_OR_TEXT),
    field("secrets", FILE_REFERENCES),
    field("shm_size", INTEGER_OR_TEXT),
    field("ssh", SSH),
    field("tags", STRINGS),
    field("target", STRING),
    field("ulimits", Schema::Object(&ULIMITS)),
]);

const SSH: Schema = Schema::OneOf(&[STRING, MAP_OR_LIST]);

const BLKIO_LIMITS: Schema = Schema::List {
    item: &Schema::Object(&extensible(&[field("path", STRING), field("rate", INTEGER_OR_TEXT)])),
    items: Items::Any,
};

static BLKIO: Object = extensible(&[
    field("device_read_bps", BLKIO_LIMITS),
    field("device_read_iops", BLKIO_LIMITS),
    field("device_write_bps", BLKIO_LIMITS),
    field("device_write_iops", BLKIO_LIMITS),
    field("weight", INTEGER_OR_TEXT),
    field(
        "weight_device",
        Schema::List {
            item: &Schema::Object(&extensible(&[
                field("path", STRING),
                field("weight", INTEGER_OR_TEXT),
            ])),
            items: Items::Any,
        },
    ),
]);

/// A service's secrets or configs.
const FILE_REFERENCES: Schema = Schema::List {
    item: &Schema::OneOf(&[STRING, Schema::Object(&FILE_REFERENCE)]),
    items: Items::Any,
};

static FILE_REFERENCE: Object = extensible(&[
    field("source", STRING),
    field("target", STRING),
    field("uid", STRING),
    field("gid", STRING),
    field("mode", STRING_OR_NUMBER),
]);

const DEPENDENCIES: Schema = Schema::OneOf(&[
    UNIQUE_STRINGS,
    Schema::Object(&Object {
        types: ANY_OBJECT,
        fields: &[],
        required: &[],
        other: Other::Named(&Schema::Object(&DEPENDENCY)),
    }),
]);

static DEPENDENCY: Object = Object {
    types: ANY_OBJECT,
    fields: &[
        field(
            "condition",
            Schema::Scalar(
                &[Type::String],
                Rule::Among(&[
                    "service_started",
                    "service_healthy",
                    "service_completed_successfully",
                ]),
            ),
        ),
        field("restart", BOOLEAN_OR_TEXT),
        field("required", BOOLEAN_OR_TEXT),
    ],
    required: &["condition"],
    other: Other::Extensions(0),
};

const DEVICES: Schema = Schema::List {
    item: &Schema::OneOf(&[
        STRING,
        Schema::Object(&Object {
            types: ANY_OBJECT,
            fields: &[
                field("source", STRING),
                field("target", STRING),
                field("permissions", STRING),
            ],
            required: &["source"],
            other: Other::Extensions(0),
        }),
    ]),
    items: Items::Any,
};

const ENV_FILES: Schema = Schema::OneOf(&[
    STRING,
    Schema::List { item: &Schema::OneOf(&[STRING, Schema::Object(&ENV_FILE)]), items: Items::Any },
]);

static ENV_FILE: Object = Object {
    types: ANY_OBJECT,
    fields: &[field("path", STRING), field("format", STRING), field("required", BOOLEAN_OR_TEXT)],
    required: &["path"],
    other: Other::Refused,
};

const EXTENDS: Schema = Schema::OneOf(&[
    STRING,
    Schema::Object(&Object {
        types: ANY_OBJECT,
        fields: &[field("service", STRING), field("file", STRING)],
        required: &["service"],
        other: Other::Refused,
    }),
]);

/// `{name: address, other: [one, two]}` or `[name=address]`.
const HOSTS: Schema = Schema::OneOf(&[
    Schema::Object(&Object {
        types: ANY_OBJECT,
        fields: &[],
        required: &[],
        other: Other::Each(&Schema::OneOf(&[STRING, STRINGS])),
    }),
    STRINGS,
]);

const DEVICE_REQUESTS: Schema = Schema::List {
    item: &Schema::Object(&extensible(&[
        field("capabilities", STRINGS),
        field("count", INTEGER_OR_TEXT),
        field("device_ids", STRINGS),
        field("driver", STRING),
        field("options", MAP_OR_LIST),
    ])),
    items: Items::Any,
};

const GPUS: Schema =
    Schema::OneOf(&[Schema::Scalar(&[Type::String], Rule::Among(&["all"])), DEVICE_REQUESTS]);

static HEALTHCHECK: Object = extensible(&[
    field("disable", BOOLEAN_OR_TEXT),
    field("interval", DURATION),
    field("retries", STRING_OR_NUMBER),
    field("start_interval", DURATION),
    field("start_period", DURATION),
    field("test", COMMAND),
    field("timeout", DURATION),
]);

static LOGGING: Object = extensible(&[
    field("driver", STRING),
    field(
        "options",
        Schema::Object(&Object {
            types: ANY_OBJECT,
            fields: &[],
            required: &[],
            other: Other::Each(&STRING_NUMBER_OR_NULL),
        }),
    ),
]);

const MODELS: Schema = Schema::OneOf(&[
    UNIQUE_STRINGS,
    Schema::Object(&Object {
        types: ANY_OBJECT,
        fields: &[],
        required: &[],
        other: Other::Named(&Schema::Object(&Object {
            types: NULLABLE_OBJECT,
            fields: &[field("endpoint_var", STRING), field("model_var", STRING)],
            required: &[],
            other: Other::Extensions(0),
        })),
    }),
]);

const NETWORKS: Schema = Schema::OneOf(&[
    UNIQUE_STRINGS,
    Schema::Object(&Object {
        types: ANY_OBJECT,
        fields: &[],
        required: &[],
        other: Other::Named(&Schema::Object(&NETWORK)),
    }),
]);

static NETWORK: Object = Object {
    types: NULLABLE_OBJECT,
    fields: &[
        field("aliases", UNIQUE_STRINGS),
        field("driver_opts", OPTIONS),
        field("gw_priority", STRING_OR_NUMBER),
        field("interface_name", STRING),
        field("ipv4_address", STRING),
        field("ipv6_address", STRING),
        field("link_local_ips", UNIQUE_STRINGS),
        field("mac_address", STRING),
        field("priority", STRING_OR_NUMBER),
    ],
    required: &[],
    other: Other::Extensions(0),
};

static PORT: Schema = Schema::OneOf(&[
    Schema::Scalar(&[Type::Number], Rule::Ports),
    Schema::Scalar(&[Type::String], Rule::Ports),
    Schema::Object(&extensible(&[
        field("app_protocol", STRING),
        field("host_ip", STRING),
        field("mode", STRING),
        field("name", STRING),
        field("protocol", STRING),
        field("published", INTEGER_OR_TEXT),
        field("target", INTEGER_OR_TEXT),
    ])),
]);

/// A lifecycle hook.
static HOOK: Object = extensible(&[
    field("command", COMMAND),
    field("environment", MAP_OR_LIST),
    field("privileged", BOOLEAN_OR_TEXT),
    field("user", STRING),
    field("working_dir", STRING),
]);

const HOOKS: Schema = Schema::List { item: &Schema::Object(&HOOK), items: Items::Any };

static PROVIDER: Object = Object {
    types: ANY_OBJECT,
    fields: &[field("type", STRING), field("options", ANYTHING)],
    required: &["type"],
    other: Other::Extensions(0),
};

static DEVELOP: Object = Object {
    types: NULLABLE_OBJECT,
    fields: &[field("watch", Schema::List { item: &Schema::Object(&WATCH), items: Items::Any })],
    required: &[],
    other: Other::Extensions(0),
};

static WATCH: Object = Object {
    types: ANY_OBJECT,
    fields: &[
        field(
            "action",
            Schema::Scalar(
                &[Type::String],
                Rule::Among(&["rebuild", "sync", "restart", "sync+restart", "sync+exec"]),
            ),
        ),
        field("exec", Schema::Object(&HOOK)),
        field("ignore", STRING_OR_LIST),
        field("include", STRING_OR_LIST),
        field("initial_sync", BOOLEAN_OR_TEXT),
        field("path", STRING),
        field("target", STRING),
    ],
    required: &["path", "action"],
    other: Other::Extensions(0),
};

static ULIMITS: Object = Object {
    types: ANY_OBJECT,
    fields: &[],
    required: &[],
    other: Other::Lowercase(&Schema::OneOf(&[
        INTEGER_OR_TEXT,
        Schema::Object(&extensible(&[
            field("hard", INTEGER_OR_TEXT),
            field("soft", INTEGER_OR_TEXT),
        ])),
    ])),
};

static VOLUME: Schema = Schema::OneOf(&[STRING, Schema::Object(&LONG_VOLUME)]);

static LONG_VOLUME: Object = Object {
    types: ANY_OBJECT,
    fields: &[
        field(
            "bind",
            Schema::Object(&extensible(&[
                field("create_host_path", BOOLEAN_OR_TEXT),
                field("propagation", STRING),
                field("recursive", STRING),
                field("selinux", STRING),
            ])),
        ),
        field("consistency", STRING),
        field("image", Schema::Object(&extensible(&[field("subpath", STRING)]))),
        field("read_only", BOOLEAN_OR_TEXT),
        field("source", STRING),
        field("target", STRING),
        field(
            "tmpfs",
            Schema::Object(&extensible(&[
                field("mode", STRING_OR_NUMBER),
                field("size", INTEGER_OR_TEXT),
            ])),
        ),
        field(
            "type",
            Schema::Scalar(
                &[Type::String],
                Rule::Among(&["bind", "volume", "tmpfs", "cluster", "npipe", "image"]),
            ),
        ),
        field(
            "volume",
            Schema::Object(&extensible(&[
                field("labels", MAP_OR_LIST),
                field("nocopy", BOOLEAN_OR_TEXT),
                field("subpath", STRING),
            ])),
        ),
    ],
    required: &["type"],
    other: Other::Extensions(0),
};

static DEPLOY: Object = Object {
    types: NULLABLE_OBJECT,
    fields: &[
        field("endpoint_mode", STRING),
        field("labels", MAP_OR_LIST),
        field("mode", STRING),
        field("placement", Schema::Object(&PLACEMENT)),
        field("replicas", INTEGER_OR_TEXT),
        field("resources", Schema::Object(&RESOURCES)),
        field("restart_policy", Schema::Object(&RESTART_POLICY)),
        field("rollback_config", Schema::Object(&UPDATE_CONFIG)),
        field("update_config", Schema::Object(&UPDATE_CONFIG)),
    ],
    required: &[],
    other: Other::Extensions(0),
};

static UPDATE_CONFIG: Object = extensible(&[
    field("delay", DURATION),
    field("failure_action", STRING),
    field("max_failure_ratio", STRING_OR_NUMBER),
    field("monitor", DURATION),
    field("order", Schema::Scalar(&[Type::String], Rule::Among(&["start-first", "stop-first"]))),
    field("parallelism", INTEGER_OR_TEXT),
]);

static RESOURCES: Object = extensible(&[
    field(
        "limits",
        Schema::Object(&extensible(&[
            field("cpus", STRING_OR_NUMBER),
            field("memory", STRING_OR_NUMBER),
            field("pids", INTEGER_OR_TEXT),
        ])),
    ),
    field(
        "reservations",
        Schema::Object(&extensible(&[
            field("cpus", STRING_OR_NUMBER),
            field("devices", DEVICE_REQUESTS),
            field("generic_resources", GENERIC_RESOURCES),
            field("memory", STRING_OR_NUMBER),
        ])),
    ),
]);

const GENERIC_RESOURCES: Schema = Schema::List {
    item: &Schema::Object(&extensible(&[field(
        "discrete_resource_spec",
        Schema::Object(&extensible(&[field("kind", STRING), field("value", STRING_OR_NUMBER)])),
    )])),
    items: Items::Any,
};

static RESTART_POLICY: Object = extensible(&[
    field("condition", STRING),
    field("delay", DURATION),
    field("max_attempts", INTEGER_OR_TEXT),
    field("window", DURATION),
]);

static PLACEMENT: Object = extensible(&[
    field("constraints", STRINGS),
    field("max_replicas_per_node", INTEGER_OR_TEXT),
    field(
        "preferences",
        Schema::List {
            item: &Schema::Object(&extensible(&[field("spread", STRING)])),
            items: Items::Any,
        },
    ),
]);
