//! Lets the user choose among several candidates for the build target.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::diagnostics::{Error, Result};
use crate::perform::{Job, transcript};

thread_local! {
    /// By service and candidates, so that `skep up --watch` asks only once.
    static ANSWERS: RefCell<BTreeMap<(String, String), usize>> =
        const { RefCell::new(BTreeMap::new()) };
}

/// The index of the only candidate, or of the user's choice. `what` is their plural noun.
pub(in crate::perform) async fn choose(job: &Job<'_>, what: &str, all: &[String]) -> Result<usize> {
    let (name, key) = (job.name, (job.name.to_owned(), all.join(", ")));
    let earlier = ANSWERS.with_borrow(|answers| answers.get(&key).copied());
    if let Some(index) = earlier.or((all.len() == 1).then_some(0)) {
        return Ok(index);
    }
    let open = Error::new(format!("cannot build {name}: the project has several {what}"))
        .hint(target_hint(all));
    if !job.may_ask {
        return Err(open);
    }
    transcript::turn().await?;
    let index = ask(job.note, name, what, all).await.ok_or(open)?;
    (job.note)(&format!(
        "`build.target: {}` in a compose file skips this question, as does --target",
        all[index]
    ));
    ANSWERS.with_borrow_mut(|answers| answers.insert(key, index));
    Ok(index)
}

/// How to select one of `all` with any command. `skep stack deploy` has no `--target`.
pub(in crate::perform) fn target_hint(all: &[String]) -> String {
    format!(
        "set `build.target` to one of {} in the compose file, which `skep stack config` prints; \
         for a single service, `skep up` and `skep build` also take --target",
        all.join(", ")
    )
}

/// Asks at the terminal which of `all` is the service `name`. `None` after any other input.
pub async fn ask(note: fn(&str), name: &str, what: &str, all: &[String]) -> Option<usize> {
    note(&format!("The project has several {what}:"));
    (1..).zip(all).for_each(|(number, it)| note(&format!("  {number}  {it}")));
    note(&format!("Which one is {name}? [1-{}]", all.len()));
    // A blocking task of the runtime would delay the exit after Ctrl-C.
    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || drop(sender.send(std::io::stdin().lines().next())));
    let answer = receiver.await.ok()??.ok()?;
    let is_meant = |at: &usize| all[*at] == answer.trim() || answer.trim().parse() == Ok(at + 1);
    (0..all.len()).find(is_meant)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hint_for_several_targets_says_which_commands_have_the_flag() {
        let hint = target_hint(&["a".to_owned(), "b".to_owned()]);
        assert!(
            hint.starts_with("set `build.target` to one of a, b in the compose file"),
            "{hint}"
        );
        assert!(hint.ends_with("`skep up` and `skep build` also take --target"), "{hint}");
    }
}
