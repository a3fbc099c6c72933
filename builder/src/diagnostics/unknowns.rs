//! The lines of a project that Skep cannot follow, as one list for a whole command.
//!
//! Items with the same effect form one entry. A risky item stops the build until the user accepts its key.

use std::cell::RefCell;

use skep_api::{Danger, Note, OrderBy};

use super::warnings::{self, Class, Effect, STATED};
use super::{Error, Origin, Result};

/// The build argument with the keys of the accepted items, between commas.
pub(crate) const ACCEPT_ARGUMENT: &str = skep_api::variables::SKEP_ACCEPT;
/// A generated file can have any number. Risky items are never dropped.
const ITEMS_MAX: usize = 1000;
/// The lines of one entry in a short list.
const SHOWN_MAX: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Item {
    pub(super) origin: Origin,
    pub(super) text: String,
    pub(super) effect: Effect,
    /// The setting as it is written, so that a key does not accept a changed one. It is not shown.
    pub(super) source: String,
}

impl Item {
    /// It stays the same when the line moves within its file.
    fn key(&self) -> String {
        let file = match &self.origin {
            Origin::File { name, .. } => name.as_str(),
            _ => "",
        };
        Danger::key_of(&format!("{file}\n{}{}", self.text, self.source))
    }

    fn is_risky(&self) -> bool {
        self.effect.class != Class::Note
    }
}

/// The builds of one command share it.
#[derive(Debug, Default)]
pub struct Unknowns(pub(super) RefCell<Vec<Item>>);

impl Unknowns {
    pub(super) fn add(&self, item: Item) {
        let mut all = self.0.borrow_mut();
        if (item.is_risky() || all.len() < ITEMS_MAX) && !all.contains(&item) {
            all.push(item);
        }
    }

    /// Moves the items of `other` here.
    pub(crate) fn append(&self, other: &Self) {
        other.0.take().into_iter().for_each(|item| self.add(item));
    }

    #[cfg(test)]
    pub(crate) fn has_risk(&self) -> bool {
        self.0.borrow().iter().any(Item::is_risky)
    }

    /// Turns the risky items whose keys are not `accepted` into an error.
    pub(crate) fn require_accepted(&self, name: &str, accepted: &str) -> Result<()> {
        let accepted = Vec::from_iter(Danger::keys_in(accepted));
        let stops = |it: &mut Item| it.is_risky() && !accepted.contains(&it.key().as_str());
        let items = Vec::from_iter(self.0.borrow_mut().extract_if(.., stops));
        if items.is_empty() {
            return Ok(());
        }
        let mut keys = Vec::from_iter(accepted.iter().map(|key| (*key).to_owned()));
        keys.extend(items.iter().map(Item::key));
        keys.dedup();
        let (keys, list) = (keys.join(","), entries(&items, usize::MAX));
        let has = |class| items.iter().any(|it| it.effect.class == class);
        let harm = match (has(Class::Data), has(Class::Code)) {
            (true, _) => "could lose or expose data",
            (_, true) => "would give other code than the project states",
            _ => "would leave out a step",
        };
        let error = Error::new(format!("building {name} {harm}:{list}")).hint(format!(
            "to go on anyway, set the build argument or variable {ACCEPT_ARGUMENT}={keys}"
        ));
        Err(Error { acceptance: Some(keys.into()), ..error })
    }

    /// Empties the list, and returns its text. Unless it `is_complete`, long entries are cut.
    pub fn take_text(&self, is_complete: bool) -> Option<Note> {
        let items = self.0.take();
        let list = entries(&items, if is_complete { usize::MAX } else { SHOWN_MAX });
        (!items.is_empty()).then(|| warnings::unfollowed(list))
    }
}

fn entries(items: &[Item], shown_max: usize) -> String {
    let mut groups = Vec::<Vec<&Item>>::new();
    for item in items {
        let group = groups.iter_mut().find(|group| group[0].effect == item.effect);
        match group.filter(|_| item.effect != STATED) {
            Some(group) => group.push(item),
            None => groups.push(vec![item]),
        }
    }
    groups.order_by_key(|group| !group[0].is_risky());
    let mut text = String::new();
    for group in groups {
        let lines = group.iter().take(shown_max).map(|it| format!("{}: {}", it.origin, it.text));
        let mut lines = Vec::from_iter(lines);
        if group.len() > shown_max {
            let count = group.len() - shown_max;
            lines.push(format!("and {count} more, which `skep build --plan` lists"));
        }
        let Effect { consequence, fix, .. } = &group[0].effect;
        text += &format!("\n - {}", lines.join("\n   "));
        if group[0].effect != STATED {
            text += &format!("\n     so: {consequence}\n     fix: {fix}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn effect(class: Class, consequence: &'static str, fix: &'static str) -> Effect {
        Effect { class, consequence, fix: std::borrow::Cow::Borrowed(fix) }
    }

    const LACKS: Effect = effect(Class::Note, "a file is missing", "copy it");
    const SHOWS: Effect = effect(Class::Data, "a file is public", "remove it");

    fn list(items: &[(usize, &str, Effect)]) -> Unknowns {
        let all = Unknowns::default();
        for (line, text, effect) in items.iter().cloned() {
            let (origin, source) = (Origin::line("f", line), String::new());
            all.add(Item { origin, text: text.to_owned(), effect, source });
        }
        all
    }

    #[test]
    fn items_with_one_effect_form_one_short_entry() {
        let mut items = Vec::from_iter([1, 1, 2, 3, 4, 5, 6].map(|line| (line, "a", LACKS)));
        items.extend([(7, "b", SHOWS), (8, "c", STATED), (9, "d", STATED)]);
        let expected = "Warning: Skep does not follow these lines:
 - f:7: b
     so: a file is public
     fix: remove it
 - f:1: a
   f:2: a
   f:3: a
   f:4: a
   and 2 more, which `skep build --plan` lists
     so: a file is missing
     fix: copy it
 - f:8: c
 - f:9: d";
        assert_eq!(list(&items).take_text(false).unwrap(), expected);
        assert!(list(&items).take_text(true).unwrap().contains("f:6: a"));
        assert_eq!(list(&[]).take_text(false), None);
    }

    #[test]
    fn a_key_accepts_one_item_on_any_line() {
        let needed = |items: &[(usize, &str, Effect)], accepted: &str| {
            list(items).require_accepted("web", accepted).err().and_then(|it| it.acceptance)
        };
        assert_eq!(needed(&[(1, "a", LACKS)], ""), None);
        let key = needed(&[(1, "a", SHOWS)], "").unwrap();
        // Users' files have these keys.
        assert_eq!(*key, skep_images::digest_of(b"f\na").hex()[..8]);
        assert_eq!(needed(&[(2, "a", SHOWS)], &key), None);
        let both = needed(&[(1, "a", SHOWS), (2, "b", SHOWS)], &key).unwrap();
        assert_eq!(both.split(',').count(), 2);
        assert_eq!(needed(&[(1, "a", SHOWS), (2, "b", SHOWS)], &both), None);
    }
}
