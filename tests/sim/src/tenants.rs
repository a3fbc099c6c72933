//! Administrators' commands for tenants and credentials.

use std::time::Duration;

use skep_api::{AccessSpec, Digest, IdGen, Role, Time};
use skep_manager_core::{TenantRequest, View, admit_create_access, admit_put_tenants};

use crate::chance::Chance;
use crate::users::Command;
use crate::write::DOMAIN;

const NAMES: [&str; 2] = ["ann", "bob"];
/// The quota of tasks, which is low enough to be reached.
const TASKS: [&str; 3] = ["3", "8", "unlimited"];
/// How many credentials a run has at once.
const CREDENTIALS_MAX: usize = 8;

/// An administrator's next command, at the swarm time `now`.
pub(crate) fn command(
    view: &View,
    now: Time,
    chance: &mut Chance,
    ids: &mut IdGen,
) -> Option<Command> {
    if view.tenants().next().is_none() || chance.toss() {
        return Some(put_tenant(view, now, chance, ids));
    }
    let lifetime = Duration::from_secs(chance.pick(&[10, 60, 3600, 30 * 24 * 3600]));
    let mut proof = [0; 32];
    proof[..8].copy_from_slice(&chance.below(u64::MAX).to_le_bytes());
    let spec = AccessSpec {
        name: format!("t{}", chance.below(u64::MAX)),
        role: Role::Viewer,
        stack: None,
        proof: Digest(proof),
        expires_at: Some(view.date(now).after(lifetime)),
        templates: Vec::new(),
    };
    let words = format!("access create --expires {lifetime:?} {}", spec.name);
    let changes = admit_create_access(view, spec, now, ids).map(|admitted| admitted.changes);
    let removes = changes.as_ref().is_ok_and(|changes| changes.len() > 1);
    (removes || view.accesses().count() < CREDENTIALS_MAX).then_some(Command { words, changes })
}

/// Creates a tenant, suspends it, or resumes it with a new expiry.
fn put_tenant(view: &View, now: Time, chance: &mut Chance, ids: &mut IdGen) -> Command {
    let mut request = TenantRequest::default();
    chance.pick(&NAMES).clone_into(&mut request.name);
    let mut settings = vec![("expires", chance.pick(&["30s", "2h", "30d", "never"]).to_owned())];
    if view.tenant(&request.name).is_some() {
        request.suspended = Some(chance.permille(300));
    } else {
        // The tenants split the hosts, and may both use every port that services publish.
        let host = if request.name == NAMES[0] { "a" } else { "b" };
        let unlimited = ["reserved-memory", "reserved-cpus", "generic-resources"];
        settings.extend(unlimited.map(|quota| (quota, "unlimited".to_owned())));
        settings.extend([
            ("tasks", chance.pick(&TASKS).to_owned()),
            ("domains", format!("{host}.{DOMAIN}")),
            ("ports", "8000-9002".to_owned()),
            ("host-ports", "true".to_owned()),
        ]);
    }
    request.settings = settings.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    let words = format!("tenant {} {:?} {:?}", request.name, request.suspended, request.settings);
    let changes = admit_put_tenants(view, &[request], now, ids).map(|(changes, ..)| changes);
    Command { words, changes }
}
