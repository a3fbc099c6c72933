mod choice;
mod pins;
mod saves;
mod secrets;

use skep_api::{Digest, ImageInfo, NetworkSpec, SecretBytes, WorkloadKind};

use super::*;
use crate::tests::{Cluster, cluster, config_spec, secret_spec, service_spec};
use crate::{
    Content, Prune, StackRequest, admit_put_image, admit_remove_stack, admit_rotate_secret,
    admit_stack, admit_update_settings, note_rollouts,
};

const STACK: &str = "s";

fn swarm() -> Cluster {
    let mut swarm = cluster("node n1");
    // The times in the golden files count this entry.
    swarm.apply(Vec::new());
    swarm
}

fn history(view: &View) -> History<'_> {
    History::of(view, STACK, &|_| Vec::new())
}

/// Writes as a manager does.
fn commit(swarm: &mut Cluster, mut changes: Vec<Change>, provenance: &Provenance) {
    let view = swarm.view();
    note_rollouts(&view, &mut changes);
    changes.extend(record(&view, &changes, ("ann", provenance, swarm.now), &|_| Vec::new()));
    swarm.apply(changes);
}

/// Also lets the update end.
fn write(swarm: &mut Cluster, changes: Vec<Change>) {
    commit(swarm, changes, &Provenance::new("0123abcd".to_owned(), "Ship it".to_owned()).unwrap());
    swarm.run("run\nwait 30\nrun");
}

/// Each service is a name and its settings.
fn request(services: &[&str]) -> StackRequest {
    let spec = |text: &&str| {
        let words = Vec::from_iter(text.split(' '));
        service_spec(&format!("s_{}", words[0]), &words[1..])
    };
    StackRequest {
        stack: STACK.to_owned(),
        networks: vec![NetworkSpec { name: "s_net".to_owned(), ..NetworkSpec::default() }],
        secrets: vec![secret_spec("s_key", "leaked")],
        configs: vec![config_spec("s_file", "{}")],
        services: services.iter().map(spec).collect(),
        external_networks: Vec::new(),
        prune: Prune::Remove,
        content: Content::Rotates,
    }
}

fn deploy(swarm: &mut Cluster, services: &[&str]) {
    let (changes, _) = admit_stack(&swarm.view(), request(services), &mut swarm.ids).unwrap();
    write(swarm, changes);
}

/// Returns the rollback's notes.
fn begin_rollback(swarm: &mut Cluster, to: &str) -> skep_api::Result<Vec<String>> {
    let view = swarm.view();
    let history = history(&view);
    let Choice { revision, is_repeated, .. } = history.choose(to)?;
    let (mut changes, _, notes) = history.admit_rollback(revision, Prune::Keep, &mut swarm.ids)?;
    if is_repeated {
        changes.extend(history.admit_completion(&mut swarm.ids)?.0);
    }
    commit(swarm, changes, &history.rollback_provenance(revision, to));
    Ok(skep_api::Note::texts(notes))
}

/// The same for a client that waits.
fn roll_back(swarm: &mut Cluster, to: &str) -> skep_api::Result<Vec<String>> {
    let notes = begin_rollback(swarm, to)?;
    swarm.run("run\nwait 30\nrun\nwait 30\nrun");
    swarm.apply(history(&swarm.view()).confirm_rollback());
    Ok(notes)
}

fn ids(swarm: &Cluster) -> Vec<String> {
    history(&swarm.view()).entries().map(|it| it.id.clone()).collect()
}

/// The name and image of each service.
fn services(swarm: &Cluster) -> BTreeSet<String> {
    let describe = |it: &Service| format!("{} {}", it.spec.name, it.spec.task.component.image);
    swarm.view().services().map(describe).collect()
}

fn set(items: &[&str]) -> BTreeSet<String> {
    items.iter().map(|it| (*it).to_owned()).collect()
}

