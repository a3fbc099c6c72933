//! The W3C's trace context: `traceparent: 00-TRACE-SPAN-FLAGS`.

use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");
/// The sampled flag.
const RECORDED: u8 = 1;
/// The header value for unsampled requests.
pub(crate) const UNRECORDED: &str = "00-00000000000000000000000000000001-0000000000000001-00";

/// A trace ID and a span ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Context {
    trace: u128,
    span: u64,
    flags: u8,
}

impl Context {
    /// A request's context, if valid.
    pub(super) fn of(headers: &HeaderMap) -> Option<Self> {
        Self::parse(headers.get(TRACEPARENT)?.to_str().ok()?)
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('-');
        let version = hex(parts.next()?, 2)?;
        let (trace, span) = (hex(parts.next()?, 32)?, hex(parts.next()?, 16)? as u64);
        let flags = hex(parts.next()?, 2)? as u8;
        // Later versions may append fields.
        let is_known = version != 0xff && (version > 0 || parts.next().is_none());
        (is_known && trace != 0 && span != 0).then_some(Self { trace, span, flags })
    }

    /// A child of `parent`, or the root of a new trace.
    pub(super) fn below(parent: Option<Self>) -> Self {
        let trace =
            parent.map_or_else(|| (u128::from(random()) << 64) | u128::from(random()), |p| p.trace);
        Self { trace, span: random(), flags: RECORDED }
    }

    /// Sets it in the headers.
    pub(super) fn write(self, headers: &mut HeaderMap) {
        if Self::of(headers).is_none() {
            // It belongs to another trace.
            headers.remove(TRACESTATE);
        }
        let Self { trace, span, flags } = self;
        let text = format!("00-{trace:032x}-{span:016x}-{flags:02x}");
        // Digits and dashes are always valid.
        if let Ok(value) = HeaderValue::try_from(text) {
            headers.insert(TRACEPARENT, value);
        }
    }

    pub(super) fn is_recorded(self) -> bool {
        self.flags & RECORDED != 0
    }

    pub(super) fn trace(self) -> [u8; 16] {
        self.trace.to_be_bytes()
    }

    pub(super) fn span(self) -> [u8; 8] {
        self.span.to_be_bytes()
    }
}

/// The id of a new span.
pub(super) fn new_span() -> [u8; 8] {
    random().to_be_bytes()
}

/// A non-zero number: zero means no ID.
fn random() -> u64 {
    // Without randomness, span IDs may collide, which is harmless.
    getrandom::u64().unwrap_or_default().max(1)
}

/// Parses exactly `len` hex digits, in lower case as the spec requires.
fn hex(text: &str, len: usize) -> Option<u128> {
    let is_digit = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
    let is_number = text.len() == len && text.bytes().all(is_digit);
    u128::from_str_radix(text, 16).ok().filter(|_| is_number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_trace_context_is_parsed_as_specified() {
        let (trace, span) = ("4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7");
        let read = |text: String| Context::parse(&text).map(|context| context.flags);
        assert_eq!(read(format!("00-{trace}-{span}-01")), Some(1));
        assert_eq!(read(format!("00-{trace}-{span}-00")), Some(0));
        assert_eq!(read(UNRECORDED.to_owned()), Some(0));
        assert_eq!(read(format!("cc-{trace}-{span}-01-more")), Some(1), "a later version");
        for bad in [
            format!("00-{trace}-{span}-01-more"),
            format!("ff-{trace}-{span}-01"),
            format!("00-{}-{span}-01", trace.to_uppercase()),
            format!("00-{}-{span}-01", "0".repeat(32)),
            format!("00-{trace}-{}-01", "0".repeat(16)),
            format!("00-{trace}-{span}"),
            format!("00-{trace}-+0f067aa0ba902b7-01"),
            String::new(),
        ] {
            assert_eq!(read(bad.clone()), None, "{bad}");
        }
    }

    #[test]
    fn a_new_span_stays_in_its_clients_trace() {
        let mut headers = HeaderMap::new();
        headers.insert(TRACESTATE, HeaderValue::from_static("left=over"));
        let first = Context::below(Context::of(&headers));
        first.write(&mut headers);
        assert_eq!(Context::of(&headers), Some(first));
        assert!(!headers.contains_key(TRACESTATE), "it belonged to no trace");
        headers.insert(TRACESTATE, HeaderValue::from_static("vendor=1"));
        let second = Context::below(Some(first));
        second.write(&mut headers);
        assert_eq!((second.trace, headers.get_all(TRACEPARENT).iter().count()), (first.trace, 1));
        assert_ne!(second.span, first.span);
        assert!(headers.contains_key(TRACESTATE));
    }
}
