//! Dependencies of a service's first start: the label `skep.depends_on`.
//!
//! `db:healthy,migrate:completed_successfully,cache` uses full service names; the default condition
//! is `started`.

use crate::{Error, Result};

/// A service that another one waits for before it starts for the first time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dependency {
    /// The service's name in the swarm.
    pub service: String,
    /// The condition to meet.
    pub condition: DependencyCondition,
}

/// The condition that a dependency must meet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum DependencyCondition {
    /// One of its tasks is running.
    #[default]
    Started,
    /// One of its tasks is running and healthy.
    Healthy,
    /// One of its tasks completed; for a job, all required tasks.
    CompletedSuccessfully,
}

impl Dependency {
    /// The label.
    pub const LABEL: &'static str = "skep.depends_on";
    /// The most dependencies per service: each is checked whenever the dependent is.
    pub const COUNT_MAX: usize = 100;

    /// Reads the label's value.
    pub fn parse_list(text: &str) -> Result<Vec<Self>> {
        let parts: Vec<&str> = text.split(',').map(str::trim).filter(|p| !p.is_empty()).collect();
        if parts.len() > Self::COUNT_MAX {
            let (count, max) = (parts.len(), Self::COUNT_MAX);
            return Err(Error::invalid_option(
                Self::LABEL,
                format!("a service may depend on at most {max} others, got {count}"),
            ));
        }
        parts.into_iter().map(Self::parse).collect()
    }

    fn parse(text: &str) -> Result<Self> {
        let refused = |rule: &str| {
            Err(Error::invalid_option(Self::LABEL, format!("`{text}` must be {rule}")))
        };
        let (service, condition) = text.split_once(':').unwrap_or((text, "started"));
        let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        if service.is_empty() || !service.chars().all(is_name) {
            return refused("the name of a service, or NAME:CONDITION");
        }
        let condition = match condition.trim_start_matches("service_") {
            "started" => DependencyCondition::Started,
            "healthy" => DependencyCondition::Healthy,
            "completed_successfully" => DependencyCondition::CompletedSuccessfully,
            _ => {
                return refused("NAME:`started`, `healthy` or `completed_successfully`");
            }
        };
        Ok(Self { service: service.to_owned(), condition })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependencies_are_names_with_conditions() {
        let list = Dependency::parse_list("a, b:healthy,c:service_completed_successfully,");
        let list: Vec<_> =
            list.expect("good").into_iter().map(|d| (d.service, d.condition)).collect();
        let expected = [
            ("a".to_owned(), DependencyCondition::Started),
            ("b".to_owned(), DependencyCondition::Healthy),
            ("c".to_owned(), DependencyCondition::CompletedSuccessfully),
        ];
        assert_eq!(list, expected);
        for text in ["?", ":healthy", "a:", "a b"] {
            assert!(Dependency::parse_list(text).is_err(), "{text}");
        }
        assert!(Dependency::parse_list(&"a,".repeat(101)).is_err());
        assert_eq!(Dependency::parse_list(""), Ok(vec![]));
    }
}
