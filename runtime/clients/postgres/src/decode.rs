//! Converts the server's values, which arrive in binary, and its errors.

use std::io;

use postgres_protocol::Oid;
use postgres_protocol::message::backend::ErrorResponseBody;
use postgres_protocol::types::{self as wire, RangeBound};
use skep_outbound::Allowance;
use skep_outbound::sql::ALLOCATION_COST;
use tokio_postgres::fallible_iterator::FallibleIterator;
use tokio_postgres::types::Type;
use uuid::Uuid;

use super::types::{Bound, DataType, Date, Interval, Range, ServerError, Time, Value};

/// 2000-01-01, from which PostgreSQL counts.
pub(super) const EPOCH_JULIAN_DAY: i32 = 2_451_545;
pub(super) const MICROS_PER_DAY: i64 = 86_400_000_000;

/// The fields of an error that a guest gets as extras, with Spin's names and in its order.
const EXTRAS: &[(u8, &str)] = &[
    (b'c', "column"),
    (b'n', "constraint"),
    (b'R', "routine"),
    (b'H', "hint"),
    (b't', "table"),
    (b'd', "datatype"),
    (b's', "schema"),
    (b'F', "file"),
    (b'L', "line"),
    (b'W', "where_"),
];

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;
/// Decodes an element, and charges what it holds on the heap.
type Element<T> = fn(&[u8], &mut Allowance) -> Result<T>;

/// The interface's type for a built-in type.
pub(super) fn data_type(oid: Oid) -> Option<DataType> {
    let kind = Type::from_oid(oid)?;
    Some(known_type(&kind).unwrap_or_else(|| DataType::Other(kind.name().to_owned())))
}

fn known_type(kind: &Type) -> Option<DataType> {
    Some(match *kind {
        Type::BOOL => DataType::Boolean,
        Type::INT2 => DataType::Int16,
        Type::INT4 => DataType::Int32,
        Type::INT8 => DataType::Int64,
        Type::FLOAT4 => DataType::Floating32,
        Type::FLOAT8 => DataType::Floating64,
        Type::TEXT | Type::VARCHAR | Type::BPCHAR => DataType::Str,
        Type::BYTEA => DataType::Binary,
        Type::DATE => DataType::Date,
        Type::TIME => DataType::Time,
        Type::TIMESTAMP | Type::TIMESTAMPTZ => DataType::Datetime,
        Type::UUID => DataType::Uuid,
        Type::JSONB => DataType::Jsonb,
        Type::NUMERIC => DataType::Decimal,
        Type::INT4_RANGE => DataType::RangeInt32,
        Type::INT8_RANGE => DataType::RangeInt64,
        Type::NUM_RANGE => DataType::RangeDecimal,
        Type::INT4_ARRAY => DataType::ArrayInt32,
        Type::INT8_ARRAY => DataType::ArrayInt64,
        Type::NUMERIC_ARRAY => DataType::ArrayDecimal,
        Type::TEXT_ARRAY | Type::VARCHAR_ARRAY | Type::BPCHAR_ARRAY => DataType::ArrayStr,
        Type::INTERVAL => DataType::Interval,
        _ => return None,
    })
}

