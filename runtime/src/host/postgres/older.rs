//! The versions before 4. A value of a type that a version lacks is `unsupported` in it.

use wasmtime::component::{ComponentType, Lift, Lower};

use super::connection::Connection;
use super::types::{self as v4, Date, DateTime, Failure, Time};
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

/// Converts the listed cases, which both versions have, from version 4.
macro_rules! convert_from_version_4 {
    ($value:ty, $data_type:ty: $($case:ident),*) => {
        impl From<v4::Value> for $value {
            fn from(value: v4::Value) -> Self {
                match value {
                    $(v4::Value::$case(value) => Self::$case(value),)*
                    v4::Value::Null => Self::Null,
                    _ => Self::Unsupported,
                }
            }
        }

        impl From<v4::Column> for Column<$data_type> {
            fn from(column: v4::Column) -> Self {
                let data_type = match column.data_type {
                    $(v4::DataType::$case => <$data_type>::$case,)*
                    _ => <$data_type>::Other,
                };
                Self { name: column.name, data_type }
            }
        }
    };
}

convert_from_version_4!(v2::Value, v2::DataType:
    Boolean, Int8, Int16, Int32, Int64, Floating32, Floating64, Str, Binary);
convert_from_version_4!(Value, DataType:
    Boolean, Int8, Int16, Int32, Int64, Floating32, Floating64, Str, Binary,
    Date, Time, Datetime, Timestamp);

impl Version for Unversioned {
    type Database = Connection;
    type Parameter = v2::Parameter;
    type Value = v2::Value;
    type Column = Column<v2::DataType>;
    type Error = LegacyError;

    fn parameter(parameter: v2::Parameter) -> Result<v4::Value, Error> {
        Version2::parameter(parameter)
    }
}

impl Version for Version2 {
    type Database = Connection;
    type Parameter = v2::Parameter;
    type Value = v2::Value;
    type Column = Column<v2::DataType>;
    type Error = Error;

    fn parameter(parameter: v2::Parameter) -> Result<v4::Value, Error> {
        use v2::Parameter::{Uint8, Uint16, Uint32, Uint64};

        Ok(match parameter {
            v2::Parameter::Boolean(value) => v4::Value::Boolean(value),
            v2::Parameter::Int8(value) => v4::Value::Int8(value),
            v2::Parameter::Int16(value) => v4::Value::Int16(value),
            v2::Parameter::Int32(value) => v4::Value::Int32(value),
            v2::Parameter::Int64(value) => v4::Value::Int64(value),
            v2::Parameter::Floating32(value) => v4::Value::Floating32(value),
            v2::Parameter::Floating64(value) => v4::Value::Floating64(value),
            v2::Parameter::Str(value) => v4::Value::Str(value),
            v2::Parameter::Binary(value) => v4::Value::Binary(value),
            v2::Parameter::Null => v4::Value::Null,
            Uint8(_) | Uint16(_) | Uint32(_) | Uint64(_) => {
                let text = "PostgreSQL has no unsigned integers; pass a signed one";
                return Err(Error::ValueConversionFailed(text.to_owned()));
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

    fn parameter(parameter: Parameter) -> Result<v4::Value, Error> {
        Ok(match parameter {
            Parameter::Boolean(value) => v4::Value::Boolean(value),
            Parameter::Int8(value) => v4::Value::Int8(value),
            Parameter::Int16(value) => v4::Value::Int16(value),
            Parameter::Int32(value) => v4::Value::Int32(value),
            Parameter::Int64(value) => v4::Value::Int64(value),
            Parameter::Floating32(value) => v4::Value::Floating32(value),
            Parameter::Floating64(value) => v4::Value::Floating64(value),
            Parameter::Str(value) => v4::Value::Str(value),
            Parameter::Binary(value) => v4::Value::Binary(value),
            Parameter::Date(value) => v4::Value::Date(value),
            Parameter::Time(value) => v4::Value::Time(value),
            Parameter::Datetime(value) => v4::Value::Datetime(value),
            Parameter::Timestamp(value) => v4::Value::Timestamp(value),
            Parameter::Null => v4::Value::Null,
        })
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Server(error) => Self::QueryFailed(error.text),
            Failure::Host(error) => error,
        }
    }
}

impl From<Failure> for LegacyError {
    fn from(failure: Failure) -> Self {
        Error::from(failure).into()
    }
}
