//! Reads the htpasswd file of a route's `basic_auth`. No error quotes its content.

use std::collections::BTreeMap;
use std::fmt;

use zeroize::Zeroizing;

use crate::{Error, Result, decode_text};

/// About 1,000 users. Every node holds the file in memory.
const FILE_BYTES_MAX: usize = 128 << 10;
/// The costliest hashes take about a second. Caddy's default for bcrypt is 14.
const BCRYPT_COST_MAX: u32 = 14;
const ROUNDS_MAX: u32 = 1_000_000;
/// A quarter of that, because all tenants wait in one queue.
const TENANT_BCRYPT_COST_MAX: u32 = 12;
const TENANT_ROUNDS_MAX: u32 = 250_000;
const ROUNDS_DEFAULT: u32 = 5000;

/// The users of an htpasswd file.
#[derive(Debug)]
pub struct PasswordFile {
    /// The hash of each user. There is at least one.
    pub users: BTreeMap<String, PasswordHash>,
}

/// A well-formed password hash.
#[derive(Clone)]
pub struct PasswordHash {
    /// Its algorithm.
    pub scheme: PasswordScheme,
    /// All of it, as it is written in the file.
    pub text: Zeroizing<String>,
}

/// The algorithm of a [`PasswordHash`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PasswordScheme {
    /// `$2y$`, `$2b$` or `$2a$`, with its cost.
    Bcrypt(u32),
    /// `$apr1$` or `$1$`.
    Md5Crypt,
    /// `$5$`, with its rounds.
    Sha256Crypt(u32),
    /// `$6$`, with its rounds.
    Sha512Crypt(u32),
    /// `{SHA}`.
    Sha1,
}

impl PasswordFile {
    /// Parses lines of `USER:HASH`, with an optional `:COMMENT`. Skips empty lines and those that
    /// start with `#`.
    pub fn parse(bytes: &[u8]) -> Result<Self> {
        if bytes.len() > FILE_BYTES_MAX {
            let size = bytes.len();
            return Err(invalid(format!("it has {size} bytes; the limit is {FILE_BYTES_MAX}")));
        }
        let text = Zeroizing::new(decode_text(bytes)?);
        let mut users = BTreeMap::new();
        for (number, line) in (1_usize..).zip(text.lines().map(str::trim)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let mut fields = line.split(':');
            let user = fields.next().filter(|user| !user.is_empty());
            let Some((user, hash)) = user.zip(fields.next()) else {
                return Err(invalid(format!("line {number} is not `USER:HASH`")));
            };
            let Some(scheme) = scheme(hash) else {
                let doubled = if hash.starts_with("$$") { "; write `$$` as `$`" } else { "" };
                return Err(invalid(format!(
                    "line {number} has no bcrypt, MD5, SHA-256, SHA-512 or SHA-1 hash{doubled}"
                )));
            };
            let hash = PasswordHash { scheme, text: Zeroizing::new(hash.to_owned()) };
            if users.insert(user.to_owned(), hash).is_some() {
                return Err(invalid(format!("line {number} repeats a user")));
            }
        }
        if users.is_empty() {
            return Err(invalid("it has no user".to_owned()));
        }
        let file = Self { users };
        file.check_cost(BCRYPT_COST_MAX, ROUNDS_MAX, "the limit")?;
        Ok(file)
    }

    /// Refuses hashes that are too costly for a tenant's route.
    pub fn check_for_tenant(&self) -> Result<()> {
        self.check_cost(TENANT_BCRYPT_COST_MAX, TENANT_ROUNDS_MAX, "a tenant's limit")
    }

    fn check_cost(&self, cost_max: u32, rounds_max: u32, limit: &str) -> Result<()> {
        self.users.values().try_for_each(|hash| match hash.scheme {
            PasswordScheme::Bcrypt(cost) if cost > cost_max => {
                Err(invalid(format!("a hash has the bcrypt cost {cost}; {limit} is {cost_max}")))
            }
            PasswordScheme::Sha256Crypt(rounds) | PasswordScheme::Sha512Crypt(rounds)
                if rounds > rounds_max =>
            {
                Err(invalid(format!("a hash has {rounds} rounds; {limit} is {rounds_max}")))
            }
            _ => Ok(()),
        })
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PasswordHash").field("scheme", &self.scheme).finish_non_exhaustive()
    }
}

