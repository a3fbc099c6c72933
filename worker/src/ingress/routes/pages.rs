//! The pages that a node shows to visitors in place of a service.

use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use hyper::{Response, StatusCode};
use skep_api::Maintenance;

use crate::ingress::http::{ResponseBody, own_response};

/// The same for every host, so that it does not show which tenants exist.
pub(super) fn unused_host() -> Response<ResponseBody> {
    let text = "No app is running at this address. If this was a demo, it may have expired.";
    page(StatusCode::NOT_FOUND, "Nothing here", text)
}

pub(super) fn maintenance(settings: &Maintenance) -> Response<ResponseBody> {
    let message = Some(settings.message.as_str()).filter(|message| !message.is_empty());
    let text = message.unwrap_or("Please try again later.");
    let mut response = page(StatusCode::SERVICE_UNAVAILABLE, "Down for maintenance", text);
    if let Some(delay) = settings.retry_after {
        response.headers_mut().insert(RETRY_AFTER, delay.as_secs().into());
    }
    response
}

fn page(status: StatusCode, title: &str, text: &str) -> Response<ResponseBody> {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    let html = format!(
        "<!doctype html>\n<html lang=\"en\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <meta name=\"color-scheme\" content=\"light dark\">\n<title>{title}</title>\n\
         <body style=\"font-family: system-ui; max-width: 36em; margin: 20vh auto; padding: 1em\">\n\
         <h1>{title}</h1>\n<p style=\"white-space: pre-line\">{text}</p>\n"
    );
    let mut response = own_response(status, html);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
