//! Request input: JSON as Go decodes it, and registry credentials.
//!
//! Sizes and times are bounded: a body of more than [`BODY_BYTES_MAX`] is refused, and so is one
//! that takes longer than [`BODY_WAIT_MAX`] to arrive.

use std::time::Duration;

use axum::extract::{FromRequest, Request};
use axum::http::{HeaderMap, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::failure::Failure;
use crate::field_case;

/// A config of full size (1 MB) in base64 takes 1.4 MB.
pub(crate) const BODY_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Enough to send a config over a slow link; a silent client is dropped.
const BODY_WAIT_MAX: Duration = Duration::from_secs(60);
/// Credentials with an identity token take some kilobytes.
const AUTH_BYTES_MAX: usize = 64 * 1024;
/// A spec nests a dozen deep; this bounds the recursion.
const NESTING_MAX: usize = 64;
/// A value of two bytes takes hundreds once it is decoded. A spec of the largest size has fewer.
const VALUES_MAX: usize = 200_000;

/// A JSON request body. As in Go, `null` means unset and unknown fields are ignored. As in Docker, a
/// request without a body sets no field.
#[derive(Debug)]
pub(crate) struct Input<T>(pub(crate) T);

/// An [`Input`] that replaces a spec. A forgotten body is refused, because it would reset every setting.
#[derive(Debug)]
pub(crate) struct Replacement<T>(pub(crate) T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for Input<T> {
    type Rejection = Failure;

    async fn from_request(request: Request, _: &S) -> Result<Self, Failure> {
        let bytes = collect(request).await?;
        decode(if bytes.is_empty() { b"{}" } else { bytes.as_slice() }).map(Self)
    }
}

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for Replacement<T> {
    type Rejection = Failure;

    async fn from_request(request: Request, _: &S) -> Result<Self, Failure> {
        decode(&collect(request).await?).map(Self)
    }
}

/// Reads a body of JSON within the limits.
async fn collect(request: Request) -> Result<Vec<u8>, Failure> {
    let (parts, body) = request.into_parts();
    check_type(&parts.headers)?;
    let reading = tokio::time::timeout(BODY_WAIT_MAX, Limited::new(body, BODY_BYTES_MAX).collect());
    match reading.await {
        Ok(Ok(read)) => Ok(read.to_bytes().to_vec()),
        Ok(Err(error)) if error.is::<http_body_util::LengthLimitError>() => Err(Failure::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("the request body exceeds the limit of {BODY_BYTES_MAX} bytes"),
        )),
        Ok(Err(error)) => Err(Failure::invalid(format!("the body can't be read: {error}"))),
        Err(_) => Err(Failure::new(
            StatusCode::REQUEST_TIMEOUT,
            format!("the request body did not arrive within {} s", BODY_WAIT_MAX.as_secs()),
        )),
    }
}

fn check_type(headers: &HeaderMap) -> Result<(), Failure> {
    let Some(given) = headers.get(header::CONTENT_TYPE) else { return Ok(()) };
    let given = String::from_utf8_lossy(given.as_bytes());
    let name = given.split(';').next().unwrap_or_default().trim();
    if name.eq_ignore_ascii_case("application/json") {
        return Ok(());
    }
    let shown = skep_api::excerpt(&given);
    Err(Failure::invalid(format!(
        "unsupported Content-Type header ({shown}): must be 'application/json'"
    )))
}

/// Reads JSON as Go's decoder does.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Failure> {
    if bytes.is_empty() {
        return Err(Failure::invalid("invalid JSON: got EOF while reading request body"));
    }
    if count_values(bytes) > VALUES_MAX {
        return Err(Failure::invalid(format!("invalid JSON: more than {VALUES_MAX} values")));
    }
    let mut value: Value = serde_json::from_slice(bytes)
        .map_err(|error| Failure::invalid(format!("invalid JSON: {error}")))?;
    drop_nulls(&mut value, NESTING_MAX)?;
    if !value.is_object() {
        return Err(Failure::invalid("invalid JSON: the body of a request must be an object"));
    }
    typed(value)
}

/// Reads a decoded body as `T`, matching field names in any case.
pub(crate) fn typed<T: DeserializeOwned>(value: Value) -> Result<T, Failure> {
    field_case::read(value).map_err(|error| Failure::invalid(format!("invalid JSON: {error}")))
}

/// An upper bound on the entries of all arrays and objects, found without allocating.
fn count_values(json: &[u8]) -> usize {
    let (mut count, mut in_string) = (0, false);
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => in_string = !in_string,
            b'\\' => _ = bytes.next(),
            b',' | b'[' | b'{' if !in_string => count += 1,
            _ => {}
        }
    }
    count
}

