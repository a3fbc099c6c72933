//! The writable layers and anonymous volumes that outlive their task.
//!
//! | task | its files pass to | they are deleted |
//! |---|---|---|
//! | a standalone task | the next task of its service | once the service and its tasks are gone; volumes only with `docker rm -v` or `--rm` |
//! | a stack's task on the node of `skep up` | the next task of the same slot and service name | with the node's data |
//! | any other, or a user's command | no task | with the task |
//!
//! A kept volume has the name that its first task gave it, and follows the changes of the image.

use std::collections::BTreeSet;
use std::{fs, io};

use cap_std::fs::Dir;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use skep_api::{Assignment, DirSource, Error, Id, Service, standalone};
use skep_runtime::{ImageListing, follow_image, list_image};

use super::{DATA, Metadata, VolumeInfo, Volumes, anonymous_name, io_error, write_metadata};

/// How the name of a standalone task's keeper begins. The ID of its service follows.
const STANDALONE: &str = "service-";
/// The file beside a kept volume's data that lists the image which it follows.
const IMAGE_LISTING: &str = "image.json";

/// Names the tasks that get each other's files. It is valid in a file's name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Keeper(pub(super) String);

/// The mount that a kept volume is for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeptMount {
    pub(super) keeper: Keeper,
    target: String,
}

/// The content of [`IMAGE_LISTING`].
#[derive(Default, Serialize, Deserialize)]
struct Followed {
    image: String,
    files: ImageListing,
}

impl Keeper {
    /// Whether it is a standalone task's, whose service is not among `services`.
    pub(super) fn is_removed(&self, services: &BTreeSet<Id<Service>>) -> bool {
        self.service().is_some_and(|service| !services.contains(&service))
    }

    pub(super) fn service(&self) -> Option<Id<Service>> {
        self.0.strip_prefix(STANDALONE)?.parse().ok()
    }
}

impl KeptMount {
    /// How to delete the volume.
    pub(super) fn remover(&self) -> String {
        match self.keeper.service() {
            Some(service) => format!("run `skep rm {service}` first"),
            None => "`skep down --volumes` deletes both".to_owned(),
        }
    }
}

impl Volumes {
    /// Docker's label for a volume without a chosen name, which a prune takes even without `--all`.
    pub const ANONYMOUS_LABEL: &str = "com.docker.volume.anonymous";

    /// Makes this the node of `skep up`, if `keeps` is set.
    pub(crate) fn keeping_files_of_stacks(self, keeps: bool) -> Self {
        self.0.state.lock().keeps_files_of_stacks = keeps;
        self
    }

    /// Applies the module's table. Blocks.
    pub(crate) fn keeper(&self, task: &Assignment) -> Option<Keeper> {
        if task.grant.labels.contains_key(standalone::LABEL) {
            return (!task.grant.is_attached)
                .then(|| Keeper(format!("{STANDALONE}{}", task.service)));
        }
        let is_kept = !task.grant.is_attached
            && !task.grant.stack.is_empty()
            && self.0.state.lock().keeps_files_of_stacks;
        let (slot, _) = task.name.rsplit_once('.').filter(|_| is_kept)?;
        Some(Keeper(format!("slot-{}", skep_api::Digest(Sha256::digest(slot).into()).hex())))
    }

    /// Replaces each anonymous volume in the task's grant with the one of its keeper, by name. Blocks.
    pub(crate) fn inherit(&self, task: &mut Assignment, keeper: &Keeper) -> Result<(), Error> {
        let is_temporary =
            task.grant.labels.get(standalone::LABEL).is_some_and(|it| it == standalone::REMOVE);
        for dir in task.grant.dirs.iter_mut().filter(|it| it.source == DirSource::Anonymous) {
            let mount = KeptMount { keeper: keeper.clone(), target: dir.path.clone() };
            let name = match self.kept_for(&mount) {
                Some(name) => name,
                None => {
                    let name = anonymous_name(task.task, &dir.path);
                    self.claim_one(&name, Some(task.task), &task.grant.storage)?;
                    let keep = |it: &mut Metadata| {
                        (it.kept, it.is_temporary) = (Some(mount), is_temporary)
                    };
                    self.change(&name, keep).map_err(io_error("keep", &name))?;
                    name
                }
            };
            dir.source = DirSource::Volume(name);
        }
        self.hold(task.task, &task.grant.dirs);
        Ok(())
    }

