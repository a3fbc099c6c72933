//! Stops a deploy that would drop a volume or a secret which Skep gave the stack.

use skep_build::stack::given::{self, Given};

use super::files::Found;
use super::list_services;
use crate::client::Client;
use crate::error::CliResult;
use crate::out;

/// The commands of `found` must be adapted. `earlier` belong to services that may be gone.
pub(super) async fn check(
    client: &Client,
    found: &Found,
    stack: &str,
    prunes: bool,
    mut earlier: Vec<Given>,
) -> CliResult<()> {
    let (project, services) = (&found.loaded.project, list_services(client, stack).await?);
    earlier.extend(services.iter().flat_map(|it| given::of(stack, &it.spec)));
    earlier.retain(|it| prunes || project.services.contains_key(&it.service));
    Ok(out::stop_at(given::lost(stack, &earlier, project))?)
}
