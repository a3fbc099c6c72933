//! The client-only build's equivalents of the items that the full build takes from `skep_node`.

use std::io::Read;
use std::path::{Path, PathBuf};

use skep_api::{Error, ErrorKind};
use skep_wire::pb;

use crate::error::CliError;

pub(crate) async fn pack_store(_directory: PathBuf) -> Result<PathBuf, Error> {
    Err(needs_sqlite())
}

pub(crate) async fn complete_store(
    _directory: PathBuf,
    _scratch: PathBuf,
) -> Result<PathBuf, Error> {
    Err(needs_sqlite())
}

pub(crate) async fn check_store_export(_file: PathBuf) -> Result<(), Error> {
    Err(needs_sqlite())
}

pub(crate) async fn saved_stacks(
    _state: Vec<u8>,
    _key: &str,
) -> Result<Vec<pb::BackedUpStack>, Error> {
    Err(needs_sqlite())
}

pub(crate) fn extract_volume(_archive: &mut dyn Read, _directory: &Path) -> Result<(), Error> {
    Err(needs_sqlite())
}

/// The error of `skep daemon` and `skep up`.
pub(crate) fn cannot_run_a_node() -> CliError {
    CliError::new("this is the client-only build of Skep, which cannot run a node").hint(
        "deploy to a swarm with `skep -H ssh://USER@HOST stack deploy --build`, or install the \
         full build on Linux",
    )
}

pub(crate) fn needs_sqlite() -> Error {
    let message = "rebuilding a store needs SQLite, which the client-only build of Skep lacks";
    Error::new(ErrorKind::Unimplemented, message)
        .hint("run this command with the full build, for example on a manager")
}
