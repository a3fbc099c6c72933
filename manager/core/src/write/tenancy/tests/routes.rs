//! The options of routes give a tenant nothing of another owner.

use std::collections::BTreeSet;

use skep_api::{AssignmentItem, AssignmentKey, Id, Secret, SecretBytes, ServiceRoutes};

use super::*;
use crate::state::Key;
use crate::tests::secret_spec;
use crate::write::admit::route_secret::admit_route_secrets;
use crate::{Assigner, admit_create_secret, admit_rotate_secret, admit_routes};

fn users(cost: u32) -> String {
    format!("ann:$2y${cost:02}${}", "x".repeat(53))
}

fn tenants() -> Cluster {
    let mut swarm = swarm("domains=ann.example routes=3");
    put(&mut swarm, "bob", "domains=bob.example").unwrap();
    swarm
}

fn admit(swarm: &mut Cluster, scope: Option<&str>, mut changes: Vec<Change>) -> Result<()> {
    let view = swarm.view();
    admit_owner(&view, scope, &mut changes)?;
    admit_tenant_limits(&view, &changes)?;
    admit_routes(&view, &view, &changes)?;
    admit_route_secrets(&view, scope, &changes, |_, _| Ok(()))?;
    swarm.apply(changes);
    swarm.run("wait 1");
    Ok(())
}

fn secret(swarm: &mut Cluster, scope: Option<&str>, name: &str, content: &str) -> Id<Secret> {
    let created =
        admit_create_secret(&swarm.view(), secret_spec(name, content), &mut swarm.ids).unwrap();
    admit(swarm, scope, created.changes).unwrap();
    created.id
}

fn route(swarm: &mut Cluster, scope: Option<&str>, keys: &str) -> Result<()> {
    let mut spec = service_spec("ann_web", &[]);
    spec.labels.insert("skep.routes".to_owned(), format!(r#"{{"host":"ann.example",{keys}}}"#));
    let changes = admit_create_service(&swarm.view(), spec, &mut swarm.ids)?.changes;
    admit(swarm, scope, changes)
}

fn assigned_routes(swarm: &Cluster) -> Option<ServiceRoutes> {
    let view = swarm.view();
    let all = crate::assignments(&view, view.nodes().next().unwrap().id);
    all.into_values().find_map(|item| match item {
        AssignmentItem::Routes(routes) => Some(ServiceRoutes::clone(&routes)),
        _ => None,
    })
}

#[test]
fn options_reach_no_host_cookie_or_secret_of_another_owner() {
    for (keys, refusal) in [
        (r#""redirect_from":["www.ann.example"],"basic_auth":"users""#, ""),
        (r#""redirect_from":["bob.example"]"#, "a route for bob.example"),
        (r#""redirect_from":["*.example"]"#, "a route for *.example"),
        (r#""redirect_from":"a.ann.example,b.ann.example,c.ann.example""#, "quota `routes`"),
        (r#""headers":{"Set-Cookie":""}"#, ""),
        (r#""headers":{"Set-Cookie":"a=b; Domain=example"}"#, "header set-cookie"),
        (r#""headers":{"Clear-Site-Data":"*"}"#, "header clear-site-data"),
        (r#""basic_auth":"bob_users""#, "secret not found: bob_users"),
        (r#""basic_auth":"admins""#, "secret not found: admins"),
        (r#""basic_auth":"costly""#, "a tenant's limit is 12"),
        (r#""basic_auth":"token""#, "line 1 is not `USER:HASH`"),
    ] {
        let mut swarm = tenants();
        secret(&mut swarm, None, "admins", &users(5));
        secret(&mut swarm, Some("bob"), "bob_users", &users(5));
        for (name, content) in [("users", users(12)), ("costly", users(13)), ("token", "t".into())]
        {
            secret(&mut swarm, Some("ann"), &format!("ann_{name}"), &content);
        }
        let message = route(&mut swarm, Some("ann"), keys).err().map(|error| error.message);
        assert_eq!(message.is_none(), refusal.is_empty(), "{keys}: {message:?}");
        assert!(message.unwrap_or_default().contains(refusal), "{keys}");
    }
}

#[test]
fn nodes_get_each_new_version_of_the_passwords_and_it_cannot_be_removed() {
    let mut swarm = tenants();
    let first = secret(&mut swarm, Some("ann"), "ann_users", &users(5));
    route(&mut swarm, Some("ann"), r#""basic_auth":"users""#).unwrap();
    let node = swarm.view().nodes().next().unwrap().id;
    let mut assigner = Assigner::<()>::default();
    assigner.advance(&swarm.view());
    assigner.subscribe(node);
    let before = assigner.assignments(node).unwrap();
    let mut rotate = |content: String| {
        let data = SecretBytes::new(content.into_bytes());
        let (changes, _) = admit_rotate_secret(&swarm.view(), "ann_users", data, &mut swarm.ids)?;
        admit(&mut swarm, Some("ann"), changes)
    };
    assert!(rotate("ann:plain".to_owned()).unwrap_err().message.contains("htpasswd"));
    rotate(users(6)).unwrap();
    let second = swarm.view().secret_named("ann_users-v2").unwrap().id;
    assert_eq!(assigned_routes(&swarm).unwrap().password_files["users"], second);
    assigner.advance(&swarm.view());
    let after = assigner.assignments(node).unwrap();
    let sent = BTreeSet::from_iter(after.changes_since(Some(&before)).iter().map(|it| it.key));
    assert!([first, second].iter().all(|id| sent.contains(&AssignmentKey::Secret(*id))));

    let mut remove = |id| admit(&mut swarm, None, vec![Change::Remove(Key::Secret(id))]);
    let message = remove(second).unwrap_err().message;
    assert_eq!(message, "secret 'ann_users-v2' is in use by route ann.example");
    remove(first).unwrap();
}

#[test]
fn options_end_with_the_tenants_right_to_the_host() {
    let mut swarm = tenants();
    route(&mut swarm, Some("ann"), r#""maintenance":true"#).unwrap();
    let assigned = assigned_routes(&swarm).unwrap();
    assert!(assigned.tenant.is_some() && assigned.routes[0].has_options());
    put(&mut swarm, "ann", "domains=other.example").unwrap();
    assert_eq!(assigned_routes(&swarm).unwrap().routes, [assigned.routes[0].closed()]);
    put(&mut swarm, "ann", "suspended=true").unwrap();
    assert_eq!(assigned_routes(&swarm), None);
}
