//! The user's end of a command's standard streams.
//!
//! WASI cannot set a terminal's modes. A command that reads a password or single keys therefore writes
//! the send/receive mode of ECMA-48, which is applied here instead of being printed.

use std::io::{self, Read};
use std::sync::mpsc;

use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios};
use rustix::termios::{tcgetattr, tcsetattr};
use skep_wire::task_stream::{INPUT_BYTES_MAX, split_modes};

/// The terminal on standard input. Dropping it restores its modes.
pub(super) struct Terminal {
    original: Termios,
    is_changed: bool,
}

impl Terminal {
    pub(super) fn of_stdin() -> Option<Self> {
        Some(Self { original: tcgetattr(io::stdin()).ok()?, is_changed: false })
    }

    /// Passes every key on, and prints output as it is.
    pub(super) fn make_raw(&mut self) -> io::Result<()> {
        let mut modes = self.original.clone();
        modes.make_raw();
        self.is_changed = true;
        Ok(tcsetattr(io::stdin(), OptionalActions::Now, &modes)?)
    }

    /// Applies the modes that `output` sets, and returns the rest of it.
    pub(super) fn apply(&mut self, output: &[u8]) -> io::Result<Vec<u8>> {
        let (text, echoes) = split_modes(output);
        if let Some(echoes) = echoes {
            let mut modes = self.original.clone();
            if !echoes {
                modes.local_modes -= LocalModes::ECHO | LocalModes::ICANON;
                modes.special_codes[SpecialCodeIndex::VMIN] = 1;
                modes.special_codes[SpecialCodeIndex::VTIME] = 0;
            }
            self.is_changed = !echoes;
            tcsetattr(io::stdin(), OptionalActions::Now, &modes)?;
        }
        Ok(text)
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if self.is_changed {
            // Flushing keeps half a password from the shell. A terminal that is gone needs nothing.
            let _ = tcsetattr(io::stdin(), OptionalActions::Flush, &self.original);
        }
    }
}

/// Reads standard input once for each request. A read cannot be cancelled, so it has its own thread.
pub(super) fn input() -> (mpsc::Sender<()>, tokio::sync::mpsc::Receiver<io::Result<Vec<u8>>>) {
    let ((request, requests), (sender, pieces)) = (mpsc::channel(), tokio::sync::mpsc::channel(1));
    std::thread::spawn(move || {
        let mut buffer = vec![0; INPUT_BYTES_MAX];
        for () in requests {
            let piece = io::stdin().read(&mut buffer).map(|len| buffer[..len].to_vec());
            if sender.blocking_send(piece).is_err() {
                return;
            }
        }
    });
    (request, pieces)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_echo_mode_is_taken_out_of_the_output() {
        for (output, text, echoes) in [
            ("Name: ", "Name: ", None),
            ("\x1b[12hPassword: ", "Password: ", Some(false)),
            ("\x1b[12l\n\x1b[12hAgain: ", "\nAgain: ", Some(false)),
            ("\x1b[1mok\x1b[12l\x1b[?12h\x1b[12", "\x1b[1mok\x1b[?12h\x1b[12", Some(true)),
        ] {
            assert_eq!(split_modes(output.as_bytes()), (text.into(), echoes), "{output:?}");
        }
    }
}
