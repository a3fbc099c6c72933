//! Converts compose files to the specs of a stack.
//!
//! Two dialects are understood (see [`Compat`]). The first is that of `docker stack deploy`, the "legacy
//! v3 loader" (semantics part 12): what it accepts is accepted with the same result, what it refuses is
//! refused with the same text, and [`print()`] writes what `docker stack config` writes, byte for byte,
//! except that a port keeps its host address.
//! The second is today's compose specification, as its reference implementation reads it. The command
//! selects one. One loader reads both, and `dialect.rs` lists their differences.
//!
//! ```text
//! text --parse--> tree --interpolate--> tree --validate (schema)--> tree --decode--> Project
//!                                          several files: merge ----------------------^
//! the specification:  ... validate --extends, include, merge--> tree --lower--> tree --decode--> Project
//! Project --print--> text          Project --convert--> StackSpec (networks, secrets, services, ...)
//! ```
//!
//! Invariants:
//! 1. Nothing here touches a file, a clock or the environment: variables are in [`Options`], files
//!    come through [`ReadFile`]. The same input gives the same output.
//! 2. No input makes it panic, loop forever or exceed the named memory limits.
//! 3. `load(print(p))` equals `p`, except that `print`, like Docker, leaves `$` unescaped and omits
//!    process limits of 0. `load(print_spec(p))` always equals `p`.
//!
//! It must not know the cluster's state: managers check whether an external network, secret or
//! config exists, and how large a secret may be.

mod advice;
#[cfg(test)]
mod behaviour_tests;
mod budget;
mod convert;
mod decode;
mod dialect;
pub mod discover;
mod duration;
mod environment;
mod error;
mod ignored;
mod inputs;
mod interpolate;
mod load;
mod locate;
mod merge;
mod model;
mod natural;
mod number;
mod parse;
mod path;
mod ports;
mod print;
mod recover;
mod scalar;
mod schema;
mod shell;
mod short;
mod spec;
mod stack_options;
mod template;
mod volume;
mod warnings;

pub use advice::advise;
pub use convert::{Conversion, StackSpec, convert, short_ports};
pub use dialect::Dialect;
pub use duration::GoDuration;
pub use error::{ComposeError, Warning};
pub use inputs::add_inputs;
pub use load::{Compat, Interpolation, Loaded, Options, ReadFile, SourceFile, load};
pub use locate::{convert_files, locate_refusal};
pub use locate::{is_cleared, locate_at, refusal_path};
pub use model::{
    AccessMode, BlockVolume, Build, CapacityRange, ClusterSpec, Condition, Config, CredentialSpec,
    Dependencies, Dependency, Deploy, DiscreteResource, EnvFile, Extensions, FileReference,
    GenericResource, Healthcheck, Ipam, IpamPool, Limits, Logging, MountVolume, Network, Placement,
    Port, Preference, Project, Reservations, Resources, RestartPolicy, Secret, Service,
    ServiceNetwork, Size, Topology, TopologyRequirement, Ulimit, UpdateConfig, Volume, VolumeBind,
    VolumeMount, VolumeOptions, VolumeSecret, VolumeTmpfs,
};
pub use print::{print, print_spec};
pub use recover::recover;
pub use shell::split as split_command;
pub use stack_options::tenant_variables;

/// The variables of an env file, as Compose reads it.
pub fn dotenv(text: &str) -> Result<std::collections::BTreeMap<String, String>, ComposeError> {
    spec::dotenv::parse(text, &Default::default())
}
