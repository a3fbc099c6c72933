//! Verifies passwords against the hashes of htpasswd files. A call can take a second.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use md5::{Digest, Md5};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use sha_crypt::{Params, sha256_crypt, sha512_crypt};
use skep_api::{PasswordHash, PasswordScheme};
use subtle::ConstantTimeEq;

const CRYPT_ALPHABET: &[u8; 64] =
    b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
/// The order in which the bytes of an MD5 digest are encoded.
const MD5_ORDER: [usize; 16] = [0, 6, 12, 1, 7, 13, 2, 8, 14, 3, 9, 15, 4, 10, 5, 11];

pub(super) fn verify(hash: &PasswordHash, password: &[u8]) -> bool {
    let text = hash.text.as_str();
    let (settings, expected) = text.rsplit_once('$').unwrap_or(("", text));
    let (id, salt) = settings.rsplit_once('$').unwrap_or_default();
    let salt = salt.as_bytes();
    let params = |rounds| Params::new(rounds).unwrap_or_default();
    let computed = match hash.scheme {
        PasswordScheme::Bcrypt(_) => return bcrypt::verify(password, text).unwrap_or(false),
        PasswordScheme::Sha1 => {
            let sum = BASE64_STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, password));
            format!("{{SHA}}{sum}").into_bytes()
        }
        PasswordScheme::Md5Crypt => {
            let sum = md5_crypt(password, &format!("{id}$"), salt);
            encode(&MD5_ORDER.map(|index| sum[index]))
        }
        PasswordScheme::Sha256Crypt(rounds) => {
            encode(&interleave(&sha256_crypt(password, salt, params(rounds)), 2))
        }
        PasswordScheme::Sha512Crypt(rounds) => {
            encode(&interleave(&sha512_crypt(password, salt, params(rounds)), 1))
        }
    };
    computed.as_slice().ct_eq(expected.as_bytes()).into()
}

/// `magic` is `$1$`, or Apache's `$apr1$`.
fn md5_crypt(password: &[u8], magic: &str, salt: &[u8]) -> [u8; 16] {
    let md5 = |parts: &[&[u8]]| -> [u8; 16] {
        parts.iter().fold(Md5::new(), |md5, part| md5.chain_update(part)).finalize().into()
    };
    let alternate = md5(&[password, salt, password]);
    let mut tail: Vec<u8> = alternate.into_iter().cycle().take(password.len()).collect();
    let mut bits = password.len();
    while bits > 0 {
        tail.push(if bits & 1 == 1 { 0 } else { password[0] });
        bits >>= 1;
    }
    (0..1000).fold(md5(&[password, magic.as_bytes(), salt, &tail]), |sum, round: u32| {
        let (first, last) =
            if round % 2 == 1 { (password, &sum[..]) } else { (&sum[..], password) };
        let salt = if round.is_multiple_of(3) { &[][..] } else { salt };
        let again = if round.is_multiple_of(7) { &[][..] } else { password };
        md5(&[first, salt, again, last])
    })
}

/// The byte order of SHA-crypt: groups of one byte from each third of the digest, each group rotated
/// left by `step` more than the one before, and then the remaining bytes in reverse.
fn interleave(sum: &[u8], step: usize) -> Vec<u8> {
    let third = sum.len() / 3;
    let groups = (0..third).flat_map(|index| {
        let mut group = [sum[index], sum[index + third], sum[index + 2 * third]];
        group.rotate_left(index * step % 3);
        group
    });
    groups.chain(sum[3 * third..].iter().rev().copied()).collect()
}

/// crypt's Base64, which writes the low bits of each group first.
fn encode(bytes: &[u8]) -> Vec<u8> {
    let groups = bytes.chunks(3).flat_map(|group| {
        let bits = group.iter().fold(0, |bits: usize, byte| (bits << 8) | usize::from(*byte));
        (0..=group.len()).map(move |index| CRYPT_ALPHABET[(bits >> (6 * index)) & 63])
    });
    groups.collect()
}

#[cfg(test)]
mod tests {
    use skep_api::PasswordFile;

    use super::*;

    /// The hashes are from OpenSSL and libxcrypt.
    #[test]
    fn every_scheme_accepts_only_its_password() {
        let password = "open: sésame, and more than 16 bytes";
        for hash in [
            "$apr1$pQliS4DY$XQoBwFBUce7WiXVkLTHTS/",
            "$1$ab$TVtw1gre0jBB0ULBf.hXV0",
            "$5$NZoeo8MsbRBEBwz3$foC4HIUM2bYjRrB4uTQzJcRmz5c5Nb2KsZ3qEfChUU4",
            "$6$rounds=1000$salt$TAsJr1ew/ok8wUnjbZL/NsRs/wh6dR4c2F.O4YsF4DZqkG4ZnpdYz8Os8RBmED4mINhgckaX.XW5T4Xe3l1d10",
            "$2y$04$abcdefghijklmnopqrstuuQNsBkhasWkmt.SO6xGz9826aEng4yri",
            "{SHA}S1UDpY3MCbnScJMTi45lqEQ1PVg=",
        ] {
            let file = PasswordFile::parse(format!("ann:{hash}").as_bytes()).unwrap();
            let verdicts = [password, &password[1..], ""]
                .map(|password| verify(&file.users["ann"], password.as_bytes()));
            assert_eq!(verdicts, [true, false, false], "{hash}");
        }
    }
}