#[test]
fn only_another_content_is_another_revision() {
    let (mut swarm, web) = (swarm(), "web image=web:1 secret=s_key net=s_net");
    deploy(&mut swarm, &[web]);
    let first = ids(&swarm);
    deploy(&mut swarm, &[web]);
    swarm.run("update s_web force=1\nrun\nwait 30\nrun");
    let value = SecretBytes::new(b"fresh".to_vec());
    let (rotation, _) = admit_rotate_secret(&swarm.view(), "s_key", value, &mut swarm.ids).unwrap();
    write(&mut swarm, rotation);
    assert_eq!(ids(&swarm), first);

    deploy(&mut swarm, &["web image=web:2 secret=s_key net=s_net"]);
    deploy(&mut swarm, &[web]);
    let all = ids(&swarm);
    assert_eq!((all.len(), &all[0], &all[2]), (3, &first[0], &first[0]));
    assert_ne!(all[1], first[0]);
    let view = swarm.view();
    let newest = history(&view).entries().next().unwrap().clone();
    assert_eq!((&*newest.author, &*newest.provenance.message), ("ann", "Ship it"));
}

#[test]
fn a_rollback_keeps_a_rotated_secret_even_for_a_service_that_it_restores() {
    for later in ["web image=web:2 secret=s_key", "site image=web:2 secret=s_key"] {
        let mut swarm = swarm();
        deploy(&mut swarm, &["web image=web:1 secret=s_key"]);
        deploy(&mut swarm, &[later]);
        let value = SecretBytes::new(b"fresh".to_vec());
        let rotation = admit_rotate_secret(&swarm.view(), "s_key", value, &mut swarm.ids);
        write(&mut swarm, rotation.unwrap().0);
        roll_back(&mut swarm, "").unwrap();
        assert_eq!(services(&swarm), set(&["s_web web:1"]), "{later}");
        let view = swarm.view();
        let used = view.service_named("s_web").unwrap().spec.task.component.secrets[0].id;
        assert_eq!(view.secret(used).unwrap().spec.data.expose(), b"fresh", "{later}");
    }
}

#[test]
fn a_rollback_undoes_renames_and_spares_a_service_that_was_added() {
    let mut swarm = swarm();
    deploy(&mut swarm, &["a image=web:1"]);
    deploy(&mut swarm, &["b image=web:2"]);
    deploy(&mut swarm, &["c image=web:3"]);
    deploy(&mut swarm, &["c image=web:3", "db image=db:1"]);
    let notes = roll_back(&mut swarm, "4").unwrap();
    assert_eq!(services(&swarm), set(&["s_a web:1", "s_db db:1"]));
    assert_eq!(
        notes,
        ["service s_db was added later and stays; `skep service rm s_db` removes it"]
    );
}

#[test]
fn a_rollback_takes_at_most_one_added_service_for_the_new_name_of_a_removed_one() {
    for (later, stays) in [
        (&["b image=b:1"][..], &[][..]),
        (&["b image=b:1 port=80:80", "c image=a:2"], &["s_c a:2"]),
        (&["b image=a:2", "db image=db:1"], &["s_db db:1"]),
        (&["b image=b:1", "db image=db:1 volume=data"], &["s_db db:1"]),
        (&["b image=b:1", "job image=a:2 mode=job:1/1"], &["s_job a:2"]),
        (&["b image=b:1", "c image=c:1"], &["s_b b:1", "s_c c:1"]),
        (&["db image=db:1 volume=data"], &["s_db db:1"]),
    ] {
        let mut swarm = swarm();
        deploy(&mut swarm, &["a image=a:1 port=80:80"]);
        deploy(&mut swarm, later);
        roll_back(&mut swarm, "").unwrap();
        assert_eq!(services(&swarm), &set(stays) | &set(&["s_a a:1"]), "{later:?}");
    }
}

#[test]
fn an_ambiguous_rename_does_not_hide_a_clear_one() {
    let mut swarm = swarm();
    deploy(&mut swarm, &["db image=db:1 volume=data", "web image=web:1"]);
    deploy(&mut swarm, &["database image=other:1 volume=data", "x image=x:1", "y image=y:1"]);
    roll_back(&mut swarm, "").unwrap();
    assert_eq!(services(&swarm), set(&["s_db db:1", "s_web web:1", "s_x x:1", "s_y y:1"]));
}

