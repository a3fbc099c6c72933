//! The options that providers put in addresses for libpq, Prisma, JDBC and node-postgres, and that
//! the parser of `tokio-postgres` lacks.

use percent_encoding::percent_decode_str;
use skep_outbound::tls::Trust;
use zeroize::Zeroizing;

/// Options that tune another client or label its traffic. They change no result.
const TUNING_OPTIONS: &[&str] = &[
    "fallback_application_name",
    "keepalives_count",
    "max_connection_lifetime",
    "max_idle_connection_lifetime",
    "pgbouncer",
    "pool_mode",
    "pool_timeout",
    "preparethreshold",
    "sslcompression",
    "statement_cache_size",
    "supa",
    "uselibpqcompat",
    "workaround",
];

#[derive(Default)]
pub(super) struct Options {
    pub(super) requires_tls: bool,
    pub(super) trust: Trust,
    pub(super) search_path: Option<String>,
    pub(super) pool_size: Option<usize>,
    /// Whether the server must be in recovery, or must not be. A primary can be read-only too.
    pub(super) wants_standby: Option<bool>,
    /// Whether `sslmode` was seen, which `ssl=false` does not override.
    has_mode: bool,
}

impl Options {
    /// Applies the options of a URL, and returns what is left of it for the parser.
    pub(super) fn take_from_url(&mut self, url: &str) -> Result<Zeroizing<String>, String> {
        let host = url.find('@').unwrap_or(0);
        let (base, query) =
            url.split_at(url[host..].find('?').map_or(url.len(), |at| host + at + 1));
        let mut kept = Vec::new();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let value = Zeroizing::new(percent_decode_str(value).decode_utf8_lossy().into_owned());
            kept.extend(self.take(pair, name, &value)?);
        }
        Ok(Zeroizing::new([base, Zeroizing::new(kept.join("&")).as_str()].concat()))
    }

    /// The same for `key=value` pairs.
    pub(super) fn take_from_pairs(&mut self, mut text: &str) -> Result<Zeroizing<String>, String> {
        let mut kept = Vec::new();
        while let Some((name, rest)) = text.split_once('=') {
            let rest = rest.trim_start();
            let (value, rest) = rest.split_at(value_len(rest));
            let pair = &text[..text.len() - rest.len()];
            kept.extend(self.take(pair, name.trim(), value.trim_matches('\''))?);
            text = rest;
        }
        kept.extend(Some(text).filter(|rest| !rest.is_empty()));
        Ok(Zeroizing::new(kept.join(" ")))
    }

    /// Applies one option, and returns what the parser gets in place of `pair`.
    fn take<'a>(
        &mut self,
        pair: &'a str,
        name: &str,
        value: &str,
    ) -> Result<Option<&'a str>, String> {
        let name = name.to_ascii_lowercase();
        self.has_mode |= name == "sslmode";
        match (name.as_str(), value) {
            ("ssl", "" | "true" | "1" | "require") => self.requires_tls = true,
            ("sslmode" | "ssl", "verify-ca" | "verify-full") => {
                self.trust.allows_any_name = value == "verify-ca";
                self.requires_tls = true;
            }
            ("ssl", "false" | "0" | "disable") => {
                return Ok((!self.has_mode).then_some("sslmode=disable"));
            }
            ("sslrootcert", _) => {
                self.requires_tls |= value == "system";
                self.trust.name_file(value);
            }
            ("sslmode", "no-verify") | ("sslaccept", "accept_invalid_certs") => {
                return Err(Trust::always_verified(&name));
            }
            ("channelbinding", "require") => return Ok(Some("channel_binding=require")),
            ("target_session_attrs", "primary" | "standby") => {
                self.wants_standby = Some(value == "standby");
            }
            // A server looks in `public` by default, and PgBouncer refuses a `search_path`.
            ("schema" | "currentschema", "public")
            | ("sslaccept", "strict")
            | ("sslsni", "1")
            | ("gssencmode", "disable" | "prefer")
            | ("client_encoding", "UTF8" | "utf8" | "UTF-8" | "utf-8") => {}
            ("schema", _) => self.search_path = Some(format!("\"{}\"", value.replace('"', "\"\""))),
            ("currentschema" | "search_path", _) => self.search_path = Some(value.to_owned()),
            ("connection_limit" | "pool_max_conns", _) => {
                self.pool_size = Some(skep_outbound::sql::pool_size(&name, value)?);
            }
            (name, _) if TUNING_OPTIONS.contains(&name) => {}
            _ => return Ok(Some(pair)),
        }
        Ok(None)
    }
}

/// The length of the value that `text` starts with, with its quotes and escapes.
fn value_len(text: &str) -> usize {
    let is_quoted = text.starts_with('\'');
    let mut is_escaped = false;
    for (index, next) in text.char_indices().skip(usize::from(is_quoted)) {
        match next {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '\'' if is_quoted => return index + 1,
            _ if next.is_whitespace() && !is_quoted => return index,
            _ => {}
        }
    }
    text.len()
}
