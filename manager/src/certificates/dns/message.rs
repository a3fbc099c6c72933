//! The DNS messages that DNS-01 needs: queries (RFC 1035), updates (RFC 2136) and their signatures
//! (RFC 8945). Names are in lower case and have no final dot.
//!
//! They are encoded here because a library would add a resolver and DNSSEC.

use std::net::IpAddr;

use ring::hmac;
use skep_api::TsigKey;

pub(super) const A: u16 = 1;
pub(super) const NS: u16 = 2;
pub(super) const CNAME: u16 = 5;
pub(super) const SOA: u16 = 6;
pub(super) const TXT: u16 = 16;
pub(super) const AAAA: u16 = 28;
const TSIG: u16 = 250;

const CLASS_IN: u16 = 1;
/// In an update, deletes the one record with this data.
const CLASS_NONE: u16 = 254;
const CLASS_ANY: u16 = 255;

const RESPONSE: u16 = 1 << 15;
const UPDATE: u16 = 5 << 11;
const AUTHORITATIVE: u16 = 1 << 10;
const TRUNCATED: u16 = 1 << 9;
const RECURSION_DESIRED: u16 = 1 << 8;
const RECURSION_AVAILABLE: u16 = 1 << 7;
const NO_SUCH_NAME: u16 = 3;

/// Short, because the record is removed after the order.
const TTL_SECS: u32 = 60;
/// How far the clocks of the manager and the server may differ, as RFC 8945 recommends.
const FUDGE_SECS: u16 = 300;
/// The limit of a name in text. It also bounds the pointers that are followed.
pub(super) const NAME_BYTES_MAX: usize = 253;

/// What happens to a TXT record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Add,
    Remove,
}

pub(super) struct Response {
    flags: u16,
    pub(super) answers: Vec<Record>,
    pub(super) authorities: Vec<Record>,
    signature: Option<Signature>,
}

pub(super) struct Record {
    pub(super) name: String,
    pub(super) kind: u16,
    /// An address, a name or a text; empty for other kinds.
    pub(super) data: String,
}

struct Signature {
    /// The message as it was before it was signed.
    unsigned: Vec<u8>,
    /// The time and the fudge.
    time: Vec<u8>,
    mac: Vec<u8>,
    /// The error, and the other data with its length.
    rest: Vec<u8>,
}

pub(super) fn query(id: u16, name: &str, kind: u16) -> Vec<u8> {
    [words(&[id, RECURSION_DESIRED, 1, 0, 0, 0]), encode(name), words(&[kind, CLASS_IN])].concat()
}

/// Adds or removes one TXT value, and leaves the name's other values alone.
pub(super) fn update(id: u16, zone: &str, action: Action, name: &str, value: &str) -> Vec<u8> {
    let (class, ttl) = if action == Action::Add { (CLASS_IN, TTL_SECS) } else { (CLASS_NONE, 0) };
    let text = [&[value.len() as u8], value.as_bytes()].concat();
    let head = [words(&[id, UPDATE, 1, 0, 1, 0]), encode(zone), words(&[SOA, CLASS_IN])];
    [head.concat(), record(name, TXT, class, ttl, &text)].concat()
}

/// Signs a message that has no additional records. Returns the MAC, which the response's covers.
pub(super) fn sign(message: &mut Vec<u8>, key: &TsigKey, date_secs: u64) -> Vec<u8> {
    let time = [&date_secs.to_be_bytes()[2..], &FUDGE_SECS.to_be_bytes()].concat();
    let rest = words(&[0, 0]);
    let signed = [message.clone(), variables(key, &time, &rest)].concat();
    let mac = hmac::sign(&hmac_key(key), &signed).as_ref().to_vec();
    let data = [encode(&key.algorithm), time, sized(&mac), message[..2].to_vec(), rest].concat();
    message[11] = 1;
    message.extend(record(&key.name, TSIG, CLASS_ANY, 0, &data));
    mac
}

