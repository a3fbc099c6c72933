//! The values and errors in which a connection works. They follow `spin:postgres` 4.

use skep_outbound::sql::{self, ALLOCATION_COST};

/// Year, month and day.
pub type Date = (i32, u8, u8);
/// Hour, minute, second and nanosecond.
pub type Time = (u8, u8, u8, u32);
/// A date and a time in UTC.
pub type DateTime = (i32, u8, u8, u8, u8, u8, u32);
/// The lower and the upper bound, if the range has them.
pub(super) type Range<T> = (Option<(T, Bound)>, Option<(T, Bound)>);
pub(super) type Column = sql::Column<DataType>;

skep_outbound::define_sql_values! {
    Boolean(bool), Int8(i8), Int16(i16), Int32(i32), Int64(i64), Floating32(f32), Floating64(f64),
    Str(String), Binary(Vec<u8>), Date(Date), Time(Time), Datetime(DateTime), Timestamp(i64),
    Uuid(String), Jsonb(Vec<u8>), Decimal(String),
    RangeInt32(Range<i32>), RangeInt64(Range<i64>), RangeDecimal(Range<String>),
    ArrayInt32(Vec<Option<i32>>), ArrayInt64(Vec<Option<i64>>),
    ArrayDecimal(Vec<Option<String>>), ArrayStr(Vec<Option<String>>), Interval(Interval);
    Other(String), Unsupported(Vec<u8>)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    Inclusive,
    Exclusive,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Interval {
    pub micros: i64,
    pub days: i32,
    pub months: i32,
}

/// An error that the server reported.
#[derive(Debug)]
pub struct ServerError {
    pub text: String,
    pub severity: String,
    pub code: String,
    pub message: String,
    pub detail: Option<String>,
    pub extras: Vec<(String, String)>,
}

/// Why a call failed, before it is converted to a version's error.
#[derive(Debug)]
pub enum Failure {
    Server(Box<ServerError>),
    Host(sql::Error),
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
        Self::Host(sql::Error::QueryFailed(text.to_string()))
    }
}

impl From<skep_outbound::Error> for Failure {
    fn from(error: skep_outbound::Error) -> Self {
        Self::query(error)
    }
}

impl From<sql::Error> for Failure {
    fn from(error: sql::Error) -> Self {
        Self::Host(error)
    }
}

impl From<Failure> for sql::Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Server(error) => Self::QueryFailed(error.text),
            Failure::Host(error) => error,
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
                sql::Error::ConnectionFailed(text)
                | sql::Error::BadParameter(text)
                | sql::Error::QueryFailed(text)
                | sql::Error::ValueConversionFailed(text)
                | sql::Error::Other(text),
            ) => f.write_str(text),
        }
    }
}
