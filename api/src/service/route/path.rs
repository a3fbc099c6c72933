//! The normal form of URL paths, in which routes and requests are compared.

use std::borrow::Cow;

/// Normalises an absolute path as in RFC 3986, section 6.2.2: decodes unreserved characters, writes
/// other escapes in upper case, and resolves `.` and `..`.
pub fn normalize_url_path(path: &str) -> Cow<'_, str> {
    if !path.contains('%') && !path.contains("/.") {
        return Cow::Borrowed(path);
    }
    let decoded = decode_unreserved(path);
    let mut segments = Vec::new();
    for segment in decoded.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => segments.truncate(segments.len().saturating_sub(1)),
            _ => segments.push(segment),
        }
    }
    if decoded.ends_with("/.") || decoded.ends_with("/..") {
        segments.push("");
    }
    Cow::Owned(format!("/{}", segments.join("/")))
}

fn decode_unreserved(path: &str) -> String {
    let mut parts = path.split('%');
    let mut decoded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let hex = part.get(..2).filter(|hex| hex.bytes().all(|byte| byte.is_ascii_hexdigit()));
        // A stray `%` is escaped, so that it cannot form a new escape with decoded characters.
        let byte = hex.and_then(|hex| u8::from_str_radix(hex, 16).ok()).unwrap_or(b'%');
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            decoded.push(byte.into());
        } else {
            decoded.push_str(&format!("%{byte:02X}"));
        }
        decoded.push_str(&part[hex.map_or(0, str::len)..]);
    }
    decoded
}
