//! The types of `fermyon:spin/rdbms-types`, which `spin:mysql` repeats.

use skep_outbound::sql;
use wasmtime::component::{ComponentType, Lift, Lower};

/// Defines a version's `Parameter`, its `DataType`, which ends with the case `other`, and its `Value`,
/// which ends with `unsupported`. After the semicolon comes the payload of that case, if it has one.
///
/// It also converts them to and from a client's types. The two arms after `from` take the client's
/// other values and types, and `via` names the function that converts a payload.
macro_rules! define_values {
    (
        $(#[$($attribute:tt)*])* enum DataType { .., $($other:tt)* }
        from $client:ident if $feature:tt { $value:pat => $to_value:expr, $kind:pat => $to_kind:expr }
        $($name:tt => $case:ident($payload:ty) $(via $via:path)?),* ; $($raw:ty)?
    ) => {
        $(#[$($attribute)*])*
        pub(in crate::host) enum DataType {
            $(#[component(name = $name)] $case,)*
            #[component(name = "other")]
            $($other)*
        }

        #[derive(Debug, PartialEq, ComponentType, Lift, Lower)]
        #[component(variant)]
        pub(in crate::host) enum Value {
            $(#[component(name = $name)] $case($payload),)*
            #[component(name = "db-null")]
            Null,
            #[component(name = "unsupported")]
            Unsupported $(($raw))?,
        }

        #[derive(ComponentType, Lift)]
        #[component(variant)]
        #[cfg_attr(not(feature = $feature), allow(dead_code, reason = "other clients lack cases"))]
        pub(in crate::host) enum Parameter {
            $(#[component(name = $name)] $case($payload),)*
            #[component(name = "db-null")]
            Null,
        }

        #[cfg(feature = $feature)]
        impl From<Parameter> for $client::Value {
            fn from(parameter: Parameter) -> Self {
                match parameter {
                    $(Parameter::$case(value) => Self::$case($($via)?(value)),)*
                    Parameter::Null => Self::Null,
                }
            }
        }

        #[cfg(feature = $feature)]
        impl From<$client::Value> for Value {
            fn from(value: $client::Value) -> Self {
                match value {
                    $($client::Value::$case(value) => Self::$case($($via)?(value)),)*
                    $client::Value::Null => Self::Null,
                    $value => $to_value,
                }
            }
        }

        #[cfg(feature = $feature)]
        impl From<$client::DataType> for DataType {
            fn from(kind: $client::DataType) -> Self {
                match kind {
                    $($client::DataType::$case => Self::$case,)*
                    $kind => $to_kind,
                }
            }
        }
    };
}

#[cfg(feature = "postgres")]
pub(in crate::host) use define_values;

define_values! {
    #[derive(Debug, Clone, Copy, PartialEq, Eq, ComponentType, Lift, Lower)]
    #[component(enum)]
    #[repr(u8)]
    #[allow(dead_code, reason = "a server does not have every type, but the interface does")]
    enum DataType { .., Other }
    from skep_mysql if "mysql" { _ => Value::Unsupported, _ => DataType::Other }

    "boolean" => Boolean(bool),
    "int8" => Int8(i8),
    "int16" => Int16(i16),
    "int32" => Int32(i32),
    "int64" => Int64(i64),
    "uint8" => Uint8(u8),
    "uint16" => Uint16(u16),
    "uint32" => Uint32(u32),
    "uint64" => Uint64(u64),
    "floating32" => Floating32(f32),
    "floating64" => Floating64(f64),
    "str" => Str(String),
    "binary" => Binary(Vec<u8>);
}

/// A column, with a version's type for its type.
#[derive(Debug, ComponentType, Lower)]
#[component(record)]
pub(in crate::host) struct Column<Kind> {
    pub(in crate::host) name: String,
    #[component(name = "data-type")]
    pub(in crate::host) data_type: Kind,
}

#[derive(Debug, PartialEq, ComponentType, Lift, Lower)]
#[component(variant)]
pub(in crate::host) enum Error {
    #[component(name = "connection-failed")]
    ConnectionFailed(String),
    #[component(name = "bad-parameter")]
    BadParameter(String),
    #[component(name = "query-failed")]
    QueryFailed(String),
    #[component(name = "value-conversion-failed")]
    ValueConversionFailed(String),
    #[component(name = "other")]
    Other(String),
}

/// The error of the unversioned interfaces.
#[derive(ComponentType, Lift, Lower)]
#[component(variant)]
pub(in crate::host) enum LegacyError {
    #[component(name = "success")]
    Success,
    #[component(name = "connection-failed")]
    ConnectionFailed(String),
    #[component(name = "bad-parameter")]
    BadParameter(String),
    #[component(name = "query-failed")]
    QueryFailed(String),
    #[component(name = "value-conversion-failed")]
    ValueConversionFailed(String),
    #[component(name = "other-error")]
    Other(String),
}

impl<A, B: From<A>> From<sql::Column<A>> for Column<B> {
    fn from(column: sql::Column<A>) -> Self {
        Self { name: column.name, data_type: column.data_type.into() }
    }
}

impl From<sql::Error> for Error {
    fn from(error: sql::Error) -> Self {
        match error {
            sql::Error::ConnectionFailed(text) => Self::ConnectionFailed(text),
            sql::Error::BadParameter(text) => Self::BadParameter(text),
            sql::Error::QueryFailed(text) => Self::QueryFailed(text),
            sql::Error::ValueConversionFailed(text) => Self::ValueConversionFailed(text),
            sql::Error::Other(text) => Self::Other(text),
        }
    }
}

impl From<sql::Error> for LegacyError {
    fn from(error: sql::Error) -> Self {
        match error {
            sql::Error::ConnectionFailed(text) => Self::ConnectionFailed(text),
            sql::Error::BadParameter(text) => Self::BadParameter(text),
            sql::Error::QueryFailed(text) => Self::QueryFailed(text),
            sql::Error::ValueConversionFailed(text) => Self::ValueConversionFailed(text),
            sql::Error::Other(text) => Self::Other(text),
        }
    }
}
