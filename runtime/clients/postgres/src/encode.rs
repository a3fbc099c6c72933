//! Converts parameters. As in Spin, a parameter must have the type that the server infers for it.

use std::fmt::Display;

use bytes::BytesMut;
use postgres_protocol::message::frontend;
use postgres_protocol::{IsNull, Oid};
use serde::de::IgnoredAny;
use tokio_postgres::types::Type;
use uuid::Uuid;

use super::decode::{EPOCH_JULIAN_DAY, MICROS_PER_DAY};
use super::types::{Bound, Date, Interval, Range, Time, Value};

const TEXT: i16 = 0;
const BINARY: i16 = 1;
/// The Unix time of 2000-01-01, from which PostgreSQL counts.
const EPOCH_SECONDS: i64 = 946_684_800;

/// A parameter in one of the protocol's two formats.
pub(super) struct Encoded {
    /// Its PostgreSQL type. A null has none.
    kind: Option<Type>,
    format: i16,
    bytes: Vec<u8>,
}

/// Encodes parameters. The error names one that is not a valid value of its own type.
pub(super) fn all(values: Vec<Value>) -> Result<Vec<Encoded>, String> {
    let numbered =
        |(index, value): (usize, Value)| one(value).map_err(|why| format!("${}: {why}", index + 1));
    values.into_iter().enumerate().map(numbered).collect()
}

/// Writes the `Bind` message, which asks for results in binary.
pub(super) fn bind(types: &[Oid], values: Vec<Encoded>, to: &mut BytesMut) -> Result<(), String> {
    if types.len() != values.len() {
        return Err(format!("expected {} parameters but got {}", types.len(), values.len()));
    }
    for (index, (oid, value)) in types.iter().zip(&values).enumerate() {
        let expected = Type::from_oid(*oid);
        if let Some(kind) = value.kind.as_ref().filter(|kind| !fits(kind, expected.as_ref())) {
            let expected = expected.as_ref().map_or("a custom type", Type::name);
            let name = format!("${}", index + 1);
            // The server converts text to another type only on request.
            let cast = if *kind == Type::TEXT { format!("::{expected}") } else { String::new() };
            return Err(format!(
                "error serializing parameter {name}: expected {expected}, got {0}; pass that type, \
                 or write `{name}::{0}{cast}`",
                kind.name()
            ));
        }
    }
    let formats: Vec<i16> = values.iter().map(|value| value.format).collect();
    let write = |value: Encoded, to: &mut BytesMut| {
        to.extend_from_slice(&value.bytes);
        Ok(if value.kind.is_some() { IsNull::No } else { IsNull::Yes })
    };
    frontend::bind("", "", formats, values, write, [BINARY], to)
        .map_err(|_| "the parameters are too many or too large".to_owned())
}

/// Whether a value serves for a parameter. The server converts text to a type that is not built in,
/// such as an enum or `citext`.
fn fits(kind: &Type, expected: Option<&Type>) -> bool {
    match expected {
        None | Some(&Type::VARCHAR | &Type::BPCHAR | &Type::NAME | &Type::UNKNOWN)
            if *kind == Type::TEXT =>
        {
            true
        }
        None | Some(&Type::VARCHAR_ARRAY | &Type::BPCHAR_ARRAY | &Type::NAME_ARRAY) => {
            *kind == Type::TEXT_ARRAY
        }
        Some(&Type::JSON) => *kind == Type::JSONB,
        Some(expected) => kind == expected,
    }
}

fn one(value: Value) -> Result<Encoded, String> {
    let binary = |kind, bytes: Vec<u8>| Encoded { kind: Some(kind), format: BINARY, bytes };
    let text = |kind, text: String| Encoded { kind: Some(kind), format: TEXT, bytes: text.into() };
    Ok(match value {
        Value::Boolean(value) => binary(Type::BOOL, vec![value.into()]),
        Value::Int8(value) => binary(Type::CHAR, value.to_be_bytes().into()),
        Value::Int16(value) => binary(Type::INT2, value.to_be_bytes().into()),
        Value::Int32(value) => binary(Type::INT4, value.to_be_bytes().into()),
        Value::Int64(value) => binary(Type::INT8, value.to_be_bytes().into()),
        Value::Floating32(value) => binary(Type::FLOAT4, value.to_be_bytes().into()),
        Value::Floating64(value) => binary(Type::FLOAT8, value.to_be_bytes().into()),
        Value::Str(value) => text(Type::TEXT, value),
        Value::Binary(value) => binary(Type::BYTEA, value),
        Value::Date(date) => binary(Type::DATE, days(date)?.to_be_bytes().into()),
        Value::Time(time) => binary(Type::TIME, micros(time)?.to_be_bytes().into()),
        Value::Datetime((year, month, day, hour, minute, second, nanos)) => {
            let midnight = i64::from(days((year, month, day))?) * MICROS_PER_DAY;
            let micros = midnight + micros((hour, minute, second, nanos))?;
            binary(Type::TIMESTAMP, micros.to_be_bytes().into())
        }
        Value::Timestamp(seconds) => {
            let micros =
                seconds.checked_sub(EPOCH_SECONDS).and_then(|it| it.checked_mul(1_000_000));
            let micros = micros.ok_or_else(|| format!("invalid epoch timestamp {seconds}"))?;
            binary(Type::TIMESTAMPTZ, micros.to_be_bytes().into())
        }
        Value::Uuid(value) => {
            let uuid = Uuid::try_parse(&value).map_err(|_| format!("invalid UUID {value:.60}"))?;
            binary(Type::UUID, uuid.as_bytes().to_vec())
        }
        Value::Jsonb(bytes) => {
            let checked = serde_json::from_slice::<IgnoredAny>(&bytes);
            checked.map_err(|error| format!("invalid JSON: {error}"))?;
            Encoded { kind: Some(Type::JSONB), format: TEXT, bytes }
        }
        Value::Decimal(value) => text(Type::NUMERIC, decimal(value)?),
        Value::RangeInt32(bounds) => text(Type::INT4_RANGE, range(bounds, Ok)?),
        Value::RangeInt64(bounds) => text(Type::INT8_RANGE, range(bounds, Ok)?),
        Value::RangeDecimal(bounds) => text(Type::NUM_RANGE, range(bounds, decimal)?),
        Value::ArrayInt32(items) => text(Type::INT4_ARRAY, array(items, Ok)?),
        Value::ArrayInt64(items) => text(Type::INT8_ARRAY, array(items, Ok)?),
        Value::ArrayDecimal(items) => text(Type::NUMERIC_ARRAY, array(items, decimal)?),
        Value::ArrayStr(items) => text(Type::TEXT_ARRAY, array(items, |item| Ok(quote(&item)))?),
        Value::Interval(Interval { micros, days, months }) => {
            let rest = [days.to_be_bytes(), months.to_be_bytes()].concat();
            binary(Type::INTERVAL, [micros.to_be_bytes().to_vec(), rest].concat())
        }
        Value::Null | Value::Unsupported(_) => {
            Encoded { kind: None, format: BINARY, bytes: Vec::new() }
        }
    })
}

