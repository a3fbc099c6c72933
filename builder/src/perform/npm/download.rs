//! Installs a package manager from npm's registry into Skep's cache.
//!
//! `npx` would run in the project, where npm refuses to work if `devEngines` names another manager.
//! It also cannot check a hash. A version that Skep chooses comes from `managers.json`, whose entries
//! have the form of `package-lock.json`. A version that the project names is the registry's.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::{Value, json};

use super::manager::INSTALL;
use crate::diagnostics::{Error, Result};
use crate::formats::digest_of;
use crate::perform::Job;
use crate::perform::interpreted::cache::{self, Access, Lock};
use crate::perform::tools::{cache_directory, execute, write};

const PINNED: &str = include_str!("managers.json");
/// It may name a registry, and hold its token.
const SETTINGS: &str = ".npmrc";

/// Returns the directories with the programs of `package`, such as `pnpm@10`. `project` has the
/// registry's settings.
pub(super) async fn programs(job: &Job<'_>, package: &str, project: &Path) -> Result<Vec<PathBuf>> {
    let managers = cache_directory().ok_or_else(|| Error::new("HOME is not set"))?.join("managers");
    let (lock, settings) = (pinned_lock(package), fs::read(project.join(SETTINGS)).ok());
    // Without a hash, one project's registry must not supply the manager of another.
    let source = match &lock {
        Some(lock) => lock.to_string(),
        None => format!("{package} {settings:?}"),
    };
    let installed = managers.join(digest_of(source.as_bytes()).hex());
    fs::create_dir_all(&managers).map_err(|error| Error::io("create", &managers, &error))?;
    let _guard = Lock::of(&installed, Access::Write, package, job.note).await;
    if !installed.exists() {
        (job.note)(&format!("Downloading {package}"));
        let draft = cache::draft(&installed.with_extension("work"))?;
        settings.iter().try_for_each(|it| write(&draft.path().join(SETTINGS), it))?;
        install(job, package, lock.as_ref(), draft.path()).await?;
        skep_durable::remove_if_exists(&draft.path().join(SETTINGS))?;
        cache::commit(draft.path(), &installed)?;
    }
    let modules = installed.join("node_modules");
    // Bun's packages for each platform declare no program.
    let of_bun = modules.join("@oven").read_dir().into_iter().flatten().flatten();
    let mut directories = Vec::from_iter(of_bun.map(|entry| entry.path().join("bin")));
    directories.sort();
    directories.insert(0, modules.join(".bin"));
    Ok(directories)
}

async fn install(job: &Job<'_>, package: &str, lock: Option<&Value>, draft: &Path) -> Result<()> {
    let manifest = lock.map_or_else(|| json!({}), |lock| lock["packages"][""].clone());
    write(&draft.join("package.json"), manifest.to_string().as_bytes())?;
    let mut npm = job.command("npm");
    match lock {
        Some(lock) => {
            write(&draft.join("package-lock.json"), lock.to_string().as_bytes())?;
            npm.args(["ci", "--package-lock", "--ignore-scripts"])
        }
        None => npm.args(["install", package]),
    };
    npm.args(["--prefix=.", "--include=optional", "--bin-links", "--no-audit", "--no-fund"]);
    // Without a network, npm would wait a minute.
    npm.args(["--fetch-retries=0", "--prefer-offline"]).current_dir(draft);
    let output = execute(npm.stdout(Stdio::null()).stderr(Stdio::piped()), INSTALL).await?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(Error::new(format!("npm failed ({}):\n{}", output.status, said.trim())))
}

/// The `package-lock.json` that installs `package`, if Skep has chosen its version.
fn pinned_lock(package: &str) -> Option<Value> {
    let all: Value = serde_json::from_str(PINNED).expect("a test parses it");
    let mut packages = json!({});
    for (name, entry) in all[package].as_object()? {
        let table = if entry["optional"] == true { "optionalDependencies" } else { "dependencies" };
        packages[""][table][name] = entry["version"].clone();
        packages[format!("node_modules/{name}")] = entry.clone();
    }
    Some(json!({ "lockfileVersion": 3, "packages": packages }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::packages::Manager;

    #[test]
    fn each_version_that_skep_chooses_is_exact_and_has_a_hash() {
        for (name, lock) in [
            ("pnpm", "lockfileVersion: 5.4"),
            ("pnpm", "lockfileVersion: '6.0'"),
            ("pnpm", ""),
            ("yarn", ""),
            ("yarn", "\n__metadata:\n  version: 6\n"),
            ("yarn", "\n__metadata:\n  version: 8\n"),
            ("bun", ""),
        ] {
            let manager = Manager::new(name, "", lock);
            let lock = pinned_lock(&manager.package).unwrap();
            let packages = lock["packages"].as_object().unwrap();
            assert!(packages.len() > 1, "{}", manager.package);
            for (path, entry) in packages.iter().filter(|(path, _)| !path.is_empty()) {
                let version = semver::Version::parse(entry["version"].as_str().unwrap()).unwrap();
                assert!(
                    manager.versions.contains(&u32::try_from(version.major).unwrap()),
                    "{path}"
                );
                assert!(entry["integrity"].as_str().unwrap().starts_with("sha512-"), "{path}");
            }
        }
        assert_eq!(pinned_lock("pnpm@10.1.0"), None);
    }
}
