//! The process as the operating system sees it: its heap, its confinement and its channel to the
//! daemon. Nothing here knows about WebAssembly.

pub(crate) mod channel;
pub(crate) mod heap;
pub(crate) mod i2c;
pub(crate) mod kernel;
pub(crate) mod pagemap;
pub(crate) mod resolver;
pub(crate) mod secret;
pub(crate) mod signal;