fn scheme(hash: &str) -> Option<PasswordScheme> {
    let is_encoded = |text: &str, length: usize, symbols: &[u8]| {
        text.len() == length
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || symbols.contains(&byte))
    };
    if let Some(digest) = hash.strip_prefix("{SHA}") {
        return is_encoded(digest.strip_suffix('=')?, 27, b"+/").then_some(PasswordScheme::Sha1);
    }
    let fields: Vec<&str> = hash.strip_prefix('$')?.split('$').collect();
    let rounds = |text: &str| {
        text.strip_prefix("rounds=")?.parse::<u32>().ok().filter(|rounds| *rounds >= 1000)
    };
    let (scheme, digest_length) = match fields[..] {
        ["2y" | "2b" | "2a", cost, _] if cost.len() == 2 => {
            (PasswordScheme::Bcrypt(cost.parse().ok().filter(|cost| *cost >= 4)?), 53)
        }
        ["apr1" | "1", salt, _] if salt.len() <= 8 => (PasswordScheme::Md5Crypt, 22),
        ["5", salt, _] if salt.len() <= 16 => (PasswordScheme::Sha256Crypt(ROUNDS_DEFAULT), 43),
        ["6", salt, _] if salt.len() <= 16 => (PasswordScheme::Sha512Crypt(ROUNDS_DEFAULT), 86),
        ["5", n, salt, _] if salt.len() <= 16 => (PasswordScheme::Sha256Crypt(rounds(n)?), 43),
        ["6", n, salt, _] if salt.len() <= 16 => (PasswordScheme::Sha512Crypt(rounds(n)?), 86),
        _ => return None,
    };
    is_encoded(fields.last()?, digest_length, b"./").then_some(scheme)
}

fn invalid(message: String) -> Error {
    Error::invalid(message).hint("create each line with `htpasswd -nB USER`")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bcrypt(cost: u32) -> String {
        format!("$2y${cost:02}${}", "x".repeat(53))
    }

    #[test]
    fn a_file_may_have_comments_a_byte_order_mark_and_any_line_ends() {
        let sha = format!("$5$rounds=1000$salt${}", "x".repeat(43));
        let text = format!("\u{feff}# staff\r\nann:{}:Ann Lee \r\n\r\nJörg B:{sha}", bcrypt(13));
        let file = PasswordFile::parse(text.as_bytes()).unwrap();
        assert_eq!(file.users["ann"].scheme, PasswordScheme::Bcrypt(13));
        assert_eq!(file.users["Jörg B"].scheme, PasswordScheme::Sha256Crypt(1000));
        assert!(!format!("{file:?}").contains("xxx"));
        let refusal = file.check_for_tenant().unwrap_err().message;
        assert_eq!(refusal, "a hash has the bcrypt cost 13; a tenant's limit is 12");
    }

    #[test]
    fn an_invalid_file_is_refused_and_not_quoted() {
        for (text, reason) in [
            ("# nobody\n".to_owned(), "no user"),
            ("\nxxx".to_owned(), "line 2 is not"),
            (format!(":{}", bcrypt(5)), "line 1 is not"),
            ("ann:xxx".to_owned(), "line 1 has no bcrypt"),
            (format!("ann:{}x", bcrypt(5)), "has no bcrypt"),
            (format!("ann:{}", bcrypt(5).replace('$', "$$")), "write `$$` as `$`"),
            (format!("xxx:{0}\nxxx:{0}", bcrypt(5)), "line 2 repeats"),
            (format!("ann:{}", bcrypt(15)), "the limit is 14"),
            (format!("ann:$6$rounds=1000001$s${}", "x".repeat(86)), "1000001 rounds"),
            ("x".repeat(FILE_BYTES_MAX + 1), "the limit is 131072"),
        ] {
            let message = PasswordFile::parse(text.as_bytes()).unwrap_err().message;
            assert!(message.contains(reason) && !message.contains("xxx"), "{message}");
        }
    }
}
