//! The part of a stack that a refusal is about.

use super::Detail;

/// How the managers' refusals of a service begin, and the key that each is about. Their errors
/// carry no field path.
const KEYS: &[(&str, &str)] = &[
    ("EndpointSpec: ", "ports"),
    ("port '", "ports"),
    ("secret", "secrets"),
    ("config", "configs"),
    ("invalid mount ", "volumes"),
    ("network ", "networks"),
    ("invalid memory ", "deploy.resources"),
    ("invalid cpu ", "deploy.resources"),
    ("constraint ", "deploy.placement.constraints"),
    ("health check: ", "healthcheck.test"),
    ("log driver ", "logging"),
    ("extra host ", "extra_hosts"),
    ("service mode ", "deploy.mode"),
];

/// What the managers' refusal of a stack names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject<'a> {
    /// A network, by name.
    Network(&'a str),
    /// A published port, by number.
    Port(&'a str),
    /// An object's kind and name, and the path of a compose key in it, which may be empty.
    Object(&'a str, &'a str, Vec<&'a str>),
}

impl<'a> Subject<'a> {
    /// The subject of `message`, if it is a known refusal.
    pub fn of(message: &'a str) -> Option<Self> {
        let words: Vec<_> = message.splitn(6, ' ').collect();
        match words[..] {
            ["failed", "to", _, kind, name, rest] => {
                let known = KEYS.iter().find(|(start, _)| rest.starts_with(start));
                let keys = match Detail::of(rest) {
                    Some(Detail::InvalidOption(option, _)) => vec!["x-skep", option],
                    _ => known.into_iter().flat_map(|(_, keys)| keys.split('.')).collect(),
                };
                Some(Self::Object(kind, name.strip_suffix(':')?, keys))
            }
            ["network", name, ..] => Some(Self::Network(name.trim_matches('"'))),
            ["port", number, ..] => Some(Self::Port(number)),
            _ => None,
        }
    }
}
