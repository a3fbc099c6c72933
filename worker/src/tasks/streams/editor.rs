//! Turns keys into lines, and says what to show. It does not know the terminal's width, so like the
//! kernel's editor it cannot move back into a row that has wrapped.

use std::collections::VecDeque;

use unicode_width::UnicodeWidthStr;

/// The longest line, as in Linux. Further keys ring the bell.
const LINE_BYTES_MAX: usize = 4095;
/// The lines that the up arrow recalls.
const HISTORY_MAX: usize = 100;
/// No key has a longer escape sequence.
const KEY_BYTES_MAX: usize = 16;
const ESCAPE: u8 = 0x1b;
const CTRL_C: u8 = 3;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Typed {
    /// Empty for the end of the input.
    Input(Vec<u8>),
    Interrupt,
}

#[derive(Default)]
pub(super) struct Editor {
    /// The line before the cursor, and from it on.
    left: String,
    right: String,
    /// The first bytes of a character or an escape sequence.
    partial: Vec<u8>,
    /// The newest line first.
    history: VecDeque<String>,
    /// How many lines the arrows have gone back, and the line that was being typed.
    recalled: (usize, String),
    is_hidden: bool,
}

impl Editor {
    /// Switches between lines and hidden keys. Returns a line that was begun before keys are hidden.
    pub(super) fn set_echo(&mut self, echoes: bool) -> Option<Vec<u8>> {
        self.is_hidden = !echoes;
        (!echoes).then(|| self.take_line().into_bytes()).filter(|line| !line.is_empty())
    }

    pub(super) fn press(&mut self, byte: u8, echo: &mut String) -> Option<Typed> {
        if byte == CTRL_C {
            echo.extend([self.right.as_str(), "^C\r\n"]);
            self.take_line();
            // The command may end before it turns the echo on again.
            self.is_hidden = false;
            return Some(Typed::Interrupt);
        }
        if self.is_hidden {
            return Some(Typed::Input(vec![if byte == b'\r' { b'\n' } else { byte }]));
        }
        if byte.is_ascii_control() {
            self.partial.clear();
        }
        self.partial.push(byte);
        if is_partial(&self.partial) {
            return None;
        }
        match &std::mem::take(&mut self.partial)[..] {
            b"\r" | b"\n" => {
                echo.extend([self.right.as_str(), "\r\n"]);
                let line = self.take_line();
                if !line.is_empty() && self.history.front() != Some(&line) {
                    self.history.truncate(HISTORY_MAX - 1);
                    self.history.push_front(line.clone());
                }
                Some(Typed::Input((line + "\n").into_bytes()))
            }
            b"\x04" if self.right.is_empty() => Some(Typed::Input(self.take_line().into_bytes())),
            key => {
                let before = (self.left.clone(), self.right.clone());
                self.edit(key, echo);
                self.redraw(&before.0, &before.1, echo);
                None
            }
        }
    }

    fn edit(&mut self, key: &[u8], echo: &mut String) {
        let Self { left, right, .. } = self;
        let next = right.chars().next().map_or(0, char::len_utf8);
        match key {
            b"\x7f" | b"\x08" => drop(left.pop()),
            b"\x04" | b"\x1b[3~" => drop(right.drain(..next)),
            // Ctrl-U, Ctrl-K and Ctrl-W.
            b"\x15" => left.clear(),
            b"\x0b" => right.clear(),
            b"\x17" => left.truncate(left.trim_end().rfind(' ').map_or(0, |at| at + 1)),
            b"\x02" | [ESCAPE, b'[' | b'O', b'D'] => {
                right.insert_str(0, &String::from_iter(left.pop()));
            }
            b"\x06" | [ESCAPE, b'[' | b'O', b'C'] => left.extend(right.drain(..next)),
            b"\x01" | b"\x1b[1~" | [ESCAPE, b'[' | b'O', b'H'] => {
                right.insert_str(0, &std::mem::take(left));
            }
            b"\x05" | b"\x1b[4~" | [ESCAPE, b'[' | b'O', b'F'] => left.extend(right.drain(..)),
            [ESCAPE, b'[' | b'O', b'A'] => self.recall(self.recalled.0 + 1),
            [ESCAPE, b'[' | b'O', b'B'] => self.recall(self.recalled.0.saturating_sub(1)),
            [first, ..] if first.is_ascii_control() && *first != b'\t' => {}
            _ if left.len() + right.len() + key.len() > LINE_BYTES_MAX => echo.push('\x07'),
            _ => left.push_str(&String::from_utf8_lossy(key)),
        }
    }