    /// Gives a kept volume the files that `image` has changed at its mount point. Blocks.
    pub(crate) fn follow(
        &self,
        name: &str,
        image: &str,
        content: Option<&Dir>,
    ) -> Result<(), Error> {
        if self.0.state.lock().volumes.get(name).is_none_or(|it| it.kept.is_none()) {
            return Ok(());
        }
        let volume = self.0.root.join(name);
        let follow = || {
            let old: Option<Followed> = match fs::read(volume.join(IMAGE_LISTING)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                bytes => Some(serde_json::from_slice(&bytes?)?),
            };
            // A tag without a digest may have moved.
            if old.as_ref().is_some_and(|old| old.image == image && image.contains('@')) {
                return Ok(());
            }
            let files = content.map(list_image).transpose()?.unwrap_or_default();
            let new = Followed { image: image.to_owned(), files };
            if let Some(old) = old {
                let data = Dir::open_ambient_dir(volume.join(DATA), cap_std::ambient_authority())?;
                // Without files, nothing is read from the image.
                follow_image(&data, &old.files, content.unwrap_or(&data), &new.files)?;
            }
            let temporary = volume.join(format!("{}{IMAGE_LISTING}", super::MAKING));
            let path = volume.join(IMAGE_LISTING);
            let mut file =
                skep_durable::Replacement::create(&path, temporary, skep_durable::SHARED)?;
            io::Write::write_all(&mut file, &serde_json::to_vec(&new)?)?;
            file.commit()
        };
        Ok(follow().map_err(io_error("update the image's files in", name))?)
    }

    /// The services of the standalone tasks that may have files here.
    pub(crate) fn standalone(&self) -> BTreeSet<Id<Service>> {
        let state = self.0.state.lock();
        let of_volumes = state.volumes.values().filter_map(|it| Some(&it.kept.as_ref()?.keeper));
        let of_layers = state.kept_layers.values().map(|(keeper, _)| keeper);
        of_volumes.chain(of_layers).filter_map(Keeper::service).collect()
    }

    /// Deletes the files of the standalone tasks whose services are not among `services`. Their volumes
    /// stay, like those of `volume create` without a name.
    pub(crate) fn retain_standalone(&self, services: &BTreeSet<Id<Service>>) {
        self.remove_where(|it| {
            it.is_temporary && it.kept.as_ref().is_some_and(|it| it.keeper.is_removed(services))
        });
        let is_left = |it: &VolumeInfo| it.kept_for.is_some_and(|id| !services.contains(&id));
        for VolumeInfo { name, .. } in self.list().into_iter().filter(is_left) {
            let room = self.0.state.lock().check_room_for(&name).map_err(io::Error::other);
            let release = |it: &mut Metadata| {
                (it.kept, it.anonymous_of) = (None, None);
                it.labels.insert(Self::ANONYMOUS_LABEL.to_owned(), String::new());
            };
            if let Err(error) = room.and_then(|()| self.change(&name, release)) {
                tracing::warn!(volume = name, %error, "cannot release the volume of a removed task");
            }
        }
        self.retain_layers(services);
        self.retain_marks(services);
    }

    fn kept_for(&self, mount: &KeptMount) -> Option<String> {
        let state = self.0.state.lock();
        let found = state.volumes.iter().find(|(_, it)| it.kept.as_ref() == Some(mount));
        found.map(|(name, _)| name.clone())
    }

