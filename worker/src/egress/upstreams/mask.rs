//! Overwrites a key in a response with asterisks, which keeps the response's length.
//!
//! A key can span two chunks, so a chunk's last word waits for the next chunk. An event or a line
//! ends with a line feed, and never waits. Holding back only a true prefix of the key, or masking
//! parts of it, would let a guest confirm guesses byte by byte through a server that echoes them.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming};
use hyper::header::{HeaderMap, HeaderValue};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use skep_runtime::{HttpBody, HttpError};
use zeroize::Zeroizing;

const URL_ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

pub(super) struct Mask {
    /// The key as it is, in JSON and in a URL. Case is ignored.
    forms: Zeroizing<Vec<String>>,
    /// Whether the key is one word. Otherwise a chunk's last line waits.
    is_word: bool,
    held: Vec<u8>,
}

/// A masked body, without its trailers.
struct Masked(Option<Incoming>, Mask);

impl Mask {
    /// `key` is printable ASCII, and not empty.
    pub(super) fn new(key: &str) -> Self {
        let json = key.replace('\\', "\\\\").replace('"', "\\\"");
        let url = utf8_percent_encode(key, URL_ESCAPED).to_string();
        let mut forms =
            vec![url.replace("%2F", "/"), url, json.replace('/', "\\/"), json, key.to_owned()];
        forms.dedup();
        Self {
            forms: Zeroizing::new(forms),
            is_word: key.bytes().all(is_in_word),
            held: Vec::new(),
        }
    }

    /// Masks the values, and leaves out a header whose name has the key.
    pub(super) fn headers(&self, headers: &HeaderMap) -> HeaderMap {
        let masked = headers.iter().filter_map(|(name, value)| {
            let value = HeaderValue::from_bytes(&self.masked(value.as_bytes().to_vec())).ok()?;
            (self.masked(name.as_str().into()) == name.as_str().as_bytes())
                .then(|| (name.clone(), value))
        });
        masked.collect()
    }

    pub(super) fn body(self, body: Incoming) -> HttpBody {
        Masked(Some(body), self).boxed_unsync()
    }

    /// Adds a chunk, and returns the bytes that can be passed on.
    fn push(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut text = self.masked([self.held.as_slice(), chunk].concat());
        let longest = self.forms.iter().map(String::len).max().unwrap_or_default();
        let may_be_key =
            |byte: &&u8| if self.is_word { is_in_word(**byte) } else { !byte.is_ascii_control() };
        let held = text.iter().rev().take(longest).take_while(may_be_key).count();
        self.held = text.split_off(text.len() - held);
        text
    }

    fn masked(&self, mut text: Vec<u8>) -> Vec<u8> {
        for form in self.forms.iter().map(String::as_bytes) {
            let mut from = 0;
            while let Some(at) =
                text[from..].windows(form.len()).position(|it| it.eq_ignore_ascii_case(form))
            {
                from += at + form.len();
                text[from - form.len()..from].fill(b'*');
            }
        }
        text
    }
}

fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~+/=%\\".contains(&byte)
}

impl Body for Masked {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        let Self(source, mask) = self.get_mut();
        while let Some(body) = source {
            let passed = match ready!(Pin::new(body).poll_frame(cx)) {
                Some(Ok(frame)) => mask.push(&frame.into_data().unwrap_or_default()),
                Some(Err(error)) => return Poll::Ready(Some(Err(error.into()))),
                None => {
                    *source = None;
                    std::mem::take(&mut mask.held)
                }
            };
            if !passed.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(passed.into()))));
            }
        }
        Poll::Ready(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_masked_in_chunks_of_every_size() {
        for (key, echo) in [
            ("sk-a/b+c", "sk-a/b+c"),
            ("sk-a/b+c", "sk-a\\/b+c"),
            ("sk-a/b+c", "sk-a%2fb%2Bc"),
            ("a \"b\" c", "a \\\"b\\\" c"),
        ] {
            let text = format!("{echo} sk-{echo}{echo}.\n{echo}");
            let expected = text.replace(echo, &"*".repeat(echo.len()));
            for size in 1..=text.len() {
                let mut mask = Mask::new(key);
                let mut passed =
                    Vec::from_iter(text.as_bytes().chunks(size).flat_map(|it| mask.push(it)));
                passed.append(&mut mask.held);
                assert_eq!(String::from_utf8(passed).unwrap(), expected, "{size}");
            }
        }
    }

    #[test]
    fn an_event_never_waits_and_a_right_guess_waits_like_a_wrong_one() {
        for (chunk, passed) in
            [("data: sk-\n\n", "data: sk-\n\n"), ("a sk-1", "a "), ("a sk-9", "a ")]
        {
            assert_eq!(Mask::new("sk-12345").push(chunk.as_bytes()), passed.as_bytes());
        }
    }
}
