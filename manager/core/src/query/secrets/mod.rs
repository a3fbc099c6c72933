//! The versions of secrets and configs, and which of them a service gets.

pub(crate) mod current_version;
pub(crate) mod kept_secrets;
pub(crate) mod named;
pub(crate) mod replaced_content;
pub(crate) mod version;
