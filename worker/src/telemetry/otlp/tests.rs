//! An intermittent collector.

use std::convert::Infallible;

use http_body_util::{BodyExt, Empty};
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use prost::Message;
use skep_runtime::http_server;
use skep_wire::pb::otlp::{ExportLogsServiceRequest, ExportTraceServiceRequest, LogRecord};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use super::*;
use crate::testing::clock::advance_in_small_steps;

/// Responds with these statuses, last first, then accepts all; records the requests.
async fn collector(answers: Vec<StatusCode>) -> (String, mpsc::UnboundedReceiver<(String, Bytes)>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
    let address = format!("http://{}/", listener.local_addr().expect("an address"));
    let (sender, asked) = mpsc::unbounded_channel();
    let answers = Arc::new(Mutex::new(answers));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (sender, answers) = (sender.clone(), answers.clone());
            let service = service_fn(move |request: Request<Incoming>| {
                let (sender, answers) = (sender.clone(), answers.clone());
                async move {
                    let path = request.uri().path().to_owned();
                    let body = request.into_body().collect().await.expect("a body").to_bytes();
                    let _ = sender.send((path, body));
                    let mut answer = Response::new(Empty::<Bytes>::new());
                    let status = answers.lock().pop();
                    *answer.status_mut() = status.unwrap_or(StatusCode::OK);
                    Ok::<_, Infallible>(answer)
                }
            });
            let server = http_server();
            tokio::spawn(async move {
                drop(server.serve_connection(TokioIo::new(stream), service).await);
            });
        }
    });
    (address, asked)
}

fn record(text: &str) -> LogRecord {
    let value = Some(Value::StringValue(text.to_owned()));
    LogRecord { body: Some(AnyValue { value }), ..LogRecord::default() }
}

/// A span and a log line as encoded by OpenTelemetry's Python library.
const TRACES: &str = "0a790a170a150a0c736572766963652e6e616d6512050a03776562125e0a090a04736b6570120131\
    12510a10010101010101010101010101010101011208020202020202020222080303030303030303\
    2a0347455430023904000000000000004105000000000000004a080a0163120318f4037a0612026e\
    6f1802";
const LOGS: &str = "0a590a170a150a0c736572766963652e6e616d6512050a03776562123e0a090a04736b6570120131\
    12310904000000000000002a033a01ff32180a0c6c6f672e696f73747265616d12080a067374646f\
    7574590500000000000000";

#[test]
fn messages_have_the_bytes_that_others_make_of_them() {
    let span = Span {
        trace_id: vec![1; 16],
        span_id: vec![2; 8],
        parent_span_id: vec![3; 8],
        name: "GET".to_owned(),
        kind: SpanKind::Server.into(),
        start_time_unix_nano: 4,
        end_time_unix_nano: 5,
        attributes: vec![attribute("c", Value::IntValue(500))],
        status: Some(error("no")),
    };
    let traces = ExportTraceServiceRequest::decode(&*bytes(TRACES)).expect("decoded");
    assert_eq!(traces.resource_spans[0].scope_spans[0].spans, [span]);
    assert_eq!(traces.encode_to_vec(), bytes(TRACES), "nothing is left out");

    let body = Some(AnyValue { value: Some(Value::BytesValue(vec![0xff])) });
    let attributes = texts([("log.iostream", "stdout".to_owned())]);
    let line = LogRecord { time_unix_nano: 4, observed_time_unix_nano: 5, body, attributes };
    let logs = ExportLogsServiceRequest::decode(&*bytes(LOGS)).expect("decoded");
    assert_eq!(logs.resource_logs[0].scope_logs[0].log_records, [line]);
    assert_eq!(logs.encode_to_vec(), bytes(LOGS), "nothing is left out");
}

fn bytes(hex: &str) -> Vec<u8> {
    let digits = hex.as_bytes().chunks(2).map(|two| std::str::from_utf8(two).expect("digits"));
    digits.map(|two| u8::from_str_radix(two, 16).expect("a byte")).collect()
}

#[tokio::test(start_paused = true)]
async fn exports_are_retried_with_a_backoff_of_up_to_thirty_seconds() {
    advance_in_small_steps();
    let (address, mut asked) = collector(vec![StatusCode::BAD_GATEWAY; 6]).await;
    let exporter = Exporter::start(&address).expect("starts");
    exporter.span(&Arc::new(Resource::default()), Span::default());
    // The first second collects the batch. Jitter adds up to a quarter to each backoff.
    for seconds in [1.0, 1.0, 2.0, 4.0, 8.0, 16.0, 30.0] {
        let start = tokio::time::Instant::now();
        asked.recv().await.expect("a request");
        let delay = start.elapsed().as_secs_f64();
        assert!((seconds..seconds * 1.25 + 0.5).contains(&delay), "{delay} s for {seconds} s");
    }
    exporter.finish().await;
    assert_eq!(exporter.spans(), Exported { sent: 1, dropped: 0 });
}

#[tokio::test(start_paused = true)]
async fn exports_are_retried_and_overflow_is_counted() {
    advance_in_small_steps();
    let (address, mut asked) = collector(vec![StatusCode::SERVICE_UNAVAILABLE]).await;
    let exporter = Exporter::start(&address).expect("starts");
    let resource = Arc::new(Resource::default());
    let big = "x".repeat(1 << 20);
    for _ in 0..5 {
        exporter.line(&resource, record(&big));
    }
    assert_eq!(exporter.lines(), Exported { sent: 0, dropped: 2 }, "three have room");
    let first = asked.recv().await.expect("asked");
    assert_eq!(first.0, "/v1/logs");
    assert_eq!(asked.recv().await.expect("asked again"), first);
    let message = ExportLogsServiceRequest::decode(first.1).expect("decoded");
    assert_eq!(message.resource_logs[0].scope_logs[0].log_records.len(), 3);
    exporter.finish().await;
    assert_eq!(exporter.lines(), Exported { sent: 3, dropped: 2 });
}

#[tokio::test(start_paused = true)]
async fn rejected_exports_are_not_retried() {
    advance_in_small_steps();
    let (address, mut asked) = collector(vec![StatusCode::BAD_REQUEST]).await;
    let exporter = Exporter::start(&address).expect("starts");
    exporter.span(&Arc::new(Resource::default()), Span::default());
    assert_eq!(asked.recv().await.expect("asked").0, "/v1/traces");
    exporter.finish().await;
    assert_eq!(exporter.spans(), Exported { sent: 0, dropped: 1 });
    assert!(asked.try_recv().is_err());
}

#[tokio::test]
async fn an_address_that_is_none_is_refused_at_once() {
    for address in ["collector:4318", "udp://collector", "http://", ""] {
        let error = Exporter::start(address).expect_err(address);
        assert!(error.message.contains("not a valid OpenTelemetry collector"), "{error}");
    }
}
