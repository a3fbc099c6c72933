use skep_api::{AccessSpec, Bytes, Digest, Id, ImageInfo, Mount, Role, StoreRecord, WorkloadKind};

use super::*;
use crate::tests::{Cluster, cluster, secret_spec, service_spec};
use crate::{
    StackRequest, TenantRequest, admit_create_access, admit_create_secret, admit_create_service,
    admit_owner, admit_put_image, admit_put_tenants, admit_routes, admit_stack,
    admit_tenant_limits, admit_update_settings,
};

/// A swarm with the tenant domain `t.example` and the tenant `ann`, after `script`.
fn swarm(script: &str) -> Cluster {
    let mut swarm = cluster("node n1");
    run(&mut swarm, &format!("set tenant-domain=t.example; tenant ann; {script}")).unwrap();
    swarm
}

/// Runs commands separated by `;`, and returns the warnings of the last. `as STACK` is a scope.
fn run(swarm: &mut Cluster, script: &str) -> Result<String> {
    let mut warnings = Vec::new();
    for line in script.split(';').filter(|line| !line.trim().is_empty()) {
        let words = Vec::from_iter(line.split_whitespace());
        let (scope, words) = match words.as_slice() {
            ["as", stack, rest @ ..] => (Some(*stack), rest),
            all => (None, all),
        };
        warnings.clear();
        let view = swarm.view();
        let mut changes = admit(swarm, words, &mut warnings)?;
        admit_owner(&view, scope, &mut changes)?;
        admit_tenant_limits(&view, &changes)?;
        admit_routes(&view, &scope.map_or(view.clone(), |stack| view.of_stack(stack)), &changes)?;
        swarm.apply(changes);
    }
    Ok(warnings.join("\n"))
}

fn admit(swarm: &mut Cluster, words: &[&str], warnings: &mut Vec<String>) -> Result<Vec<Change>> {
    let view = swarm.view();
    let ids = &mut swarm.ids;
    let pairs = |words: &[&str]| -> BTreeMap<String, String> {
        let pairs = words.iter().map(|pair| pair.split_once('=').unwrap());
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    };
    Ok(match *words {
        ["set", ref values @ ..] => Vec::from_iter(admit_update_settings(&view, &pairs(values))?),
        ["tenant", name, ref values @ ..] => {
            let settings = pairs(values);
            let request = TenantRequest { name: name.into(), settings, ..Default::default() };
            let (changes, _, given) = admit_put_tenants(&view, &[request], swarm.now, ids)?;
            *warnings = skep_api::Note::texts(given.into_notes());
            changes
        }
        ["svc", name, ref values @ ..] => {
            let spec = service_spec(name, values);
            *warnings = skep_api::Note::texts(tenant_warnings(&view, &spec));
            admit_create_service(&view, spec, ids)?.changes
        }
        ["mount", name, volume] => {
            let mut spec = service_spec(name, &[]);
            let kind = MountKind::Volume {
                source: Some(volume.into()),
                labels: BTreeMap::new(),
                subpath: None,
            };
            spec.task.component.mounts.push(Mount { kind, target: "/d".into(), read_only: false });
            admit_create_service(&view, spec, ids)?.changes
        }
        ["secret", name] => admit_create_secret(&view, secret_spec(name, "x"), ids)?.changes,
        ["deploy", stack, secret, content] => {
            let secrets = vec![secret_spec(secret, content)];
            let request = StackRequest { stack: stack.into(), secrets, ..Default::default() };
            admit_stack(&view, request, ids)?.0
        }
        ["image", name] => admit_put_image(&view, name, image(), ids)?,
        ["store", stack] => {
            let record = StoreRecord {
                id: Id::from_u128(1),
                home: skep_api::StoreHome::Node(Id::from_u128(2)),
            };
            vec![view.put_record(&format!("{stack}/default"), stack, &record)]
        }
        ["access", stack] => {
            let spec = AccessSpec {
                name: "ci".into(),
                role: Role::Operator,
                stack: Some(stack.into()),
                templates: Vec::new(),
                proof: Digest([1; 32]),
                expires_at: None,
            };
            admit_create_access(&view, spec, swarm.now, ids)?.changes
        }
        _ => panic!("unknown command {words:?}"),
    })
}

fn image() -> ImageInfo {
    ImageInfo {
        tags: Vec::new(),
        digest: Digest([1; 32]),
        component: Digest([2; 32]),
        size: Bytes(1),
        kind: WorkloadKind::Http,
        imports: Vec::new(),
        exports: Vec::new(),
        created_secs: 0,
    }
}

/// Checks the outcome of `command` after `script`: `ok`, or a part of `warning: …` or `error: …`.
#[track_caller]
fn check(script: &str, command: &str, expected: &str) {
    let outcome = match run(&mut swarm(script), command) {
        Ok(warnings) if warnings.is_empty() => "ok".to_owned(),
        Ok(warnings) => format!("warning: {warnings}"),
        Err(error) => format!("error: {}", error.message),
    };
    let (kind, text) = expected.split_once(": ").unwrap_or((expected, ""));
    assert!(outcome.starts_with(kind) && outcome.contains(text), "{script}; {command}: {outcome}");
}

