use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use skep_api::{
    AccessSpec, Bytes, Digest, ImageInfo, Quota, Result, Role, SwarmSettings, Tenant, Time,
    WorkloadKind,
};

use super::*;
use crate::state::{SharedImages, StackExpiry};
use crate::tests::{Cluster, cluster, service_spec};
use crate::write::calendar::{SwarmClock, admit_accept_time, follow};
use crate::{
    Change, Entry, StackRequest, Store, TenantRequest, admit_owner, admit_put_image,
    admit_put_tenants, admit_remove_image, admit_remove_stack, admit_stack, admit_tenant_defaults,
};

const HOUR: i64 = 3600;

fn swarm() -> Cluster {
    cluster("wait 1800000000\nnode n1")
}

fn settings(text: &str) -> BTreeMap<String, String> {
    let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn request(name: &str, text: &str) -> TenantRequest {
    let mut settings = settings(text);
    let suspended = settings.remove("suspended").map(|text| text == "true");
    TenantRequest { name: name.to_owned(), settings, proof: None, suspended }
}

fn put(swarm: &mut Cluster, name: &str, text: &str) -> Result<()> {
    let requests = [request(name, text)];
    let (changes, ..) = admit_put_tenants(&swarm.view(), &requests, swarm.now, &mut swarm.ids)?;
    swarm.apply(changes);
    Ok(())
}

fn template(swarm: &mut Cluster, name: &str, text: &str) -> Result<()> {
    let change = TenantTemplate::admit(&swarm.view(), name, settings(text), swarm.now)?;
    swarm.apply(vec![change]);
    Ok(())
}

fn invite(swarm: &mut Cluster, invitation: &Invitation) -> Result<()> {
    swarm.apply(vec![invitation.admit(&swarm.view(), "demo", "2h", swarm.now)?]);
    Ok(())
}

fn acceptance(swarm: &mut Cluster, name: &str) -> Result<Vec<Change>> {
    let view = swarm.view();
    let (key, invitation) = Invitation::find(&view, Digest([1; 32]))?;
    invitation.check_open(&view, key, swarm.now)?;
    let proof = Digest::of(name.as_bytes());
    let (changes, _) = invitation.admit_tenant(&view, name, proof, swarm.now, &mut swarm.ids)?;
    Ok([vec![invitation.spend(&view, key)], changes].concat())
}

fn deploy(swarm: &mut Cluster, expires: Option<&str>) {
    let view = swarm.view();
    let services = vec![service_spec("pr_web", &[])];
    let stack = StackRequest { stack: "pr".to_owned(), services, ..Default::default() };
    let (mut changes, _) = admit_stack(&view, stack, &mut swarm.ids).unwrap();
    changes
        .extend(expires.and_then(|at| Expiry::Lasting(at).admit(&view, "pr", swarm.now).unwrap()));
    admit_owner(&view, None, &mut changes).unwrap();
    swarm.apply(changes);
}

fn move_calendar(swarm: &mut Cluster, seconds: i64, clock: SwarmClock) {
    let date = swarm.view().date(swarm.now).as_nanos();
    let to = Time::from_nanos(date.saturating_add_signed(seconds * 1_000_000_000));
    swarm.apply(follow(&swarm.view(), swarm.now, to, clock));
    swarm.now = swarm.now.max(swarm.view().time());
}

/// Lets time pass, carries out what is due, and names it.
fn deleted_after(swarm: &mut Cluster, seconds: i64) -> String {
    swarm.now = swarm.now.after(Duration::from_secs(seconds.unsigned_abs()));
    let mut deleted = Vec::new();
    for (due, deletion) in Vec::from_iter(Deletion::all(&swarm.view())) {
        let changes = deletion.admit(&swarm.view(), swarm.now).unwrap();
        assert_eq!(changes.is_empty(), due > swarm.now);
        if !changes.is_empty() {
            assert!(swarm.view().deletion_cutoff(swarm.now, Duration::ZERO).is_some());
            deleted.push(deletion.to_string());
            swarm.apply(changes);
        }
    }
    deleted.join(", ")
}

#[test]
fn a_deploy_without_an_expiry_ends_that_of_a_file_and_keeps_that_of_a_flag() {
    for (first, second, expires) in [
        (Expiry::OfFile(Some("1h")), Expiry::OfFile(None), false),
        (Expiry::OfFile(Some("1h")), Expiry::Unchanged, true),
        (Expiry::Lasting("1h"), Expiry::OfFile(None), true),
        (Expiry::Lasting("1h"), Expiry::OfFile(Some("never")), false),
    ] {
        let mut swarm = cluster("node n1");
        deploy(&mut swarm, None);
        for expiry in [first, second] {
            swarm.apply(Vec::from_iter(expiry.admit(&swarm.view(), "pr", swarm.now).unwrap()));
        }
        assert_eq!(swarm.view().stack_expiry("pr").is_some(), expires, "{first:?} {second:?}");
    }
}

#[test]
fn the_stored_forms_are_stable() {
    fn pin<T: Serialize + DeserializeOwned>(json: &str) {
        assert_eq!(serde_json::to_string(&serde_json::from_str::<T>(json).unwrap()).unwrap(), json);
    }
    pin::<Invitation>(&format!(
        concat!(
            r#"{{"proof":"sha256:{}","uses":3,"used":1,"expires_at_ns":5,"template":"class","#,
            r#""settings":{{"tasks":"2"}},"rate":{{"requests":9,"period":{{"secs":60,"nanos":0}}}},"#,
            r#""address_rate":null,"api_host":"tcp://a:1","api_ca":"PEM"}}"#
        ),
        "01".repeat(32)
    ));
    pin::<Starter>(r#"{"request":"CgF4"}"#);
    pin::<TenantTemplate>(r#"{"settings":{"tasks":"2"}}"#);
    pin::<SharedImages>(r#"{"app:1":"0000000000000000000000001"}"#);
    pin::<StackExpiry>(r#"{"expires_at_ns":7,"set_at_ns":5}"#);
    let fields = r#""template":"class","delete_after_ms":9,"expiry_set_at_ns":5}"#;
    let tenant: Tenant = serde_json::from_str(&format!("{{{fields}")).unwrap();
    assert!(serde_json::to_string(&tenant).unwrap().ends_with(fields));
}

#[test]
fn an_invited_tenant_is_restricted_unless_its_template_or_invitation_says_otherwise() {
    let mut swarm = swarm();
    let defaults = settings("egress=*:* bind-mounts=/srv host-ports=true tasks=7 services=7");
    swarm.apply(admit_tenant_defaults(&swarm.view(), &defaults, swarm.now).unwrap().0);
    template(&mut swarm, "class", "services=5 routes=5").unwrap();
    let mut invitation = Invitation::new(Digest([1; 32]), 2);
    invitation.template = "class".to_owned();
    invitation.settings = settings("routes=3");
    invite(&mut swarm, &invitation).unwrap();
    let changes = acceptance(&mut swarm, "ann").unwrap();
    swarm.apply(changes);

    let view = swarm.view();
    let ann = view.tenant("ann").unwrap();
    let policy = &ann.policy;
    assert!(policy.egress.is_empty() && policy.bind_mounts.is_empty() && !policy.host_ports);
    assert!(!policy.waives_confinement);
    let limits = [Quota::Tasks, Quota::Services, Quota::Routes].map(|it| ann.quotas.limit(it));
    assert_eq!(limits, [Some(7), Some(5), Some(3)]);
    assert_eq!(view.deletion_date(ann).unwrap().since(swarm.now).as_secs(), 32 * 3600);
    assert!(TenantTemplate::admit_removal(&view, "class").unwrap_err().message.contains("demo"));
}

#[test]
fn two_visitors_cannot_spend_one_use_and_an_expired_invitation_admits_none() {
    let mut swarm = swarm();
    invite(&mut swarm, &Invitation::new(Digest([1; 32]), 2)).unwrap();
    let [first, second] = ["ann", "bob"].map(|name| acceptance(&mut swarm, name).unwrap());
    swarm.apply(first);
    let mut restored = Store::restore(swarm.view().snapshot()).unwrap();
    assert!(restored.apply(99, &Entry { time: swarm.now, changes: second }).is_err());
    assert_eq!(restored.view().tenants().count(), 1);
    assert_eq!(restored.view().get::<Invitation>("demo").unwrap().used, 1);

    let second = acceptance(&mut swarm, "bob").unwrap();
    swarm.apply(second);
    assert_eq!(acceptance(&mut swarm, "eve").unwrap_err().message, "this invitation is used up");
    // A step back of the calendar does not lengthen its two hours.
    move_calendar(&mut swarm, -24 * HOUR, SwarmClock::Current);
    swarm.now = swarm.now.after(Duration::from_secs(2 * 3600));
    assert_eq!(acceptance(&mut swarm, "eve").unwrap_err().message, "this invitation is expired");
}

#[test]
fn a_visitor_gets_no_name_that_is_invalid_reserved_or_taken() {
    let mut swarm = swarm();
    let mut names = SwarmSettings::default();
    for (name, value) in settings("tenant-domain=a.test reserved-names=vip ui-host=hub.a.test") {
        names.set(&name, &value).unwrap();
    }
    swarm.apply(vec![swarm.view().put_record(SwarmSettings::KEY, "", &names)]);
    swarm.run("secret shop_key\nsvc site label=skep.routes:blog.a.test");
    put(&mut swarm, "ann_b", "stacks=lab").unwrap();
    let check = |name: &str| check_visitor_name(&swarm.view(), name).map_err(|it| it.message);
    for name in ["www", "library", "vip", "hub", "shop", "blog", "ann-b", "lab"] {
        assert_eq!(check(name), Err(format!("the name {name} is reserved or taken")));
    }
    for name in ["", "ab", "Ann", "1st", "a_b", "a--b", "ab-", "a.b", "äää", &"a".repeat(31)] {
        assert_eq!(check(name), Err("this name is not valid".to_owned()), "{name}");
    }
    assert_eq!(check("new-2"), Ok(()));
}

#[test]
fn a_provisioner_uses_its_templates_and_sets_no_policy() {
    let mut swarm = swarm();
    for name in ["class", "staff"] {
        template(&mut swarm, name, "tasks=2").unwrap();
        put(&mut swarm, &format!("in-{name}"), &format!("template={name}")).unwrap();
    }
    put(&mut swarm, "plain", "").unwrap();
    swarm.run("secret shop_key");
    let provisioner = AccessSpec {
        name: "portal".to_owned(),
        role: Role::Provisioner,
        stack: None,
        templates: vec!["class".to_owned()],
        proof: Digest([2; 32]),
        expires_at: None,
    };
    for (name, text, refusal) in [
        ("new", "template=class", ""),
        ("in-class", "suspended=true", ""),
        ("in-class", "suspended=false", "cannot resume"),
        ("in-class", "expires=never", "cannot set `expires`"),
        ("new", "template=class adopt=new", "cannot set `adopt`"),
        ("new", "template=staff", "only from its templates"),
        ("new", "template=", "only from its templates"),
        ("new", "", "only from its templates"),
        ("in-staff", "suspended=true", "not found"),
        ("plain", "template=class", "not found"),
        ("shop", "template=class", "the name shop is reserved or taken"),
        ("admin", "template=class", "the name admin is reserved or taken"),
        ("mta_sts", "template=class", "reserved or taken"),
    ] {
        let checked = check_provisioner_request(&swarm.view(), &provisioner, &request(name, text));
        let message = checked.err().map(|error| error.message).unwrap_or_default();
        assert!(message.contains(refusal), "{name} {text}: {message}");
        assert_eq!(message.is_empty(), refusal.is_empty(), "{name} {text}: {message}");
    }
    assert!(put(&mut swarm, "in-class", "template=staff").is_err());
    for text in ["stacks=lab", "adopt=lab", "template=class", "taks=1", "delete-after=soon"] {
        assert!(template(&mut swarm, "bad", text).is_err(), "{text}");
    }
}

#[test]
fn a_name_stays_shared_until_it_is_removed_and_never_a_tenants() {
    let mut swarm = swarm();
    put(&mut swarm, "ann", "").unwrap();
    let load = |swarm: &mut Cluster, name: &str, byte: u8| {
        let info = ImageInfo {
            tags: Vec::new(),
            digest: Digest([byte; 32]),
            component: Digest([byte; 32]),
            size: Bytes(1),
            kind: WorkloadKind::Http,
            imports: Vec::new(),
            exports: vec!["wasi:cli/run@0.3.0".into(), "wasi:http/handler@0.3.0".into()],
            created_secs: 0,
        };
        let changes = admit_put_image(&swarm.view(), name, info, &mut swarm.ids).unwrap();
        swarm.apply(changes);
    };
    let seen = |swarm: &Cluster, reference: &str| {
        let view = swarm.view();
        view.image_for(view.tenant("ann").unwrap(), reference).map(|it| it.info.digest.0[0])
    };
    load(&mut swarm, "app:latest", 1);
    load(&mut swarm, "ann/app:1", 9);
    assert_eq!(seen(&swarm, "app"), None);
    let view = swarm.view();
    assert!(view.shareable_image("ann/app:1").unwrap_err().message.contains("tenant ann"));
    let image = view.shareable_image("app").unwrap();
    swarm.apply(Vec::from_iter(admit_share_image(&view, &[image], true).unwrap()));
    load(&mut swarm, "app:latest", 2);
    assert_eq!(seen(&swarm, "app"), Some(2));
    assert_eq!(swarm.view().shared_interpreters(), [Digest([2; 32]).to_string()]);
    assert_eq!(seen(&swarm, &format!("app@{}", Digest([1; 32]))), None);
    swarm.apply(admit_remove_image(&swarm.view(), image.id).unwrap());
    load(&mut swarm, "app:latest", 3);
    assert_eq!(seen(&swarm, "app"), None);
}

#[test]
fn a_tenant_is_deleted_after_its_delay_and_an_extension_starts_it_again() {
    let mut swarm = swarm();
    for (name, text) in [("ann", "delete-after=1h"), ("bob", "delete-after=1h"), ("eve", "")] {
        put(&mut swarm, name, &format!("expires=1h {text}")).unwrap();
    }
    assert_eq!(deleted_after(&mut swarm, 2 * HOUR - 1), "");
    put(&mut swarm, "bob", "expires=1h").unwrap();
    assert_eq!(deleted_after(&mut swarm, 1), "tenant ann");
    // It expired an hour ago, but the delay counts from now.
    put(&mut swarm, "eve", "delete-after=1m").unwrap();
    assert_eq!(deleted_after(&mut swarm, 59), "");
    assert_eq!(deleted_after(&mut swarm, 1), "tenant eve");
    assert_eq!(deleted_after(&mut swarm, 2 * HOUR), "tenant bob");
    assert_eq!(swarm.view().tenants().count(), 0);
}

#[test]
fn a_wrong_clock_deletes_no_tenant_or_stack_early() {
    for clock in [SwarmClock::Current, SwarmClock::Resumed] {
        let mut swarm = swarm();
        put(&mut swarm, "ann", "expires=2h delete-after=1h").unwrap();
        deploy(&mut swarm, Some("3h"));
        move_calendar(&mut swarm, 365 * 24 * HOUR, clock);
        assert_eq!(deleted_after(&mut swarm, 3 * HOUR - 1), "", "{clock:?}");
        assert_eq!(deleted_after(&mut swarm, 2), "tenant ann, stack pr", "{clock:?}");
        assert_eq!(swarm.view().services().count(), 0);
    }
    let mut swarm = swarm();
    deploy(&mut swarm, Some("1m"));
    move_calendar(&mut swarm, 120, SwarmClock::Current);
    assert_eq!(deleted_after(&mut swarm, 120), "", "the calendar is in doubt");
    swarm.apply(admit_accept_time(&swarm.view(), swarm.now).unwrap().changes);
    assert_eq!(deleted_after(&mut swarm, 0), "stack pr");
}

#[test]
fn an_expiry_spares_a_renewed_stack_and_a_later_one_of_the_same_name() {
    let mut swarm = swarm();
    deploy(&mut swarm, Some("1h"));
    swarm.now = swarm.now.after(Duration::from_secs(3600));
    let changes = Deletion::Stack("pr".to_owned()).admit(&swarm.view(), swarm.now).unwrap();
    deploy(&mut swarm, Some("1h"));
    let mut copy = Store::restore(swarm.view().snapshot()).unwrap();
    assert!(copy.apply(99, &Entry { time: swarm.now, changes }).is_err());
    deploy(&mut swarm, None);
    assert!(swarm.view().stack_expiry("pr").is_some());

    // Docker's client removes the objects one by one.
    swarm.apply(admit_remove_stack(&swarm.view(), "pr").unwrap().0);
    assert_eq!(deleted_after(&mut swarm, 1), "");
    deploy(&mut swarm, None);
    assert_eq!(swarm.view().stack_expiry("pr"), None);
    deleted_after(&mut swarm, HOUR);
    assert_eq!((swarm.view().services().count(), Deletion::all(&swarm.view()).count()), (1, 0));
}

#[test]
fn a_waiver_of_confinement_has_a_stable_form() {
    let golden = include_str!("../../../../../tests/golden/level-11.tenant-policy.json");
    let mut tenant = skep_api::Tenant::new("1".to_owned(), "ann");
    tenant.set("require", "").unwrap();
    assert_eq!(format!("{}\n", serde_json::to_string(&tenant.policy).unwrap()), golden);
    assert_eq!(tenant.policy, serde_json::from_str(golden).unwrap());
}
