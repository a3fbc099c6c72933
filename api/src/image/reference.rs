//! Names of images: `[HOST[:PORT]/]PATH[:TAG][@DIGEST]`, by the grammar of Docker's reference library.

/// A name of an image, in its parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reference<'a> {
    /// The registry, `localhost:5000`. The part before the first slash is one if it has a dot, a
    /// colon or a capital letter, or is `localhost`.
    pub host: Option<&'a str>,
    /// `team/web`.
    pub path: &'a str,
    /// `1.0`.
    pub tag: Option<&'a str>,
    /// `sha256:...`; the digest is validated on lookup.
    pub digest: Option<&'a str>,
}

impl<'a> Reference<'a> {
    /// How many bytes host and path may have together (Docker's limit).
    pub const NAME_BYTES_MAX: usize = 255;
    /// How many bytes a tag may have (Docker's limit).
    const TAG_BYTES_MAX: usize = 128;
    /// How many digits a digest has at least.
    const DIGITS_MIN: usize = 32;

    /// Splits a name that matches the grammar. The name's length is not checked.
    pub fn parse(text: &'a str) -> Option<Self> {
        let ((name, tag), (_, digest)) = (Self::split_tag(text), cut(text, '@'));
        let (host, path) = match name.split_once('/') {
            Some((host, path)) if names_host(host) => (Some(host), path),
            _ => (None, name),
        };
        let is_good = host.is_none_or(is_host)
            && path.split('/').all(is_part)
            && tag.is_none_or(is_tag)
            && digest.is_none_or(is_digest);
        is_good.then_some(Self { host, path, tag, digest })
    }

    /// The repository and the tag of any text, without a digest: `host:5000/web` and `1.0`.
    pub fn split_tag(text: &str) -> (&str, Option<&str>) {
        let (text, _) = cut(text, '@');
        // A port's colon comes before the last slash, and a tag's after it.
        let last = text.rfind('/').map_or(0, |slash| slash + 1);
        let (end, tag) = cut(&text[last..], ':');
        (&text[..last + end.len()], tag)
    }

    /// How many bytes host and path have.
    pub fn name_bytes(&self) -> usize {
        self.host.map_or(0, |host| host.len() + 1) + self.path.len()
    }
}

fn cut(text: &str, at: char) -> (&str, Option<&str>) {
    text.split_once(at).map_or((text, None), |(before, after)| (before, Some(after)))
}

fn names_host(text: &str) -> bool {
    text == "localhost" || text.contains(|c: char| matches!(c, '.' | ':') || c.is_ascii_uppercase())
}

fn is_host(text: &str) -> bool {
    let is_port = |port: &str| port.parse::<u16>().is_ok();
    if let Some((address, port)) = text.strip_prefix('[').and_then(|text| text.split_once(']')) {
        let is_end = port.is_empty() || port.strip_prefix(':').is_some_and(is_port);
        return is_end && address.parse::<std::net::Ipv6Addr>().is_ok();
    }
    let (name, port) = cut(text, ':');
    let is_label = |label: &str| {
        !label.is_empty()
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    name.split('.').all(is_label) && port.is_none_or(is_port)
}

/// Lower-case letters and digits, separated by `.`, `_`, `__` or any number of `-`.
fn is_part(text: &str) -> bool {
    let is_word = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let mut between = text.split(|c: char| c.is_ascii_lowercase() || c.is_ascii_digit());
    let may_stand =
        |text: &str| matches!(text, "" | "." | "_" | "__") || text.bytes().all(|byte| byte == b'-');
    let ends = [text.bytes().next(), text.bytes().next_back()];
    ends.iter().all(|end| end.is_some_and(is_word)) && between.all(may_stand)
}

fn is_tag(text: &str) -> bool {
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    (1..=Reference::TAG_BYTES_MAX).contains(&text.len())
        && text.bytes().next().is_some_and(is_word)
        && text.bytes().all(|byte| is_word(byte) || matches!(byte, b'.' | b'-'))
}

fn is_digest(text: &str) -> bool {
    let (algorithm, digits) = cut(text, ':');
    let is_name = |part: &str| {
        part.bytes().next().is_some_and(|byte| byte.is_ascii_alphabetic())
            && part.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };
    algorithm.split(['-', '_', '+', '.']).all(is_name)
        && digits.is_some_and(|digits| {
            digits.len() >= Reference::DIGITS_MIN && digits.bytes().all(|b| b.is_ascii_hexdigit())
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_taken_apart() {
        let digest = format!("sha256:{}", "a".repeat(64));
        let pinned = format!("localhost:5000/team/web:v2@{digest}");
        for (text, host, path, tag, digest) in [
            ("web", None, "web", None, None),
            ("team/web:1.0", None, "team/web", Some("1.0"), None),
            ("test.com:5000", None, "test.com", Some("5000"), None),
            ("ghcr.io/a/b__c-d.e--f", Some("ghcr.io"), "a/b__c-d.e--f", None, None),
            ("Registry/web", Some("Registry"), "web", None, None),
            ("[::1]:5000/web", Some("[::1]:5000"), "web", None, None),
            (&pinned, Some("localhost:5000"), "team/web", Some("v2"), Some(digest.as_str())),
        ] {
            let parts = Reference { host, path, tag, digest };
            assert_eq!(Reference::parse(text), Some(parts), "{text}");
        }
    }

    #[test]
    fn a_name_outside_the_grammar_is_refused() {
        let long = format!("web:{}", "a".repeat(129));
        for text in [
            "",
            "/",
            "/a",
            "a/",
            "a//b",
            "web:",
            "web:a:b",
            "web:-a",
            "web:ä",
            "wéb",
            " web",
            "a b",
            "-a",
            "a-",
            "a..b",
            "a___b",
            "a._b",
            "Web",
            "team/Web:1",
            "-x.io/web",
            "x.io:/web",
            "x.io:99999/web",
            "[::1/web",
            "[::1]x/web",
            "[zz]/web",
            "web@sha256:12",
            "web@",
            "web@a@b",
            &long,
        ] {
            assert_eq!(Reference::parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_tag_is_not_a_port_or_a_digest() {
        for (text, parts) in [
            ("host:5000/web:1.0", ("host:5000/web", Some("1.0"))),
            ("host:5000/web", ("host:5000/web", None)),
            ("web@sha256:ab", ("web", None)),
            ("web:1@sha256:ab", ("web", Some("1"))),
        ] {
            assert_eq!(Reference::split_tag(text), parts);
        }
    }
}
