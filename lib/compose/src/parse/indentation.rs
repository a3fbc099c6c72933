//! Inside `[...]` and `{...}`, Go accepts any indentation, such as a closing bracket below its key.
//! YAML 1.2 and the parser do not, so such lines are indented first.

use saphyr_parser::{Event, Parser, ScanError};

/// How much text all attempts together may scan. Each adds one space.
const SCANNED_BYTES_MAX: usize = 4 << 20;

/// The text with those lines indented, if it has any and no other syntax error.
pub(super) fn corrected(original: &str) -> Option<String> {
    // The parser would count a lone carriage return as a line.
    if original.replace("\r\n", "").contains('\r') {
        return None;
    }
    let (mut text, mut scanned) = (original.to_owned(), 0);
    while let Some(error) = first_error(&text) {
        let is_shallow =
            matches!(error.info(), "invalid indentation" | "invalid indentation in flow construct");
        scanned += text.len();
        if !is_shallow || scanned > SCANNED_BYTES_MAX {
            return None;
        }
        let before = text.split_inclusive('\n').take(error.marker().line().saturating_sub(1));
        let start: usize = before.map(str::len).sum();
        text.insert(start, ' ');
    }
    (text.len() > original.len()).then_some(text)
}

fn first_error(text: &str) -> Option<ScanError> {
    let mut parser = Parser::new_from_str(text);
    loop {
        match parser.next_event()? {
            Ok((Event::DocumentEnd | Event::StreamEnd, _)) => return None,
            Ok(_) => {}
            Err(error) => return Some(error),
        }
    }
}
