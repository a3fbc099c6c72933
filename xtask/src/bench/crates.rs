//! `cargo xtask bench crates`: the bytes that each crate adds to the binary, from the linker's map.
//!
//! A copy of a generic function counts for the crate that instantiates it. The figures have no noise,
//! and a crate's compile time roughly follows its bytes.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result, ensure};

use crate::release;

/// Smaller crates share a row.
const LISTED_BYTES_MIN: u64 = 250_000;
/// Sections that take no space in a stripped file.
const ABSENT: [&str; 5] = [".bss", ".tbss", ".debug", ".comment", ".relro_padding"];

pub(crate) fn run() -> Result<()> {
    let binary = release::build()?;
    let path = release::link_map(&binary);
    let map = fs::read_to_string(&path).with_context(|| {
        format!("cannot read {0}; link the binary with `-Clink-arg=-Wl,-Map={0}`", path.display())
    })?;
    let mut crates = Vec::from_iter(bytes_by_crate(&map));
    ensure!(!crates.is_empty(), "{} is not a map of LLD, Rust's linker on x86-64", path.display());
    crates.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
    let sum = |filter: &dyn Fn(&str, u64) -> bool| -> u64 {
        crates.iter().filter(|(name, bytes)| filter(name, *bytes)).map(|(_, bytes)| bytes).sum()
    };
    let row = |name: &str, bytes: u64| println!("{name:36} {:>7.2}", bytes as f64 / 1e6);
    println!("\n{:36} {:>7}", "crate", "MB");
    crates.iter().filter(|it| it.1 >= LISTED_BYTES_MIN).for_each(|(name, bytes)| row(name, *bytes));
    row("smaller crates", sum(&|_, bytes| bytes < LISTED_BYTES_MIN));
    let size = binary.metadata()?.len();
    row("merged constants and linker tables", size.saturating_sub(sum(&|_, _| true)));
    row("the binary", size);
    row("  of it Skep's own crates", sum(&|name, _| name.starts_with("skep")));
    Ok(())
}

/// An input section's line has two addresses, its size, its alignment and `FILE:(SECTION)`.
fn bytes_by_crate(map: &str) -> BTreeMap<&str, u64> {
    let sections = map.lines().filter_map(|line| {
        let (file, section) = line.rsplit_once(":(")?;
        let size = u64::from_str_radix(file.split_whitespace().nth(2)?, 16).ok()?;
        let is_present = !ABSENT.iter().any(|name| section.starts_with(name));
        crate_of(file.rsplit('/').next()?).filter(|_| is_present).zip(Some(size))
    });
    let mut crates = BTreeMap::new();
    sections.for_each(|(name, size)| *crates.entry(name).or_default() += size);
    crates
}

/// An archive is `libCRATE-HASH.rlib(MEMBER)`. After link-time optimisation, an object file is
/// `BINARY-HASH.CRATE-HASH.…`, and the binary's own have no second name.
fn crate_of(file: &str) -> Option<&str> {
    let file = match file.split_once(".rlib(") {
        Some((archive, _)) => archive.strip_prefix("lib")?,
        None => file,
    };
    let is_hash = |text: &str| text.len() == 16 && text.bytes().all(|it| it.is_ascii_hexdigit());
    let names = file.split('.').filter_map(|part| part.rsplit_once('-'));
    names.filter(|(_, hash)| is_hash(hash)).map(|(name, _)| name).next_back()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_counts_for_the_crate_of_its_object_file() {
        let map = "
             VMA      LMA     Size Align Out     In      Symbol
            1000     1000      200    16 .text
            1000     1000       10    16         /a b/skep-0123456789abcdef.skep.77-cgu.0.rcgu.o:(.text.main)
            1000     1000       10     1                 main
            1010     1010       20    16         /d/skep-0123456789abcdef.h2-fedcba9876543210.h2.5f-cgu.0.rcgu.o.rcgu.o:(.text.a)
            1030     1030        1    16         /d/skep-0123456789abcdef.h2-fedcba9876543210.h2.5f-cgu.0.rcgu.o.rcgu.o:(.rodata.b)
            1040     1040       40    16         /d/liblibsqlite3_sys-0123456789abcdef.rlib(c877a2978823c39d-sqlite3.o):(.text.open)
            1080     1080      100    16         /d/liblibsqlite3_sys-0123456789abcdef.rlib(c877a2978823c39d-sqlite3.o):(.bss.pool)
            1180     1180       26    16         /usr/lib/Scrt1.o:(.text)";
        let expected = [("h2", 0x21), ("libsqlite3_sys", 0x40), ("skep", 0x10)];
        assert_eq!(bytes_by_crate(map), BTreeMap::from(expected));
    }
}
