//! The functions, files and lines of a guest's frames.
//!
//! If a component has DWARF, the compiler process appends a *line table* to its code. Wasmtime's own
//! support does not serve: every loading engine would need the same setting,
//! and the daemon would parse a guest's DWARF again for each frame.
//!
//! The table follows the ELF file, where wasmtime ignores it, and only a lookup reads its pages. It has
//! [`MAGIC`], the number of rows, the rows, and a heap of sites and strings in postcard's encoding. A row
//! is an offset in the component and the [`Site`] of the instructions from there on. These numbers are
//! little-endian `u32`s.

use std::fmt::{self, Write};

use serde::{Deserialize, Serialize};
use wasmtime::FrameInfo;

/// The digit is the layout's version.
pub(super) const MAGIC: &[u8; 8] = b"skeplin1";
/// Stands for a missing site, because no heap is that large.
#[cfg(feature = "compiler")]
pub(super) const NO_SITE: u32 = u32::MAX;
/// The levels of inlining in one frame. It also ends a cycle in a forged table.
const INLINED_MAX: usize = 64;
/// How many bytes of a name or path are shown: generic functions' names can be pages long.
const NAME_MAX: usize = 120;

/// A line in a function. All fields except `line` are offsets in the heap.
#[derive(Serialize, Deserialize)]
pub(super) struct Site {
    /// The call, if the function is inlined.
    pub(super) caller: u32,
    pub(super) function: u32,
    pub(super) file: u32,
    pub(super) line: u32,
}

/// A running function, as the guest names it. Unknown parts are empty or 0.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Symbol<'a> {
    pub(crate) function: &'a str,
    pub(crate) file: &'a str,
    pub(crate) line: u32,
}

/// `web::parse (web/src/lib.rs:7)`, of bounded length and without control characters.
impl fmt::Display for Symbol<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&demangle(self.function))?;
        match (self.file, self.line) {
            ("", _) => Ok(()),
            (file, 0) => write!(f, " ({})", printable(file)),
            (file, line) => write!(f, " ({}:{line})", printable(file)),
        }
    }
}

/// The functions that are inlined at a frame's position, from the innermost, and then its own.
pub(crate) fn of_frame(frame: &FrameInfo) -> Vec<Symbol<'_>> {
    // Wasmtime's adapters between components have no names, and their offsets are not the component's.
    let Some(function) = frame.func_name() else { return vec![Symbol::default()] };
    let image = frame.module().image_range();
    // SAFETY: the range is the module's compiled file, which is readable and unchanged for as long as
    // the frame holds the module.
    #[expect(unsafe_code, reason = "wasmtime gives the compiled file only as pointers")]
    let code =
        unsafe { std::slice::from_raw_parts(image.start, image.end.addr() - image.start.addr()) };
    let at = |offset: Option<usize>| offset.and_then(|offset| look_up(after_elf(code)?, offset));
    let mut symbols = at(frame.module_offset()).unwrap_or_default();
    let mut own = symbols.pop().unwrap_or_default();
    // An optimiser leaves some code with the file of the inlined function that precedes it.
    let start = frame.module_offset().and_then(|offset| offset.checked_sub(frame.func_offset()?));
    if (own.line == 0 || is_library_path(own.file))
        && let Some(first) = at(start).and_then(|mut symbols| symbols.pop())
        && first.file != own.file
    {
        own = Symbol { line: 0, ..first };
    }
    // DWARF may have only the last part of the name.
    symbols.push(Symbol { function, ..own });
    symbols
}

/// Whether a path of the table is in Rust's standard library.
pub(crate) fn is_library_path(path: &str) -> bool {
    ["library/core/src/", "library/alloc/src/", "library/std/src/"]
        .iter()
        .any(|it| path.starts_with(it))
}

/// What follows the section headers, with which wasmtime's ELF files end.
fn after_elf(code: &[u8]) -> Option<&[u8]> {
    let start = u64::from_le_bytes(*code.get(0x28..)?.first_chunk()?);
    let count = u16::from_le_bytes(*code.get(0x3c..)?.first_chunk()?);
    code.get(usize::try_from(start).ok()?..)?.get(usize::from(count) * 64..)
}

fn look_up(table: &[u8], offset: usize) -> Option<Vec<Symbol<'_>>> {
    let number = |bytes: [u8; 4]| u32::from_le_bytes(bytes) as usize;
    let (count, rest) = table.strip_prefix(MAGIC)?.split_first_chunk()?;
    let (rows, heap) = rest.split_at_checked(number(*count).checked_mul(8)?)?;
    let rows = rows.as_chunks::<4>().0.as_chunks::<2>().0;
    let [_, site] = rows[..rows.partition_point(|[start, _]| number(*start) <= offset)].last()?;
    let innermost = read::<Site>(heap, u32::from_le_bytes(*site));
    let sites = std::iter::successors(innermost, |site| read(heap, site.caller));
    let symbol = |Site { function, file, line, .. }| {
        Some(Symbol { function: read(heap, function)?, file: read(heap, file)?, line })
    };
    sites.take(INLINED_MAX).map(symbol).collect()
}

fn read<'a, T: Deserialize<'a>>(heap: &'a [u8], at: u32) -> Option<T> {
    postcard::from_bytes(heap.get(at as usize..)?).ok()
}

/// Only Rust needs this: the linker has already demangled C++ names.
pub(crate) fn demangle(symbol: &str) -> String {
    printable(format_args!("{:#}", rustc_demangle::demangle(symbol)))
}

fn printable(text: impl fmt::Display) -> String {
    let mut name = BoundedName(String::new());
    if write!(name, "{text}").is_err() {
        name.0.push('…');
    }
    name.0
}

/// Stops the demangler at [`NAME_MAX`], since a short symbol can expand exponentially.
struct BoundedName(String);

impl Write for BoundedName {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for letter in text.chars() {
            if self.0.len() >= NAME_MAX {
                return Err(fmt::Error);
            }
            self.0.push(if letter.is_control() { char::REPLACEMENT_CHARACTER } else { letter });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Offsets 10 to 19 are in `f`, which is inlined into `g`. The site from 30 on is its own caller.
    const TABLE: &[u8] = b"skeplin1\x03\0\0\0\
        \x0a\0\0\0\x10\0\0\0\x14\0\0\0\xff\xff\xff\xff\x1e\0\0\0\x14\0\0\0\
        \x01f\x01g\x03a.c\xff\xff\xff\xff\x0f\x02\x04\x09\x08\0\x04\x07\x14\0\x04\x01";

    #[test]
    fn the_stored_table_gives_each_offset_its_lines() {
        let shown =
            |offset| Vec::from_iter(look_up(TABLE, offset).iter().flatten().map(Symbol::to_string));
        assert_eq!([10, 19].map(shown), [["f (a.c:7)", "g (a.c:9)"]; 2]);
        assert_eq!([9, 20, 30].map(|offset| shown(offset).len()), [0, 0, INLINED_MAX]);
        assert!(
            (0..TABLE.len()).all(|len| look_up(&TABLE[..len], 30).is_none_or(|it| it.is_empty()))
        );
    }

    #[test]
    fn names_are_short_and_printable() {
        assert_eq!(demangle(&"é".repeat(500)), "é".repeat(NAME_MAX / 2) + "…");
        assert_eq!(demangle("a\nb"), "a\u{fffd}b");
    }
}