fn drop_nulls(value: &mut Value, depth: usize) -> Result<(), Failure> {
    let deeper = || {
        depth.checked_sub(1).ok_or_else(|| {
            Failure::invalid(format!("invalid JSON: nested over {NESTING_MAX} deep"))
        })
    };
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            let depth = deeper()?;
            fields.values_mut().try_for_each(|field| drop_nulls(field, depth))
        }
        Value::Array(values) => {
            let depth = deeper()?;
            values.iter_mut().try_for_each(|value| drop_nulls(value, depth))
        }
        _ => Ok(()),
    }
}

/// The credentials of `X-Registry-Auth`, as stored with a service. Clients without credentials send
/// `{}`, which gives `None`.
pub(crate) fn registry_auth(headers: &HeaderMap) -> Result<Option<Vec<u8>>, Failure> {
    const NONE: [&[u8]; 3] = [b"", b"e30=", b"e30"];
    let Some(auth) = headers.get("x-registry-auth").map(|value| value.as_bytes()) else {
        return Ok(None);
    };
    if auth.len() > AUTH_BYTES_MAX {
        return Err(Failure::invalid(format!(
            "X-Registry-Auth may have {AUTH_BYTES_MAX} bytes at most, got {}",
            auth.len()
        )));
    }
    Ok((!NONE.contains(&auth)).then(|| auth.to_vec()))
}

/// Whether a request is from Docker's own client. That client resolves tags itself if it can, and
/// never compares what it reads with what it wrote.
pub(crate) fn is_docker_cli(headers: &HeaderMap) -> bool {
    headers.get(header::USER_AGENT).is_some_and(|it| it.as_bytes().starts_with(b"Docker-Client/"))
}

/// Whether a request is from a program that uses Docker's Go library, such as OpenTofu's provider.
pub(crate) fn is_go_library(headers: &HeaderMap) -> bool {
    let client = headers.get(header::USER_AGENT).and_then(|it| it.to_str().ok()?.split('/').next());
    matches!(client, Some("Go-http-client" | "moby-client"))
}

/// The query's version of the object that the client read.
pub(crate) fn version(params: &crate::filters::Params, kind: &str) -> Result<u64, Failure> {
    let text = params.get("version").map_or("", String::as_str);
    text.parse().map_err(|_| {
        let shown = skep_api::excerpt(text);
        Failure::invalid(format!(
            "invalid {kind} version '{shown}': strconv.ParseUint: parsing \"{shown}\": invalid syntax"
        ))
    })
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Thing {
        name: String,
        ports: Vec<u16>,
    }

    #[test]
    fn nulls_and_unknown_fields_are_ignored() {
        let read = decode::<Thing>(br#"{"Name":null,"Ports":null,"Init":{"a":1}}"#);
        assert_eq!(read, Ok(Thing::default()));
    }

    #[test]
    fn errors_name_the_invalid_input() {
        for (text, message) in [
            ("", "invalid JSON: got EOF while reading request body"),
            ("[]", "invalid JSON: the body of a request must be an object"),
            (
                r#"{"Ports":[1,"x"]}"#,
                "invalid JSON: Ports[1]: invalid type: string \"x\", expected u16",
            ),
            ("{", "invalid JSON: EOF while parsing an object at line 1 column 1"),
        ] {
            assert_eq!(decode::<Thing>(text.as_bytes()), Err(Failure::invalid(message)));
        }
        let deep = format!("{{\"a\":{}{}}}", "[".repeat(100), "]".repeat(100));
        let error = decode::<Thing>(deep.as_bytes()).expect_err("too deep");
        assert_eq!(error.message(), "invalid JSON: nested over 64 deep");
    }

    #[test]
    fn credentials_that_say_nothing_are_none() {
        let with = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("x-registry-auth", text.parse().expect("a value"));
            registry_auth(&headers)
        };
        assert_eq!(with("e30="), Ok(None));
        assert_eq!(with("abc"), Ok(Some(b"abc".to_vec())));
        assert!(with(&"a".repeat(AUTH_BYTES_MAX + 1)).is_err());
    }

    #[test]
    fn a_version_is_a_number() {
        let params = |text: &str| {
            axum::extract::Query([("version".to_owned(), text.to_owned())].into_iter().collect())
        };
        assert_eq!(version(&params("12"), "service"), Ok(12));
        let message = "invalid service version '': strconv.ParseUint: parsing \"\": invalid syntax";
        assert_eq!(version(&params(""), "service"), Err(Failure::invalid(message)));
    }
}
