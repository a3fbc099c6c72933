//! Spin's Redis interfaces.

#![cfg_attr(not(feature = "redis"), allow(dead_code, reason = "only the errors' types remain"))]

pub(crate) mod errors;
#[cfg(feature = "redis")]
mod interfaces;

#[cfg(feature = "redis")]
pub(super) use self::interfaces::INTERFACES;
