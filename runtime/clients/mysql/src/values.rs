//! Converts parameters and results, with the same types as Spin.

use mysql_common::Value as Wire;
use mysql_common::constants::{ColumnFlags, ColumnType};
use mysql_common::io::ParseBuf;
use mysql_common::packets::{Column, NullBitmap};
use mysql_common::value::convert::{FromValue, from_value_opt};
use mysql_common::value::{BinValue, ServerSide, TextValue, ValueDeserializer};
use skep_outbound::Allowance;
use skep_outbound::sql::{ALLOCATION_COST, Error};

use crate::{DataType, Value};

/// How the values of a column are decoded.
#[derive(Clone, Copy)]
pub(super) struct ColumnFormat {
    kind: ColumnType,
    flags: ColumnFlags,
    pub(super) data_type: DataType,
}

/// How a statement is sent, which decides the encoding of its rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Binary,
    Text,
}

pub(super) fn encode(value: Value) -> Wire {
    match value {
        Value::Boolean(value) => value.into(),
        Value::Int8(value) => value.into(),
        Value::Int16(value) => value.into(),
        Value::Int32(value) => value.into(),
        Value::Int64(value) => value.into(),
        Value::Uint8(value) => value.into(),
        Value::Uint16(value) => value.into(),
        Value::Uint32(value) => value.into(),
        Value::Uint64(value) => value.into(),
        Value::Floating32(value) => value.into(),
        Value::Floating64(value) => value.into(),
        Value::Str(value) => value.into(),
        Value::Binary(value) => value.into(),
        Value::Null | Value::Unsupported => Wire::NULL,
    }
}

/// The name and the format in a column's definition.
pub(super) fn column(packet: &[u8]) -> Option<(String, ColumnFormat)> {
    let column: Column = ParseBuf(packet).parse(()).ok()?;
    let kind = column.column_type();
    let flags = column.flags();
    let format = ColumnFormat { kind, flags, data_type: data_type(kind, flags) };
    Some((column.name_str().into_owned(), format))
}

fn data_type(kind: ColumnType, flags: ColumnFlags) -> DataType {
    let integer = |signed, unsigned| match flags.contains(ColumnFlags::UNSIGNED_FLAG) {
        true => unsigned,
        false => signed,
    };
    match kind {
        ColumnType::MYSQL_TYPE_TINY => integer(DataType::Int8, DataType::Uint8),
        ColumnType::MYSQL_TYPE_SHORT => integer(DataType::Int16, DataType::Uint16),
        ColumnType::MYSQL_TYPE_INT24 | ColumnType::MYSQL_TYPE_LONG => {
            integer(DataType::Int32, DataType::Uint32)
        }
        ColumnType::MYSQL_TYPE_LONGLONG => integer(DataType::Int64, DataType::Uint64),
        ColumnType::MYSQL_TYPE_FLOAT => DataType::Floating32,
        ColumnType::MYSQL_TYPE_DOUBLE => DataType::Floating64,
        ColumnType::MYSQL_TYPE_STRING
        | ColumnType::MYSQL_TYPE_VAR_STRING
        | ColumnType::MYSQL_TYPE_TINY_BLOB
        | ColumnType::MYSQL_TYPE_BLOB
        | ColumnType::MYSQL_TYPE_MEDIUM_BLOB
        | ColumnType::MYSQL_TYPE_LONG_BLOB => match flags.contains(ColumnFlags::BINARY_FLAG) {
            true => DataType::Binary,
            false => DataType::Str,
        },
        _ => DataType::Other,
    }
}

/// Decodes a row, and charges it to `result`.
pub(super) fn row(
    packet: &[u8],
    columns: &[ColumnFormat],
    protocol: Protocol,
    result: &mut Allowance,
) -> Result<Vec<Value>, Error> {
    let malformed = || Error::Other("the server sent a malformed row".to_owned());
    let strings =
        columns.iter().filter(|it| matches!(it.data_type, DataType::Str | DataType::Binary));
    let overhead = (strings.count() + 1) * ALLOCATION_COST + columns.len() * size_of::<Value>();
    result.add(packet.len() + overhead)?;
    let (nulls, fields) = match protocol {
        Protocol::Text => (None, packet),
        Protocol::Binary => {
            let bitmap_len = NullBitmap::<ServerSide>::bitmap_len(columns.len());
            let parts = packet.get(1..).and_then(|rest| rest.split_at_checked(bitmap_len));
            let (bitmap, fields) = parts.ok_or_else(malformed)?;
            (Some(NullBitmap::<ServerSide, &[u8]>::from_bytes(bitmap)), fields)
        }
    };
    let mut fields = ParseBuf(fields);
    let mut values = Vec::with_capacity(columns.len());
    for (index, column) in columns.iter().enumerate() {
        let known = match &nulls {
            Some(nulls) => nulls.is_null(index).then_some(Wire::NULL),
            None => {
                Some(fields.parse::<ValueDeserializer<TextValue>>(()).map_err(|_| malformed())?.0)
            }
        };
        if known == Some(Wire::NULL) {
            values.push(Value::Null);
            continue;
        }
        let failed = |why: String| Error::ValueConversionFailed(format!("column {index} {why}"));
        if column.data_type == DataType::Other {
            return Err(failed(format!(
                "has the type {:?}, which the interface lacks; select `CAST(... AS CHAR)`",
                column.kind
            )));
        }
        let value = known.or_else(|| {
            Some(fields.parse::<ValueDeserializer<BinValue>>((column.kind, column.flags)).ok()?.0)
        });
        let value = convert(value.ok_or_else(malformed)?, column.data_type);
        values.push(value.ok_or_else(|| failed(format!("is not a valid {:?}", column.data_type)))?);
    }
    Ok(values)
}

fn convert(value: Wire, data_type: DataType) -> Option<Value> {
    fn to<T: FromValue>(value: Wire, case: fn(T) -> Value) -> Option<Value> {
        from_value_opt(value).ok().map(case)
    }

    match data_type {
        DataType::Int8 => to(value, Value::Int8),
        DataType::Int16 => to(value, Value::Int16),
        DataType::Int32 => to(value, Value::Int32),
        DataType::Int64 => to(value, Value::Int64),
        DataType::Uint8 => to(value, Value::Uint8),
        DataType::Uint16 => to(value, Value::Uint16),
        DataType::Uint32 => to(value, Value::Uint32),
        DataType::Uint64 => to(value, Value::Uint64),
        DataType::Floating32 => to(value, Value::Floating32),
        DataType::Floating64 => to(value, Value::Floating64),
        DataType::Str => to(value, Value::Str),
        DataType::Binary => to(value, Value::Binary),
        DataType::Boolean | DataType::Other => None,
    }
}
