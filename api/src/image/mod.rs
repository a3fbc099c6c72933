//! What an image contains and needs.

pub(crate) mod allowed_host;
pub(crate) mod app;
pub(crate) mod app_route;
pub(crate) mod component;
pub(crate) mod composition;
pub(crate) mod entry_script;
pub(crate) mod reference;
pub mod shell;
pub mod site_rules;
pub mod spin_abi;
pub(crate) mod trigger;