fn days((year, month, day): Date) -> Result<i32, String> {
    let date = time::Month::try_from(month)
        .and_then(|month| time::Date::from_calendar_date(year, month, day))
        .map_err(|_| format!("invalid date y={year}, m={month}, d={day}"))?;
    Ok(date.to_julian_day() - EPOCH_JULIAN_DAY)
}

fn micros((hour, minute, second, nanos): Time) -> Result<i64, String> {
    time::Time::from_hms_nano(hour, minute, second, nanos)
        .map_err(|_| format!("invalid time {hour}:{minute}:{second}:{nanos}"))?;
    let seconds = (i64::from(hour) * 60 + i64::from(minute)) * 60 + i64::from(second);
    Ok(seconds * 1_000_000 + i64::from(nanos / 1000))
}

/// Checks a decimal, which also makes it safe inside the text of an array or a range.
fn decimal(text: String) -> Result<String, String> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(&text);
    let digits = unsigned.replacen('.', "", 1).replace('_', "");
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    match is_number || text == "NaN" || unsigned == "Infinity" {
        true => Ok(text.replace('_', "")),
        false => Err(format!("invalid decimal {text:.60}")),
    }
}

fn quote(item: &str) -> String {
    format!("\"{}\"", item.replace('\\', "\\\\").replace('"', "\\\""))
}

fn range<T: Display>(
    (lower, upper): Range<T>,
    check: fn(T) -> Result<T, String>,
) -> Result<String, String> {
    let lower = match lower {
        Some((value, Bound::Inclusive)) => format!("[{}", check(value)?),
        Some((value, Bound::Exclusive)) => format!("({}", check(value)?),
        None => "(".to_owned(),
    };
    let upper = match upper {
        Some((value, Bound::Inclusive)) => format!("{}]", check(value)?),
        Some((value, Bound::Exclusive)) => format!("{})", check(value)?),
        None => ")".to_owned(),
    };
    Ok(format!("{lower},{upper}"))
}

fn array<T: Display>(
    items: Vec<Option<T>>,
    convert: fn(T) -> Result<T, String>,
) -> Result<String, String> {
    let mut text = "{".to_owned();
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            text.push(',');
        }
        match item {
            Some(item) => text.push_str(&convert(item)?.to_string()),
            None => text.push_str("NULL"),
        }
    }
    Ok(text + "}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_element_cannot_add_elements_to_its_array() {
        let items = vec![Some(r#"a","b\"#.to_owned()), None, Some("NULL".to_owned())];
        assert_eq!(one(Value::ArrayStr(items)).unwrap().bytes, br#"{"a\",\"b\\",NULL,"NULL"}"#);
        assert!(one(Value::ArrayDecimal(vec![Some("1,2".to_owned())])).is_err());
    }

    #[test]
    fn a_jsonb_value_fits_both_json_types() {
        for (kind, is_accepted) in [(Type::JSONB, true), (Type::JSON, true), (Type::TEXT, false)] {
            let values = all(vec![Value::Jsonb(b"{}".to_vec())]).unwrap();
            let bound = bind(&[kind.oid()], values, &mut BytesMut::new());
            assert_eq!(bound.is_ok(), is_accepted, "{kind}");
        }
    }

    #[test]
    fn invalid_values_are_refused() {
        for value in [
            Value::Date((2023, 2, 29)),
            Value::Time((24, 0, 0, 0)),
            Value::Timestamp(i64::MAX),
            Value::Uuid("é".repeat(40)),
            Value::Jsonb(b"{".to_vec()),
            Value::Decimal("1.2.3".to_owned()),
            Value::Decimal("-".to_owned()),
        ] {
            assert!(all(vec![Value::Null, value]).err().unwrap().starts_with("$2: invalid"));
        }
    }
}