#[test]
fn a_replaced_value_does_not_return_when_the_current_version_is_removed() {
    let (mut swarm, web) = (swarm(), "web image=web:1 secret=s_key");
    deploy(&mut swarm, &[web]);
    deploy(&mut swarm, &["web image=web:2"]);
    let value = SecretBytes::new(b"fresh".to_vec());
    let (rotation, _) = admit_rotate_secret(&swarm.view(), "s_key", value, &mut swarm.ids).unwrap();
    write(&mut swarm, rotation);
    let current = swarm.view().secret_named("s_key-v2").unwrap().id;
    swarm.apply(crate::admit_remove_secret(&swarm.view(), current).unwrap());
    let deployed = admit_stack(&swarm.view(), request(&[web]), &mut swarm.ids).map(drop);
    for refusal in [deployed.unwrap_err(), roll_back(&mut swarm, "").unwrap_err()] {
        assert!(refusal.message.contains("only values that a rotation has replaced"), "{refusal}");
    }
}

#[test]
fn undoing_a_deploy_spares_a_service_that_only_got_a_new_secret_value() {
    let (mut swarm, web) = (swarm(), "web image=web:1 secret=s_key");
    deploy(&mut swarm, &[web]);
    let fresh = StackRequest { secrets: vec![secret_spec("s_key", "fresh")], ..request(&[web]) };
    let (changes, _) = admit_stack(&swarm.view(), fresh, &mut swarm.ids).unwrap();
    write(&mut swarm, changes);
    let step = crate::RollbackStep::Revert(swarm.view().service_named("s_web").unwrap().id);
    let undone = crate::admit_rollback_stack(&swarm.view(), STACK, &[step], &mut swarm.ids);
    assert_eq!(undone.unwrap().0, []);
}

#[test]
fn a_rollback_does_not_run_a_migration_that_was_renamed_since() {
    let mut swarm = swarm();
    for (migration, version) in [("schema", 1), ("migrate", 2)] {
        let job =
            format!("{migration} image=web:{version} restart=none label=skep.before_update:true");
        let waits = format!("label=skep.depends_on:s_{migration}:completed_successfully");
        deploy(&mut swarm, &[&job, &format!("web image=web:{version} {waits}")]);
        swarm.run(&format!("state s_{migration}.1 complete\nrun\nwait 30\nrun"));
    }
    let notes = roll_back(&mut swarm, "2").unwrap();
    assert_eq!(services(&swarm), set(&["s_migrate web:2", "s_web web:1"]));
    assert_eq!(notes[0], "migration s_schema was removed, and does not run again");
    let view = swarm.view();
    let running = view.tasks().filter(|it| it.status.state == skep_api::TaskState::Running);
    let images = running.map(|it| &*view.spec_of(it).unwrap().task.component.image);
    assert_eq!(Vec::from_iter(images), ["web:1"]);
}

#[test]
fn a_rollback_replaces_a_service_of_another_mode_and_one_that_has_its_port() {
    let mut swarm = swarm();
    deploy(&mut swarm, &["a image=web:1 port=80:80", "b image=b:1 mode=global"]);
    deploy(&mut swarm, &["a image=web:1"]);
    deploy(&mut swarm, &["a image=web:1", "b image=b:2", "proxy image=proxy:1 port=80:80"]);
    roll_back(&mut swarm, "3").unwrap();
    assert_eq!(services(&swarm), set(&["s_a web:1", "s_b b:1"]));
    let all = ids(&swarm);
    assert_eq!(all[0], all[3]);
}

#[test]
fn a_rollback_that_needs_a_removed_config_is_refused() {
    let mut swarm = swarm();
    deploy(&mut swarm, &["web image=web:1 config=s_file"]);
    deploy(&mut swarm, &["web image=web:2"]);
    swarm.run("rm config s_file");
    let error = roll_back(&mut swarm, "").unwrap_err();
    assert!(error.message.contains("s_file"), "{error}");
    assert_eq!(services(&swarm), set(&["s_web web:2"]));
}

