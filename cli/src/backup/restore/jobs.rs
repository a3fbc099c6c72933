//! Keeps a restore by a deploy from running jobs and migrations again. Even one that the backed-up
//! state shows as running may have finished before its data was backed up.
//!
//! | a job or migration without a schedule | result |
//! |---|---|
//! | still exists | is left as it is |
//! | is gone, and replicated | is created with 0 replicas |
//! | is gone, and global | is left out, because it cannot exist without running |
//! | is awaited by a service | that dependency is removed, or the service would never start |

use skep_api::{Dependency, DependencyCondition, Mode, ServiceSpec};

use crate::warnings;

/// The services to deploy, and a note for each difference from `saved`.
pub(super) fn without_runs(
    saved: &[ServiceSpec],
    existing: &[&str],
) -> (Vec<ServiceSpec>, Vec<String>) {
    let mut awaited = Vec::from_iter(saved.iter().flat_map(|it| it.options().depends_on.clone()));
    awaited.retain(|need| need.condition == DependencyCondition::CompletedSuccessfully);
    let runs_once = |name: &str| {
        let is_awaited = awaited.iter().any(|need| need.service.eq_ignore_ascii_case(name));
        let spec = saved.iter().find(|it| it.name.eq_ignore_ascii_case(name));
        spec.is_some_and(|it| (it.mode.is_job() || is_awaited) && !it.is_scheduled())
    };
    let (mut deployed, mut notes) = (Vec::new(), Vec::new());
    for original in saved {
        let (name, mut spec) = (original.name.as_str(), original.clone());
        match &mut spec.mode {
            _ if !runs_once(name) => {}
            _ if existing.contains(&name) => {
                notes.push(format!("Keep job {name}"));
                continue;
            }
            Mode::Replicated { replicas }
            | Mode::ReplicatedJob { total_completions: replicas, .. } => {
                let count = std::mem::take(replicas).max(1);
                notes.push(format!(
                    "Create job {name} stopped; `skep service scale {name}={count}` runs it"
                ));
            }
            Mode::Global | Mode::GlobalJob => {
                notes.push(warnings::global_job_left_out(name).into());
                continue;
            }
        }
        if let Some(needs) = spec.labels.remove(Dependency::LABEL) {
            let mut kept = Vec::new();
            for need in needs.split(',') {
                let job = need.split(':').next().unwrap_or_default().trim();
                match runs_once(job) {
                    true => {
                        notes.push(format!("{name} does not wait for {job} until the next deploy"))
                    }
                    false => kept.push(need),
                }
            }
            if !kept.is_empty() {
                spec.labels.insert(Dependency::LABEL.to_owned(), kept.join(","));
            }
        }
        deployed.push(spec);
    }
    (deployed, notes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(name: &str, mode: Mode, labels: &[(&str, &str)]) -> ServiceSpec {
        let labels = labels.iter().map(|&(key, value)| (key.to_owned(), value.to_owned()));
        let labels = std::collections::BTreeMap::from_iter(labels).into();
        ServiceSpec { name: name.to_owned(), mode, labels, ..ServiceSpec::default() }
    }

    #[test]
    fn no_job_runs_again_or_blocks_a_service_and_each_is_named() {
        let job = |total_completions| Mode::ReplicatedJob { max_concurrent: 1, total_completions };
        let web = |needs: &str| spec("web", Mode::default(), &[(Dependency::LABEL, needs)]);
        let nightly = spec("nightly", job(1), &[("skep.schedule", "@daily")]);
        let saved = [
            web("db:healthy,migrate:completed_successfully"),
            spec("migrate", Mode::default(), &[]),
            spec("seed", job(3), &[]),
            spec("existing", job(1), &[]),
            spec("everywhere", Mode::GlobalJob, &[]),
            nightly.clone(),
        ];
        let (deployed, notes) = without_runs(&saved, &["existing"]);
        let migrate = spec("migrate", Mode::Replicated { replicas: 0 }, &[]);
        assert_eq!(deployed, [web("db:healthy"), migrate, spec("seed", job(0), &[]), nightly]);
        for part in ["web", "migrate=1", "seed=3", "existing", "everywhere"] {
            assert!(notes.iter().any(|note| note.contains(part)), "{part}");
        }
    }
}
