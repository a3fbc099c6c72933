//! Serves `/VERB?NAME` with the container `box`. An error is the body of a response with status 500.

use wasi::blobstore::blobstore::{self, Container, ObjectId};
use wasi::blobstore::types::{IncomingValue, OutgoingValue};
use wasip2::http::types::{
    Fields, IncomingRequest, OutgoingBody, OutgoingResponse, ResponseOutparam,
};
use wasip2::io::streams::{InputStream, OutputStream, StreamError};

wit_bindgen::generate!({
    path: "../../../wit/blobstore",
    with: {
        "wasi:io/error@0.2.0": wasip2::io::error,
        "wasi:io/poll@0.2.0": wasip2::io::poll,
        "wasi:io/streams@0.2.0": wasip2::io::streams,
    },
});

type Outcome<T = ()> = Result<T, String>;

enum Reply {
    Text(String),
    Blob(InputStream),
}

struct Server;

wasip2::http::proxy::export!(Server);

impl wasip2::exports::http::incoming_handler::Guest for Server {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let (reply, response) = (serve(&request), OutgoingResponse::new(Fields::new()));
        response.set_status_code(if reply.is_ok() { 200 } else { 500 }).unwrap();
        let body = response.body().unwrap();
        ResponseOutparam::set(out, Ok(response));
        let output = body.write().unwrap();
        match reply.unwrap_or_else(Reply::Text) {
            Reply::Text(text) => output.blocking_write_and_flush(text.as_bytes()).unwrap(),
            Reply::Blob(input) => splice(&input, &output).unwrap(),
        }
        drop(output);
        OutgoingBody::finish(body, None).unwrap();
    }
}

fn serve(request: &IncomingRequest) -> Outcome<Reply> {
    let target = request.path_with_query().unwrap();
    let (verb, name) = target.split_once('?').unwrap_or((&target, ""));
    let container = blobstore::create_container("box")?;
    match verb {
        "/get" => {
            let value = container.get_data(name, 0, u64::MAX)?;
            return IncomingValue::incoming_value_consume_async(value).map(Reply::Blob);
        }
        "/file" => {
            return std::fs::read_to_string(name).map(Reply::Text).map_err(|it| it.to_string());
        }
        "/put" | "/put-then-name" => {
            let value = OutgoingValue::new_outgoing_value();
            if verb == "/put" {
                container.write_data(name, &value)?;
            }
            let body = request.consume().unwrap();
            splice(&body.stream().unwrap(), &value.outgoing_value_write_body().unwrap())?;
            container.write_data(name, &value)?;
            OutgoingValue::finish(value)?;
        }
        "/delete" => container.delete_object(name)?,
        "/check" => check()?,
        _ => {}
    }
    Ok(Reply::Text("ok".into()))
}

fn splice(input: &InputStream, output: &OutputStream) -> Outcome {
    loop {
        match output.blocking_splice(input, u64::MAX) {
            Ok(_) => {}
            Err(StreamError::Closed) => return Ok(()),
            Err(StreamError::LastOperationFailed(error)) => return Err(error.to_debug_string()),
        }
    }
}

/// Calls every function, and panics on a wrong result.
fn check() -> Outcome {
    const ODD: &str = "a/b/item:1 +%2e?#&<é";
    let id = |container: &str, object: &str| ObjectId {
        container: container.into(),
        object: object.into(),
    };
    assert!(!blobstore::container_exists("one")? && blobstore::get_container("one").is_err());
    assert!(blobstore::create_container("..").is_err());
    let one = blobstore::create_container("one")?;
    assert!(blobstore::get_container("one")?.name()? == "one" && one.info()?.created_at > 0);
    OutgoingValue::finish(value(&one, ODD, "0123456789")?)?;
    OutgoingValue::finish(value(&one, "empty", "")?)?;
    drop(value(&one, ODD, "unfinished")?);
    assert!(OutgoingValue::finish(OutgoingValue::new_outgoing_value()).is_err());
    assert!(value(&one, "../box/a", "").is_err() && one.get_data("a", 0, 9).is_err());
    assert!(one.has_object(ODD)? && !one.has_object("a")? && one.object_info(ODD)?.size == 10);
    for (name, first, last, expected) in [
        (ODD, 0, 10, "0123456789"),
        (ODD, 2, 4, "234"),
        (ODD, 9, u64::MAX, "9"),
        (ODD, 10, 20, ""),
        (ODD, 4, 2, ""),
        ("empty", 0, u64::MAX, ""),
    ] {
        let value = one.get_data(name, first, last)?;
        assert_eq!(value.size(), expected.len() as u64);
        assert_eq!(IncomingValue::incoming_value_consume_sync(value)?, expected.as_bytes());
    }
    let listing = one.list_objects()?;
    assert_eq!(listing.skip_stream_object_names(1)?, (1, false));
    assert_eq!(listing.skip_stream_object_names(5)?, (1, true));

    assert!(blobstore::copy_object(&id("one", ODD), &id("two", "copy")).is_err());
    let two = blobstore::create_container("two")?;
    blobstore::copy_object(&id("one", ODD), &id("two", "copy"))?;
    blobstore::move_object(&id("two", "copy"), &id("two", "copy"))?;
    blobstore::move_object(&id("one", ODD), &id("two", ODD))?;
    assert_eq!(names(&one)?, ["empty"]);
    assert_eq!(names(&two)?, [ODD, "copy"]);
    let held = two.get_data("copy", 0, 1)?;
    two.delete_objects(&["copy".into(), "absent".into()])?;
    assert_eq!(IncomingValue::incoming_value_consume_sync(held)?, b"01");
    assert_eq!(names(&two)?, [ODD]);
    two.clear()?;
    assert!(names(&two)?.is_empty() && blobstore::container_exists("two")?);
    ["one", "two"].into_iter().try_for_each(blobstore::delete_container)?;
    assert!(OutgoingValue::finish(value(&one, "late", "")?).is_err() && names(&one).is_err());
    assert!(!blobstore::container_exists("one")?);
    Ok(())
}

fn value(container: &Container, name: &str, content: &str) -> Outcome<OutgoingValue> {
    let value = OutgoingValue::new_outgoing_value();
    let stream = value.outgoing_value_write_body().unwrap();
    assert!(value.outgoing_value_write_body().is_err());
    stream.blocking_write_and_flush(content.as_bytes()).unwrap();
    // A guest with a garbage collector still holds it at `finish`.
    std::mem::forget(stream);
    container.write_data(name, &value).map(|()| value)
}

fn names(container: &Container) -> Outcome<Vec<String>> {
    let (mut names, is_last) = container.list_objects()?.read_stream_object_names(u64::MAX)?;
    assert!(is_last);
    names.sort();
    Ok(names)
}
