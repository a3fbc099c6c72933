//! How Skep's own tokens, keys and backups begin.
//!
//! The commands that write them take their prefix from here, and the builder keeps every file with one out of images.

/// A kind of secret that Skep writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SecretFormat {
    /// For messages.
    pub name: &'static str,
    /// Its first characters.
    pub prefix: &'static str,
    /// The fewest random characters after the prefix. With none, the prefix begins a file.
    random_min: usize,
}

/// Declares each format, so that none can be missing from the list.
macro_rules! formats {
    ($($(#[$doc:meta])* $constant:ident = $name:literal, $prefix:literal, $random_min:literal;)*) => {
        impl SecretFormat {
            $($(#[$doc])* pub const $constant: Self = Self { name: $name, prefix: $prefix, random_min: $random_min };)*
            const ALL: &[Self] = &[$(Self::$constant),*];
        }
    };
}

formats! {
    /// Of `access create`, tenants and the web UI.
    ACCESS_TOKEN = "access token", "skep_", 43;
    /// Of `swarm join-token`.
    JOIN_TOKEN = "join token", "SWMTKN-1-", 76;
    /// Of `swarm unlock-key`.
    UNLOCK_KEY = "unlock key", "SWMKEY-1-", 43;
    /// Of `webhook create`.
    SIGNING_KEY = "signing key", "whsec_", 43;
    /// The key that `swarm backup` prints.
    SWARM_BACKUP_KEY = "backup key", "SKEPBACKUP-1-", 43;
    /// The file that `swarm backup` writes. The number of its format follows.
    SWARM_BACKUP = "backup", "skep backup ", 0;
    /// Of `backup keygen`.
    BACKUP_KEY = "backup key", "AGE-SECRET-KEY-", 43;
    /// A file in the directory of continuous backups.
    BACKUP_OBJECT = "backup", "age-encryption.org/v1\n-> mlkem768x25519 ", 0;
}

impl SecretFormat {
    /// The kind of a secret anywhere in `text`. A placeholder or a name with such a prefix is not one.
    pub fn find(text: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|format| format.is_in(text))
    }

    fn is_in(self, text: &str) -> bool {
        if self.random_min == 0 {
            // A script may begin with the command `skep backup`.
            let is_command =
                |rest: &str| self == Self::SWARM_BACKUP && rest.starts_with(char::is_alphabetic);
            return text.strip_prefix(self.prefix).is_some_and(|rest| !is_command(rest));
        }
        text.split(self.prefix).skip(1).any(|rest| {
            // Only base64 in its standard alphabet has the last two, and an access token never does.
            let signs = if self == Self::ACCESS_TOKEN { "-_" } else { "-_+/" };
            let is_other = |it: char| !it.is_ascii_alphanumeric() && !signs.contains(it);
            let random = rest.split(is_other).next().unwrap_or_default();
            let is_name = random.contains('_') && !random.contains(char::is_uppercase);
            random.len() >= self.random_min && !is_name
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_found_anywhere_and_a_name_or_placeholder_is_not() {
        let random = "aB3-".repeat(19);
        for format in SecretFormat::ALL.iter().filter(|it| it.random_min > 0) {
            let secret = format!("{}{}", format.prefix, &random[..format.random_min]);
            for text in
                [format!("{secret}\n"), format!("ann\t{secret}"), format!("{{\"a\":\"{secret}\"}}")]
            {
                assert_eq!(SecretFormat::find(&text), Some(*format), "{text}");
            }
            assert_eq!(SecretFormat::find(&format!("{}...", format.prefix)), None);
        }
        assert_eq!(SecretFormat::find("skep backup 2\n\0"), Some(SecretFormat::SWARM_BACKUP));
        let metric = "skep_ingress_request_duration_of_each_route_seconds_bucket";
        for text in [metric, "skep backup now\n", "The file begins with skep backup 2"] {
            assert_eq!(SecretFormat::find(text), None, "{text}");
        }
    }
}
