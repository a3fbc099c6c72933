//! Each stand-in beside its original: the same calls on both. `cargo xtask soak originals` runs these
//! tests, and each fails on a difference that the manual does not list.

mod buildah;
mod buses;
pub(crate) mod conda;
mod dash;
mod jobs;
mod node;
mod npm;
mod pip;
mod python;
mod random;
mod sqlite;
mod workerd;
