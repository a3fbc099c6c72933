//! The same calls to D1 and KV, and the same requests for assets, on Skep and on `wrangler dev`.

use anyhow::Result;
use skep_tests::{Daemon, free_port, once_per_run};

use super::conda::node;
use crate::differences::check_against_manual;
use crate::source_apps::{add_interpreter, shell};

/// It names one version of workerd.
const WRANGLER: &str = "wrangler@4.173.1";
/// The entries of `VARIANTS` in `compare.mjs`.
const VARIANTS: usize = 4;

#[test]
#[ignore = "installs Node.js and Wrangler; `cargo xtask soak originals` runs it"]
fn the_manual_lists_every_difference_from_workerd() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    add_interpreter(&daemon, "JavaScript")?;
    let node = node()?.display().to_string();
    let wrangler = once_per_run("original-wrangler", |directory| {
        let options = format!("--ignore-scripts --no-audit --prefix '{}'", directory.display());
        shell(&daemon, &format!("PATH='{node}':$PATH npm install {options} {WRANGLER}")).map(drop)
    })?;
    let compare = format!("'{node}/node' \"$APPS/originals/workerd/compare.mjs\"");
    let (mut expected, mut actual) = (String::new(), String::new());
    for variant in 0..VARIANTS {
        // Without a network, Wrangler can fetch nothing. Its processes end with the namespace.
        let original = format!(
            "{compare} write original{variant} {variant}
             PATH='{}/node_modules/.bin:{node}':$PATH \\
             unshare --map-root-user --net --pid --fork --kill-child \\
             sh -ec 'ip link set lo up; \"$@\"' - {compare} wrangler original{variant} {variant}",
            wrangler.display()
        );
        expected += &shell(&daemon, &original)?;
        let port = free_port()?;
        let on_skep = format!(
            "{compare} write worker{variant} {variant}
             (cd worker{variant}; PORT={port} skep stack deploy --build -c compose.yaml v{variant}) >&2
             {compare} probe {port} {variant}"
        );
        actual += &shell(&daemon, &on_skep)?;
    }
    check_against_manual("Cloudflare Workers", &expected, &actual)
}
