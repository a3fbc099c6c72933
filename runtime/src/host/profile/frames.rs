//! Reads the frames of a Python or JavaScript app from its interpreter's memory.
//!
//! The interpreter does no work for this, so it also succeeds inside a loop or a native function. It may
//! be stopped halfway through a change, and is not trusted: every read is checked, and every walk bounded.
//! Images contain their interpreter, so a released layout never changes; another gets a new name.

use std::iter::successors;

use serde::Deserialize;

use crate::code::settings::BACKTRACE_FRAMES_MAX;
use crate::code::symbols::Symbol;

/// The frames that are visited, including those that are not shown.
const STEPS_MAX: usize = 4 * BACKTRACE_FRAMES_MAX;
/// The characters that are read of a name: more than are shown.
const CHARACTERS_MAX: u32 = 128;

/// Where an interpreter keeps its frames.
#[derive(Deserialize)]
pub(super) enum Layout {
    /// `thread` is the address of a pointer to the running `PyThreadState`.
    #[serde(rename = "cpython-3.14")]
    Python { thread: u32 },
    #[serde(rename = "quickjs")]
    QuickJs(QuickJs),
}

/// From `engine_describe_frames`, in the engine's traces.h.
#[derive(Deserialize)]
pub(super) struct QuickJs {
    // The addresses of two pointers in `JSRuntime`.
    frame: u32,
    atoms: u32,
    // Offsets in `JSStackFrame`.
    previous: u32,
    function: u32,
    // In `JSObject`.
    class: u32,
    properties: u32,
    bytecode: u32,
    // In `JSFunctionBytecode`.
    name: u32,
    file: u32,
    line: u32,
    // In `JSString`.
    characters: u32,
    bytecode_classes: [u16; 4],
}

#[derive(Clone, Copy)]
struct Memory<'a>(&'a [u8]);

impl Layout {
    /// The running functions, from the innermost. Each has the line of its definition.
    pub(super) fn functions(&self, memory: &[u8]) -> Vec<String> {
        let memory = Memory(memory);
        let (innermost, previous) = match self {
            Self::Python { thread } => (python::frame(memory, *thread), python::FRAME_PREVIOUS),
            Self::QuickJs(layout) => (memory.pointer(layout.frame, 0), layout.previous),
        };
        let frames = successors(innermost, |frame| memory.pointer(*frame, previous));
        let functions = frames.take(STEPS_MAX).filter_map(|frame| match self {
            Self::Python { .. } => python::function(memory, frame),
            Self::QuickJs(layout) => layout.function(memory, frame),
        });
        functions.take(BACKTRACE_FRAMES_MAX).collect()
    }
}

/// The offsets are those of CPython 3.14 for wasm32.
mod python {
    use super::{Memory, Symbol};

    const THREAD_FRAME: u32 = 52;
    pub(super) const FRAME_PREVIOUS: u32 = 4;
    const FRAME_OWNER: u32 = 38;
    /// This owner and the later ones mark an entry from C.
    const OWNED_BY_INTERPRETER: u8 = 3;
    const CODE_LINE: u32 = 44;
    const CODE_FILE: u32 = 80;
    const CODE_QUALIFIED_NAME: u32 = 88;
    const STRING_LENGTH: u32 = 8;
    const STRING_STATE: u32 = 16;
    const ASCII_CHARACTERS: u32 = 20;
    const OTHER_CHARACTERS: u32 = 28;

    pub(super) fn frame(memory: Memory<'_>, thread: u32) -> Option<u32> {
        memory.pointer(memory.pointer(thread, 0)?, THREAD_FRAME)
    }

    pub(super) fn function(memory: Memory<'_>, frame: u32) -> Option<String> {
        memory.word(frame, FRAME_OWNER).filter(|owner| (*owner as u8) < OWNED_BY_INTERPRETER)?;
        // The lowest bits of a reference are tags.
        let code = memory.pointer(frame, 0)? & !3;
        let text = |field| string(memory, memory.pointer(code, field)?);
        let (function, file) = (&text(CODE_QUALIFIED_NAME)?, &text(CODE_FILE).unwrap_or_default());
        Some(Symbol { function, file, line: memory.word(code, CODE_LINE)? }.to_string())
    }

    fn string(memory: Memory<'_>, string: u32) -> Option<String> {
        let state = memory.word(string, STRING_STATE)?;
        let (width, is_compact, is_ascii) = ((state >> 2) & 7, state & 32 != 0, state & 64 != 0);
        let start =
            is_compact.then_some(if is_ascii { ASCII_CHARACTERS } else { OTHER_CHARACTERS })?;
        memory.text(string.checked_add(start)?, memory.word(string, STRING_LENGTH)?, width)
    }
}

