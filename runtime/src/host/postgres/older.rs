//! The versions before 4. A value of a type that a version lacks is `unsupported` in it.

use skep_outbound::sql;
use skep_postgres::{self as client, Connection, Date, DateTime, Failure, Time};
use wasmtime::component::{ComponentType, Lift, Lower};

use crate::host::sql::Version;
use crate::host::sql::types::{self as v2, Column, Error, LegacyError, define_values};

pub(super) struct Unversioned;
pub(super) struct Version2;
pub(super) struct Version3;

// The types of version 3.
define_values! {
    #[derive(Clone, Copy, ComponentType, Lower)]
    #[component(enum)]
    #[repr(u8)]
    enum DataType { .., Other }
    from client if "postgres" { _ => Value::Unsupported, _ => DataType::Other }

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
    "timestamp" => Timestamp(i64);
}

/// Converts the listed cases, which version 2 has, from the client's.
macro_rules! convert_to_version_2 {
    ($($case:ident),*) => {
        impl From<client::Value> for v2::Value {
            fn from(value: client::Value) -> Self {
                match value {
                    $(client::Value::$case(value) => Self::$case(value),)*
                    client::Value::Null => Self::Null,
                    _ => Self::Unsupported,
                }
            }
        }

        impl From<client::DataType> for v2::DataType {
            fn from(kind: client::DataType) -> Self {
                match kind {
                    $(client::DataType::$case => Self::$case,)*
                    _ => Self::Other,
                }
            }
        }
    };
}

convert_to_version_2!(Boolean, Int8, Int16, Int32, Int64, Floating32, Floating64, Str, Binary);

impl Version for Unversioned {
    type Database = Connection;
    type Parameter = v2::Parameter;
    type Value = v2::Value;
    type Column = Column<v2::DataType>;
    type Error = LegacyError;

    fn parameter(parameter: v2::Parameter) -> Result<client::Value, sql::Error> {
        Version2::parameter(parameter)
    }
}

impl Version for Version2 {
    type Database = Connection;
    type Parameter = v2::Parameter;
    type Value = v2::Value;
    type Column = Column<v2::DataType>;
    type Error = Error;

    fn parameter(parameter: v2::Parameter) -> Result<client::Value, sql::Error> {
        use v2::Parameter::{Uint8, Uint16, Uint32, Uint64};

        Ok(match parameter {
            v2::Parameter::Boolean(value) => client::Value::Boolean(value),
            v2::Parameter::Int8(value) => client::Value::Int8(value),
            v2::Parameter::Int16(value) => client::Value::Int16(value),
            v2::Parameter::Int32(value) => client::Value::Int32(value),
            v2::Parameter::Int64(value) => client::Value::Int64(value),
            v2::Parameter::Floating32(value) => client::Value::Floating32(value),
            v2::Parameter::Floating64(value) => client::Value::Floating64(value),
            v2::Parameter::Str(value) => client::Value::Str(value),
            v2::Parameter::Binary(value) => client::Value::Binary(value),
            v2::Parameter::Null => client::Value::Null,
            Uint8(_) | Uint16(_) | Uint32(_) | Uint64(_) => {
                let text = "PostgreSQL has no unsigned integers; pass a signed one";
                return Err(sql::Error::ValueConversionFailed(text.to_owned()));
            }
        })
    }
}

impl Version for Version3 {
    type Database = Connection;
    type Parameter = Parameter;
    type Value = Value;
    type Column = Column<DataType>;
    type Error = Error;

    fn parameter(parameter: Parameter) -> Result<client::Value, sql::Error> {
        Ok(parameter.into())
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        sql::Error::from(failure).into()
    }
}

impl From<Failure> for LegacyError {
    fn from(failure: Failure) -> Self {
        sql::Error::from(failure).into()
    }
}
