//! Applies an authority's name constraints to the certificates below it.
//!
//! Host names and addresses are compared. A name of another kind is refused if it is constrained,
//! as section 4.2.1.10 of RFC 5280 requires.

use x509_parser::oid_registry::OID_X509_EXT_NAME_CONSTRAINTS;
use x509_parser::prelude::{GeneralName, X509Certificate};

use super::certificate::{address, elements, fault, general_names, is_self_issued, title};
use super::failure::Failure;

/// The names of a certificate times the constraints of an authority.
const COMPARISONS_MAX: usize = 1 << 16;

/// The tags of the kinds of names.
const OTHER: u32 = 0;
const EMAIL: u32 = 1;
const DNS: u32 = 2;
const DIRECTORY: u32 = 4;
const IP: u32 = 7;

/// A name's kind and content.
type Name<'a> = (u32, &'a [u8]);
/// Compares a name with a constraint of its kind.
type IsWithin = fn(&[u8], &[u8]) -> bool;

#[derive(Default)]
struct Constraints<'a> {
    permitted: Vec<Name<'a>>,
    excluded: Vec<Name<'a>>,
}

pub(super) fn check(chain: &[X509Certificate<'_>]) -> Result<(), Failure> {
    for (depth, authority) in chain.iter().enumerate().skip(1) {
        let Some(extension) = extension(authority) else { continue };
        let constraints =
            read(extension).ok_or_else(|| fault(authority, "has malformed name constraints"))?;
        for (index, certificate) in chain[..depth].iter().enumerate() {
            let mut names = names(certificate);
            if index == 0 {
                names.extend(common_names(certificate));
            } else if is_self_issued(certificate) {
                continue;
            }
            if let Some(reason) = constraints.violation(&names) {
                let authority = title(authority.subject());
                let rule = format!("fails the name constraints of {authority}: {reason}");
                return Err(fault(certificate, &rule));
            }
        }
    }
    Ok(())
}

pub(super) fn exist(chain: &[X509Certificate<'_>]) -> bool {
    chain.iter().skip(1).any(|authority| extension(authority).is_some())
}

impl Constraints<'_> {
    fn violation(&self, names: &[Name<'_>]) -> Option<String> {
        if names.len() * (self.permitted.len() + self.excluded.len()) > COMPARISONS_MAX {
            return Some(format!("they need more than {COMPARISONS_MAX} comparisons"));
        }
        names.iter().find_map(|&(kind, name)| {
            let [permitted, excluded] = [&self.permitted, &self.excluded]
                .map(|all| Vec::from_iter(all.iter().filter(|it| it.0 == kind).map(|it| it.1)));
            let (is_within, text): (IsWithin, _) = match kind {
                _ if permitted.is_empty() && excluded.is_empty() => return None,
                DNS => (is_in_domain, Some(name.escape_ascii().to_string())),
                IP => (is_in_network, address(name).map(|it| it.to_string())),
                _ => return Some("only those on DNS names and IP addresses are supported".into()),
            };
            let Some(text) = text else { return Some("an address is malformed".into()) };
            let is_excluded = |base| is_within(name, base) || (kind == DNS && covers(name, base));
            let is_allowed = !excluded.into_iter().any(is_excluded)
                && (permitted.is_empty() || permitted.iter().any(|base| is_within(name, base)));
            (!is_allowed).then(|| format!("they do not allow {text}"))
        })
    }
}

fn extension<'a>(authority: &X509Certificate<'a>) -> Option<&'a [u8]> {
    let found = authority.iter_extensions().find(|it| it.oid == OID_X509_EXT_NAME_CONSTRAINTS);
    found.map(|it| it.value)
}

/// x509-parser would leave out a malformed list.
fn read(extension: &[u8]) -> Option<Constraints<'_>> {
    let mut constraints = Constraints::default();
    for list in elements(elements(extension)?.first()?.data)? {
        let names = match list.tag().0 {
            0 => &mut constraints.permitted,
            1 => &mut constraints.excluded,
            _ => return None,
        };
        for subtree in elements(list.data)? {
            // RFC 5280 forbids a minimum and a maximum.
            let [base] = &elements(subtree.data)?[..] else { return None };
            names.push((base.tag().0, base.data));
        }
    }
    Some(constraints)
}

/// The content is empty for the kinds that are not compared.
fn names<'a>(certificate: &'a X509Certificate<'_>) -> Vec<Name<'a>> {
    let mut names: Vec<Name<'_>> = Vec::new();
    names.extend(certificate.subject().iter().next().map(|_| (DIRECTORY, &[][..])));
    names.extend(certificate.subject().iter_email().map(|_| (EMAIL, &[][..])));
    for name in general_names(certificate) {
        match name {
            GeneralName::DNSName(name) => names.push((DNS, name.as_bytes())),
            GeneralName::IPAddress(bytes) => names.push((IP, bytes)),
            GeneralName::Invalid(tag, bytes) => names.push((tag.0, bytes)),
            // It can be an international mail address.
            GeneralName::OtherName(..) => names.extend([(OTHER, &[][..]), (EMAIL, &[][..])]),
            GeneralName::RFC822Name(_) => names.push((EMAIL, &[])),
            GeneralName::X400Address(_) => names.push((3, &[])),
            GeneralName::DirectoryName(_) => names.push((DIRECTORY, &[])),
            GeneralName::EDIPartyName(_) => names.push((5, &[])),
            GeneralName::URI(_) => names.push((6, &[])),
            GeneralName::RegisteredID(_) => names.push((8, &[])),
        }
    }
    names
}

/// Those that can stand for a host name with a dot.
fn common_names<'a>(server: &'a X509Certificate<'_>) -> Vec<Name<'a>> {
    if general_names(server).iter().any(|it| matches!(it, GeneralName::DNSName(_))) {
        return Vec::new();
    }
    let names = server.subject().iter_common_name().map(|it| (DNS, it.as_slice()));
    names.filter(|(_, name)| name.contains(&b'.') && !name.contains(&b' ')).collect()
}

fn is_in_domain(name: &[u8], domain: &[u8]) -> bool {
    let Some(start) = name.len().checked_sub(domain.len()) else { return false };
    let (labels, rest) = name.split_at(start);
    rest.eq_ignore_ascii_case(domain)
        && (matches!(domain, [] | [b'.', ..]) || matches!(labels, [] | [.., b'.']))
}

/// Whether a name is a wildcard that stands for this host.
fn covers(name: &[u8], host: &[u8]) -> bool {
    let parent = host.iter().position(|byte| *byte == b'.').map(|dot| &host[dot..]);
    name.strip_prefix(b"*").zip(parent).is_some_and(|(it, parent)| it.eq_ignore_ascii_case(parent))
}

/// A network is an address followed by its mask.
fn is_in_network(address: &[u8], network: &[u8]) -> bool {
    let (base, mask) = network.split_at(network.len() / 2);
    network.len() == 2 * address.len()
        && (0..address.len()).all(|at| (address[at] ^ base[at]) & mask[at] == 0)
}
