//! Tests of the crate's public interface.

mod convert;
mod corpus;
mod docker_cases;
mod inputs;
mod properties;
mod spec_cases;
mod spec_deploy;
