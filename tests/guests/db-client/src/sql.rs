//! The versions of the PostgreSQL and MySQL interfaces.

use crate::bindings::fermyon::spin::{mysql as my1, postgres as pg1};
use crate::bindings::fermyon::spin2_0_0::{mysql as my2, postgres as pg2, rdbms_types as common};
use crate::bindings::spin::mysql::mysql as my3;
use crate::bindings::spin::postgres3_0_0::postgres as pg3;
use crate::bindings::spin::postgres4_2_0::postgres as pg4;
use crate::{Outcome, show};

pub enum Connection {
    Pg1(String),
    Pg2(pg2::Connection),
    Pg3(pg3::Connection),
    Pg4(pg4::Connection),
    Pg4Async(pg4::Connection),
    My1(String),
    My2(my2::Connection),
    My3(my3::Connection),
}

/// The first row of the last query, in the types of its version.
#[derive(Default)]
pub struct Parameters {
    common: Vec<common::Input>,
    pg3: Vec<pg3::Input>,
    pg4: Vec<pg4::Input>,
}

/// Defines a function that shows a table, and keeps its first row as parameters.
macro_rules! table_function {
    ($name:ident, $types:ident: $($case:ident)*) => {
        fn $name(table: $types::Table, parameters: &mut Vec<$types::Input>) -> String {
            let kinds: Vec<_> = table.columns.iter().map(|column| &column.data_type).collect();
            let input = |cell| match cell {
                $($types::Cell::$case(value) => $types::Input::$case(value),)*
                _ => $types::Input::DbNull,
            };
            // A large value is not shown.
            let is_large = |cell: &_| matches!(cell, $types::Cell::Str(text) if text.len() > 1000);
            let text = match table.rows.iter().flatten().any(is_large) {
                true => "large".to_owned(),
                false => format!("{} {}", show(kinds), show(&table.rows)),
            };
            *parameters = table.rows.into_iter().take(1).flatten().map(input).collect();
            text
        }
    };
}

table_function!(common_table, common:
    Boolean Int8 Int16 Int32 Int64 Uint8 Uint16 Uint32 Uint64 Floating32 Floating64 Str Binary);
table_function!(pg3_table, pg3:
    Boolean Int16 Int32 Int64 Floating32 Floating64 Str Binary Date Time Datetime);
table_function!(pg4_table, pg4:
    Boolean Int16 Int32 Int64 Floating32 Floating64 Str Binary Date Time Datetime Uuid Jsonb Decimal
    RangeInt32 RangeInt64 RangeDecimal ArrayInt32 ArrayInt64 ArrayDecimal ArrayStr Interval);

/// Reads a stream of rows in the way that `$verb` names, and returns their number.
macro_rules! count_rows {
    ($connection:expr, $verb:expr, $started:expr) => {{
        let (_, mut rows, end) = $started.await.map_err(show)?;
        let mut count = usize::from(rows.next().await.is_some());
        if $verb == "nested" {
            $connection.execute("SELECT 1").await?;
        }
        if $verb == "abandon" {
            return Ok(count.to_string());
        }
        while $verb != "first" {
            match rows.read(Vec::with_capacity(100)).await.1.len() {
                0 => break,
                more => count += more,
            }
        }
        drop(rows);
        end.await.map_err(show)?;
        Ok(count.to_string())
    }};
}

impl Connection {
    pub async fn open(version: &str, address: &str, root: Option<String>) -> Outcome<Self> {
        if let Some(root) = root {
            let builder = pg4::ConnectionBuilder::new(address);
            builder.set_ca_root(&root).map_err(show)?;
            return match version {
                "pg4" => builder.build().map(Self::Pg4).map_err(show),
                _ => builder.build_async().await.map(Self::Pg4Async).map_err(show),
            };
        }
        match version {
            "pg1" => Ok(Self::Pg1(address.into())),
            "pg2" => pg2::Connection::open(address).map(Self::Pg2).map_err(show),
            "pg3" => pg3::Connection::open(address).map(Self::Pg3).map_err(show),
            "pg4" => pg4::Connection::open(address).map(Self::Pg4).map_err(show),
            "pg4-async" => {
                pg4::Connection::open_async(address.into()).await.map(Self::Pg4Async).map_err(show)
            }
            "my1" => Ok(Self::My1(address.into())),
            "my2" => my2::Connection::open(address).map(Self::My2).map_err(show),
            "my3" => my3::Connection::open(address.into()).await.map(Self::My3).map_err(show),
            _ => panic!("no version {version}"),
        }
    }

    pub async fn execute(&self, sql: &str) -> Outcome {
        match self {
            Self::Pg1(to) => pg1::execute(to, sql, &[]).map(show).map_err(show),
            Self::Pg2(it) => it.execute(sql, &[]).map(show).map_err(show),
            Self::Pg3(it) => it.execute(sql, &[]).map(show).map_err(show),
            Self::Pg4(it) => it.execute(sql, &[]).map(show).map_err(show),
            Self::Pg4Async(it) => {
                it.execute_async(sql.into(), vec![]).await.map(show).map_err(show)
            }
            Self::My1(to) => my1::execute(to, sql, &[]).map(show).map_err(show),
            Self::My2(it) => it.execute(sql, &[]).map(show).map_err(show),
            Self::My3(it) => it.execute(sql.into(), vec![]).await.map(show).map_err(show),
        }
    }

    pub async fn query(&self, sql: &str, parameters: &mut Parameters) -> Outcome {
        let Parameters { common, pg3, pg4 } = parameters;
        Ok(match self {
            Self::Pg1(to) => common_table(pg1::query(to, sql, common).map_err(show)?, common),
            Self::Pg2(it) => common_table(it.query(sql, common).map_err(show)?, common),
            Self::Pg3(it) => pg3_table(it.query(sql, pg3).map_err(show)?, pg3),
            Self::Pg4(it) => pg4_table(it.query(sql, pg4).map_err(show)?, pg4),
            Self::Pg4Async(it) => {
                let started = it.query_async(sql.into(), std::mem::take(pg4)).await;
                let (columns, rows, end) = started.map_err(show)?;
                let rows = rows.collect().await;
                end.await.map_err(show)?;
                pg4_table(pg4::Table { columns, rows }, pg4)
            }
            Self::My1(to) => common_table(my1::query(to, sql, common).map_err(show)?, common),
            Self::My2(it) => common_table(it.query(sql, common).map_err(show)?, common),
            Self::My3(it) => {
                let started = it.query(sql.into(), std::mem::take(common)).await;
                let (columns, rows, end) = started.map_err(show)?;
                let rows = rows.collect().await;
                end.await.map_err(show)?;
                common_table(common::Table { columns, rows }, common)
            }
        })
    }

    pub async fn stream(&self, verb: &str, sql: &str) -> Outcome {
        match self {
            Self::Pg4Async(it) => count_rows!(self, verb, it.query_async(sql.into(), vec![])),
            Self::My3(it) => count_rows!(self, verb, it.query(sql.into(), vec![])),
            _ => panic!("this version cannot {verb}"),
        }
    }
}
