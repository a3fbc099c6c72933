//! The password that the web UI's form sets. No compose file has it, so a deploy must carry it over.
//!
//! | a deployed route without `basic_auth` | gets |
//! |---|---|
//! | is one of the service's | the form's password, if it has that now |
//! | has the form's password in another service of the stack | that one |
//! | is new | the form's password that covers its path now, or else that of the service |

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{BasicAuth, RouteSpec, parse};
use crate::Service;

/// Marks the form's secrets. The ID after it does not, since a restored service has another.
const MARK: &str = "ui-login-";

impl Service {
    /// The name of the secret in which the web UI's form stores its password.
    pub fn login_secret(&self) -> String {
        let id = self.id.to_string();
        match self.meta.stack.as_str() {
            "" => format!("{MARK}{id:.8}"),
            stack => format!("{stack}_{MARK}{id:.8}"),
        }
    }
}

impl RouteSpec {
    /// Its `basic_auth`, if that is from the web UI's form.
    pub fn login(&self) -> Option<&BasicAuth> {
        let is_marked = |name: &str| name.rsplit('_').next().is_some_and(|it| it.starts_with(MARK));
        self.basic_auth.as_ref().filter(|auth| is_marked(&auth.secret))
    }

    /// Whether it would serve the requests of `other`, if that did not exist.
    pub fn covers(&self, other: &Self) -> bool {
        let wildcard = other.host.split_once('.').map(|(_, domain)| format!("*.{domain}"));
        let rest = other.path.strip_prefix(&self.path);
        (self.host == other.host || Some(&self.host) == wildcard.as_ref())
            && rest.is_some_and(|it| it.is_empty() || it.starts_with('/'))
    }

    /// Adds the form's passwords to the routes in `labels`, which replace those of `stored`. `others`
    /// are the stack's routes that have such a password.
    pub fn keep_logins(
        labels: &mut BTreeMap<String, String>,
        stored: Option<&Service>,
        others: &[Self],
    ) {
        let Some(label) = labels.get_mut(Self::LABEL) else { return };
        let routes = Self::parse_stored(label);
        let written = stored.and_then(|it| it.spec.labels.get(Self::LABEL));
        let own = stored.map(|it| it.spec.options().routes.clone()).unwrap_or_default();
        let (mut entries, mut is_changed) = (parse::written(label), false);
        for (route, entry) in routes.iter().zip(&mut entries) {
            let same = own.iter().chain(others).find(|old| {
                old.host == route.host && old.path == route.path && old.redirect_to.is_none()
            });
            let wider = own.iter().chain(others).filter(|old| old.covers(route));
            let wider = wider.max_by_key(|old| old.path.len()).and_then(Self::login);
            let inherited = || wider.or_else(|| own.iter().find_map(Self::login));
            let login = same.map_or_else(inherited, Self::login);
            let Some(login) = login.filter(|_| route.basic_auth.is_none()) else { continue };
            if !entry.is_object() {
                *entry = json!({ "host": entry.take() });
            }
            entry["basic_auth"] = json!(login);
            is_changed = true;
        }
        if is_changed {
            let text = Value::Array(entries).to_string();
            // Another spelling of the same routes would be a new revision.
            let written = written.filter(|_| parse::list(&text).is_ok_and(|new| new == own));
            *label = written.cloned().unwrap_or(text);
        }
    }
}
