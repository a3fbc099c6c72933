//! When a node was last seen, and whether its certificate has expired.

use serde_json::{Map, Value};
use skep_api::{Node, NodeState, Note, Time};

use crate::ago::{ago, now};
use crate::out::row;
use crate::warnings;

pub(super) fn fields(node: &Node) -> Map<String, Value> {
    let seen = match node.description.last_seen {
        _ if node.status.state == NodeState::Ready => "now".to_owned(),
        _ if node.description.hostname.is_empty() => "never".to_owned(),
        Some(date) => ago(date),
        // It was already gone when the leader changed.
        None => format!("{} or earlier", ago(node.status.since)),
    };
    let expiry = node.description.certificate_expiry.map(|date| date.to_string());
    row([("LastSeen", seen.into()), ("CertificateExpiresAt", expiry.unwrap_or_default().into())])
}

/// When the certificate expired. That of a ready node is valid, whatever the client's clock shows.
pub(super) fn expired_at(node: &Node) -> Option<Time> {
    let expiry = node.description.certificate_expiry;
    expiry.filter(|date| *date <= now() && node.status.state != NodeState::Ready)
}

pub(super) fn warning(node: &Node) -> Option<Note> {
    let (name, when, id) = (&node.description.hostname, ago(expired_at(node)?), node.id);
    Some(warnings::expired_certificate(name, when, id))
}
