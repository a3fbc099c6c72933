//! Tasks stay on the node that has a standalone task's files, or the other replicas' blobs.

use skep_api::{BLOBS_DIRECTORY, Mode};

use super::volumes::place;
use crate::admit_create_service;
use crate::tests::{cluster, service_spec};

#[test]
fn a_standalone_task_returns_to_its_files() {
    for (mode, slot, script, expected) in [
        ("replicas=1", "app.1", "update app replicas=0\nrun\nupdate app replicas=1", "n2"),
        ("replicas=1", "app.1", "history 0\nstate app.1 failed\nrun\nwait 10", "n2"),
        ("replicas=1", "app.1", "history 0\nnode n2 drain\nrun\nwait 10\nrun\nlead", "files"),
        ("replicas=1", "app.1", "update app constraint=node.hostname==n1", "n1"),
        ("mode=job:1/1", "app.0", "state app.0 complete\nrun\nupdate app env=A=1", "n2"),
    ] {
        let mut swarm = cluster("node n1 pause\nnode n2");
        swarm.run(&format!("svc app standalone=keep {mode}\nsvc other\nrun\nnode n1 active"));
        let first = swarm.find(slot).id;
        swarm.run(&format!("{script}\nrun"));
        assert_ne!(swarm.find(slot).id, first, "{script}");
        assert!(place(&swarm, slot).contains(expected), "{script}: {}", place(&swarm, slot));
    }
}

#[test]
fn replicas_share_the_node_of_their_blobs() {
    for (volume, replicas, nodes) in [("blobs", 1, 1), ("blobs", 3, 1), ("b-{{.Task.Slot}}", 3, 3)]
    {
        let mut swarm = cluster("node n1\nnode n2\nnode n3");
        let mut spec = service_spec("web", &[&format!("volume={volume}")]);
        BLOBS_DIRECTORY.clone_into(&mut spec.task.component.mounts[0].target);
        spec.mode = Mode::Replicated { replicas };
        let admitted = admit_create_service(&swarm.view(), spec, &mut swarm.ids).unwrap();
        swarm.apply(admitted.changes);
        swarm.run("run\nupdate web replicas=3\nrun\nupdate web env=A=1\nrun");
        let places = ["web.1", "web.2", "web.3"].map(|slot| place(&swarm, slot));
        assert_eq!(std::collections::BTreeSet::from(places).len(), nodes, "{volume} {replicas}");
    }
}
