//! An operator's note that a problem is known. It hides the problem from lists, metrics and webhooks.
//!
//! | acknowledged | until |
//! |---|---|
//! | for a time | that time, even if the problem changes, or ends and returns |
//! | otherwise | the problem changes or ends |

use std::time::Duration;

use skep_api::{Error, Result, Time, excerpt, format_duration};

use crate::state::{Acknowledgement, Change, Problem, View};

/// A record outlasts its problem for at most this time.
const DURATION_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

impl Acknowledgement {
    /// Admits the acknowledgement of the problem that has the ID or the object `name`.
    pub fn admit(
        view: &View,
        problems: &[Problem],
        name: &str,
        duration: Option<Duration>,
        now: Time,
    ) -> Result<Change> {
        let problem =
            find(problems.iter().filter(|it| it.is_visible(view, None)), name, "problem")?;
        let record = match duration {
            None => Self::WhileUnchanged(problem.fingerprint.clone()),
            Some(duration) if (Duration::from_secs(1)..=DURATION_MAX).contains(&duration) => {
                Self::Until(now.after(duration))
            }
            Some(duration) => {
                let got = format_duration(duration);
                return Err(Error::invalid(format!("--for must be from 1s to 365d, got {got}"))
                    .hint("omit it to acknowledge the problem until it changes"));
            }
        };
        Ok(view.put_record(&problem.id, "", &record))
    }

    /// Admits the end of an acknowledgement. One whose problem is absent is named by its ID.
    pub fn admit_removal(view: &View, problems: &[Problem], name: &str) -> Result<Vec<Change>> {
        let acknowledged = problems.iter().filter(|it| it.acknowledgement.is_some());
        let id = match view.get::<Self>(name) {
            Some(_) => name,
            None => &find(acknowledged, name, "acknowledged problem")?.id,
        };
        Ok(Vec::from_iter(view.remove_record::<Self>(id)))
    }

    /// The one that hides `problem` now.
    pub(super) fn of(view: &View, problem: &Problem, now: Time) -> Option<Self> {
        let stored = view.get::<Self>(&problem.id).filter(|it| match it {
            Self::Until(end) => now < *end,
            Self::WhileUnchanged(fingerprint) => *fingerprint == problem.fingerprint,
        });
        stored.cloned()
    }
}

fn find<'a>(
    problems: impl Iterator<Item = &'a Problem>,
    name: &str,
    noun: &str,
) -> Result<&'a Problem> {
    let found = Vec::from_iter(problems.filter(|it| it.id == name || it.object == name));
    match found[..] {
        [problem] => Ok(problem),
        [] => Err(Error::not_found(format!("no {noun} has the ID or object `{}`", excerpt(name)))
            .hint("`skep problems --all` lists the problems")),
        _ => {
            let ids = Vec::from_iter(found.iter().map(|it| it.id.as_str())).join(", ");
            Err(Error::invalid(format!("`{}` has {} problems", excerpt(name), found.len()))
                .hint(format!("name one by its ID: {ids}")))
        }
    }
}
