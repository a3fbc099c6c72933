//! A handler for each release candidate of `wasi:http`. A host calls November's, so a test renames that
//! export to reach October's.
//!
//! Both write their body before they set the response. A path that ends with `/trap` traps instead of
//! finishing the body, and one that ends with `/long` has a body of [`LONG`] bytes.

#![expect(unsafe_code, reason = "the generated bindings export a function")]

wit_bindgen::generate!({ generate_all });

/// More than the host accepts of an unread body, unless it buffers the body.
const LONG: usize = 300_000;
/// The most that one blocking write takes.
const WRITE_MAX: usize = 4096;

struct Handler;

export!(Handler);

mod october {
    use crate::exports::wasi::http0_2_0_rc_2023_10_18::incoming_handler::Guest;
    use crate::wasi::http0_2_0_rc_2023_10_18::outgoing_handler;
    use crate::wasi::http0_2_0_rc_2023_10_18::types::{
        Failure, Fields, IncomingBody, IncomingRequest, OutgoingBody, OutgoingRequest,
        OutgoingResponse, Protocol, ResponseOutparam, Timeouts, Verb,
    };
    use crate::wasi::io0_2_0_rc_2023_10_18::poll::{poll_list, poll_one};
    use crate::{Handler, LONG, WRITE_MAX};

    /// Responds with the request's body, or for `?HOST/PATH` with the response to a POST there.
    impl Guest for Handler {
        fn handle(request: IncomingRequest, out: ResponseOutparam) {
            let path = request.path_with_query().unwrap();
            request.headers().append("x-mutable", b"yes");
            let text = match path.split_once('?') {
                Some((_, url)) => post(url).unwrap_or_else(|error| format!("{error:?}").into()),
                None if path.ends_with("/long") => vec![b'x'; LONG],
                None => [&b"october "[..], &read(request.consume().unwrap())].concat(),
            };
            let headers = Fields::new(&[("upgrade".into(), b"left out".to_vec())]);
            let response = OutgoingResponse::new(200, &headers);
            let body = response.write().unwrap();
            write(&body, &text);
            ResponseOutparam::set(out, Ok(response));
            assert!(!path.ends_with("/trap"));
            OutgoingBody::finish(body, None);
        }
    }

    fn post(url: &str) -> Result<Vec<u8>, Failure> {
        let (host, path) = url.split_at(url.find('/').unwrap());
        let host = Some(host).filter(|host| !host.is_empty());
        let headers = Fields::new(&[]);
        let request =
            OutgoingRequest::new(&Verb::Post, Some(path), Some(&Protocol::Http), host, &headers);
        let body = request.write().unwrap();
        let limit = Some(60_000);
        let timeouts = Timeouts {
            connect_timeout_ms: limit,
            first_byte_timeout_ms: limit,
            between_bytes_timeout_ms: limit,
        };
        let response = outgoing_handler::handle(request, Some(timeouts))?;
        body.write().unwrap().blocking_write_and_flush(b"sent").ok();
        OutgoingBody::finish(body, None);
        poll_list(&[&response.subscribe()]);
        Ok(read(response.get().unwrap().unwrap()?.consume().unwrap()))
    }

    fn read(body: IncomingBody) -> Vec<u8> {
        let stream = body.stream().unwrap();
        let bytes = std::iter::from_fn(|| stream.blocking_read(4096).ok()).flatten().collect();
        drop(stream);
        let trailers = IncomingBody::finish(body);
        poll_one(&trailers.subscribe());
        trailers.get().unwrap().unwrap();
        bytes
    }

    fn write(body: &OutgoingBody, bytes: &[u8]) {
        let stream = body.write().unwrap();
        bytes.chunks(WRITE_MAX).for_each(|chunk| stream.blocking_write_and_flush(chunk).unwrap());
    }
}

mod november {
    use crate::exports::wasi::http0_2_0_rc_2023_11_10::incoming_handler::Guest;
    use crate::wasi::http0_2_0_rc_2023_11_10::types::{
        Fields, IncomingBody, IncomingRequest, OutgoingBody, OutgoingResponse, RequestOptions,
        ResponseOutparam,
    };
    use crate::{Handler, LONG, WRITE_MAX};

    impl Guest for Handler {
        fn handle(request: IncomingRequest, out: ResponseOutparam) {
            let path = request.path_with_query().unwrap();
            let options = RequestOptions::new();
            options.set_connect_timeout_ms(Some(5)).unwrap();
            assert_eq!(options.connect_timeout_ms(), Some(5));
            let trailers = IncomingBody::finish(request.consume().unwrap());
            trailers.subscribe().block();
            assert!(matches!(trailers.get(), Some(Ok(None))));
            let text =
                if path.ends_with("/long") { vec![b'x'; LONG] } else { b"november".to_vec() };
            let response = OutgoingResponse::new(Fields::new());
            let body = response.body().unwrap();
            let stream = body.write().unwrap();
            text.chunks(WRITE_MAX)
                .for_each(|chunk| stream.blocking_write_and_flush(chunk).unwrap());
            drop(stream);
            ResponseOutparam::set(out, Ok(response));
            assert!(!path.ends_with("/trap"));
            OutgoingBody::finish(body, None).unwrap();
        }
    }
}