#[test]
fn a_revision_is_found_by_its_position_or_the_start_of_its_id() {
    let mut swarm = swarm();
    deploy(&mut swarm, &["web image=web:1"]);
    assert!(roll_back(&mut swarm, "").unwrap_err().message.contains("no earlier revision"));
    deploy(&mut swarm, &["web image=web:2"]);
    let (view, all) = (swarm.view(), ids(&swarm));
    let history = history(&view);
    for (name, at) in [("1", 0), ("2", 1), (&all[1][..4], 1), (&all[0], 0)] {
        assert_eq!(history.find(name).unwrap().id, all[at], "{name}");
    }
    for name in ["0", "3", "-1", "latest"] {
        assert_eq!(
            history.find(name).unwrap_err().message,
            format!("stack s has no revision {name}")
        );
    }
}

#[test]
fn the_limit_decides_which_images_stay_and_a_removed_stack_leaves_no_record() {
    let mut swarm = swarm();
    swarm.run("history 0");
    let limit = [("revision-history-limit".to_owned(), "3".to_owned())].into();
    swarm.apply(Vec::from_iter(admit_update_settings(&swarm.view(), &limit).unwrap()));
    for byte in 1..=5 {
        deploy(&mut swarm, &[&format!("web image=web:latest@{}", Digest([byte; 32]))]);
    }
    let (view, kept) = (swarm.view(), BTreeSet::from([3, 4, 5].map(|it| Digest([it; 32]))));
    assert_eq!((ids(&swarm).len(), &view.images_needed(None)), (3, &kept));
    assert_eq!(BTreeSet::from_iter(crate::write::backup::images(&view).into_keys()), kept);

    write(&mut swarm, admit_remove_stack(&view, STACK).unwrap().0);
    let view = swarm.view();
    assert_eq!(view.all::<StackRevision>().count() + view.all::<RevisionSpec>().count(), 0);
}

#[test]
fn the_history_of_an_earlier_release_is_derived_and_then_stored() {
    let mut swarm = cluster("node n1");
    let levels = |swarm: &Cluster| swarm.view().all::<StackRevision>().count();
    let mut write_only = |image: &str| {
        let request = request(&[&format!("web image={image}")]);
        let (changes, _) = admit_stack(&swarm.view(), request, &mut swarm.ids).unwrap();
        swarm.write(changes);
        swarm.run("wait 1");
    };
    write_only("web:1");
    write_only("web:2");
    let derived = ids(&swarm);
    assert_eq!((derived.len(), levels(&swarm)), (2, 0));

    roll_back(&mut swarm, "").unwrap();
    assert_eq!(services(&swarm), set(&["s_web web:1"]));
    assert_eq!((&ids(&swarm)[1..], levels(&swarm)), (&derived[..], 3));
}

#[test]
fn an_automatic_rollback_is_listed_and_is_not_what_a_plain_rollback_undoes() {
    let mut swarm = swarm();
    let web = |image: &str| format!("web image={image} update.action=rollback");
    deploy(&mut swarm, &[&web("web:1")]);
    let first = ids(&swarm).remove(0);
    let bad = admit_stack(&swarm.view(), request(&[&web("web:2")]), &mut swarm.ids);
    let (view, mut changes) = (swarm.view(), bad.unwrap().0);
    let origin = ("ann", &Provenance::default(), swarm.now);
    changes.extend(record(&view, &changes, origin, &|_| Vec::new()));
    swarm.write(changes);
    swarm.run("run\nstate s_web.1 failed\nrun\nwait 30\nrun");

    let view = swarm.view();
    let history = history(&view);
    let automatic = Vec::from_iter(history.entries().map(|it| it.is_automatic_rollback));
    assert_eq!(automatic, [true, false, false]);
    assert_eq!(history.choose("").unwrap().revision.id, first);
}

#[test]
fn differences_name_settings_as_a_compose_file_does() {
    let mut swarm = swarm();
    deploy(&mut swarm, &["web image=web:1 env=MODE=loud", "old image=old:1"]);
    deploy(&mut swarm, &["web image=web:2 env=COLOR=red replicas=2"]);
    let view = swarm.view();
    let history = history(&view);
    let found = history.differences(history.find("2").ok(), history.find("1").unwrap());
    let line = |it: &Difference| {
        let [before, after] = [&it.before, &it.after].map(|it| it.as_deref().unwrap_or("-"));
        format!("{} {} {before} {after}", it.service, it.setting)
    };
    assert_eq!(
        Vec::from_iter(found.iter().map(line)),
        [
            "s_old image old:1 -",
            "s_web environment.COLOR - red",
            "s_web environment.MODE loud -",
            "s_web image web:1 web:2",
        ]
    );
}

