//! The audit log: what users changed, kept with the changes themselves, so that neither is there without
//! the other.

use std::collections::BTreeSet;

use skep_api::{Author, Deed, IdGen, Meta};

use crate::change::{Change, Key, Object};
use crate::store::View;

/// How many lines the log has: months of people, or days of a script that deploys every few minutes.
const DEEDS_MAX: usize = 1000;
/// The entries that each tenant has in addition: a day's work, and 20,000 for 200 tenants.
const TENANT_DEEDS_MAX: usize = 100;
/// The entries of one log that a write removes, so that it still fits into one Raft entry.
const TRIMMED_MAX: usize = 8;
/// How many changes one line names; a stack seldom has more. With the longest names a log of such lines
/// takes some 5 MB.
const NAMED_MAX: usize = 64;

/// Notes in the log what the changes do. They become part of the same entry, and the oldest line goes
/// when the log is full. A swarm with older managers has no log yet.
pub fn note_deed(view: &View, by: Author, ids: &mut IdGen, changes: &mut Vec<Change>) {
    note_scoped_deed(view, None, by, ids, changes);
}

/// Like [`note_deed`], on behalf of `stack`. Each tenant has a log of its own, marked with its ID,
/// and removed tenants share one.
pub fn note_scoped_deed(
    view: &View,
    stack: Option<&str>,
    by: Author,
    ids: &mut IdGen,
    changes: &mut Vec<Change>,
) {
    let mut told: Vec<_> = changes.iter().filter_map(|change| tell(view, change)).collect();
    if view.level() < 2 || told.is_empty() {
        return;
    }
    if told.len() > NAMED_MAX {
        let rest = told.len() - NAMED_MAX;
        told.truncate(NAMED_MAX);
        told.push(format!("and {rest} more"));
    }
    let tenant = stack.and_then(|stack| view.tenant_of_stack(stack));
    let (log, limit) = tenant.map_or(("", DEEDS_MAX), |of| (of.id.as_str(), TENANT_DEEDS_MAX));
    let live: BTreeSet<_> = view.tenants().map(|of| of.id.as_str()).chain([""]).collect();
    let gone =
        trim(view, limit - 1, |of| of == log).chain(trim(view, DEEDS_MAX, |of| !live.contains(of)));
    let meta = Meta { stack: log.to_owned(), ..Meta::default() };
    let deed = Deed { id: ids.next::<Deed>(), meta, by, changes: told };
    // First, so that what is too much for one entry is in the log when it begins.
    changes.splice(0..0, gone.chain([Change::Create(Object::Deed(deed))]));
}

/// Removes the oldest entries of the selected logs beyond `kept`.
fn trim(view: &View, kept: usize, select: impl Fn(&str) -> bool) -> impl Iterator<Item = Change> {
    let selected = view.deeds().filter(|deed| select(&deed.meta.stack));
    let mut oldest: Vec<_> = selected.map(|deed| (deed.meta.created_at, deed.id)).collect();
    oldest.sort_unstable();
    oldest.truncate(oldest.len().saturating_sub(kept).min(TRIMMED_MAX));
    oldest.into_iter().map(|(_, id)| Change::Remove(Key::Deed(id)))
}

/// What a change does, if it is one that users ask for.
fn tell(view: &View, change: &Change) -> Option<String> {
    let (verb, key, name) = match change {
        Change::Create(object) => ("create", object.key(), object.name().to_owned()),
        Change::Update(object) => ("update", object.key(), object.name().to_owned()),
        Change::Remove(key) => ("remove", *key, view.name_of(*key).to_owned()),
        Change::TaskKill { task, .. } => ("kill", Key::Task(*task), String::new()),
        _ => return None,
    };
    Some(match name.as_str() {
        "" => format!("{verb} {key}"),
        // A record.
        name if matches!(key, Key::Config(_))
            && let Some((kind, key)) = name.split_once('/') =>
        {
            format!("{verb} {kind} {key}")
        }
        name => format!("{verb} {} {name}", key.parts().0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::cluster;

    #[test]
    fn the_log_names_what_was_changed_and_forgets_the_oldest() {
        let mut swarm = cluster("node n1\nsecret key\nsvc web");
        swarm.apply(vec![Change::Level(2)]);
        let view = swarm.view();
        let secret = Key::Secret(view.secret_named("key").expect("there").id);
        let web = view.service_named("web").expect("there").clone();
        let mut changes = vec![Change::Remove(secret), Change::Update(Object::Service(web))];
        let by = |name: &str| Author { name: name.to_owned(), ..Author::default() };
        note_deed(&view, by("ann"), &mut swarm.ids, &mut changes);
        swarm.apply(changes);
        let told: Vec<_> = swarm.view().deeds().map(|deed| deed.changes.clone()).collect();
        assert_eq!(told, [["remove secret key", "update service web"]]);

        let mut same = Vec::new();
        note_deed(&swarm.view(), by("ann"), &mut swarm.ids, &mut same);
        assert_eq!(same, [], "nothing was done");
        for _ in 0..DEEDS_MAX {
            let web = swarm.view().service_named("web").expect("there").clone();
            let mut changes = vec![Change::Update(Object::Service(web))];
            note_deed(&swarm.view(), by("bob"), &mut swarm.ids, &mut changes);
            swarm.apply(changes);
        }
        let view = swarm.view();
        assert_eq!(view.deeds().count(), DEEDS_MAX);
        assert!(view.deeds().all(|deed| deed.by.name == "bob"));
    }
}
