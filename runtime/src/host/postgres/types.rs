//! The types of `spin:postgres` 4, in which the connection works.

use wasmtime::component::{ComponentType, Lift, Lower};

use crate::host::outbound;
use crate::host::sql::ALLOCATION_COST;
use crate::host::sql::types::{self as common, define_values};

/// Year, month and day.
pub(super) type Date = (i32, u8, u8);
/// Hour, minute, second and nanosecond.
pub(super) type Time = (u8, u8, u8, u32);
/// A date and a time in UTC.
pub(super) type DateTime = (i32, u8, u8, u8, u8, u8, u32);
/// The lower and the upper bound, if the range has them.
pub(super) type Range<T> = (Option<(T, Bound)>, Option<(T, Bound)>);
pub(super) type Column = common::Column<DataType>;

define_values! {
    #[derive(Debug, PartialEq, Eq, ComponentType, Lift, Lower)]
    #[component(variant)]
    enum DataType {
        ..,
        /// With the server's name for it.
        Other(String)
    }

    "boolean" => Boolean(bool),
    "int8" => Int8(i8),
    "int16" => Int16(i16),
    "int32" => Int32(i32),
    "int64" => Int64(i64),
    "floating32" => Floating32(f32),
    "floating64" => Floating64(f64),
    "str" => Str(String),
    "binary" => Binary(Vec<u8>),
    "date" => Date(Date),
    "time" => Time(Time),
    "datetime" => Datetime(DateTime),
    "timestamp" => Timestamp(i64),
    "uuid" => Uuid(String),
    "jsonb" => Jsonb(Vec<u8>),
    "decimal" => Decimal(String),
    "range-int32" => RangeInt32(Range<i32>),
    "range-int64" => RangeInt64(Range<i64>),
    "range-decimal" => RangeDecimal(Range<String>),
    "array-int32" => ArrayInt32(Vec<Option<i32>>),
    "array-int64" => ArrayInt64(Vec<Option<i64>>),
    "array-decimal" => ArrayDecimal(Vec<Option<String>>),
    "array-str" => ArrayStr(Vec<Option<String>>),
    "interval" => Interval(Interval);
    Vec<u8>
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ComponentType, Lift, Lower)]
#[component(enum)]
#[repr(u8)]
pub(in crate::host) enum Bound {
    #[component(name = "inclusive")]
    Inclusive,
    #[component(name = "exclusive")]
    Exclusive,
}

#[derive(Debug, PartialEq, Eq, ComponentType, Lift, Lower)]
#[component(record)]
pub(in crate::host) struct Interval {
    pub(super) micros: i64,
    pub(super) days: i32,
    pub(super) months: i32,
}

#[derive(ComponentType, Lift, Lower)]
#[component(variant)]
pub(in crate::host) enum Error {
    #[component(name = "connection-failed")]
    ConnectionFailed(String),
    #[component(name = "bad-parameter")]
    BadParameter(String),
    #[component(name = "query-failed")]
    QueryFailed(QueryError),
    #[component(name = "value-conversion-failed")]
    ValueConversionFailed(String),
    #[component(name = "other")]
    Other(String),
}

#[derive(ComponentType, Lift, Lower)]
#[component(variant)]
pub(in crate::host) enum QueryError {
    #[component(name = "text")]
    Text(String),
    #[component(name = "db-error")]
    Server(ServerError),
}

/// An error that the server reported.
#[derive(Debug, Default, ComponentType, Lift, Lower)]
#[component(record)]
pub(in crate::host) struct ServerError {
    #[component(name = "as-text")]
    pub(super) text: String,
    pub(super) severity: String,
    pub(super) code: String,
    pub(super) message: String,
    pub(super) detail: Option<String>,
    pub(super) extras: Vec<(String, String)>,
}

/// Why a call failed, before it is converted to a version's error.
#[derive(Debug)]
pub(in crate::host) enum Failure {
    Server(Box<ServerError>),
    Host(common::Error),
}

impl Value {
    /// The memory that it holds besides itself.
    pub(super) fn heap_size(&self) -> usize {
        let string = |text: &String| ALLOCATION_COST + text.len();
        match self {
            Self::Str(text) | Self::Uuid(text) | Self::Decimal(text) => string(text),
            Self::Binary(bytes) | Self::Jsonb(bytes) | Self::Unsupported(bytes) => bytes.len(),
            Self::RangeDecimal((lower, upper)) => {
                lower.iter().chain(upper).map(|(text, _)| string(text)).sum()
            }
            Self::ArrayInt32(items) => size_of_val(&items[..]),
            Self::ArrayInt64(items) => size_of_val(&items[..]),
            Self::ArrayDecimal(items) | Self::ArrayStr(items) => {
                size_of_val(&items[..]) + items.iter().flatten().map(string).sum::<usize>()
            }
            _ => 0,
        }
    }
}

impl Failure {
    /// A failed query. Spin reports lost connections and unreadable values in this way too.
    pub(super) fn query(text: impl ToString) -> Self {
        Self::Host(common::Error::QueryFailed(text.to_string()))
    }
}

impl From<outbound::Error> for Failure {
    fn from(error: outbound::Error) -> Self {
        Self::query(error)
    }
}

impl From<common::Error> for Failure {
    fn from(error: common::Error) -> Self {
        Self::Host(error)
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Server(error) => Self::QueryFailed(QueryError::Server(*error)),
            Failure::Host(error) => match error {
                common::Error::ConnectionFailed(text) => Self::ConnectionFailed(text),
                common::Error::BadParameter(text) => Self::BadParameter(text),
                common::Error::QueryFailed(text) => Self::QueryFailed(QueryError::Text(text)),
                common::Error::ValueConversionFailed(text) => Self::ValueConversionFailed(text),
                common::Error::Other(text) => Self::Other(text),
            },
        }
    }
}

/// A message that cannot be encoded or decoded.
impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::query(error)
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Server(error) => f.write_str(&error.text),
            Self::Host(
                common::Error::ConnectionFailed(text)
                | common::Error::BadParameter(text)
                | common::Error::QueryFailed(text)
                | common::Error::ValueConversionFailed(text)
                | common::Error::Other(text),
            ) => f.write_str(text),
        }
    }
}
