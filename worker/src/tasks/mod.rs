//! The life cycle of the tasks on this node.

mod attachment;
mod bucket;
pub(crate) mod children;
pub(crate) mod confined;
pub(crate) mod engine;
mod external;
pub(crate) mod fetch;
pub(crate) mod health;
pub(crate) mod inventory;
pub(crate) mod plan;
pub(crate) mod precompiled;
mod shell;
pub(crate) mod streams;
pub(crate) mod supervisor;
mod templates;
mod update_lock;
