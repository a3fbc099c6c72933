//! How a sandbox ended.

use std::fmt;

use skep_api::Bytes;

/// How a sandbox ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// A command returned, or called `exit`.
    Exited(i32),
    /// It trapped; a Rust panic is one cause. The text gives the reason and the innermost
    /// functions.
    Trapped(String),
    /// It ended after an allocation above its limit was refused.
    OutOfMemory {
        /// The limit.
        limit: Bytes,
    },
    /// The node's memory ran out and this task was furthest above its reservation: it was refused
    /// memory, or evicted.
    OutOfGuestMemory {
        /// The limit of all tasks together.
        limit: Bytes,
    },
    /// It ended after an allocation above its tenant's quota was refused.
    OutOfTenantMemory {
        /// The quota.
        limit: Bytes,
    },
    /// An HTTP task was stopped, and finished its requests.
    Stopped,
    /// It was stopped, and killed when its grace period expired.
    Killed,
    /// The host could not run it.
    Failed(String),
}

impl Outcome {
    /// The exit code that a container would have: 137 if it was killed or ran out of memory, and
    /// 134 if it aborted.
    pub fn exit_code(&self) -> i32 {
        match self {
            Self::Exited(code) => *code,
            Self::Stopped => 0,
            Self::Trapped(_) => 134,
            Self::OutOfMemory { .. } | Self::OutOfGuestMemory { .. } | Self::Killed => 137,
            Self::OutOfTenantMemory { .. } | Self::Failed(_) => 1,
        }
    }

    /// The line that explains a child's end, unless it exited by itself.
    pub fn child_notice(&self) -> Option<String> {
        let text = self.to_string().replacen("task: ", "child: ", 1);
        (!matches!(self, Self::Exited(_))).then(|| format!("skep: {text}"))
    }

    /// Whether it ended normally.
    pub fn is_success(&self) -> bool {
        matches!(self, Self::Exited(0) | Self::Stopped)
    }
}

/// The text that `service ps` shows. An exit code has Swarm's wording.
impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited(0) => f.write_str("finished"),
            Self::Exited(code) => write!(f, "task: non-zero exit ({code})"),
            Self::Trapped(reason) => write!(f, "task: trapped: {reason}"),
            Self::OutOfMemory { limit } => {
                write!(f, "task: out of memory (limit {})", spaced(*limit))
            }
            Self::OutOfGuestMemory { limit } => write!(
                f,
                "task: out of memory (limit {} for all tasks of this node together): \
                 it was furthest above its memory reservation",
                spaced(*limit)
            ),
            Self::OutOfTenantMemory { limit } => write!(
                f,
                "task: out of memory: the tenant's memory quota of {} is exhausted",
                spaced(*limit)
            ),
            Self::Stopped => f.write_str("stopped"),
            Self::Killed => f.write_str("task: killed after its stop grace period expired"),
            Self::Failed(reason) => write!(f, "task: {reason}"),
        }
    }
}

/// A size with a space before its unit.
pub(crate) fn spaced(size: Bytes) -> String {
    let text = size.to_string();
    let unit = text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len());
    format!("{} {}", &text[..unit], &text[unit..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcomes_have_the_exit_codes_and_messages_of_containers() {
        for (outcome, code, text) in [
            (Outcome::Exited(7), 7, "task: non-zero exit (7)"),
            (
                Outcome::OutOfMemory { limit: Bytes::mib(64) },
                137,
                "task: out of memory (limit 64 MiB)",
            ),
            (
                Outcome::OutOfGuestMemory { limit: Bytes::mib(1536) },
                137,
                "task: out of memory (limit 1.5 GiB for all tasks of this node together): \
                 it was furthest above its memory reservation",
            ),
            (Outcome::Trapped("x".into()), 134, "task: trapped: x"),
            (Outcome::Stopped, 0, "stopped"),
        ] {
            assert_eq!((outcome.exit_code(), outcome.to_string()), (code, text.to_owned()));
        }
    }
}
