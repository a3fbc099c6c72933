//! The compose specification: a file's top level, and its other sections.
//!
//! Numbers and booleans may also be strings, since a variable may supply them; the string is
//! checked when it is cast.

use super::spec_service::SERVICE_FIELDS;
use super::{
    ANY_OBJECT, BOOLEAN_OR_TEXT, Field, Items, NULLABLE_OBJECT, OPTIONS, Object, Other, Rule,
    STRING, STRING_OR_LIST, STRINGS, Schema, Type, field,
};

/// An object with `x-` keys besides the known ones.
pub(crate) const fn extensible(fields: &'static [Field]) -> Object {
    Object { types: ANY_OBJECT, fields, required: &[], other: Other::Extensions(0) }
}

const fn nullable(fields: &'static [Field]) -> Object {
    Object { types: NULLABLE_OBJECT, fields, required: &[], other: Other::Extensions(0) }
}

/// Names, each with an entry.
const fn named(item: &'static Schema) -> Object {
    Object { types: NULLABLE_OBJECT, fields: &[], required: &[], other: Other::Named(item) }
}

static SERVICES: Object = named(&Schema::Object(&SERVICE));
static NETWORKS: Object = named(&Schema::Object(&NETWORK));
static VOLUMES: Object = named(&Schema::Object(&VOLUME));
static SECRETS: Object = named(&Schema::Object(&SECRET));
static CONFIGS: Object = named(&Schema::Object(&CONFIG));
static MODELS: Object = named(&Schema::Object(&MODEL));

/// A whole file.
pub(crate) static SPEC_ROOT: Object = Object {
    types: ANY_OBJECT,
    fields: &[
        field("version", Schema::Scalar(&[Type::String, Type::Number], Rule::None)),
        field("name", STRING),
        field("include", Schema::List { item: &INCLUDE, items: Items::Any }),
        field("services", Schema::Object(&SERVICES)),
        field("models", Schema::Object(&MODELS)),
        field("networks", Schema::Object(&NETWORKS)),
        field("volumes", Schema::Object(&VOLUMES)),
        field("secrets", Schema::Object(&SECRETS)),
        field("configs", Schema::Object(&CONFIGS)),
    ],
    required: &[],
    other: Other::Extensions(0),
};

static INCLUDE: Schema = Schema::OneOf(&[
    STRING,
    Schema::Object(&Object {
        types: ANY_OBJECT,
        fields: &[
            field("path", STRING_OR_LIST),
            field("env_file", STRING_OR_LIST),
            field("project_directory", STRING),
        ],
        required: &["path"],
        other: Other::Refused,
    }),
]);

/// A service.
pub(crate) static SERVICE: Object = Object {
    types: NULLABLE_OBJECT,
    fields: SERVICE_FIELDS,
    required: &[],
    other: Other::Extensions(0),
};

/// `{A: b, C: 1, D: true, E: }` or `[A=b]`.
pub(crate) const MAP_OR_LIST: Schema = Schema::OneOf(&[
    Schema::Object(&Object {
        types: ANY_OBJECT,
        fields: &[],
        required: &[],
        other: Other::Each(&Schema::Scalar(
            &[Type::String, Type::Number, Type::Boolean, Type::Null],
            Rule::None,
        )),
    }),
    STRINGS,
]);

static NETWORK: Object = nullable(&[
    field("name", STRING),
    field("driver", STRING),
    field("driver_opts", OPTIONS),
    field(
        "ipam",
        Schema::Object(&extensible(&[
            field("driver", STRING),
            field("config", Schema::List { item: &Schema::Object(&POOL), items: Items::Any }),
            field("options", OPTIONS),
        ])),
    ),
    field("external", EXTERNAL),
    field("internal", BOOLEAN_OR_TEXT),
    field("enable_ipv4", BOOLEAN_OR_TEXT),
    field("enable_ipv6", BOOLEAN_OR_TEXT),
    field("attachable", BOOLEAN_OR_TEXT),
    field("labels", MAP_OR_LIST),
]);

static POOL: Object = extensible(&[
    field("subnet", STRING),
    field("ip_range", STRING),
    field("gateway", STRING),
    field("aux_addresses", OPTIONS),
]);

static VOLUME: Object = nullable(&[
    field("name", STRING),
    field("driver", STRING),
    field("driver_opts", OPTIONS),
    field("external", EXTERNAL),
    field("labels", MAP_OR_LIST),
]);

static SECRET: Object = extensible(&[
    field("name", STRING),
    field("environment", STRING),
    field("file", STRING),
    field("external", EXTERNAL),
    field("labels", MAP_OR_LIST),
    field("driver", STRING),
    field("driver_opts", OPTIONS),
    field("template_driver", STRING),
]);

static CONFIG: Object = extensible(&[
    field("name", STRING),
    field("content", STRING),
    field("environment", STRING),
    field("file", STRING),
    field("external", EXTERNAL),
    field("labels", MAP_OR_LIST),
    field("template_driver", STRING),
]);

static MODEL: Object = Object {
    types: ANY_OBJECT,
    fields: &[
        field("name", STRING),
        field("model", STRING),
        field("context_size", Schema::Scalar(&[Type::Integer], Rule::None)),
        field("runtime_flags", STRINGS),
    ],
    required: &["model"],
    other: Other::Extensions(0),
};

/// `external: true` or, deprecated, `external: {name: x}`.
const EXTERNAL: Schema =
    Schema::OneOf(&[BOOLEAN_OR_TEXT, Schema::Object(&extensible(&[field("name", STRING)]))]);

/// Free-form values.
pub(crate) const ANYTHING: Schema = Schema::Scalar(
    &[Type::String, Type::Number, Type::Boolean, Type::Null, Type::Object, Type::Array],
    Rule::None,
);
