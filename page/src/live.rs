//! `GET /api/live`: all rows, then what changes, as it changes.
//!
//! What is seen is painted once for all viewers of an access, by a task that lives as long as there are any.
//! It waits for the store to move and then rests longer than it worked, and nobody else paints meanwhile:
//! however much happens, and whoever looks, that costs a manager a small share of a core. A viewer gets the difference between what it has and what is
//! there when its connection has room: who is slow sees fewer steps, and the same end.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use axum::extract::State;
use axum::response::sse::{Event, KeepAlive, Sse};
use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use parking_lot::{Mutex, MutexGuard};
use skep_api::Time;
use skep_wire::pb;
use tokio::sync::watch;
use tonic::{Code, Status};

use crate::api::Api;
use crate::rows::{Rows, difference, trouble};
use crate::session::Brush;
use crate::snapshot;
use crate::usage::Hour;

/// After a picture comes a rest of so many times what it took.
const REST: u32 = 40;
/// Nobody sees more than ten pictures a second.
const REST_MIN: Duration = Duration::from_millis(100);
const REST_MAX: Duration = Duration::from_secs(2);
/// How long to wait for managers that don't answer before they are asked again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// What happened last, as far as it is shown.
const EVENTS_MAX: usize = 100;
/// Messages that are taken at once: more than come between two pictures.
const MESSAGES_MAX: usize = 4096;

type Show = watch::Sender<Arc<Rows>>;

/// Where the swarm is seen, while anybody looks.
#[derive(Clone)]
pub(crate) struct Stage {
    api: Api,
    brush: Brush,
    now: Arc<Mutex<Now>>,
}

/// What there is on a stage.
#[derive(Default)]
enum Now {
    /// Nobody looks.
    #[default]
    Nothing,
    Show(Show),
    /// Managers let these viewers see nothing any more.
    Over,
}

impl Stage {
    pub(crate) fn new(api: Api, brush: Brush) -> Self {
        Self { api, brush, now: Arc::default() }
    }

    pub(crate) fn is_over(&self) -> bool {
        matches!(*self.now(), Now::Over)
    }

    fn look(&self) -> watch::Receiver<Arc<Rows>> {
        let mut now = self.now();
        if let Now::Show(show) = &*now {
            return show.subscribe();
        }
        let (show, viewer) = watch::channel(Arc::default());
        *now = Now::Show(show.clone());
        tokio::spawn(self.clone().run(show));
        viewer
    }

    fn now(&self) -> MutexGuard<'_, Now> {
        self.now.lock()
    }

    async fn run(self, show: Show) {
        loop {
            let is_over = tokio::select! {
                () = show.closed() => false,
                () = self.paint(&show) => true,
            };
            let mut now = self.now();
            if is_over {
                *now = Now::Over;
                return;
            }
            // Somebody may have come meanwhile.
            if show.receiver_count() == 0 {
                *now = Now::Nothing;
                return;
            }
        }
    }

    /// Paints until managers refuse to show anything.
    async fn paint(&self, show: &Show) {
        loop {
            let Err(status) = self.follow(show).await;
            tracing::debug!(%status, "the web UI's update stream ended");
            if status.code() == Code::PermissionDenied {
                return;
            }
            let mut rows = Rows::clone(&show.borrow());
            rows.extend([trouble(&skep_wire::from_status(&status))]);
            show.send_replace(Arc::new(rows));
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn follow(&self, show: &Show) -> Result<Infallible, Status> {
        let mut control = self.api.control();
        let moved = control.watch(pb::WatchRequest {}).await?.into_inner();
        let since = pb::EventsRequest { since_ns: Some(0), ..Default::default() };
        let events = control.events(since).await?.into_inner();
        let moved = moved.map(|message| message.map(|_| Told::default()));
        let events = events.map(|message| {
            message.map(|message| Told { events: message.events, ..Told::default() })
        });
        let told = stream::select(stream::select(moved, events), usage(&self.api).await);
        let mut messages = told.ready_chunks(MESSAGES_MAX);
        let (mut told, mut hour) = (VecDeque::new(), Hour::default());
        loop {
            let came = messages.next().await.unwrap_or_default();
            if came.is_empty() {
                return Err(Status::unavailable("the manager is stopping"));
            }
            for message in came {
                let Told { events, usage } = message?;
                told.extend(events);
                usage.into_iter().for_each(|usage| hour.add(clock(), usage));
            }
            told.drain(..told.len().saturating_sub(EVENTS_MAX));
            let before = show.borrow().clone();
            let brush = self.brush.lock().await;
            let start = Instant::now();
            let mut rows = snapshot::paint(&self.api, &told, &before).await?;
            rows.extend(hour.rows());
            show.send_replace(Arc::new(rows));
            tokio::time::sleep((start.elapsed() * REST).min(REST_MAX)).await;
            drop(brush);
            tokio::time::sleep(REST_MIN.saturating_sub(start.elapsed())).await;
        }
    }
}

/// What comes between two pictures.
#[derive(Default)]
struct Told {
    events: Vec<pb::Event>,
    usage: Vec<pb::NodeUsage>,
}

/// What nodes use. Without it the page shows all the rest.
async fn usage(api: &Api) -> BoxStream<'static, Result<Told, Status>> {
    let of = pb::UsageOf::UsageHour as i32;
    let request = pb::LogsRequest { usage: of, follow: true, ..Default::default() };
    match api.logs().read(request).await {
        Ok(messages) => {
            let told = messages.into_inner().filter_map(|message| std::future::ready(message.ok()));
            told.map(|message| Ok(Told { usage: message.usage, ..Told::default() })).boxed()
        }
        Err(status) => {
            tracing::debug!(%status, "the web UI cannot read the nodes' resource usage");
            stream::empty().boxed()
        }
    }
}

fn clock() -> Time {
    Time::ZERO.after(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
}

pub(crate) async fn watch(
    State(stage): State<Stage>,
) -> Sse<impl Stream<Item = Result<Event, Infallible>>> {
    let mut show = stage.look();
    show.mark_changed();
    let seen: Arc<Rows> = Arc::default();
    let changes = stream::unfold(Some((show, seen)), |looking| async move {
        let (mut show, seen) = looking?;
        loop {
            if show.changed().await.is_err() {
                // A browser would come again and again to a stream that only ends, and passes over an
                // event without data.
                return Some((Ok(Event::default().event("over").data("signed out")), None));
            }
            let now = show.borrow_and_update().clone();
            if let Some(changes) = difference(&seen, &now) {
                return Some((Ok(Event::default().data(changes)), Some((show, now))));
            }
        }
    });
    Sse::new(changes).keep_alive(KeepAlive::default())
}
