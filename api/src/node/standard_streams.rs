//! The standard streams of a task that users can attach to: a standalone task, or the job of `skep run`.

use serde::{Deserialize, Serialize};

use crate::{ServiceSpec, standalone};

/// How a task's node connects its standard streams.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StandardStreams {
    /// Whether its input comes from attached users. Otherwise it is empty.
    pub has_input: bool,
    /// Whether its input ends with that of its user. Otherwise it waits for the next user.
    pub is_input_once: bool,
    /// Whether it has a terminal.
    pub has_terminal: bool,
    /// Whether it starts only once its user has attached, who could not know its node earlier.
    pub awaits_user: bool,
}

impl StandardStreams {
    /// The task label. Its value names the fields that are set, separated by commas.
    pub const LABEL: &str = "skep.streams";
    const WORDS: [&str; 4] = ["input", "once", "terminal", "await"];

    /// `None` if the tasks of `spec` write only to their logs.
    pub fn of(spec: &ServiceSpec) -> Option<Self> {
        let labels = &spec.task.component.labels;
        let Some(words) = labels.get(Self::LABEL) else {
            return labels.contains_key(standalone::LABEL).then(Self::default);
        };
        let [has_input, is_input_once, has_terminal, awaits_user] =
            Self::WORDS.map(|word| words.split(',').any(|it| it == word));
        Some(Self { has_input, is_input_once, has_terminal, awaits_user })
    }

    /// Stores them in `spec`.
    pub fn mark(self, spec: &mut ServiceSpec) {
        let flags = [self.has_input, self.is_input_once, self.has_terminal, self.awaits_user];
        let set = Self::WORDS.into_iter().zip(flags).filter_map(|(word, is)| is.then_some(word));
        let (labels, words) = (&mut spec.task.component.labels, Vec::from_iter(set).join(","));
        labels.remove(Self::LABEL);
        labels.extend((!words.is_empty()).then(|| (Self::LABEL.to_owned(), words)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spec_keeps_each_combination() {
        let mut spec = ServiceSpec::default();
        assert_eq!(StandardStreams::of(&spec), None);
        spec.task
            .component
            .labels
            .insert(standalone::LABEL.to_owned(), standalone::KEEP.to_owned());
        for bits in (0..16).rev() {
            let [has_input, is_input_once, has_terminal, awaits_user] =
                [1, 2, 4, 8].map(|bit| bits & bit != 0);
            let streams = StandardStreams { has_input, is_input_once, has_terminal, awaits_user };
            streams.mark(&mut spec);
            assert_eq!(StandardStreams::of(&spec), Some(streams));
        }
    }
}