    fn change(&self, name: &str, change: impl FnOnce(&mut Metadata)) -> io::Result<()> {
        let mut state = self.0.state.lock();
        let stored = state.volumes.get_mut(name).ok_or(io::ErrorKind::NotFound)?;
        let mut next = stored.clone();
        change(&mut next);
        write_metadata(&self.0.root.join(name), &next)?;
        self.note_change(&next);
        *stored = next;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use skep_api::{Bytes, DirGrant, Grant, TaskState, TaskStatus, Time};

    use super::*;
    use crate::testing::NO_RESERVE;

    /// A task of service 7 with an anonymous volume.
    fn task(id: u128, slot: &str, stack: &str) -> Assignment {
        let source = DirSource::Anonymous;
        let dirs = vec![DirGrant {
            path: "/own".into(),
            source,
            read_only: false,
            size: None,
            subpath: None,
        }];
        Assignment {
            task: Id::from_u128(id),
            service: Id::from_u128(7),
            name: format!("{slot}.{id}"),
            desired: TaskState::Running,
            status: TaskStatus::default(),
            grant: Grant { dirs, stack: stack.to_owned(), ..Grant::default() },
            ports: Vec::new(),
            registry_auth: None,
            restart: None,
            kill: None,
            created_at: Time::ZERO,
        }
    }

    #[tokio::test]
    async fn on_the_node_of_up_the_tasks_of_one_slot_share_their_files() {
        let root = tempfile::tempdir().unwrap();
        let volumes = Volumes::open(root.path(), NO_RESERVE).unwrap();
        assert_eq!(volumes.keeper(&task(1, "s_web.1", "s")), None);
        let volumes = volumes.keeping_files_of_stacks(true);
        let [first, next, other] =
            [(1, "s_web.1"), (2, "s_web.1"), (3, "s_web.2")].map(|(id, slot)| {
                let keeper = volumes.keeper(&task(id, slot, "s"));
                volumes.layer(Id::from_u128(id), keeper, Bytes::mib(1), None).unwrap()
            });
        assert!(std::sync::Arc::ptr_eq(&first, &next) && !std::sync::Arc::ptr_eq(&first, &other));
        assert_eq!(volumes.keeper(&task(4, "job.0", "")), None);
        let mut attached = task(5, "s_web.1", "s");
        attached.grant.is_attached = true;
        assert_eq!(volumes.keeper(&attached), None);
    }

    #[tokio::test]
    async fn a_stored_volume_passes_to_the_next_task_until_its_service_is_removed() {
        let root = tempfile::tempdir().unwrap();
        let (volume, golden) = (root.path().join("first"), "/../tests/golden/level-11.kept-volume");
        fs::create_dir_all(volume.join(DATA)).unwrap();
        for name in [super::super::METADATA, IMAGE_LISTING] {
            let stored = format!("{}{golden}/{name}", env!("CARGO_MANIFEST_DIR"));
            fs::copy(stored, volume.join(name)).unwrap();
        }
        let volumes = Volumes::open(root.path(), NO_RESERVE).unwrap();
        volumes.retain(&BTreeSet::new());
        volumes.retain_standalone(&[Id::from_u128(7)].into());
        let refusal = volumes.remove("first").await.unwrap_err().to_string();
        assert!(refusal.contains("`skep rm 0000000000000000000000007`"), "{refusal}");

        let mut next = task(2, "app.1", "");
        next.grant.labels.insert(standalone::LABEL.into(), "keep".into());
        let keeper = volumes.keeper(&next).unwrap();
        volumes.inherit(&mut next, &keeper).unwrap();
        assert_eq!(next.grant.dirs[0].source, DirSource::Volume("first".into()));

        let image = tempfile::tempdir().unwrap();
        let image = Dir::open_ambient_dir(image.path(), cap_std::ambient_authority()).unwrap();
        image.write("code", "new").unwrap();
        volumes.follow("first", "app:1@sha256:2", Some(&image)).unwrap();
        assert_eq!(fs::read(volume.join("_data/code")).unwrap(), b"new");
        volumes.release(next.task);
        volumes.retain_standalone(&BTreeSet::new());
        let reopened = Volumes::open(root.path(), NO_RESERVE).unwrap();
        reopened.retain(&BTreeSet::new());
        assert!(reopened.list()[0].labels.contains_key(Volumes::ANONYMOUS_LABEL));
        assert!(volume.join("_data/code").exists());
        reopened.remove("first").await.unwrap();
    }

    #[tokio::test]
    async fn a_volume_leaves_with_its_standalone_task_only_on_request() {
        for (mark, is_named, left) in [("keep", false, 1), ("keep", true, 0), ("remove", false, 0)]
        {
            let root = tempfile::tempdir().unwrap();
            let (volumes, mut task) =
                (Volumes::open(root.path(), NO_RESERVE).unwrap(), task(1, "app.1", ""));
            task.grant.labels.insert(standalone::LABEL.into(), mark.into());
            let keeper = volumes.keeper(&task).unwrap();
            volumes.inherit(&mut task, &keeper).unwrap();
            volumes.release(task.task);
            let volumes = Volumes::open(root.path(), NO_RESERVE).unwrap();
            volumes.retain(&BTreeSet::new());
            let volume = volumes.list().remove(0);
            assert_eq!(volume.kept_for, Some(task.service));
            let stored =
                fs::read_to_string(volume.mountpoint.with_file_name("volume.json")).unwrap();
            assert_eq!(stored.contains(r#""is_temporary":true"#), mark == "remove");
            if is_named {
                volumes.remove_kept(&volume.name).await.unwrap();
            }
            volumes.retain_standalone(&BTreeSet::new());
            assert_eq!(volumes.list().len(), left, "{mark} {is_named}");
        }
    }
}
