//! Batches records and sends them to the collector as protobuf over HTTP.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use reqwest::header::{CONTENT_TYPE, RETRY_AFTER};
use reqwest::{Client, Url};
use skep_api::{Error, Id, Task};
use skep_images::{HttpOptions, http_error_cause};
use skep_runtime::TelemetrySignal;
use skep_wire::pb::otlp::{
    ExportLogsServiceRequest, ExportTraceServiceRequest, InstrumentationScope, LogRecord, Resource,
    ResourceLogs, ResourceSpans, ScopeLogs, ScopeSpans, Span,
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::guests::GuestQueue;
use super::retry;

/// The queue limit, about ten thousand spans. As much again may be in flight. Collectors accept
/// messages five times as large.
const QUEUED_BYTES_MAX: usize = 4 << 20;
/// The overhead per record.
const RECORD_COST: usize = 128;
/// The batching interval.
const BATCH_INTERVAL: Duration = Duration::from_secs(1);
/// The collector's response timeout.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stopping node waits for the final flush.
const FINISH_MAX: Duration = Duration::from_secs(2);

/// A collector client. Clones share it.
#[derive(Clone)]
pub struct Exporter(Arc<Inner>);

/// Export counts of one record kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Exported {
    /// Accepted by the collector.
    pub sent: u64,
    /// The queue was full, or the collector rejected them.
    pub dropped: u64,
}

#[derive(Default)]
struct Inner {
    queue: Mutex<Queue>,
    came: Notify,
    spans: Counts,
    lines: Counts,
    guests: Counts,
    stop: CancellationToken,
    sending: TaskTracker,
}

#[derive(Default)]
struct Counts {
    sent: AtomicU64,
    dropped: AtomicU64,
}

#[derive(Default)]
struct Queue {
    bytes: usize,
    spans: Vec<(Arc<Resource>, Span)>,
    lines: Vec<(Arc<Resource>, LogRecord)>,
    guests: GuestQueue,
}

/// The collector.
struct Collector {
    client: Client,
    base: String,
}

/// Why an export failed.
struct Refusal {
    why: String,
    /// Whether a retry may succeed.
    is_passing: bool,
    retry_after: Option<Duration>,
}

impl Exporter {
    /// Sends to the collector at that address, `http://collector:4318`, from now on. Must be called inside a
    /// tokio runtime.
    pub fn start(address: &str) -> Result<Self, Error> {
        let collector = Collector::new(address)?;
        let inner = Arc::new(Inner::default());
        inner.sending.spawn(inner.clone().run(collector));
        inner.sending.close();
        Ok(Self(inner))
    }

    /// Checks an address as [`Self::start`] does, without sending anything.
    pub fn check_address(address: &str) -> Result<(), Error> {
        Collector::new(address).map(drop)
    }

    /// Flushes the queue, with a short timeout.
    pub async fn finish(&self) {
        self.0.stop.cancel();
        // Records unsent by then are lost.
        let _ = tokio::time::timeout(FINISH_MAX, self.0.sending.wait()).await;
    }

    /// Counts of spans.
    pub fn spans(&self) -> Exported {
        self.0.spans.read()
    }

    /// Counts of log lines.
    pub fn lines(&self) -> Exported {
        self.0.lines.read()
    }

    /// Counts of the records that components passed to `wasi:otel`.
    pub fn guest_records(&self) -> Exported {
        self.0.guests.read()
    }

    /// Queues a component's encoded export request, and returns whether there was room.
    pub(super) fn guest_record(
        &self,
        task: Id<Task>,
        signal: TelemetrySignal,
        request: &[u8],
    ) -> bool {
        let is_queued = self.0.queue.lock().guests.push(task, signal, request);
        if is_queued {
            self.0.came.notify_one();
        } else {
            self.0.guests.dropped.fetch_add(1, Ordering::Relaxed);
        }
        is_queued
    }

    pub(super) fn span(&self, resource: &Arc<Resource>, span: Span) {
        let len = span.encoded_len();
        self.put(len, &self.0.spans, |queue| queue.spans.push((resource.clone(), span)));
    }

    pub(super) fn line(&self, resource: &Arc<Resource>, record: LogRecord) {
        let len = record.encoded_len();
        self.put(len, &self.0.lines, |queue| queue.lines.push((resource.clone(), record)));
    }

    fn put(&self, len: usize, counts: &Counts, push: impl FnOnce(&mut Queue)) {
        let mut queue = self.0.queue.lock();
        if queue.bytes + len + RECORD_COST > QUEUED_BYTES_MAX {
            counts.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        queue.bytes += len + RECORD_COST;
        push(&mut queue);
        drop(queue);
        self.0.came.notify_one();
    }
}

impl fmt::Debug for Exporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Exporter(spans: {:?}, lines: {:?})", self.spans(), self.lines())
    }
}

impl Inner {
    async fn run(self: Arc<Self>, collector: Collector) {
        let mut is_last = false;
        while !is_last {
            let gathered = async {
                self.came.notified().await;
                tokio::time::sleep(BATCH_INTERVAL).await;
            };
            tokio::select! {
                () = self.stop.cancelled() => is_last = true,
                () = gathered => {}
            }
            let Queue { spans, lines, guests, .. } = std::mem::take(&mut *self.queue.lock());
            let count = (spans.len(), lines.len());
            let request = traces(spans).encode_to_vec();
            self.send(&collector, "traces", (&self.spans, count.0), request).await;
            let request = logs(lines).encode_to_vec();
            self.send(&collector, "logs", (&self.lines, count.1), request).await;
            for (signal, (count, request)) in guests.requests {
                self.send(&collector, signal.name(), (&self.guests, count), request).await;
            }
        }
    }

