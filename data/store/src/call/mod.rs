//! A call to a store: its request and response, its limits and its errors.

pub(crate) mod conditions;
pub(crate) mod time_limit;

use std::fmt::Display;
use std::time::Duration;

use skep_api::{Bytes, StoreSpec};
use skep_storage::{StoreError, StoreResult};
use skep_wire::pb;

pub(crate) const KEY_BYTES_MAX: usize = StoreSpec::KEY_BYTES_MAX;
pub(crate) const VALUE_BYTES_MAX: usize = StoreSpec::VALUE_BYTES_MAX;
pub(crate) const MESSAGE_BYTES_MAX: usize = StoreSpec::MESSAGE_BYTES_MAX;
pub(crate) const BATCH_KEYS_MAX: usize = StoreSpec::BATCH_KEYS_MAX;
pub(crate) const PAGE_KEYS_MAX: usize = StoreSpec::PAGE_KEYS_MAX;
pub(crate) const CALL_TIME_MAX: Duration = StoreSpec::CALL_TIME_MAX;
/// The length of a statement or script. Large values belong in parameters.
pub(crate) const SQL_BYTES_MAX: usize = 1 << 20;
const _: () = assert!(PAGE_KEYS_MAX * KEY_BYTES_MAX < MESSAGE_BYTES_MAX);

pub(crate) type Request = pb::store_request::Request;

pub(crate) type Response = pb::StoreResponse;

/// Refuses a request that exceeds a limit.
pub(crate) fn check_limits(request: &Request) -> StoreResult<()> {
    let key = |key: &String| check_size("key", key.len(), KEY_BYTES_MAX);
    let value = |value: &Vec<u8>| check_size("value", value.len(), VALUE_BYTES_MAX);
    let batch = |len: usize| match len {
        ..=BATCH_KEYS_MAX => Ok(()),
        _ => Err(failed(format!("a batch has at most {BATCH_KEYS_MAX} keys, got {len}"))),
    };
    match request {
        Request::Get(get) => batch(get.keys.len()).and(get.keys.iter().try_for_each(key)),
        Request::Put(pb::StoreEntries { entries }) => batch(entries.len())
            .and(entries.iter().try_for_each(|entry| key(&entry.key)))
            .and(entries.iter().flat_map(|entry| &entry.value).try_for_each(value)),
        Request::Exists(name) => key(name),
        Request::Increment(increment) => key(&increment.key),
        Request::Swap(swap) => key(&swap.key).and(value(&swap.value)),
        Request::Sql(sql) => check_size("statement", sql.text.len(), SQL_BYTES_MAX),
        Request::List(_) => Ok(()),
    }?;
    check_size("request", request.encoded_len(), MESSAGE_BYTES_MAX)
}

pub(crate) fn check_size(what: &str, len: usize, max: usize) -> StoreResult<()> {
    match len <= max {
        true => Ok(()),
        false => Err(failed(format!("the {what} exceeds the limit of {}", Bytes(max as u64)))),
    }
}

pub(crate) fn number(number: impl Into<i64>) -> Response {
    Response { number: number.into(), ..Response::default() }
}

pub(crate) fn blob(value: Option<Vec<u8>>) -> pb::SqlValue {
    pb::SqlValue { value: value.map(pb::sql_value::Value::Blob) }
}

pub(crate) fn failed(why: impl Display) -> StoreError {
    StoreError::Other(why.to_string())
}
