//! Estimates the host memory behind an instance's handles.
//!
//! The number of handles is limited, but a set of headers or a body can hold over 100 KiB. wasmtime
//! has no hook for those allocations, so they are measured each time a guest's time slice ends.

use std::any::Any;

use wasmtime::component::ResourceTable;
use wasmtime_wasi_http::FieldMap;
use wasmtime_wasi_http::p2::bindings::http::types::{Method, Scheme};
use wasmtime_wasi_http::p2::types::{
    HostIncomingResponse, HostOutgoingRequest, HostOutgoingResponse,
};
#[cfg(feature = "wasi-0-3")]
use wasmtime_wasi_http::p3;

/// A table entry with a small object, such as a timer.
const HANDLE_COST: usize = 128;
/// An entry of a header map, without its text.
const HEADER_COST: usize = 112;
/// The two chunks that an unsent body can hold.
const BODY_COST: usize = 128 << 10;
/// The ciphertext that a connector of `wasi:tls` accepts before its handshake.
#[cfg(feature = "wasi-0-3")]
const CONNECTOR_COST: usize = 16 << 10;

pub(crate) fn handle_bytes(table: &mut ResourceTable) -> u64 {
    table.iter_mut().map(|(_, entry)| (HANDLE_COST + content_size(entry)) as u64).sum()
}

fn content_size(entry: &dyn Any) -> usize {
    #[cfg(feature = "wasi-0-3")]
    if let Some(request) = entry.downcast_ref::<p3::Request>() {
        let authority = request.authority.as_ref().map_or(0, |text| text.as_str().len());
        let path = request.path_with_query.as_ref().map_or(0, |text| text.as_str().len());
        return headers_size(&request.headers) + request.method.as_str().len() + authority + path;
    } else if let Some(response) = entry.downcast_ref::<p3::Response>() {
        return headers_size(&response.headers);
    } else if entry.is::<wasmtime_wasi_tls::p3::host::Connector>() {
        return CONNECTOR_COST;
    }
    if let Some(request) = entry.downcast_ref() {
        request_size(request)
    } else if let Some(response) = entry.downcast_ref::<HostOutgoingResponse>() {
        headers_size(&response.headers) + response.body.as_ref().map_or(0, |_| BODY_COST)
    } else if let Some(response) = entry.downcast_ref::<HostIncomingResponse>() {
        headers_size(&response.headers)
    } else {
        entry.downcast_ref().map_or(0, headers_size)
    }
}

fn request_size(request: &HostOutgoingRequest) -> usize {
    let method = if let Method::Other(name) = &request.method { name.len() } else { 0 };
    let scheme = if let Some(Scheme::Other(name)) = &request.scheme { name.len() } else { 0 };
    let target: usize =
        request.authority.iter().chain(&request.path_with_query).map(String::len).sum();
    let body = request.body.as_ref().map_or(0, |_| BODY_COST);
    method + scheme + target + headers_size(&request.headers) + body
}

fn headers_size(headers: &FieldMap) -> usize {
    let text: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    text + HEADER_COST * headers.capacity().max(headers.len())
}