/// Decodes a value that is not null, and charges what it holds on the heap to `result`.
pub(super) fn value(oid: Oid, raw: &[u8], result: &mut Allowance) -> Result<Value> {
    Ok(match Type::from_oid(oid).as_ref().and_then(known_type) {
        Some(DataType::Boolean) => Value::Boolean(wire::bool_from_sql(raw)?),
        Some(DataType::Int16) => Value::Int16(wire::int2_from_sql(raw)?),
        Some(DataType::Int32) => Value::Int32(int32(raw, result)?),
        Some(DataType::Int64) => Value::Int64(int64(raw, result)?),
        Some(DataType::Floating32) => Value::Floating32(wire::float4_from_sql(raw)?),
        Some(DataType::Floating64) => Value::Floating64(wire::float8_from_sql(raw)?),
        Some(DataType::Str) => Value::Str(string(raw, result)?),
        Some(DataType::Binary) => Value::Binary(bytes(raw, result)?),
        Some(DataType::Date) => Value::Date(date(wire::date_from_sql(raw)?.into())?),
        Some(DataType::Time) => match wire::time_from_sql(raw)? {
            micros @ 0..MICROS_PER_DAY => Value::Time(time_of_day(micros)),
            _ => return Err("the time is not before 24:00; cast it to text".into()),
        },
        Some(DataType::Datetime) => {
            let micros = wire::timestamp_from_sql(raw)?;
            let (year, month, day) = date(micros.div_euclid(MICROS_PER_DAY))?;
            let (hour, minute, second, nanos) = time_of_day(micros);
            Value::Datetime((year, month, day, hour, minute, second, nanos))
        }
        Some(DataType::Uuid) => {
            let text = Uuid::from_bytes(wire::uuid_from_sql(raw)?).to_string();
            Value::Uuid(string(text.as_bytes(), result)?)
        }
        Some(DataType::Jsonb) => {
            let text = raw.strip_prefix(&[1]).ok_or("unknown version of jsonb")?;
            Value::Jsonb(compact_json(bytes(text, result)?))
        }
        Some(DataType::Decimal) => Value::Decimal(decimal(raw, result)?),
        Some(DataType::RangeInt32) => Value::RangeInt32(range(raw, result, int32)?),
        Some(DataType::RangeInt64) => Value::RangeInt64(range(raw, result, int64)?),
        Some(DataType::RangeDecimal) => Value::RangeDecimal(range(raw, result, decimal)?),
        Some(DataType::ArrayInt32) => Value::ArrayInt32(array(raw, result, int32)?),
        Some(DataType::ArrayInt64) => Value::ArrayInt64(array(raw, result, int64)?),
        Some(DataType::ArrayDecimal) => Value::ArrayDecimal(array(raw, result, decimal)?),
        Some(DataType::ArrayStr) => Value::ArrayStr(array(raw, result, string)?),
        Some(DataType::Interval) => {
            let (micros, rest) = raw.split_at_checked(8).ok_or("invalid interval")?;
            let (days, months) = rest.split_at_checked(4).ok_or("invalid interval")?;
            Value::Interval(Interval {
                micros: wire::int8_from_sql(micros)?,
                days: wire::int4_from_sql(days)?,
                months: wire::int4_from_sql(months)?,
            })
        }
        _ => Value::Unsupported(bytes(raw, result)?),
    })
}

fn int32(raw: &[u8], _: &mut Allowance) -> Result<i32> {
    wire::int4_from_sql(raw)
}

fn int64(raw: &[u8], _: &mut Allowance) -> Result<i64> {
    wire::int8_from_sql(raw)
}

fn bytes(raw: &[u8], result: &mut Allowance) -> Result<Vec<u8>> {
    result.add(ALLOCATION_COST + raw.len())?;
    Ok(raw.to_vec())
}

fn string(raw: &[u8], result: &mut Allowance) -> Result<String> {
    Ok(String::from_utf8(bytes(raw, result)?)?)
}

fn date(days: i64) -> Result<Date> {
    let day = i32::try_from(days + i64::from(EPOCH_JULIAN_DAY)).ok();
    let date = day.and_then(|day| time::Date::from_julian_day(day).ok());
    let date = date.ok_or("the date is infinite or beyond the year 9999; cast it to text")?;
    Ok((date.year(), date.month().into(), date.day()))
}

fn time_of_day(micros: i64) -> Time {
    let micros = micros.rem_euclid(MICROS_PER_DAY);
    let seconds = micros / 1_000_000;
    let nanos = (micros % 1_000_000) as u32 * 1000;
    ((seconds / 3600) as u8, (seconds / 60 % 60) as u8, (seconds % 60) as u8, nanos)
}

/// Removes the spaces that PostgreSQL puts between tokens. Spin returns JSON without them.
fn compact_json(mut json: Vec<u8>) -> Vec<u8> {
    let mut is_in_string = false;
    let mut is_escaped = false;
    json.retain(|&byte| {
        is_in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_in_string || byte != b' '
    });
    json
}

