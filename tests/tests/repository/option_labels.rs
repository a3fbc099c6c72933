//! Outside `api/src`, a service's options are read from `ServiceSpec::options`, not from their labels.

use std::fs;

use anyhow::{Result, ensure};
use skep_api::ServiceOption;
use skep_tests::{files_below, repository};

const PRODUCT: [&str; 9] =
    ["api/wire", "builder/src", "cli", "data", "lib", "manager", "node", "runtime", "worker"];

/// The files and directories that need the text of a label.
const EXEMPT: [&str; 15] = [
    // They translate a compose file, flags or Docker's API to labels and back.
    "builder/src/plan/stack",
    "cli/src/spec/lists.rs",
    "cli/src/stack/files.rs",
    "lib/compose/src",
    "node/gateway/src/service",
    // They edit the text.
    "cli/src/backup/restore/jobs.rs",
    "manager/core/src/write/admit/command.rs",
    "manager/core/src/write/backup/restore/runs.rs",
    "manager/core/src/write/revision/content.rs",
    "manager/core/src/write/routes/maintenance.rs",
    "manager/core/src/write/routes/rollback.rs",
    "node/page/src/settings.rs",
    // They quote it, in an error or for display.
    "manager/core/src/query/tenancy/policy.rs",
    "manager/core/src/write/admit/update_guard.rs",
    "node/page/src/service.rs",
];

const LOOKUPS: [&str; 5] =
    ["labels.get(", "labels.get_mut(", "labels.contains_key(", "labels.remove(", "labels["];

/// The ways to name an option's label other than its literal, separated by spaces.
const KEYS: &str = "Autoscale::LABEL BackupPlan::VOLUMES_LABEL BlobBucket::LABEL \
    ConnectionSettings::LABEL Dependency::LABEL Device::LABEL DockerApi::LABEL EXTRA_HOSTS_LABEL \
    ExternalServer::LABEL FileExposure::LABEL LlmEndpoint::LABEL RolloutStage::LABEL \
    RouteSpec::LABEL Schedule::LABEL ServiceOptions:: StaticFiles::LABEL StoreSpec::OPTION \
    UpdateGuard::LOCK_LABEL UpdateWindow::LABEL Upstream::LABEL .label( \"skep.{";

#[test]
fn only_the_api_reads_the_label_of_an_option() -> Result<()> {
    let mut problems = Vec::new();
    for directory in PRODUCT {
        for file in files_below(&repository().join(directory))? {
            let path = file.strip_prefix(repository())?;
            let name = path.to_string_lossy();
            let is_test = name.contains("/tests/") || name.ends_with("tests.rs");
            let is_exempt = EXEMPT.iter().any(|exempt| path.starts_with(exempt));
            if name.ends_with(".rs") && !is_test && !is_exempt {
                let keys = option_lookups(&fs::read_to_string(&file)?);
                problems.extend(keys.iter().map(|key| format!("{name} reads the label {key}")));
            }
        }
    }
    ensure!(problems.is_empty(), "{}\nuse `ServiceSpec::options`", problems.join("\n"));
    Ok(())
}

#[test]
fn lookups_are_found_across_lines_but_not_in_comments_or_tests() {
    let count = |text: &str| option_lookups(text).len();
    assert_eq!(count("labels\n    .get(RouteSpec::LABEL); labels[\"skep.schedule\"]"), 2);
    assert_eq!(count("labels.get(STACK_LABEL).or(RouteSpec::LABEL); labels[\"skep.size\"]"), 0);
    assert_eq!(
        count("// labels[Device::LABEL]\n#[cfg(test)]\nmod tests {labels[Device::LABEL]"),
        0
    );
}

/// The keys of the lookups in `text` that name an option.
fn option_lookups(text: &str) -> Vec<String> {
    let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    // Joining the lines finds a call chain that rustfmt has split.
    let code: String = product.lines().map(str::trim).filter(|it| !it.starts_with("//")).collect();
    let rests = LOOKUPS.into_iter().flat_map(|lookup| code.split(lookup).skip(1));
    let keys = rests.filter_map(|rest| rest.split([')', ']']).next());
    let is_option = |key: &&str| {
        KEYS.split(' ').any(|name| key.contains(name))
            || ServiceOption::of_label(key.trim_matches('"')).is_some()
    };
    keys.filter(is_option).map(str::to_owned).collect()
}