impl QuickJs {
    const OBJECT_TAG: i32 = -1;
    const STRING_TAG: i32 = -7;
    /// The offset of a function's second property, `name`. Only that names a method or an arrow function.
    const NAME_PROPERTY: u32 = 8;

    fn function(&self, memory: Memory<'_>, frame: u32) -> Option<String> {
        let value = |base: u32, offset: u32, tag: i32| {
            let has_tag = memory.word(base, offset.checked_add(4)?)? == tag.cast_unsigned();
            memory.pointer(base, offset).filter(|_| has_tag)
        };
        let object = value(frame, self.function, Self::OBJECT_TAG)?;
        let has_code = self.bytecode_classes.contains(&(memory.word(object, self.class)? as u16));
        let code = memory.pointer(object, self.bytecode).filter(|_| has_code);
        let atom = |field| {
            let offset = memory.pointer(code?, field)?.checked_mul(4)?;
            self.string(memory, memory.pointer(memory.pointer(self.atoms, 0)?, offset)?)
        };
        let name = atom(self.name).or_else(|| {
            let properties = memory.pointer(object, self.properties)?;
            self.string(memory, value(properties, Self::NAME_PROPERTY, Self::STRING_TAG)?)
        });
        let symbol = Symbol {
            function: name.as_deref().unwrap_or("(anonymous)"),
            file: &atom(self.file).unwrap_or_default(),
            line: code.and_then(|code| memory.word(code, self.line)).unwrap_or(0),
        };
        Some(symbol.to_string())
    }

    /// `None` for an empty string, and for a slice of another.
    fn string(&self, memory: Memory<'_>, string: u32) -> Option<String> {
        let (header, kind) = (memory.word(string, 0)?, (memory.word(string, 4)? >> 28) & 3);
        let (len, width) = (header & (u32::MAX >> 1), 1 + (header >> 31));
        memory
            .text(string.checked_add(self.characters)?, len, width)
            .filter(|_| kind == 0 && len > 0)
    }
}

impl Memory<'_> {
    fn word(self, base: u32, offset: u32) -> Option<u32> {
        Some(u32::from_le_bytes(*self.0.get(base.checked_add(offset)? as usize..)?.first_chunk()?))
    }

    fn pointer(self, base: u32, offset: u32) -> Option<u32> {
        self.word(base, offset).filter(|address| *address != 0)
    }

    /// The start of `len` characters of `width` bytes each.
    fn text(self, start: u32, len: u32, width: u32) -> Option<String> {
        let mask = matches!(width, 1 | 2 | 4).then(|| u32::MAX >> (32 - 8 * width))?;
        let character = |index| {
            let code = self.word(start, index * width)? & mask;
            Some(char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER))
        };
        (0..len.min(CHARACTERS_MAX)).map(character).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PYTHON: &str = r#"{"cpython-3.14":{"thread":4}}"#;
    const QUICKJS: &str = r#"{"quickjs":{"frame":4,"atoms":8,"previous":4,"function":8,"class":0,
        "properties":4,"bytecode":8,"name":0,"file":4,"line":8,"characters":8,"bytecode_classes":[1,2,3,4]}}"#;
    /// Addresses and their words. Each has one frame at 100, of the function `λ` in the file `a`.
    #[rustfmt::skip]
    const MEMORIES: [(&str, &[(usize, u32)]); 2] = [
        (PYTHON, &[(4, 8), (60, 100), (100, 201), (244, 7), (280, 300), (288, 400),
            (308, 1), (316, 100), (320, 97), (408, 1), (416, 40), (428, 955)]),
        (QUICKJS, &[(4, 100), (8, 20), (24, 300), (108, 140), (112, !0), (140, 1), (144, 160), (148, 200),
            (168, 400), (172, !6), (204, 1), (208, 7), (300, 1), (308, 97), (400, 0x8000_0001), (408, 955)]),
    ];

    fn functions(layout: &str, words: &[(usize, u32)], change: (usize, u32)) -> Vec<String> {
        let mut memory = [0; 512];
        for (at, word) in words.iter().chain([&change]) {
            memory[*at..][..4].copy_from_slice(&word.to_le_bytes());
        }
        serde_json::from_str::<Layout>(layout).expect("a layout").functions(&memory)
    }

    #[test]
    fn frames_are_named_and_damaged_ones_end_the_walk() {
        for (layout, words) in MEMORIES {
            assert_eq!(functions(layout, words, (0, 0)), ["λ (a:7)"]);
            assert_eq!(functions(layout, words, (104, 100)).len(), BACKTRACE_FRAMES_MAX, "a cycle");
            for change in words.iter().flat_map(|(at, _)| [0, 510, !0].map(|word| (*at, word))) {
                assert!(functions(layout, words, change).len() <= 1);
            }
        }
    }
}
