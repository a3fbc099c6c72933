use futures_util::FutureExt;
use http::HeaderMap;
use http_body::Body;
use http_body_util::BodyExt;
use skep_runtime_base::MemoryBudget;
use wasmtime_wasi::p2::{DynOutputStream, StreamError};
use wasmtime_wasi_http::WasiBody;
use wasmtime_wasi_http::p2::body::{HostOutgoingBody, StreamContext};

use super::{Phase, Progress, Writer};
use crate::host::http::client::BODY_CHUNK_MAX;

fn opened(length: Option<u64>, progress: &Progress) -> (Writer, DynOutputStream, WasiBody) {
    let memory = MemoryBudget::standalone(skep_api::Bytes::mib(1));
    let (mut writer, body) = Writer::new(length, progress.clone(), memory);
    let stream = writer.take_stream().unwrap();
    assert!(writer.take_stream().is_none());
    (writer, stream, body)
}

fn responded() -> Progress {
    let progress = Progress::default();
    progress.enter(Phase::Responded);
    progress
}

/// The data that is ready, and what follows it.
fn drain(body: &mut WasiBody) -> (Vec<u8>, String) {
    let mut data = Vec::new();
    loop {
        match body.frame().now_or_never() {
            Some(Some(Ok(frame))) if frame.is_data() => {
                assert!(frame.data_ref().unwrap().len() <= BODY_CHUNK_MAX);
                data.extend(frame.into_data().unwrap());
            }
            other => return (data, format!("{other:?}")),
        }
    }
}

#[test]
fn guests_and_clients_see_the_same_as_with_the_body_of_wasmtime() {
    let trailers = || HeaderMap::from_iter([(http::header::ETAG, "1".parse().unwrap())]);
    let writes: [&[usize]; 6] =
        [&[], &[0], &[3], &[3, 4], &[BODY_CHUNK_MAX; 2], &[BODY_CHUNK_MAX + 1]];
    for length in [None, Some(0), Some(3), Some(7)] {
        for (sizes, end) in writes.iter().flat_map(|it| (0..3).map(move |end| (it, end))) {
            let write = |mut stream: DynOutputStream| {
                let results = sizes.iter().map(|size| match stream.write(vec![7; *size].into()) {
                    Ok(()) => "written".to_owned(),
                    Err(StreamError::Closed) => "closed".to_owned(),
                    Err(StreamError::Trap(error)) => format!("trap: {error}"),
                    Err(StreamError::LastOperationFailed(error)) => {
                        format!("{:?}", error.downcast_ref::<super::ErrorCode>())
                    }
                });
                Vec::from_iter(results)
            };
            let (own, stream, mut own_body) = opened(length, &responded());
            let (mut original, mut body) =
                HostOutgoingBody::new(StreamContext::Response, length, 1, BODY_CHUNK_MAX);
            let case = format!("{length:?} {sizes:?} {end}");
            assert_eq!(write(stream), write(original.take_output_stream().unwrap()), "{case}");
            if end == 0 {
                own.abort();
                original.abort();
            } else {
                let trailers = (end == 2).then(trailers);
                let fields = trailers.clone().map(|_| {
                    let mut fields = super::Fields::new_mutable(100);
                    fields.append_raw(http::header::ETAG, "1".parse().unwrap()).unwrap();
                    fields
                });
                let expected = original.finish(fields);
                assert_eq!(
                    format!("{:?}", own.finish(trailers)),
                    format!("{expected:?}"),
                    "{case}"
                );
            }
            assert!(drain(&mut own_body) == drain(&mut body), "{case}");
        }
    }
}

#[test]
fn a_finished_body_is_one_frame_of_a_known_length() {
    let (writer, mut stream, mut body) = opened(None, &responded());
    for part in 0..8 {
        stream.blocking_write_and_flush(vec![part; 4096].into()).now_or_never().unwrap().unwrap();
    }
    assert_eq!(body.size_hint().exact(), None);
    writer.finish(None).unwrap();
    assert_eq!(body.size_hint().exact(), Some(32 << 10));
    let data = body.frame().now_or_never().flatten().unwrap().unwrap().into_data().unwrap();
    assert!(data.iter().copied().eq((0..8).flat_map(|part| [part; 4096])));
    assert!(body.is_end_stream());
}

#[tokio::test]
async fn a_slow_client_holds_the_guest_back_and_a_lost_one_closes_its_stream() {
    let (_writer, mut stream, mut body) = opened(None, &responded());
    for is_lost in [false, true] {
        while stream.check_write().unwrap() > 0 {
            stream.write(vec![1; 5000].into()).unwrap();
        }
        assert!(matches!(stream.write(vec![1].into()), Err(StreamError::Trap(_))));
        let client = async {
            tokio::task::yield_now().await;
            match is_lost {
                true => body = WasiBody::default(),
                false => assert_eq!(drain(&mut body).0.len(), 70_000),
            }
        };
        tokio::join!(stream.ready(), client);
    }
    assert!(matches!(stream.check_write(), Err(StreamError::Closed)));
}

#[test]
fn a_body_before_its_response_is_charged_until_it_is_sent() {
    let (progress, memory) =
        (Progress::default(), MemoryBudget::standalone(skep_api::Bytes::mib(1)));
    let (mut writer, mut body) = Writer::new(None, progress.clone(), memory.clone());
    let mut stream = writer.take_stream().unwrap();
    for _ in 0..8 {
        stream.write(vec![1; BODY_CHUNK_MAX].into()).unwrap();
    }
    assert!(memory.used().0 >= 8 * BODY_CHUNK_MAX as u64);
    // A permit outlasts the change of phase.
    assert_eq!(stream.check_write().unwrap(), BODY_CHUNK_MAX);
    progress.enter(Phase::Responded);
    stream.write(vec![1; BODY_CHUNK_MAX].into()).unwrap();
    assert_eq!(stream.check_write().unwrap(), 0);
    assert_eq!(drain(&mut body).0.len(), 9 * BODY_CHUNK_MAX);
    assert_eq!(memory.used().0, 0);

    progress.enter(Phase::WithoutResponse);
    assert!((0..17).any(|_| stream.write(vec![1; BODY_CHUNK_MAX].into()).is_err()));
    assert!(matches!(progress.phase(), Phase::Overflowed(_)));
}

#[test]
fn an_unfinished_body_is_complete_only_if_its_handler_has_returned() {
    for (phase, length, end, exact) in [
        (Phase::Responded, None, "Some(Some(Err(HttpResponseIncomplete)))", None),
        (Phase::Returned, None, "Some(None)", Some(4)),
        (Phase::Returned, Some(5), "Some(None)", None),
    ] {
        let progress = responded();
        let (writer, mut stream, mut body) = opened(length, &progress);
        stream.write("data".into()).unwrap();
        progress.enter(phase);
        drop(writer);
        assert_eq!(body.size_hint().exact(), exact);
        assert_eq!(drain(&mut body), (b"data".to_vec(), end.to_owned()));
    }
}