#[test]
fn an_existing_stack_is_handed_over_only_on_request() {
    for (script, content) in [
        ("as lab svc lab_web", "service lab_web"),
        ("deploy lab key x", "secret key"),
        ("image lab/web:1", "image lab/web:1"),
        ("store lab", "store lab/default"),
        ("access lab", "access ci"),
    ] {
        for command in ["tenant lab", "tenant bob stacks=lab", "tenant ann stacks=lab"] {
            check(script, command, &format!("error: stack lab already exists, with {content}"));
            check(script, &format!("{command} adopt=lab"), "ok");
        }
    }
    check("as lab svc lab_web", "tenant lab stacks=new adopt=new", "error: already exists");
    check("", "tenant bob adopt=lab", "error: not one of its stacks");
    check("", "tenant bob stacks=ann adopt=ann", "error: belongs to tenant ann");
    let mut old = swarm("");
    old.run("svc web label=com.docker.stack.namespace:lab");
    assert!(run(&mut old, "tenant lab").is_err(), "an object with only a label");
}

#[test]
fn a_prefix_in_use_is_not_given_away() {
    for (script, command, expected) in [
        ("secret lab_key", "tenant lab", "error: in use by secret lab_key"),
        ("secret lab_key", "tenant lab adopt=lab", "warning: does not get secret lab_key"),
        ("as Lab svc Lab_web", "tenant lab", "error: service Lab_web"),
        ("mount web lab_data", "tenant lab", "error: volume lab_data"),
        ("svc db image=lab/db:1", "tenant lab", "error: the image of service db"),
        ("svc db image=r.example/lab/db:1", "tenant lab", "ok"),
        ("as a svc a_b_web", "tenant a_b", "error: service a_b_web"),
        ("as a_b svc a_b_web", "tenant a", "ok"),
        ("as a_b svc a_b_web; tenant a", "as a svc a_b_api", "error: Permission denied"),
        ("as ann mount ann_web ann_b_data", "tenant ann_b adopt=ann_b", "error: of tenant ann"),
        ("as ann svc ann_b_web", "tenant ann stacks=ann_b", "ok"),
        ("svc lab; svc label_web", "tenant lab", "ok"),
        ("secret ann_key", "deploy ann ann_key x", "error: already exists"),
        ("secret ann_key", "deploy ann ann_key y", "error: already exists"),
        ("as ann secret ann_b_key", "deploy ann_b ann_b_key x", "error: already exists"),
        ("", "svc ann_web label=com.docker.stack.namespace:ann", "warning: belongs to tenant ann"),
        ("image ann/web:1", "svc web image=ann/web:1", "warning: belongs to tenant ann"),
    ] {
        check(script, command, expected);
    }
}

#[test]
fn a_tenant_adds_no_tag_to_another_owners_repository() {
    for (script, name, is_free) in [
        ("image ann-web:1", "ann-web:2", false),
        ("svc web image=ann:1", "ann:2", false),
        ("svc web image=ann/app:1", "ann/app:1", false),
        ("svc web image=ann/app:1", "ann/other:1", true),
        ("svc web image=r.example/ann:1", "ann:2", true),
        ("image ann-web:1", "ann-api:1", true),
        ("set reserved-names=ann-web", "ann-web:1", false),
    ] {
        let view = swarm(script).view();
        assert_eq!(
            view.image_stack(view.tenant("ann").unwrap(), name).is_ok(),
            is_free,
            "{script}"
        );
    }
}

#[test]
fn an_app_host_belongs_to_the_tenant_that_it_names() {
    let route =
        |of: &str, label: &str| format!("as {of} svc {of}_web label=skep.routes:{label}.t.example");
    for (script, is_admitted) in [
        (route("ann", "shop--ann"), true),
        (format!("{}; {}", route("shop", "*"), route("ann", "shop--ann")), true),
        (route("ann", "ann--bob"), false),
        (route("ann", "xn--ann"), false),
        (format!("tenant bob domains=t.example; {}", route("bob", "shop--ann")), false),
        (format!("{}; {}", route("shop", "shop--ann"), route("ann", "shop--ann")), false),
        (format!("{}; tenant bob", route("shop", "shop--bob")), false),
    ] {
        let mut swarm = swarm("");
        assert_eq!(run(&mut swarm, &script).is_ok(), is_admitted, "{script}");
    }
}