#[test]
fn a_stack_keeps_its_own_build_of_a_tag_that_another_stack_has_built() {
    let mut swarm = swarm();
    let mut build = |stack: &str, byte: u8| {
        let digest = Digest([byte; 32]);
        let info = ImageInfo {
            tags: Vec::new(),
            digest,
            component: digest,
            size: skep_api::Bytes(1),
            kind: WorkloadKind::Http,
            imports: Vec::new(),
            exports: Vec::new(),
            created_secs: 0,
        };
        let loaded = admit_put_image(&swarm.view(), "app:latest", info, &mut swarm.ids);
        swarm.apply(loaded.unwrap());
        let (changes, pinned) = admit_build(&swarm.view(), None, stack, ("app", digest));
        swarm.apply(changes);
        if stack == STACK {
            deploy(&mut swarm, &[&format!("web image={pinned}")]);
        }
        let mut spec = service_spec("s_web", &["image=app"]);
        let warning = keep_own_build(&swarm.view(), None, STACK, &mut spec)
            .map(|it| it.map_or_else(|it| format!("refused: {}", it.into_note()), String::from))
            .unwrap_or_default();
        (crate::pinned_digest(&spec.task.component.image).map(|it| it.0[0]), warning)
    };
    assert!(
        build("preview", 1).1.starts_with("refused: image app:latest was built for stack preview")
    );
    assert_eq!(build(STACK, 2), (None, String::new()));
    let (kept, warning) = build("preview", 3);
    assert_eq!(kept, Some(2));
    assert!(warning.contains("last built for stack preview"), "{warning}");
    assert_eq!(build("", 4), (None, String::new()));
}

/// A changed digest would give every stored revision a new ID at the next write.
#[test]
fn the_stored_form_and_the_id_of_a_revision_are_stable() {
    let mut swarm = swarm();
    let web = "web image=web:1 env=A=1 port=80:80 secret=s_key config=s_file net=s_net \
               update.action=rollback constraint=node.role!=x";
    deploy(&mut swarm, &[web]);
    let view = swarm.view();
    let (revision, spec) = (view.all::<StackRevision>().next(), view.all::<RevisionSpec>().next());
    let stored = format!("{}\n", serde_json::to_string(&(revision, spec)).unwrap());
    let golden = include_str!("../../../../../tests/golden/level-8.revision.json");
    assert_eq!(stored, golden);
    let read: ((String, StackRevision), (String, RevisionSpec)) =
        serde_json::from_str(golden).unwrap();
    assert_eq!((Some(&read.0.1), Some(&read.1.1)), (revision.map(|it| it.1), spec.map(|it| it.1)));
}

#[test]
fn validating_a_rollback_gives_the_services_of_its_plan_and_no_revision() {
    let mut swarm = swarm();
    deploy(&mut swarm, &["web image=web:1", "db image=db:1"]);
    deploy(&mut swarm, &["web image=web:2", "db image=db:1"]);
    let view = swarm.view();
    let history = history(&view);
    let mut draft = |_: &View, ids: &mut skep_api::IdGen| -> skep_api::Result<crate::Plan> {
        Ok(history.admit_rollback(history.find("2")?, Prune::Keep, ids)?.0.into())
    };
    let (admission, kind) = (crate::Admission::unrestricted(), crate::WriteKind::Rollback);
    let validated = admission.validate(&view, kind, &mut swarm.ids, &mut draft).unwrap();
    let planned = admission.plan(&view, kind, &mut swarm.ids, &mut draft).unwrap();
    for (plan, has_revision) in [(validated, false), (planned, true)] {
        let written = plan.changes.iter().filter_map(Change::written_service);
        let images = Vec::from_iter(written.map(|it| it.spec.task.component.image.as_str()));
        assert_eq!(images, ["web:1"]);
        assert_eq!(plan.changes.iter().any(is_recording), has_revision);
    }
}
