//! One request to a webhook. No error has a part of its address, or of the response's body, which
//! may repeat the address.

use std::time::{Duration, SystemTime};

use reqwest::Url;
use skep_api::{Error, Result};
use skep_images::{HttpOptions, http_error_cause};
use skep_manager_core::problems::{Failure, Webhook, WebhookType};

use super::format::Payload;
use crate::storage::blocking;

/// Standard Webhooks recommends 15 to 30 seconds for a request.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(15);
/// Far more than the address of any chat service.
const ADDRESS_BYTES_MAX: usize = 2048;

/// Checks a webhook's address.
pub(crate) fn parse_address(text: &str) -> Result<Url> {
    let invalid = |why: &str| {
        Error::invalid(format!("the webhook's address {why}"))
            .hint("give one URL, such as https://ntfy.sh/TOPIC; it is secret, so no error shows it")
    };
    if text.len() > ADDRESS_BYTES_MAX {
        return Err(invalid(&format!("is longer than {ADDRESS_BYTES_MAX} bytes")));
    }
    // The parser would drop line breaks, and so join two addresses.
    if text.contains(char::is_whitespace) {
        return Err(invalid("contains a space or a line break"));
    }
    match Url::parse(text) {
        Ok(url) if matches!(url.scheme(), "http" | "https") => Ok(url),
        Err(_) if text.is_empty() => Err(invalid("is empty")),
        Err(error) if text.contains("://") => Err(invalid(&format!("is not a URL: {error}"))),
        _ => Err(invalid("does not start with https:// or http://")),
    }
}

/// Succeeds if the receiver has accepted the request.
pub(super) async fn send(webhook: &Webhook, payload: Payload) -> std::result::Result<(), Failure> {
    let mut url = parse_address(&webhook.url.0).map_err(|error| failure(error.message))?;
    if webhook.kind == WebhookType::Discord {
        // Otherwise Discord reports success for a message that it does not save.
        let others = Vec::from_iter(url.query_pairs().into_owned().filter(|it| it.0 != "wait"));
        url.query_pairs_mut().clear().extend_pairs(others).append_pair("wait", "true");
    }
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
    let not_sent = |cause: String| {
        failure(format!("cannot reach the receiver: {}", cause.replace(&host, "HOST")))
    };
    let mut options = HttpOptions::default();
    (options.timeout, options.ignores_http_proxy) = (Some(REQUEST_TIME_MAX), true);
    let server = url.clone();
    let client = blocking(move || options.client(&server).map_err(|error| error.to_string()));
    let client = client.await.map_err(not_sent)?;
    let is_heartbeat = webhook.kind == WebhookType::Heartbeat;
    let mut request =
        if is_heartbeat { client.get(url) } else { client.post(url).body(payload.body) };
    for (name, value) in payload.headers {
        request = request.header(name, value);
    }
    let mut response = request.send().await.map_err(|error| not_sent(http_error_cause(error)))?;
    let status = response.status();
    if !status.is_success() {
        let mut refused = failure(format!("the receiver responded with {status}"));
        let stated = response.headers().get(http::header::RETRY_AFTER);
        let stated = stated.and_then(|value| retry_after(value.to_str().ok()?, SystemTime::now()));
        refused.status = status.as_u16();
        refused.retry_after = stated.unwrap_or_default();
        return Err(refused);
    }
    if !is_heartbeat {
        return Ok(());
    }
    // healthchecks.io responds with 200 to a ping that it ignores.
    let body = response.chunk().await.ok().flatten().unwrap_or_default();
    match body.trim_ascii() {
        b"OK (not found)" => Err(failure("the receiver does not know this check".to_owned())),
        b"OK (rate limited)" => Err(failure("the receiver needs a longer --interval".to_owned())),
        _ => Ok(()),
    }
}

fn failure(reason: String) -> Failure {
    Failure { reason, ..Default::default() }
}

/// Seconds, which may have a fraction, or a date.
fn retry_after(value: &str, now: SystemTime) -> Option<Duration> {
    match value.parse::<f64>() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        Err(_) => httpdate::parse_http_date(value).ok()?.duration_since(now).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_address_is_refused_without_being_shown() {
        let long = format!("https://hunter2.example/{}", "a".repeat(ADDRESS_BYTES_MAX));
        for text in ["hunter2", "ftp://hunter2/", "http://hunter2/\nhttp://b/", long.as_str()] {
            let error = parse_address(text).unwrap_err();
            assert!(!format!("{error:?}").contains("hunter2"), "{error:?}");
        }
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        for (value, millis) in [
            ("2", Some(2000)),
            ("0.5", Some(500)),
            ("Thu, 01 Jan 1970 00:01:00 GMT", Some(60_000)),
            ("-1", None),
            ("NaN", None),
        ] {
            let expected = millis.map(Duration::from_millis);
            assert_eq!(retry_after(value, SystemTime::UNIX_EPOCH), expected, "{value}");
        }
    }
}
