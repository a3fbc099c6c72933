//! Uploads the stores and volumes of this node, while backups are enabled.
//!
//! A store's backup is a *generation*: a snapshot, and logs with the pages that changed since.
//! `skep_wal` defines their content. An idle store has no timer, and uploads nothing.
//!
//! | situation | action |
//! |---|---|
//! | a store has no generation, or the leader has voided it | upload a snapshot |
//! | it has changed | upload a log, at most once per upload period |
//! | the logs outgrow the snapshot or span a day, the leader's clock went back, or the machine rebooted | upload a snapshot, and go on with logs until it is complete |
//! | a backup is requested | upload up to the last commit, and then report the request as covered |
//! | an upload fails | repeat it. Changes wait in bounded memory, then merge into one round. |
//! | a page is damaged | store no object with it, tell the leader, and go on with logs if possible |
//! | the daemon restarts | continue the generation if the files tell what changed since |
//!
//! | module | job |
//! |---|---|
//! | `uploader` | the generations of one store |
//! | `logs` | the logs of one generation |
//! | `position` | how far a generation is, and its file |
//! | `lineage` | which backup the data on this disk contains |
//! | `client` | encrypts objects and streams them to the leader |
//! | `reporter` | tells the leader how current each store is, and follows its orders |
//! | `volumes` | uploads and restores volumes |
//! | `volume_moves` | sends and receives volumes that move |
//!
//! A node has the public key and nothing else: it cannot reach the target, or name an object.

pub(crate) mod client;
pub(crate) mod lineage;
mod logs;
mod position;
mod reporter;
pub(crate) mod snapshot;
mod uploader;
mod volume_moves;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_api::{Id, StoreRecord};
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

use self::client::BackupClient;
pub(crate) use self::reporter::Reporter;
use self::uploader::Uploader;
pub(crate) use self::volume_moves::{check_volumes, move_volume};
pub(crate) use self::volumes::restore as restore_volume;
use crate::home::Home;
use crate::replicated::Replicas;

/// The changes of all stores that wait in memory for their upload.
const BUFFERED_BYTES_MAX: usize = 48 << 20;
/// The stores that resume at once. Each occupies a store thread while its logs are scanned.
const RESUMING_MAX: usize = 4;

/// What the uploaders of a node share.
struct Shared {
    home: Arc<Home>,
    replicas: Arc<Replicas>,
    client: BackupClient,
    memory: Arc<Semaphore>,
    resuming: Semaphore,
}

/// Runs an uploader for each store that needs one, until the handle is dropped.
pub(crate) fn start(
    home: &Arc<Home>,
    replicas: &Arc<Replicas>,
    client: &BackupClient,
) -> AbortOnDropHandle<Option<()>> {
    let shared = Arc::new(Shared {
        home: home.clone(),
        replicas: replicas.clone(),
        client: client.clone(),
        memory: Arc::new(Semaphore::new(BUFFERED_BYTES_MAX)),
        resuming: Semaphore::new(RESUMING_MAX),
    });
    let mut plan = client.plan();
    let mut table = home.table.subscribe();
    let mut replicated = replicas.served.subscribe();
    AbortOnDropHandle::new(tokio::spawn(skep_api::boxed(async move {
        let mut running = BTreeMap::<Id<StoreRecord>, (String, AbortOnDropHandle<()>)>::new();
        loop {
            table.mark_unchanged();
            replicated.mark_unchanged();
            let (set, request) =
                plan.borrow_and_update().as_ref().map(|it| (it.set.clone(), it.requested)).unzip();
            let mut wanted = BTreeSet::new();
            if set.is_some() {
                wanted.clone_from(&replicated.borrow());
                wanted.extend(table.borrow().hosted.keys());
            }
            let is_outdated = |id: &Id<StoreRecord>, (old, _): &mut (String, _)| {
                !wanted.contains(id) || Some(&*old) != set.as_ref()
            };
            let outdated = Vec::from_iter(running.extract_if(.., is_outdated));
            for (id, (_, task)) in outdated {
                task.abort();
                // It must not report, or touch its file, once its successor runs.
                let _ = task.await;
                shared.client.forget(id);
            }
            if let Some(set) = &set {
                for id in wanted {
                    running.entry(id).or_insert_with(|| {
                        let uploader = Uploader::new(shared.clone(), id, set.clone());
                        (
                            set.clone(),
                            AbortOnDropHandle::new(tokio::spawn(skep_api::boxed(uploader.run()))),
                        )
                    });
                }
            }
            shared.client.set_listed(request.unwrap_or_default());
            tokio::select! {
                changed = plan.changed() => changed.ok()?,
                changed = table.changed(), if set.is_some() => changed.ok()?,
                changed = replicated.changed(), if set.is_some() => changed.ok()?,
            }
        }
    })))
}
