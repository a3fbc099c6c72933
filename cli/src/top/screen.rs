//! The full-screen terminal.

use std::fmt::Write;
use std::io::{self, Read};

use console::{Term, style};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};
use tokio::sync::mpsc;

use super::tables::{Line, LineStyle};
use crate::escape;

/// The key queue's length.
const KEYS_MAX: usize = 16;

const OPEN: &str = "\x1b[?1049h\x1b[?25l";
const CLOSE: &str = "\x1b[?25h\x1b[?1049l";

/// The terminal's alternate screen. Dropping it restores the previous content.
pub(super) struct Screen {
    term: Term,
    before: Termios,
}

/// Key presses, as bytes.
pub(super) type Keys = mpsc::Receiver<u8>;

impl Screen {
    pub(super) fn open() -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        let screen = Self { term: Term::stdout(), before };
        screen.term.write_str(OPEN)?;
        Ok(screen)
    }

    /// Rows and columns.
    pub(super) fn size(&self) -> (usize, usize) {
        let (rows, columns) = self.term.size();
        (rows.into(), columns.into())
    }

    /// Draws the lines, truncated to fit, in a single write to avoid flicker.
    pub(super) fn show(&self, lines: &[Line], columns: usize) -> io::Result<()> {
        let mut text = String::from("\x1b[H");
        for (row, Line { text: line, look }) in lines.iter().enumerate() {
            let line = style(escape::field(line).chars().take(columns).collect::<String>());
            let line = match look {
                LineStyle::Title => line.bold(),
                LineStyle::Plain => line,
                LineStyle::Trouble => line.yellow(),
            };
            let next = if row == 0 { "" } else { "\r\n" };
            // Writing to memory can't fail.
            let _ = write!(text, "{next}{line}\x1b[K");
        }
        text.push_str("\x1b[J");
        self.term.write_str(&text)
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // A failure cannot be reported when the terminal is gone.
        let _ = self.term.write_str(CLOSE);
        let _ = tcsetattr(io::stdin(), OptionalActions::Flush, &self.before);
    }
}

/// Reads keys on a dedicated thread that runs until the process exits.
pub(super) fn keys() -> Keys {
    let (sender, keys) = mpsc::channel(KEYS_MAX);
    std::thread::spawn(move || {
        let mut read = [0; 16];
        while let Ok(count @ 1..) = io::stdin().read(&mut read) {
            // Multi-byte sequences, such as arrow keys, are ignored.
            if count == 1 && sender.blocking_send(read[0]).is_err() {
                return;
            }
        }
    });
    keys
}
