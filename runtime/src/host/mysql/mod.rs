//! Spin's MySQL interfaces, for MySQL and MariaDB.

use skep_mysql::Connection;

use super::Interface;
use super::sql::types::{Column, DataType, Error, LegacyError, Parameter, Value};
use super::sql::{self, Version};

pub(super) const INTERFACES: &[Interface] = &[
    ("fermyon:spin/mysql", sql::define_unversioned::<Unversioned>),
    ("fermyon:spin/mysql@2.0.0", sql::define_connection::<Versioned>),
    #[cfg(feature = "wasi-0-3")]
    ("spin:mysql/mysql@3.0.0", version_3),
];

struct Unversioned;
/// Versions 2 and 3 have the same types.
struct Versioned;

impl Version for Unversioned {
    type Database = Connection;
    type Parameter = Parameter;
    type Value = Value;
    type Column = Column<DataType>;
    type Error = LegacyError;

    fn parameter(parameter: Parameter) -> Result<skep_mysql::Value, skep_outbound::sql::Error> {
        Ok(parameter.into())
    }
}

impl Version for Versioned {
    type Database = Connection;
    type Parameter = Parameter;
    type Value = Value;
    type Column = Column<DataType>;
    type Error = Error;

    fn parameter(parameter: Parameter) -> Result<skep_mysql::Value, skep_outbound::sql::Error> {
        Ok(parameter.into())
    }
}

#[cfg(feature = "wasi-0-3")]
fn version_3(to: &mut super::Definitions<'_>) -> wasmtime::Result<()> {
    use skep_outbound::Shared;

    use super::define::{Concurrent, resource};

    resource::<Shared<Connection>>(to, "connection")?;
    sql::define_open_and_execute::<Versioned, Concurrent>(to, "")?;
    sql::define_streaming_query::<Versioned>(to, "[method]connection.query")
}
