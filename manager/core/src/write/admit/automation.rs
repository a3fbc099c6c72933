//! Checks of service options, such as schedules and autoscaling, that need the whole spec or the swarm.

use skep_api::levels::{
    BUSES_LEVEL, DEVICES_LEVEL, EVENT_TIMEOUT_LEVEL, FAILED_REQUESTS_LEVEL, LLM_LEVEL,
    MIGRATIONS_LEVEL, NAMES_LEVEL, PARTS_LEVEL, RECORDS_LEVEL, ROLLOUTS_LEVEL, TRIGGERS_LEVEL,
    UPSTREAMS_LEVEL, VOLUMES_LEVEL,
};
use skep_api::{
    Autoscale, Error, FileExposure, LlmEndpoint, Mode, Result, RolloutStage, Schedule, ServiceSpec,
    TriggerGrant,
};

use super::REPLICAS_MAX;
use crate::state::View;
use crate::state::cron::Timetable;
use crate::write::admit::rollout::check_stages;

const BEFORE_UPDATE: &str = "skep.before_update";

pub(super) fn check(view: &View, spec: &ServiceSpec) -> Result<()> {
    crate::query::node_labels::LabelReads::of_spec(spec).check_supported(view)?;
    super::blobs::check(view, spec)?;
    super::connections::check(view, spec)?;
    crate::write::admit::local_traffic::check(view, spec)?;
    crate::write::admit::docker_api::check_spec(view, spec)?;
    super::external::check(view, spec)?;
    super::update_guard::check(view, spec)?;
    if !skep_api::ComposedPart::declared(spec).is_empty() {
        check_level(view, "a service with `libraries` or `middleware`", PARTS_LEVEL)?;
    }
    if let Some(text) = spec.labels.get(Schedule::LABEL) {
        check_level(view, Schedule::LABEL, RECORDS_LEVEL)?;
        check_schedule(view, spec, &Schedule::parse(text)?)?;
    }
    if let Some(policy) = Autoscale::of(spec)? {
        check_level(view, Autoscale::LABEL, RECORDS_LEVEL)?;
        check_autoscale(spec, &policy)?;
    }
    let stages = RolloutStage::of(spec)?;
    if !stages.is_empty() {
        check_level(view, RolloutStage::LABEL, ROLLOUTS_LEVEL)?;
        check_stages(spec, &stages)?;
    }
    if stages.iter().any(|stage| stage.max_failed_requests.is_some()) {
        let label = format!("{} with `max_failed_requests`", RolloutStage::LABEL);
        check_level(view, &label, FAILED_REQUESTS_LEVEL)?;
    }
    if spec.stays_on_disconnect() {
        check_level(view, "skep.stay_on_disconnect", RECORDS_LEVEL)?;
    }
    if spec.requires_volumes() {
        check_level(view, "skep.volume_affinity", VOLUMES_LEVEL)?;
    }
    if spec.runs_before_update() {
        check_level(view, BEFORE_UPDATE, MIGRATIONS_LEVEL)?;
        check_unscheduled(spec)?;
    }
    for label in [TriggerGrant::DELIVERY_LABEL, TriggerGrant::ATTEMPTS_LABEL] {
        if spec.labels.contains_key(label) {
            check_level(view, label, TRIGGERS_LEVEL)?;
        }
    }
    if spec.labels.contains_key(TriggerGrant::TIMEOUT_LABEL) {
        check_level(view, TriggerGrant::TIMEOUT_LABEL, EVENT_TIMEOUT_LEVEL)?;
    }
    if spec.labels.contains_key(skep_api::Device::LABEL) {
        check_level(view, skep_api::Device::LABEL, DEVICES_LEVEL)?;
    }
    if skep_api::Device::of(spec).iter().any(|device| device.unit().is_some()) {
        check_level(view, "a service with an I2C, GPIO or SPI device", BUSES_LEVEL)?;
    }
    if spec.labels.contains_key(FileExposure::LABEL) {
        check_level(view, FileExposure::LABEL, NAMES_LEVEL)?;
    }
    if spec.labels.contains_key(skep_api::StaticFiles::LABEL) {
        check_level(view, skep_api::StaticFiles::LABEL, skep_api::levels::STATIC_FILES_LEVEL)?;
    }
    if spec.labels.contains_key(skep_api::Upstream::LABEL) {
        check_level(view, skep_api::Upstream::LABEL, UPSTREAMS_LEVEL)?;
    }
    if let Some(text) = spec.labels.get(LlmEndpoint::LABEL) {
        check_level(view, LlmEndpoint::LABEL, LLM_LEVEL)?;
        check_llm_token(spec, &LlmEndpoint::parse(text)?)?;
    }
    Ok(())
}

/// Refuses a token that is not one of the service's secrets.
fn check_llm_token(spec: &ServiceSpec, endpoint: &LlmEndpoint) -> Result<()> {
    match &endpoint.token_path {
        Some(path) if !crate::write::stores::has_secret_at(spec, path) => {
            let label = LlmEndpoint::LABEL;
            Err(Error::invalid_option(label, format!("the service has no secret at {path:?}"))
                .hint("add the secret to the service, and set its target as `token_secret`"))
        }
        _ => Ok(()),
    }
}

/// An older manager that became the leader would ignore the option.
fn check_level(view: &View, label: &str, needed: u32) -> Result<()> {
    crate::query::capabilities::check_level(view, &format!("label {label}"), needed)
}

fn check_unscheduled(spec: &ServiceSpec) -> Result<()> {
    if spec.is_scheduled() {
        let rule = "a scheduled job runs only on its schedule";
        return Err(Error::invalid_option(BEFORE_UPDATE, rule).hint("remove one of the two options"));
    }
    Ok(())
}

fn check_schedule(view: &View, spec: &ServiceSpec, schedule: &Schedule) -> Result<()> {
    let (label, mode, cron) = (Schedule::LABEL, spec.mode.name(), &schedule.cron);
    if !spec.mode.is_job() {
        return Err(Error::invalid_option(label, format!("a {mode} service is not a job"))
            .hint("set the mode to `replicated-job` or `global-job`"));
    }
    Timetable::new(schedule)?.after(view.date(view.time())).map(drop).ok_or_else(|| {
        Error::invalid_option(label, format!("`{cron}` matches no date"))
            .hint("check the day and the month")
    })
}

fn check_autoscale(spec: &ServiceSpec, policy: &Autoscale) -> Result<()> {
    let (label, mode, max) = (Autoscale::LABEL, spec.mode.name(), policy.max);
    if !matches!(spec.mode, Mode::Replicated { .. }) {
        return Err(Error::invalid_option(label, format!("a {mode} service does not scale"))
            .hint("set the mode to `replicated`"));
    }
    if max > REPLICAS_MAX {
        let rule = format!("`max` must be at most {REPLICAS_MAX}, got {max}");
        return Err(Error::invalid_option(label, rule));
    }
    Ok(())
}
