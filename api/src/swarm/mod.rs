//! The objects and settings that managers store.

pub(crate) mod access;
pub(crate) mod authority;
pub(crate) mod caller;
pub(crate) mod certificate;
pub(crate) mod object;
pub(crate) mod provenance;
pub(crate) mod signing_key;
pub(crate) mod spec;
pub mod standalone;
pub(crate) mod swarm_settings;
pub(crate) mod task;
pub(crate) mod task_error;
pub(crate) mod tenant;
pub(crate) mod trusted_proxies;
pub(crate) mod verdict;
pub(crate) mod web_ui;
