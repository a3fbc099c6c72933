//! Names the migrations that a Django app's database lacks, if no service of its stack applies them.

use std::collections::BTreeSet;
use std::time::Duration;

use super::warnings;
use crate::client::Client;
use crate::out;
use crate::run::in_service;

/// A database may not respond, or the job may find no node.
const TIME_MAX: Duration = Duration::from_secs(30);
const LIST: [&str; 4] = ["python", "manage.py", "showmigrations", "--plan"];

/// Asks a task of the `service`. `is_local` is set under `skep up`.
pub(super) async fn check(client: &Client, service: &str, is_local: bool) {
    let listed = tokio::time::timeout(TIME_MAX, in_service::output(client, service, &LIST)).await;
    let listed = listed.ok().and_then(Result::ok).unwrap_or_default();
    warning(service, &String::from_utf8_lossy(&listed), is_local).into_iter().for_each(out::warn);
}

fn warning(service: &str, listed: &str, is_local: bool) -> Option<skep_api::Note> {
    // A command that fails, as without its database, lists nothing.
    if !["[X]", "[ ]", "(no migrations)"].iter().any(|it| listed.contains(it)) {
        return Some(warnings::migrations_unchecked(service, LIST.join(" ")));
    }
    let lacking =
        listed.lines().filter_map(|line| line.strip_prefix("[ ]")?.trim().split('.').next());
    let (count, apps) = (lacking.clone().count(), Vec::from_iter(BTreeSet::from_iter(lacking)));
    let context = if is_local { " --context up" } else { "" };
    (count > 0).then(|| warnings::unapplied_migrations(service, count, apps.join(", "), context))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unapplied_migrations_are_named() {
        let listed =
            "[X]  auth.0001_initial\n[ ]  shop.0001_initial\n[ ]  shop.0002_a\n[ ]  blog.0001_b\n";
        let note = warning("a_web", listed, true).unwrap();
        let lines = Vec::from_iter(note.lines());
        assert_eq!(lines[0], "Warning: the database of a_web lacks migrations: 3 of blog, shop");
        assert!(
            lines[1].ends_with(": skep --context up service run a_web python manage.py migrate")
        );
        assert_eq!(warning("a_web", "[X]  auth.0001_initial\n", false), None);
        assert_eq!(warning("a_web", "(no migrations)\n", false), None);
        assert!(warning("a_web", "", false).unwrap().contains("were not checked"));
    }
}
