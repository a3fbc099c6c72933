//! The mesh's parsers, with mutated input.

use std::io::Cursor;
use std::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, Full};
use hyper::Request;
use skep_api::Id;
use skep_runtime::HttpBody;
use skep_wire::pb::MeshHeader;

use super::body::{MessageReader, send};
use super::head;
use crate::mesh::message::{
    Purpose, call_bytes, manager_bytes, packet_bytes, read_opening, read_packet,
};
use crate::mesh::{Call, Origin, Packet, To};

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime")
}

#[test]
fn fuzz_calls_and_packets() {
    let (runtime, addr) = (runtime(), SocketAddr::from(([192, 0, 2, 1], 9)));
    let origin = Origin::Task { task: Id::from_u128(1), network: Id::from_u128(2), addr };
    let call = Call { task: Id::from_u128(3), port: 80, origin };
    skep_fuzz::bytes(&[call_bytes(&call, Purpose::Request), manager_bytes(addr)], |mut bytes| {
        runtime.block_on(read_opening(&mut bytes)).is_ok()
    });
    let packet = Packet { to: To::Task(call), data: Bytes::from_static(b"data") };
    skep_fuzz::bytes(&[packet_bytes(&packet)], |bytes| {
        let Ok(packet) = read_packet(bytes) else { return false };
        assert_eq!(read_packet(&packet_bytes(&packet)).ok(), Some(packet));
        true
    });
}

#[test]
fn fuzz_requests() {
    let body = Full::new(Bytes::from_static(b"content")).map_err(|never| match never {});
    let request = Request::post("/a?b").header("host", "web").body(HttpBody::new(body));
    let request = request.expect("a request");
    let (runtime, mut start, mut sample) = (runtime(), BytesMut::new(), Vec::new());
    head::put_request(&request, &mut start);
    runtime.block_on(send(&mut sample, start, request.into_body())).expect("written");
    skep_fuzz::bytes(&[sample], |bytes| {
        let read = async {
            let mut stream = MessageReader::new(Cursor::new(bytes.to_vec()));
            let request = head::request(stream.head().await.ok()?, stream.into_body()).ok()?;
            request.into_body().collect().await.ok()
        };
        runtime.block_on(read).is_some()
    });
}

#[test]
fn too_many_headers_are_an_error() {
    assert!(head::headers(vec![MeshHeader::default(); 100_000]).is_err());
}
