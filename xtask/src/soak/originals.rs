//! `cargo xtask soak originals`: the same calls on Skep's stand-ins and on their originals.

use anyhow::{Result, bail};

use crate::{command, install, release, test};

/// OpenSSL and libpq are compared in the runtime's own tests.
const TLS: &str = "tls";
const NAMES: [&str; 10] =
    ["buildah", "buses", "dash", "node", "npm", "pip", "python", "sqlite", TLS, "workerd"];

/// Runs the comparisons with the given names, or all of them.
pub(crate) fn run(names: &[&str]) -> Result<()> {
    install::test_programs()?;
    install::compilers()?;
    if let Some(name) = names.iter().find(|name| !NAMES.contains(name)) {
        bail!("there is no comparison `{name}`; choose from {}", NAMES.join(", "));
    }
    for name in if names.is_empty() { &NAMES } else { names } {
        if *name == "buildah" {
            install::programs(&[("buildah", "buildah"), ("busybox", "busybox-static")])?;
        }
        if *name == TLS {
            let arguments = ["--lib", "--", "--ignored", "host::tls::tests::"];
            command::run(test::workspace_cargo("test").args(arguments))?;
        } else {
            command::run(&mut release::ignored_tests("process", &format!("originals::{name}::"))?)?;
        }
    }
    Ok(())
}