    /// Retries until the collector accepts or rejects the records; a stopping node tries only once.
    async fn send(
        &self,
        collector: &Collector,
        signal: &str,
        (counts, count): (&Counts, usize),
        request: Vec<u8>,
    ) {
        if count == 0 {
            return;
        }
        let body = Bytes::from(request);
        let count = count as u64;
        for failures in 0.. {
            let Err(Refusal { why, is_passing, retry_after }) =
                collector.take(signal, body.clone()).await
            else {
                counts.sent.fetch_add(count, Ordering::Relaxed);
                return;
            };
            // Log only the first failure.
            if failures == 0 {
                tracing::warn!(signal, "cannot export to the OpenTelemetry collector: {why}");
            }
            if !is_passing || self.stop.is_cancelled() {
                counts.dropped.fetch_add(count, Ordering::Relaxed);
                return;
            }
            let pause = retry::delay(failures, retry_after, getrandom::u32().unwrap_or(0));
            tokio::select! {
                () = self.stop.cancelled() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }
}

impl Counts {
    fn read(&self) -> Exported {
        Exported {
            sent: self.sent.load(Ordering::Relaxed),
            dropped: self.dropped.load(Ordering::Relaxed),
        }
    }
}

impl Collector {
    fn new(address: &str) -> Result<Self, Error> {
        let base = address.trim_end_matches('/').to_owned();
        let url = Url::parse(&base).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
        let url = url.filter(Url::has_host).ok_or_else(|| {
            Error::invalid(format!("`{address}` is not a valid OpenTelemetry collector address"))
                .hint("use its OTLP/HTTP address, such as `http://127.0.0.1:4318`")
        })?;
        // It follows no redirect, which could take the password and the tasks' logs elsewhere.
        let options = HttpOptions {
            timeout: Some(EXPORT_TIMEOUT),
            ignores_http_proxy: true,
            ..Default::default()
        };
        Ok(Self { client: options.client(&url)?, base })
    }

    async fn take(&self, signal: &str, body: Bytes) -> Result<(), Refusal> {
        let request = self.client.post(format!("{}/v1/{signal}", self.base));
        let sent = request.header(CONTENT_TYPE, "application/x-protobuf").body(body).send().await;
        let response = sent.map_err(|error| Refusal {
            why: http_error_cause(error),
            is_passing: true,
            retry_after: None,
        })?;
        let status = response.status();
        if status.is_success() {
            return Ok(());
        }
        let header = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        Err(Refusal {
            why: format!("it responded with {status}"),
            is_passing: retry::is_retryable(status),
            retry_after: header.and_then(|value| retry::retry_after(value, SystemTime::now())),
        })
    }
}

fn traces(spans: Vec<(Arc<Resource>, Span)>) -> ExportTraceServiceRequest {
    let resource_spans = by_resource(spans).map(|(resource, spans)| ResourceSpans {
        resource,
        scope_spans: vec![ScopeSpans { scope: scope(), spans }],
    });
    ExportTraceServiceRequest { resource_spans: resource_spans.collect() }
}

fn logs(lines: Vec<(Arc<Resource>, LogRecord)>) -> ExportLogsServiceRequest {
    let resource_logs = by_resource(lines).map(|(resource, log_records)| ResourceLogs {
        resource,
        scope_logs: vec![ScopeLogs { scope: scope(), log_records }],
    });
    ExportLogsServiceRequest { resource_logs: resource_logs.collect() }
}

/// Groups records by resource, which is sent once per group.
fn by_resource<T>(
    records: Vec<(Arc<Resource>, T)>,
) -> impl Iterator<Item = (Option<Resource>, Vec<T>)> {
    let mut groups: BTreeMap<*const Resource, (Option<Resource>, Vec<T>)> = BTreeMap::new();
    for (resource, record) in records {
        let group = groups.entry(Arc::as_ptr(&resource));
        group.or_insert_with(|| (Some((*resource).clone()), Vec::new())).1.push(record);
    }
    groups.into_values()
}

fn scope() -> Option<InstrumentationScope> {
    let version = env!("CARGO_PKG_VERSION").to_owned();
    Some(InstrumentationScope { name: "skep".to_owned(), version })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_redirect_is_not_followed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        other.set_nonblocking(true).unwrap();
        let address = format!("http://ann:secret@{}", listener.local_addr().unwrap());
        let collector = Collector::new(&address).unwrap();
        let redirect = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            let location = format!("location: http://{}/", other.local_addr().unwrap());
            let response = format!("HTTP/1.1 307 Moved\r\n{location}\r\ncontent-length: 0\r\n\r\n");
            stream.write_all(response.as_bytes()).await.unwrap();
            String::from_utf8(head).unwrap()
        };
        let (result, head) = tokio::join!(collector.take("logs", Bytes::new()), redirect);
        assert!(head.contains("authorization: Basic "), "{head}");
        assert!(result.is_err_and(|refusal| refusal.why.contains("307") && !refusal.is_passing));
        assert!(other.accept().is_err());
    }
}
