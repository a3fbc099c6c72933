//! The flags of `curl` and `wget` that a health check may use.

/// What a flag does to the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// Takes no value and changes nothing that a check observes.
    Switch,
    /// Takes a value and changes nothing that a check observes.
    Ignored,
    /// Adds a `Name: value` header.
    Header,
    /// Sets the named header.
    HeaderValue(&'static str),
    Method,
    /// Adds to a form body.
    Form,
    Json,
    /// `user:password` for basic authentication.
    Credentials,
    User,
    Password,
    Url,
}

/// A program's flags, separated by spaces and grouped by effect.
pub(super) type Flags = &'static [(Effect, &'static str)];

pub(super) const CURL: Flags = &[
    (
        Effect::Switch,
        "-f -s -S -L -I -i -k -v -g -q -4 -6 -0 -N -O -# --fail --silent --show-error --location \
         --head --include --insecure --verbose --globoff --disable --ipv4 --ipv6 \
         --no-progress-meter --progress-bar --fail-with-body --fail-early --compressed --http1.0 \
         --http1.1 --http2 --no-buffer --no-keepalive --retry-connrefused --retry-all-errors \
         --tcp-nodelay --path-as-is --basic --remote-name --show-headers --location-trusted",
    ),
    (
        Effect::Ignored,
        "-o -m -w -D -c --output --max-time --connect-timeout --retry --retry-delay \
         --retry-max-time --write-out --noproxy --max-redirs --dump-header --stderr --cacert \
         --cookie-jar --keepalive-time --limit-rate",
    ),
    (Effect::Header, "-H --header"),
    (Effect::HeaderValue("user-agent"), "-A --user-agent"),
    (Effect::HeaderValue("referer"), "-e --referer"),
    (Effect::HeaderValue("cookie"), "-b --cookie"),
    (Effect::Method, "-X --request"),
    (Effect::Form, "-d --data --data-raw --data-binary --data-ascii"),
    (Effect::Json, "--json"),
    (Effect::Credentials, "-u --user"),
    (Effect::Url, "--url"),
];

pub(super) const WGET: Flags = &[
    // `-nv`, `-nc` and `-nd` are single flags, which are read here letter by letter.
    (
        Effect::Switch,
        "-q -S -s -n -v -c -d -4 -6 --quiet --spider --server-response --no-verbose --verbose \
         --no-check-certificate --no-proxy --proxy --no-cache --no-cookies --no-hsts --no-config \
         --no-dns-cache --no-http-keep-alive --inet4-only --inet6-only --retry-connrefused \
         --delete-after --content-on-error --auth-no-challenge",
    ),
    (
        Effect::Ignored,
        "-O -T -t -o -a -w -Y -P --output-document --output-file --append-output --timeout --tries \
         --connect-timeout --read-timeout --dns-timeout --wait --waitretry --max-redirect \
         --progress --prefer-family --directory-prefix --ca-certificate",
    ),
    (Effect::Header, "--header"),
    (Effect::HeaderValue("user-agent"), "-U --user-agent"),
    (Effect::HeaderValue("referer"), "--referer"),
    (Effect::Method, "--method"),
    (Effect::Form, "--post-data --body-data"),
    (Effect::User, "--user --http-user"),
    (Effect::Password, "--password --http-password"),
];

/// The effect of one word of a command line, and its value if the word contains it. `None` means
/// an unknown flag.
pub(super) fn effect(flags: Flags, word: &str) -> Option<(Effect, Option<&str>)> {
    let find = |flag: &str| {
        let group = flags.iter().find(|(_, names)| names.split(' ').any(|name| name == flag));
        group.map(|(effect, _)| *effect)
    };
    if word.starts_with("--") {
        let (flag, value) = word.split_once('=').map_or((word, None), |(f, v)| (f, Some(v)));
        return Some((find(flag)?, value));
    }
    let Some(letters) = word.strip_prefix('-') else { return Some((Effect::Url, Some(word))) };
    for (at, letter) in letters.char_indices() {
        let effect = find(&format!("-{letter}"))?;
        if effect != Effect::Switch {
            let value = &letters[at + letter.len_utf8()..];
            return Some((effect, Some(value).filter(|value| !value.is_empty())));
        }
    }
    (!letters.is_empty()).then_some((Effect::Switch, None))
}
