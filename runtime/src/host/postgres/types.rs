//! The types of `spin:postgres` 4.

use skep_outbound::sql;
use skep_postgres::{self as client, Date, DateTime, Failure, Time};
use wasmtime::component::{ComponentType, Lift, Lower};

use super::types as v4;
use crate::host::sql::types::{self as common, define_values};

/// The lower and the upper bound, if the range has them.
type Range<T, B = Bound> = (Option<(T, B)>, Option<(T, B)>);
pub(super) type Column = common::Column<DataType>;

define_values! {
    #[derive(Debug, PartialEq, Eq, ComponentType, Lift, Lower)]
    #[component(variant)]
    enum DataType {
        ..,
        /// With the server's name for it.
        Other(String)
    }
    from client if "postgres" {
        client::Value::Unsupported(raw) => Value::Unsupported(raw),
        client::DataType::Other(name) => DataType::Other(name)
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
    "range-int32" => RangeInt32(Range<i32>) via range,
    "range-int64" => RangeInt64(Range<i64>) via range,
    "range-decimal" => RangeDecimal(Range<String>) via range,
    "array-int32" => ArrayInt32(Vec<Option<i32>>),
    "array-int64" => ArrayInt64(Vec<Option<i64>>),
    "array-decimal" => ArrayDecimal(Vec<Option<String>>),
    "array-str" => ArrayStr(Vec<Option<String>>),
    "interval" => Interval(Interval) via From::from;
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
    micros: i64,
    days: i32,
    months: i32,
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
#[derive(Debug, ComponentType, Lift, Lower)]
#[component(record)]
pub(in crate::host) struct ServerError {
    #[component(name = "as-text")]
    text: String,
    severity: String,
    code: String,
    message: String,
    detail: Option<String>,
    extras: Vec<(String, String)>,
}

fn range<T, A, B: From<A>>((lower, upper): Range<T, A>) -> Range<T, B> {
    let convert = |(value, bound): (T, A)| (value, B::from(bound));
    (lower.map(convert), upper.map(convert))
}

/// Converts a bound and an interval from the types of one module to those of another.
macro_rules! convert_parts {
    ($from:ident => $to:ident) => {
        impl From<$from::Bound> for $to::Bound {
            fn from(bound: $from::Bound) -> Self {
                if bound == $from::Bound::Inclusive { Self::Inclusive } else { Self::Exclusive }
            }
        }

        impl From<$from::Interval> for $to::Interval {
            fn from($from::Interval { micros, days, months }: $from::Interval) -> Self {
                Self { micros, days, months }
            }
        }
    };
}

convert_parts!(client => v4);
convert_parts!(v4 => client);

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Server(error) => {
                let client::ServerError { text, severity, code, message, detail, extras } = *error;
                let error = ServerError { text, severity, code, message, detail, extras };
                Self::QueryFailed(QueryError::Server(error))
            }
            Failure::Host(error) => match error {
                sql::Error::ConnectionFailed(text) => Self::ConnectionFailed(text),
                sql::Error::BadParameter(text) => Self::BadParameter(text),
                sql::Error::QueryFailed(text) => Self::QueryFailed(QueryError::Text(text)),
                sql::Error::ValueConversionFailed(text) => Self::ValueConversionFailed(text),
                sql::Error::Other(text) => Self::Other(text),
            },
        }
    }
}
