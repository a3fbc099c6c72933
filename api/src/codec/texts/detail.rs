//! Hints, and the reasons that released error types hold as strings.

use super::{capture, look_up};

/// The meaning of a hint or of an error's reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail<'a> {
    /// An administrator can raise this quota of the tenant.
    RaiseQuota(&'a str),
    /// An administrator can change this setting of the tenant.
    ChangePolicy(&'a str),
    /// The request may succeed after this many seconds.
    RetryAfter(u64),
    /// A service option's name, and the rule that its value breaks.
    InvalidOption(&'a str, &'a str),
    /// The failed request went through a proxy.
    Proxy,
    /// A stored blob does not match its digest.
    WrongDigest,
    /// A store is changing its home.
    StoreMoving,
    /// A store's home does not understand the request.
    UnknownStoreRequest,
}

const QUOTA: &str = "use less, or ask an administrator to raise it with `skep tenant update --%`";
const POLICY: &str = "an administrator can allow it with `skep tenant update --%`*";

const PLAIN: &[(&str, Detail<'static>)] = &[
    ("its content does not match its digest", Detail::WrongDigest),
    ("the store is moving to another node; the call had no effect*", Detail::StoreMoving),
    ("the home node needs an upgrade", Detail::UnknownStoreRequest),
    ("* (through the proxy `%`)*", Detail::Proxy),
];

impl<'a> Detail<'a> {
    /// The meaning of `text`, if it is a known one.
    pub fn of(text: &'a str) -> Option<Self> {
        if let Some(rest) = capture("label skep.*", text) {
            return rest.split_once(": ").map(|(name, rule)| Self::InvalidOption(name, rule));
        }
        capture(QUOTA, text)
            .map(Self::RaiseQuota)
            .or_else(|| capture(POLICY, text).map(Self::ChangePolicy))
            .or_else(|| capture("try again in % s", text)?.parse().ok().map(Self::RetryAfter))
            .or_else(|| look_up(PLAIN, text))
    }
}