    fn recall(&mut self, back: usize) {
        if back == self.recalled.0 || back > self.history.len() {
            return;
        }
        let shown = std::mem::take(&mut self.left) + &std::mem::take(&mut self.right);
        if self.recalled.0 == 0 {
            self.recalled.1 = shown;
        }
        self.recalled.0 = back;
        self.left.clone_from(back.checked_sub(1).map_or(&self.recalled.1, |at| &self.history[at]));
    }

    /// Changes the shown line from `left` and `right` to the current one.
    fn redraw(&self, left: &str, right: &str, echo: &mut String) {
        let pairs = left.chars().zip(self.left.chars());
        let same = pairs.take_while(|(old, new)| old == new).map(|it| it.0.len_utf8()).sum();
        // The width of a tab depends on its column.
        let shown = |text: &str| text.replace('\t', " ");
        let (old, new) = (shown(&left[same..]), shown(&self.left[same..]));
        let rest = shown(&self.right);
        let erased =
            (old.width() + shown(right).width()).saturating_sub(new.width() + rest.width());
        let back = |columns| "\x08".repeat(columns);
        let to_cursor = back(rest.width() + erased);
        echo.extend([back(old.width()), new, rest, " ".repeat(erased), to_cursor]);
    }

    fn take_line(&mut self) -> String {
        (self.partial, self.recalled) = Default::default();
        std::mem::take(&mut self.left) + &std::mem::take(&mut self.right)
    }
}

fn is_partial(key: &[u8]) -> bool {
    match key {
        [ESCAPE] | [ESCAPE, b'[' | b'O'] => true,
        [ESCAPE, b'[', .., last] => *last < b'@' && key.len() < KEY_BYTES_MAX,
        _ => std::str::from_utf8(key).is_err_and(|error| error.error_len().is_none()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The input that `keys` give, with `!` for Ctrl-C and `$` for its end, and their echo.
    fn press(editor: &mut Editor, keys: &str) -> (String, String) {
        let mut echo = String::new();
        let typed = keys.bytes().filter_map(|key| editor.press(key, &mut echo));
        let input = typed.flat_map(|typed| match typed {
            Typed::Input(piece) if piece.is_empty() => b"$".to_vec(),
            Typed::Input(piece) => piece,
            Typed::Interrupt => b"!".to_vec(),
        });
        (String::from_utf8(input.collect()).unwrap(), echo)
    }

    #[test]
    fn keys_edit_the_line() {
        for (keys, input) in [
            ("ls\r", "ls\n"),
            ("lé\x7fs\r", "ls\n"),
            ("rm x\x15ls\r", "ls\n"),
            ("ls a b \x17\r", "ls a \n"),
            ("ac\x1b[Db\x01<\x05>\r", "<abc>\n"),
            ("abc\x1bOH\x1b[3~\x1b[C\x0b\r", "b\n"),
            ("a\tb\x1b[1;5C\x1b\r", "a\tb\n"),
            ("one\rtwo\r\x1b[A\x1b[A\x1b[A\r", "one\ntwo\none\n"),
            ("one\rdraft\x1b[A\x1b[B\x1b[B\r", "one\ndraft\n"),
            ("sleep\x03ls\r", "!ls\n"),
            ("part\x04\x04", "part$"),
        ] {
            assert_eq!(press(&mut Editor::default(), keys).0, input, "{keys:?}");
        }
        let (input, echo) = press(&mut Editor::default(), &("x".repeat(LINE_BYTES_MAX) + "y\r"));
        assert!(input.len() == LINE_BYTES_MAX + 1 && echo.ends_with("x\x07\r\n"));
    }

    #[test]
    fn the_echo_follows_the_columns_of_each_character() {
        for (keys, echo) in [
            ("a\x7f\x7f", "a\x08 \x08"),
            ("字\x7f", "字\x08\x08  \x08\x08"),
            ("b\x02a\r", "b\x08b\x08ab\x08b\r\n"),
        ] {
            assert_eq!(press(&mut Editor::default(), keys).1, echo, "{keys:?}");
        }
    }

    #[test]
    fn hidden_keys_are_neither_shown_nor_recalled_and_ctrl_c_ends_the_mode() {
        let mut editor = Editor::default();
        press(&mut editor, "ear");
        assert_eq!(editor.set_echo(false), Some(b"ear".to_vec()));
        assert_eq!(press(&mut editor, "ly\x7f\r"), ("ly\x7f\n".to_owned(), String::new()));
        assert_eq!(press(&mut editor, "\x03\x1b[Ax\r"), ("!x\n".into(), "^C\r\nx\r\n".into()));
    }
}