/// A `numeric` has digits in base 10000. Its weight is the exponent of the first one, and its scale
/// is the number of decimal places.
fn decimal(raw: &[u8], result: &mut Allowance) -> Result<String> {
    let [_count, weight, sign, scale, digits @ ..] = raw.as_chunks::<2>().0 else {
        return Err("invalid numeric".into());
    };
    let weight = i32::from(i16::from_be_bytes(*weight));
    let scale = u16::from_be_bytes(*scale);
    let sign = match u16::from_be_bytes(*sign) {
        0x0000 => "",
        0x4000 => "-",
        0xC000 => return string(b"NaN", result),
        0xD000 => return string(b"Infinity", result),
        0xF000 => return string(b"-Infinity", result),
        _ => return Err("invalid sign of numeric".into()),
    };
    // A few bytes can stand for more than 100,000 characters.
    result.add(ALLOCATION_COST + 4 * weight.max(0) as usize + usize::from(scale))?;
    let group = |exponent: i32| {
        let digit = usize::try_from(weight - exponent).ok().and_then(|index| digits.get(index));
        format!("{:04}", digit.map_or(0, |digit| u16::from_be_bytes(*digit)))
    };
    let whole: String = (0..=weight).rev().map(&group).collect();
    let whole = Some(whole.trim_start_matches('0')).filter(|it| !it.is_empty()).unwrap_or("0");
    let fraction: String = (1..=scale.div_ceil(4)).map(|place| group(-i32::from(place))).collect();
    Ok(match usize::from(scale) {
        0 => format!("{sign}{whole}"),
        places => format!("{sign}{whole}.{}", &fraction[..places]),
    })
}

/// As in Spin, an empty range has no bounds.
fn range<T>(raw: &[u8], result: &mut Allowance, element: Element<T>) -> Result<Range<T>> {
    let wire::Range::Nonempty(lower, upper) = wire::range_from_sql(raw)? else {
        return Ok((None, None));
    };
    let mut bound = |bound: RangeBound<Option<&[u8]>>| {
        Result::Ok(match bound {
            RangeBound::Inclusive(Some(raw)) => Some((element(raw, result)?, Bound::Inclusive)),
            RangeBound::Exclusive(Some(raw)) => Some((element(raw, result)?, Bound::Exclusive)),
            _ => None,
        })
    };
    Ok((bound(lower)?, bound(upper)?))
}

fn array<T>(raw: &[u8], result: &mut Allowance, element: Element<T>) -> Result<Vec<Option<T>>> {
    let array = wire::array_from_sql(raw)?;
    if array.dimensions().count()? > 1 {
        return Err("array contains too many dimensions".into());
    }
    // `collect` would allocate as many elements as the server claims.
    let mut items = Vec::new();
    let mut values = array.values();
    while let Some(raw) = values.next()? {
        result.add(2 * size_of::<Option<T>>())?;
        items.push(raw.map(|raw| element(raw, result)).transpose()?);
    }
    Ok(items)
}

pub(super) fn server_error(body: &ErrorResponseBody) -> io::Result<Box<ServerError>> {
    let field = |tag: u8| {
        let found = body.fields().find(|field| Ok(field.type_() == tag))?;
        io::Result::Ok(found.map(|field| String::from_utf8_lossy(field.value_bytes()).into_owned()))
    };
    let severity = field(b'S')?.unwrap_or_default();
    let code = field(b'C')?.unwrap_or_default();
    let message = field(b'M')?.unwrap_or_default();
    let detail = field(b'D')?;
    let mut text = format!("{severity} {code}: {message}");
    if let Some(detail) = &detail {
        text = format!("{text}; {detail}");
    }
    let mut extras = Vec::new();
    for (tag, name) in EXTRAS {
        extras.extend(field(*tag)?.map(|value| ((*name).to_owned(), value)));
    }
    Ok(Box::new(ServerError { text, severity, code, message, detail, extras }))
}
