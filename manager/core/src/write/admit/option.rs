//! Skep's service options, `x-skep:` in a compose file: labels that begin with `skep.`.
//!
//! A misspelled label would be stored and have no effect, so every label with that prefix must be
//! known. Other labels, including `com.docker.*`, are ignored.

use std::collections::BTreeMap;

use skep_api::{
    EndpointMode, Error, Mode, PublishMode, Result, ServiceOption, ServiceOptions, ServiceSpec,
    excerpt,
};

/// The largest edit distance for a useful hint.
const TYPOS_MAX: usize = 3;

/// Rejects unknown options and invalid values.
pub(super) fn check(labels: &BTreeMap<String, String>) -> Result<()> {
    for label in labels.keys() {
        let Some(key) = label.strip_prefix(ServiceOptions::PREFIX) else { continue };
        if ServiceOption::of_label(label).is_some() {
            continue;
        }
        let (label, key) = (excerpt(label), excerpt(key));
        return Err(
            Error::invalid_option(&label, format!("unknown option `{key}`")).hint(suggestion(&key))
        );
    }
    ServiceOptions::check(labels)
}

/// Rejects scale-to-zero for a service that nothing could wake or that has no replica count.
pub(super) fn check_sleep(spec: &ServiceSpec) -> Result<()> {
    let label = match spec.autoscale() {
        Some(policy) if policy.min == 0 => skep_api::Autoscale::LABEL,
        _ => ServiceOptions::SCALE_TO_ZERO,
    };
    let refused = |why: &str, suggestion: &'static str| {
        let rule = format!("the service could not be woken: {why}");
        Err(Error::invalid_option(label, rule).hint(suggestion))
    };
    if !spec.labels.contains_key(label) {
        return Ok(());
    }
    if !matches!(spec.mode, Mode::Replicated { .. }) {
        let rule = format!("a {} service does not scale", spec.mode.name());
        return Err(Error::invalid_option(label, rule)
            .hint("this option applies to replicated services only"));
    }
    if spec.endpoint.mode == EndpointMode::DnsRoundRobin {
        return refused(
            "without a virtual address, its name does not resolve while it has no tasks",
            "leave out the endpoint mode `dnsrr`",
        );
    }
    if spec.endpoint.ports.iter().any(|port| port.mode == PublishMode::Host) {
        return refused(
            "a port in host mode is only open where a task runs",
            "publish it in ingress mode",
        );
    }
    Ok(())
}

/// Suggests the closest option, or else lists all.
fn suggestion(key: &str) -> String {
    let nearest =
        ServiceOption::ALL.iter().map(|known| (distance(key, known.name), known.name)).min();
    match nearest {
        Some((typos, known)) if typos <= TYPOS_MAX && typos < known.len() => {
            format!("did you mean `{}{known}`?", ServiceOptions::PREFIX)
        }
        _ => {
            let all: Vec<_> =
                ServiceOption::ALL.iter().map(|known| format!("`{}`", known.label())).collect();
            format!("the options are {}", all.join(", "))
        }
    }
}

/// The edit distance, ignoring case and the difference between hyphens and underscores.
fn distance(from: &str, to: &str) -> usize {
    let plain = |name: &str| skep_api::excerpt(name).replace('-', "_").to_ascii_lowercase();
    skep_api::edit_distance(&plain(from), &plain(to))
}

#[cfg(test)]
mod tests {
    use skep_api::{ErrorKind, PortConfig};

    use super::*;

    fn refusal(key: &str, value: &str) -> (ErrorKind, String, String) {
        let labels = BTreeMap::from([(key.to_owned(), value.to_owned())]);
        let error = check(&labels).expect_err(key);
        (error.kind, error.message, error.hint.unwrap_or_default())
    }

    #[test]
    fn an_option_that_there_is_not_is_refused_with_the_one_that_was_meant() {
        for (key, meant) in [
            ("skep.rebalanse", "did you mean `skep.rebalance`?"),
            ("skep.Start-Deadline", "did you mean `skep.start_deadline`?"),
            ("skep.stategy", "did you mean `skep.strategy`?"),
        ] {
            let (kind, message, hint) = refusal(key, "true");
            assert_eq!((kind, hint.as_str()), (ErrorKind::InvalidArgument, meant), "{message}");
        }
        let (_, _, hint) = refusal("skep.", "true");
        assert!(ServiceOption::ALL.iter().all(|option| hint.contains(&option.label())), "{hint}");
        let (_, message, _) = refusal("skep.rebalanse", "true");
        assert_eq!(message, "label skep.rebalanse: unknown option `rebalanse`");
    }

    #[test]
    fn a_service_that_cannot_be_woken_may_not_scale_to_zero() {
        let check = |change: fn(&mut ServiceSpec)| {
            let mut spec = ServiceSpec::default();
            spec.labels.insert(ServiceOptions::SCALE_TO_ZERO.to_owned(), "idle=60s".to_owned());
            change(&mut spec);
            check_sleep(&spec).map_err(|error| error.message)
        };
        assert_eq!(check(|_| {}), Ok(()));
        assert_eq!(check(|s| s.mode = Mode::Replicated { replicas: 0 }), Ok(()));
        let refused = [
            check(|s| s.mode = Mode::Global),
            check(|s| s.endpoint.mode = EndpointMode::DnsRoundRobin),
            check(|s| {
                s.endpoint.ports.push(PortConfig { mode: PublishMode::Host, ..Default::default() })
            }),
        ];
        let words = ["a global service does not scale", "without a virtual address", "host mode"];
        for (refused, words) in refused.into_iter().zip(words) {
            assert!(refused.as_ref().is_err_and(|message| message.contains(words)), "{refused:?}");
        }
    }

    #[test]
    fn an_option_that_says_nothing_is_refused() {
        let (_, message, _) = refusal("skep.rebalance", "yes");
        assert_eq!(message, "label skep.rebalance: `yes` must be `true` or `false`");
    }

    #[test]
    fn options_and_labels_of_others_are_kept() {
        let labels = [
            ("skep.rebalance", "true"),
            ("skep.start_deadline", "90s"),
            ("com.docker.stack.namespace", "todo"),
            ("skeptical", "yes"),
            ("Skep.x", "1"),
        ];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned()));
        assert_eq!(check(&labels.into()), Ok(()));
    }
}