#[test]
fn a_host_in_use_is_not_given_away() {
    let route = |scope: &str, host: &str| match scope {
        "" => format!("svc web label=skep.routes:{host}"),
        _ => format!("as {scope} svc {scope}_web label=skep.routes:{host}"),
    };
    let shared = "tenant ann domains=s.example; tenant bob domains=s.example";
    for (script, command, expected) in [
        (route("", "www.t.example"), "tenant www".into(), "error: route www.t.example of"),
        (route("", "x.a-b.t.example"), "tenant a_b".into(), "error: overlaps"),
        (route("", "*.www.t.example"), "tenant www".into(), "error: overlaps"),
        (route("shop", "*.t.example"), "tenant www".into(), "error: overlaps"),
        (route("", "*.t.example"), "tenant www".into(), "warning: overlaps"),
        (route("", "www.t.example"), "tenant www adopt=www".into(), "warning: overlaps"),
        (
            route("", "www.t.example"),
            "tenant www domains=www.t.example".into(),
            "warning: overlaps",
        ),
        (route("", "www.t.example"), "tenant ww".into(), "ok"),
        (route("www", "www.t.example"), "tenant www adopt=www".into(), "ok"),
        ("tenant ann domains=www.t.example".into(), "tenant www".into(), "error: of tenant ann"),
        (route("", "ann.u.example"), "set tenant-domain=u.example".into(), "error: tenant ann"),
        (route("", "www.u.example"), "set tenant-domain=u.example".into(), "ok"),
        (route("", "x.ann.t.example/api"), route("ann", "*.ann.t.example"), "error: in use"),
        (route("shop", "*.ann.t.example"), route("ann", "x.ann.t.example"), "error: in use"),
        (route("shop", "*.t.example"), route("ann", "ann.t.example"), "ok"),
        (
            format!("{shared}; {}", route("bob", "*.b.s.example")),
            route("ann", "x.b.s.example"),
            "error: in use",
        ),
    ] {
        check(&script, &command, expected);
    }
}

#[test]
fn reserved_names_are_kept_from_tenants() {
    let script = "set reserved-names=www,ann_eu,mail.t.example; tenant ann domains=t.example";
    for (command, expected) in [
        ("tenant www", "error: www is reserved"),
        ("tenant www adopt=www", "error: reserved"),
        ("tenant ann-eu", "error: reserved"),
        ("tenant ann stacks=WWW", "error: reserved"),
        ("tenant mail", "error: mail.t.example is reserved"),
        ("as ann svc ann_eu_web", "error: Permission denied"),
        ("as ann svc ann_web label=skep.routes:www.t.example", "error: a route for"),
        ("as ann svc ann_web label=skep.routes:*.t.example", "error: a route for"),
        ("as ann svc ann_web label=skep.routes:shop.t.example", "ok"),
        ("as www svc www_web label=skep.routes:www.t.example", "ok"),
        ("set reserved-names=ann", "error: tenant ann has it"),
        ("as ann svc ann_us_web; set reserved-names=ann_us", "error: of tenant ann"),
        ("as ann svc ann_a label=skep.routes:a.t.example; set reserved-names=a", "error: has it"),
        ("set reserved-names=; tenant www", "ok"),
    ] {
        check(script, command, expected);
    }
}

#[test]
fn only_a_stack_that_was_handed_over_matches_earlier_volumes() {
    let mut swarm = swarm("tenant ann stacks=lab,old adopt=old");
    let mut matching = |command| {
        run(&mut swarm, command).unwrap();
        let ann = swarm.view().tenant("ann").unwrap().clone();
        let stacks = ann.stacks.iter().filter(|stack| ann.volume_stack(stack) == **stack);
        Vec::from_iter(stacks.cloned())
    };
    assert_eq!(matching("tenant ann tasks=3"), ["old"]);
    assert_eq!(matching("tenant ann adopt=lab"), ["lab", "old"]);
    assert_eq!(matching("tenant ann stacks=lab; tenant ann stacks=lab,old"), ["lab"]);
}

#[test]
fn a_hand_over_names_the_objects_that_its_services_use_outside_the_stack() {
    let script = "secret tok; svc lab_web secret=tok label=com.docker.stack.namespace:lab";
    check(script, "tenant lab adopt=lab", "warning: still uses secret tok of another owner");
    check("as lab secret lab_tok; as lab svc lab_web secret=lab_tok", "tenant lab adopt=lab", "ok");
}

#[test]
fn the_web_ui_shares_its_host_with_no_route_or_tenant() {
    let set = "set ui-host=ui.t.example";
    for (script, command, expected) in [
        ("", "set ui-host=ann.t.example", "in use by tenant ann"),
        ("", "set ui-host=x--ann.t.example", "in use by tenant ann"),
        ("", "set ui-host=a.test ui-secret=pem", "no secret `pem`"),
        ("svc web label=skep.routes:ui.t.example", set, "in use by route ui.t.example"),
        (
            "as lab svc lab_web label=skep.routes:*.a.test",
            "set ui-host=ui.a.test",
            "in use by route",
        ),
        (set, "tenant ui", "reserved"),
        (set, "svc web label=skep.routes:ui.t.example/x", "serves the web UI"),
        ("set ui-host=ann.u.example", "set tenant-domain=u.example", "reserved"),
        (
            "set ui-host=ui.a.test; tenant bob domains=a.test",
            "as bob svc bob_web label=skep.routes:*.a.test",
            "a route for *.a.test",
        ),
    ] {
        let mut swarm = swarm("");
        run(&mut swarm, script).unwrap();
        let error = run(&mut swarm, command).unwrap_err().message;
        assert!(error.contains(expected), "{script}; {command}: {error}");
    }
}