impl Response {
    /// `None` if `message` is malformed, or is not a response to `request`.
    pub(super) fn parse(message: &[u8], request: &[u8]) -> Option<Self> {
        let mut reader = Reader { message, at: 0 };
        let (id, flags) = (reader.take(2)?, reader.word()?);
        if id != request.get(..2)? || flags & RESPONSE == 0 {
            return None;
        }
        let mut response = Self { flags, answers: vec![], authorities: vec![], signature: None };
        if response.is_truncated() {
            return Some(response);
        }
        let counts = [reader.word()?, reader.word()?, reader.word()?, reader.word()?];
        for _ in 0..counts[0] {
            reader.name().and_then(|_| reader.take(4))?;
        }
        for (section, count) in counts[1..].iter().enumerate() {
            for _ in 0..*count {
                let start = reader.at;
                let (record, data) = reader.record()?;
                match section {
                    0 => response.answers.push(record),
                    1 => response.authorities.push(record),
                    _ if record.kind == TSIG => {
                        response.signature = Some(data.signature(start, counts[3] - 1)?);
                    }
                    _ => {}
                }
            }
        }
        Some(response)
    }

    pub(super) fn is_truncated(&self) -> bool {
        self.flags & TRUNCATED != 0
    }

    pub(super) fn is_authoritative(&self) -> bool {
        self.flags & AUTHORITATIVE != 0
    }

    /// Whether it is from a resolver that asks other servers, and caches their responses.
    pub(super) fn is_from_cache(&self) -> bool {
        self.flags & RECURSION_AVAILABLE != 0 && !self.is_authoritative()
    }

    /// The data of the answers of one kind for `name` itself.
    pub(super) fn data(&self, name: &str, kind: u16) -> Vec<String> {
        let records = self.answers.iter().filter(|one| one.kind == kind && one.name == name);
        records.map(|record| record.data.clone()).collect()
    }

    /// The server's error, if any. A name that does not exist is not one.
    pub(super) fn error(&self) -> Option<String> {
        let signed = self.signature.as_ref().map(|of| u16::from_be_bytes([of.rest[0], of.rest[1]]));
        let text = match signed.filter(|code| *code != 0).unwrap_or(self.flags & 0xf) {
            0 | NO_SUCH_NAME => return None,
            2 => "SERVFAIL",
            4 => "NOTIMP",
            5 => "REFUSED; check what the server allows",
            9 => "NOTAUTH; check that it has the zone and lets the key update it",
            10 => "NOTZONE; check that the record's name is in that zone",
            16 => "BADSIG; check the secret in `--acme-dns-key`",
            17 => "BADKEY; check the key's name and algorithm, and that it may update the zone",
            18 => "BADTIME; check the clocks of the managers and the server",
            code => return Some(format!("error code {code}")),
        };
        Some(text.to_owned())
    }

    /// Whether `key` signed this as the response to the request with `request_mac`.
    pub(super) fn is_signed(&self, key: &TsigKey, request_mac: &[u8]) -> bool {
        self.signature.as_ref().is_some_and(|Signature { unsigned, time, mac, rest }| {
            let signed = [sized(request_mac), unsigned.clone(), variables(key, time, rest)];
            hmac::verify(&hmac_key(key), &signed.concat(), mac).is_ok()
        })
    }
}

#[derive(Clone, Copy)]
struct Reader<'a> {
    message: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        self.at += len;
        self.message.get(self.at - len..self.at)
    }

    fn word(&mut self) -> Option<u16> {
        Some(u16::from_be_bytes(self.take(2)?.try_into().ok()?))
    }

    /// Unusual bytes become `?`, because a name may reach a log or a hook.
    fn name(&mut self) -> Option<String> {
        let plain = |byte: &u8| match byte.is_ascii_alphanumeric() || b"-_".contains(byte) {
            true => char::from(byte.to_ascii_lowercase()),
            false => '?',
        };
        let (mut labels, mut end) = (Vec::<String>::new(), None);
        for _ in 0..NAME_BYTES_MAX {
            match usize::from(self.take(1)?[0]) {
                0 => {
                    self.at = end.unwrap_or(self.at);
                    return Some(labels.join(".")).filter(|name| name.len() <= NAME_BYTES_MAX);
                }
                len @ 1..64 => labels.push(self.take(len)?.iter().map(plain).collect()),
                high @ 0xc0.. => {
                    let low = usize::from(self.take(1)?[0]);
                    end.get_or_insert(self.at);
                    self.at = (high & 0x3f) << 8 | low;
                }
                _ => return None,
            }
        }
        None
    }

    /// A record, and a reader at its data.
    fn record(&mut self) -> Option<(Record, Self)> {
        let (name, kind) = (self.name()?, self.word()?);
        let len = self.take(6).and_then(|_| self.word())?;
        let mut inner = *self;
        let bytes = self.take(len.into())?;
        let data = match kind {
            A => IpAddr::from(<[u8; 4]>::try_from(bytes).ok()?).to_string(),
            AAAA => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string(),
            NS | CNAME => inner.name()?,
            // A challenge is one short string.
            TXT => String::from_utf8_lossy(bytes.get(1..).unwrap_or_default()).into_owned(),
            _ => String::new(),
        };
        Some((Record { name, kind, data }, inner))
    }

    /// The data of the TSIG record at `start`, which follows `additional` other such records.
    fn signature(mut self, start: usize, additional: u16) -> Option<Signature> {
        let time = self.name().and_then(|_| self.take(8))?.to_vec();
        let mac = self.word().and_then(|len| self.take(len.into()))?.to_vec();
        let (id, error) = (self.take(2)?, self.take(2)?);
        let other = self.word().and_then(|len| self.take(len.into()))?;
        let (head, body) = (&self.message[2..10], &self.message[12..start]);
        let unsigned = [id, head, &additional.to_be_bytes(), body].concat();
        Some(Signature { unsigned, time, mac, rest: [error, &sized(other)].concat() })
    }
}

