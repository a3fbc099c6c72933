//! The text format of join tokens, which is Swarm's.

use std::fmt::Write as _;
use std::str::FromStr;

use zeroize::Zeroizing;

use crate::{Digest, Error, Result, SecretBytes};

const TOKEN_PREFIX: &str = crate::SecretFormat::JOIN_TOKEN.prefix;
/// The length of an encoded digest: 36^50 is a little more than 2^256.
const DIGEST_CHARS: usize = 50;
/// The length of an encoded secret: 36^25 is a little more than 2^128.
const SECRET_CHARS: usize = 25;

/// A join token: the digest of the swarm's root, and the secret of a role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// The digest of the root certificate in DER.
    pub root: Digest,
    /// The secret. Only managers can tell which role it belongs to.
    pub secret: SecretBytes,
}

impl JoinToken {
    /// The random bytes in a secret.
    pub const SECRET_LEN: usize = 16;

    /// The token with these parts.
    pub fn new(root: Digest, secret: SecretBytes) -> Self {
        Self { root, secret }
    }

    /// The token's text: `SWMTKN-1-` and two base-36 numbers.
    pub fn reveal(&self) -> String {
        let mut text = String::from(TOKEN_PREFIX);
        push_base36(&mut text, &self.root.0, DIGEST_CHARS);
        text.push('-');
        push_base36(&mut text, self.secret.expose(), SECRET_CHARS);
        text
    }
}

/// Parses a token. The error omits the input, which may be a real token with a character missing.
impl FromStr for JoinToken {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let read = || {
            let (digest, secret) = text.trim().strip_prefix(TOKEN_PREFIX)?.split_once('-')?;
            let root = base36::<32>(digest, DIGEST_CHARS)?;
            let secret = base36::<{ JoinToken::SECRET_LEN }>(secret, SECRET_CHARS)?;
            Some(Self { root: Digest(*root), secret: SecretBytes::new(secret.to_vec()) })
        };
        read().ok_or_else(|| {
            Error::invalid("invalid join token").hint(
                "a token looks like SWMTKN-1-<50 characters>-<25 characters>; a manager shows it: \
                 `skep swarm join-token worker`",
            )
        })
    }
}

/// Encodes bytes as one base-36 number, padded with leading zeros.
fn push_base36(text: &mut String, bytes: &[u8], chars: usize) {
    let mut number = Zeroizing::new(bytes.to_vec());
    let mut digits = Zeroizing::new(vec![0_u8; chars]);
    for digit in digits.iter_mut().rev() {
        // One step of long division, from the highest byte down.
        let rest = number.iter_mut().fold(0_u32, |rest, byte| {
            let value = (rest << 8) | u32::from(*byte);
            *byte = (value / 36) as u8;
            value % 36
        });
        *digit = rest as u8;
    }
    for digit in digits.iter() {
        let letter = if *digit < 10 { b'0' + digit } else { b'a' + digit - 10 };
        // Writing to a String cannot fail.
        let _ = text.write_char(char::from(letter));
    }
}

/// Decodes a base-36 number. Returns `None` if it is malformed or too large.
fn base36<const N: usize>(text: &str, chars: usize) -> Option<Zeroizing<[u8; N]>> {
    if text.len() != chars {
        return None;
    }
    let mut number = Zeroizing::new([0_u8; N]);
    for letter in text.bytes() {
        let digit = match letter {
            b'0'..=b'9' => letter - b'0',
            b'a'..=b'z' => letter - b'a' + 10,
            _ => return None,
        };
        let carry = number.iter_mut().rev().fold(u32::from(digit), |carry, byte| {
            let value = u32::from(*byte) * 36 + carry;
            *byte = value as u8;
            value >> 8
        });
        if carry > 0 {
            return None;
        }
    }
    Some(number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Id;

    #[test]
    fn numbers_survive_being_written_and_read() {
        for bytes in [
            [0; 16],
            [0xff; 16],
            *b"sixteen bytes...",
            [0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 0, 1, 2, 3, 4],
        ] {
            let mut text = String::new();
            push_base36(&mut text, &bytes, SECRET_CHARS);
            assert_eq!(text, Id::<()>::from_u128(u128::from_be_bytes(bytes)).to_string());
            assert_eq!(base36::<16>(&text, SECRET_CHARS).as_deref(), Some(&bytes));
        }
        assert_eq!(base36::<16>(&"z".repeat(25), SECRET_CHARS), None, "larger than 128 bits");
        assert_eq!(base36::<32>(&"z".repeat(50), DIGEST_CHARS), None, "larger than 256 bits");
    }

    #[test]
    fn a_token_is_read_as_it_was_written() {
        let token = JoinToken { root: Digest([0xab; 32]), secret: SecretBytes::new(vec![7; 16]) };
        let text = token.reveal();
        assert_eq!(text.len(), "SWMTKN-1-".len() + 50 + 1 + 25);
        assert_eq!(text.parse(), Ok(token.clone()));
        assert_eq!(format!("\n{text} ").parse(), Ok(token.clone()), "as it is pasted");
        assert!(!format!("{token:?}").contains(&text[text.len() - 25..]));
        // A token of a real swarm.
        let real =
            "SWMTKN-1-164muye7bhggf4jwi5wgi8ys87acqjg5eiqfgi5nao7rn9d0x8-alcin225g06dxobbd9vt5f6m0";
        assert_eq!(real.parse::<JoinToken>().map(|token| token.reveal()), Ok(real.to_owned()));
    }

    #[test]
    fn an_invalid_token_is_rejected_and_not_echoed() {
        let good =
            JoinToken { root: Digest([1; 32]), secret: SecretBytes::new(vec![7; 16]) }.reveal();
        let long = "x".repeat(100_000);
        for bad in [
            "",
            "SWMTKN-1-bad",
            &good[..good.len() - 1],
            &good.replace("-1-", "-2-"),
            &good.to_uppercase(),
            &long,
        ] {
            let error = bad.parse::<JoinToken>().expect_err("refused");
            assert_eq!(error.message, "invalid join token");
            assert!(bad.is_empty() || !format!("{error:?}").contains(bad), "{error:?}");
        }
    }
}
