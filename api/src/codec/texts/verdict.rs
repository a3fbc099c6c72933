//! A node's verdict on a task, which is the message of the task's status.

use crate::{TaskStatus, Verdict};

const fn message(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Unconfirmed => "not confirmed by its node",
        Verdict::Confirmed => "confirmed by its node",
        Verdict::RolledBack => "rolled back by its node",
    }
}

impl TaskStatus {
    /// The verdict of the task's node, if that has monitored it.
    pub fn verdict(&self) -> Option<Verdict> {
        let all = [Verdict::Unconfirmed, Verdict::Confirmed, Verdict::RolledBack];
        all.into_iter().find(|verdict| self.message == message(*verdict))
    }

    /// This status with a verdict.
    pub fn with_verdict(self, verdict: Verdict) -> Self {
        Self { message: message(verdict).into(), ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_verdicts_keep_their_meaning() {
        for (text, verdict) in [
            ("not confirmed by its node", Some(Verdict::Unconfirmed)),
            ("confirmed by its node", Some(Verdict::Confirmed)),
            ("rolled back by its node", Some(Verdict::RolledBack)),
            ("started", None),
        ] {
            let status = TaskStatus { message: text.into(), ..TaskStatus::default() };
            assert_eq!(status.verdict(), verdict);
        }
    }
}