/// What a MAC covers besides the message.
fn variables(key: &TsigKey, time: &[u8], rest: &[u8]) -> Vec<u8> {
    let head = [encode(&key.name), words(&[CLASS_ANY, 0, 0]), encode(&key.algorithm)].concat();
    [&head[..], time, rest].concat()
}

fn hmac_key(key: &TsigKey) -> hmac::Key {
    let algorithm = match key.algorithm.as_str() {
        "hmac-sha384" => hmac::HMAC_SHA384,
        "hmac-sha512" => hmac::HMAC_SHA512,
        _ => hmac::HMAC_SHA256,
    };
    hmac::Key::new(algorithm, &key.secret_bytes())
}

fn record(name: &str, kind: u16, class: u16, ttl: u32, data: &[u8]) -> Vec<u8> {
    [encode(name), words(&[kind, class]), ttl.to_be_bytes().to_vec(), sized(data)].concat()
}

fn encode(name: &str) -> Vec<u8> {
    let labels = name.split('.').filter(|label| !label.is_empty()).chain([""]);
    labels.flat_map(|label| [label.len() as u8].into_iter().chain(label.bytes())).collect()
}

fn words(words: &[u16]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_be_bytes()).collect()
}

/// The bytes after their length, which is also how TCP frames a message.
pub(super) fn sized(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u16).to_be_bytes(), bytes].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A response to `request` with a CNAME record whose names are compressed.
    fn response(request: &[u8], target: &[u8]) -> Vec<u8> {
        let mut message = request.to_vec();
        (message[2], message[7]) = (0x84, 1);
        [message, vec![0xc0, 12], words(&[CNAME, CLASS_IN, 0, 0]), sized(target)].concat()
    }

    #[test]
    fn names_are_decompressed_and_made_plain() {
        let request = query(7, "a.test", CNAME);
        let parsed = Response::parse(&response(&request, b"\x03B\n.\xc0\x0e"), &request).unwrap();
        assert_eq!(parsed.data("a.test", CNAME), ["b??.test"]);
        assert!(parsed.is_authoritative() && parsed.error().is_none());
    }

    #[test]
    fn malformed_and_foreign_responses_are_refused() {
        let request = query(7, "a.test", CNAME);
        let mut valid = response(&request, b"\0");
        assert!(Response::parse(&valid, &query(8, "a.test", CNAME)).is_none());
        assert!(Response::parse(&request, &request).is_none());
        let pointer_to_itself = [0xc0, valid.len() as u8 - 1];
        assert!(Response::parse(&response(&request, &pointer_to_itself), &request).is_none());

        let mut settings = skep_api::SwarmSettings::default();
        settings.set("acme-dns-key", "k:c2VjcmV0").unwrap();
        let key = settings.acme.dns.key.unwrap();
        let mac = sign(&mut valid, &key, 1);
        assert!(!Response::parse(&valid, &request).unwrap().is_signed(&key, &mac));
        for at in 0..valid.len() {
            assert!(Response::parse(&valid[..at], &request).is_none(), "{at}");
            let mut damaged = valid.clone();
            damaged[at] ^= 0xff;
            drop(Response::parse(&damaged, &request).map(|parsed| parsed.error()));
        }
    }
}
