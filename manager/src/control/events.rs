//! Streams object events to subscribers.

use std::sync::Arc;

use futures_util::stream::{self, Stream};
use skep_api::{Result, Time};
use skep_manager_core::Told;
use skep_wire::{EventFilters, pb};
use tokio::sync::watch;
use tonic::Status;

use super::Inner;
use crate::clock::sleep;

/// Notifies immediately, then whenever the store has changed since the last message.
pub(super) fn moves(
    inner: Arc<Inner>,
) -> impl Stream<Item = std::result::Result<pb::WatchMessage, Status>> {
    let mut moved = inner.group.reader().watch();
    moved.mark_changed();
    stream::try_unfold((inner, moved), |(inner, mut moved)| async move {
        tokio::select! {
            () = inner.stop.cancelled() => {
                return Err(Status::unavailable("the manager is stopping"));
            }
            _ = moved.changed() => {}
        }
        let version = moved.borrow_and_update().index;
        Ok(Some((pb::WatchMessage { version }, (inner, moved))))
    })
}

/// An event filter.
#[derive(Debug, Default)]
struct Selection {
    since: Option<Time>,
    until: Option<Time>,
    filters: EventFilters,
}

impl Selection {
    fn read(request: pb::EventsRequest) -> Result<Self> {
        let filters = EventFilters::new(request.filters)?;
        let since = request.since_ns.map(Time::from_nanos);
        Ok(Self { since, until: request.until_ns.map(Time::from_nanos), filters })
    }

    fn accepts(&self, event: &Told, date: Time) -> bool {
        let in_time = self.since.is_none_or(|since| date >= since)
            && self.until.is_none_or(|until| date <= until);
        in_time && self.filters.accepts(&message(event, date))
    }
}

/// A reader of the journal.
struct Reader {
    inner: Arc<Inner>,
    wanted: Selection,
    moved: watch::Receiver<u64>,
    next: u64,
}

impl Reader {
    /// Whether the event matches and the caller may see it.
    fn accepts(&self, event: &Told) -> bool {
        let is_theirs = self.inner.stack.as_ref().is_none_or(|stack| {
            let view = self.inner.group.reader().view();
            // Earlier events may be those of a removed tenant with the same name.
            let tenant = view.tenant_of_stack(stack);
            let record = || view.record_meta::<skep_api::Tenant>(&tenant?.name);
            view.is_in_scope(stack, &event.stack)
                && record().is_none_or(|of| of.created_at <= event.at)
        });
        is_theirs && self.wanted.accepts(event, self.date_of(event))
    }

    fn date_of(&self, event: &Told) -> Time {
        self.inner.group.reader().view().date_of_past(event.at)
    }
}

/// Streams the selected events. Messages are built only when the connection can take them, so
/// nothing is queued.
pub(super) fn stream(
    inner: Arc<Inner>,
    request: pb::EventsRequest,
) -> Result<impl Stream<Item = std::result::Result<pb::EventsMessage, Status>>> {
    let wanted = Selection::read(request)?;
    let journal = &inner.group.reader().journal;
    let mut moved = journal.watch();
    let end = *moved.borrow_and_update();
    // Past events are sent only with `since` or `until`.
    let from_start = wanted.since.is_some() || wanted.until.is_some();
    let next = if from_start { journal.oldest() } else { end };
    let reader = Reader { inner, wanted, moved, next };
    Ok(stream::try_unfold(reader, |mut reader| async move {
        Ok(reader.next().await?.map(|message| (message, reader)))
    }))
}

impl Reader {
    /// The next message; `None` at the end of the requested period.
    async fn next(&mut self) -> std::result::Result<Option<pb::EventsMessage>, Status> {
        loop {
            let reader = self.inner.group.reader();
            let until = self.wanted.until.map(|date| reader.view().time_of(date));
            let is_over = until.is_some_and(|until| reader.clock.now() >= until);
            self.moved.borrow_and_update();
            let page = reader.journal.read(self.next);
            self.next = page.next;
            if page.missed > 0 {
                return Err(Status::unavailable(format!(
                    "{} events were dropped before they were read: read faster, or use filters",
                    page.missed
                )));
            }
            let wanted = page.events.iter().filter(|event| self.accepts(event));
            let events: Vec<_> = wanted.map(|event| message(event, self.date_of(event))).collect();
            if !events.is_empty() {
                return Ok(Some(pb::EventsMessage { events }));
            }
            if !page.events.is_empty() {
                continue;
            }
            if is_over {
                return Ok(None);
            }
            let wait = until.map(|until| reader.clock.until(until));
            tokio::select! {
                () = self.inner.stop.cancelled() => {
                    return Err(Status::unavailable("the manager is stopping"));
                }
                _ = self.moved.changed() => {}
                () = sleep(wait) => {}
            }
        }
    }
}

fn message(event: &Told, date: Time) -> pb::Event {
    pb::Event {
        kind: event.kind.to_owned(),
        action: event.action.to_owned(),
        id: event.id.clone(),
        attributes: event.attributes.clone(),
        scope: event.scope().to_owned(),
        at_ns: date.as_nanos(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event() -> Told {
        Told {
            kind: "service",
            action: "update",
            id: "abc".to_owned(),
            attributes: [("name", "web"), ("replicas.new", "3")]
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
            stack: String::new(),
            at: Time::from_secs(100),
        }
    }

    #[test]
    fn filters_choose_events() {
        for (filters, expected) in [
            (&[][..], true),
            (&[("type", "service")], true),
            (&[("type", "node")], false),
            (&[("type", "node"), ("type", "service")], true),
            (&[("event", "update"), ("service", "we")], true),
            (&[("service", "ab")], true),
            (&[("service", "db")], false),
            (&[("node", "web")], false),
            (&[("scope", "swarm")], true),
            (&[("scope", "local")], false),
            (&[("label", "name=web"), ("label", "replicas.new")], true),
            (&[("label", "name=web"), ("label", "other")], false),
            (&[("image", "web")], false),
        ] {
            let filters = filters.iter().map(|(key, value)| pb::EventFilter {
                key: (*key).to_owned(),
                values: vec![(*value).to_owned()],
            });
            let request = pb::EventsRequest { filters: filters.collect(), ..Default::default() };
            let shown = format!("{request:?}");
            let wanted = Selection::read(request).expect("known filters");
            assert_eq!(wanted.accepts(&event(), event().at), expected, "{shown}");
        }
        let filters = vec![pb::EventFilter { key: "bogus".to_owned(), values: Vec::new() }];
        let refused = Selection::read(pb::EventsRequest { filters, ..Default::default() });
        assert_eq!(refused.expect_err("unknown").message, "invalid filter 'bogus'");
    }

    #[test]
    fn moments_choose_events() {
        for (since, until, expected) in [
            (None, None, true),
            (Some(100), None, true),
            (Some(101), None, false),
            (None, Some(100), true),
            (None, Some(99), false),
        ] {
            let [since, until] = [since, until].map(|secs| secs.map(Time::from_secs));
            let wanted = Selection { since, until, ..Selection::default() };
            assert_eq!(wanted.accepts(&event(), event().at), expected);
        }
    }
}
