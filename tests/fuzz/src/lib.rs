//! Seeded mutations of valid inputs, for the tests of parsers.
//!
//! `SKEP_FUZZ_SEED` selects the inputs and `SKEP_FUZZ_CASES` their number.

use std::panic::{AssertUnwindSafe, catch_unwind};

use skep_api::IdGen;

const CASES_DEFAULT: u64 = 2000;
/// Separators, extreme numbers and multi-byte characters.
const TOKENS: &[&[u8]] = &[
    b"{{",
    b"}}",
    b"\"",
    b"-",
    b"=",
    b":",
    b"[",
    b"/..",
    b" ",
    b"\0",
    b"18446744073709551616",
    b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
    "\u{20ac}".as_bytes(),
];

/// Calls `parse` with each sample and with mutations of them. It returns whether it accepted the
/// input.
///
/// # Panics
/// If `parse` panics, rejects a sample or accepts every mutation.
pub fn bytes(samples: &[impl AsRef<[u8]>], mut parse: impl FnMut(&[u8]) -> bool) {
    for sample in samples.iter().map(AsRef::as_ref) {
        assert!(parse(sample), "a sample was rejected: {}", sample.escape_ascii());
    }
    let seed = setting("SKEP_FUZZ_SEED", 0);
    let (mut random, mut rejected) = (IdGen::from_u64(seed), 0);
    for (case, sample) in (0..setting("SKEP_FUZZ_CASES", CASES_DEFAULT)).zip(samples.iter().cycle())
    {
        let mut input = sample.as_ref().to_vec();
        for _ in 0..=random.below(3) {
            mutate(&mut input, &mut random);
        }
        match catch_unwind(AssertUnwindSafe(|| parse(&input))) {
            Ok(accepted) => rejected += u64::from(!accepted),
            Err(_) => panic!("SKEP_FUZZ_SEED={seed}, case {case}: {}", input.escape_ascii()),
        }
    }
    assert!(rejected > 0, "every mutation was accepted");
}

/// [`bytes`] for a parser of text.
pub fn text(samples: &[&str], mut parse: impl FnMut(&str) -> bool) {
    bytes(samples, |input| parse(&String::from_utf8_lossy(input)));
}

fn setting(name: &str, default: u64) -> u64 {
    let parse = |text: String| text.parse().unwrap_or_else(|_| panic!("{name} is not a number"));
    std::env::var(name).map_or(default, parse)
}

fn mutate(input: &mut Vec<u8>, random: &mut IdGen) {
    let mut below = |bound: usize| random.below(bound as u64) as usize;
    let start = below(input.len() + 1);
    let end = input.len().min(start + 1 + below(8));
    let mut piece = input[start..end].to_vec();
    // Half of the mutations keep the length, so that length prefixes stay valid.
    match below(8) {
        0 => return input.truncate(start),
        1 => piece.clear(),
        2 => piece = piece.repeat(1 << below(14)),
        3 => piece = TOKENS[below(TOKENS.len())].to_vec(),
        4 => piece.fill([0, 0x7f, 0xff][below(3)]),
        _ => piece.iter_mut().take(1).for_each(|byte| *byte ^= 1 << below(8)),
    }
    input.splice(start..end, piece);
}
