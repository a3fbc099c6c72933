//! Values and small tools that know nothing of swarms.

pub(crate) mod abort;
pub(crate) mod descriptors;
pub(crate) mod duration;
pub(crate) mod durations;
pub(crate) mod error;
pub(crate) mod error_code;
pub(crate) mod filter;
pub(crate) mod id;
pub(crate) mod ordering;
pub(crate) mod secret;
pub(crate) mod secret_format;
pub(crate) mod spawn;
pub(crate) mod subnet;
pub(crate) mod text;
pub(crate) mod time;
pub(crate) mod timetable;
pub(crate) mod token_bucket;
pub(crate) mod units;
pub(crate) mod warning;
