//! What a signal does to a child. The first row that matches applies.
//!
//! | signal | the child | effect |
//! |---|---|---|
//! | 0 | | none |
//! | any but 9 | has subscribed to signals | it waits for the child to take it |
//! | 15 | has asked to learn of a stop | a stop request without a deadline |
//! | any | | the child ends, with 128 plus the number as its exit code |

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;

use crate::Outcome;
use crate::host::lifecycle::StopSignals;

const KILL: u8 = 9;
pub(crate) const TERMINATE: u8 = 15;
/// The highest number that has a bit among the waiting signals.
const NUMBER_MAX: u8 = 63;

pub(super) struct Signals {
    pub(super) stops: StopSignals,
    is_subscribed: AtomicBool,
    /// One bit for each number.
    waiting: watch::Sender<u64>,
    fatal: OnceLock<u8>,
}

impl Signals {
    pub(super) fn new(stops: StopSignals) -> Self {
        let (is_subscribed, waiting, fatal) = Default::default();
        Self { stops, is_subscribed, waiting, fatal }
    }

    pub(super) fn send(&self, number: u8) {
        match number.min(NUMBER_MAX) {
            0 => {}
            number if number != KILL && self.is_subscribed.load(Ordering::Relaxed) => {
                self.waiting.send_modify(|all| *all |= 1 << number);
            }
            TERMINATE if self.stops.is_observed() => self.stops.request(Duration::MAX),
            number => {
                self.fatal.get_or_init(|| number);
                self.stops.killed.cancel();
            }
        }
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<u64> {
        self.is_subscribed.store(true, Ordering::Relaxed);
        self.waiting.subscribe()
    }

    pub(super) fn take(&self) -> Option<u8> {
        let mut lowest = None;
        self.waiting.send_modify(|all| {
            lowest = (*all != 0).then(|| all.trailing_zeros() as u8);
            *all &= all.wrapping_sub(1);
        });
        lowest
    }

    /// The outcome of a child that a signal has ended.
    pub(super) fn outcome(&self) -> Option<Outcome> {
        self.fatal.get().map(|number| Outcome::Exited(128 + i32::from(*number)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_ends_only_a_child_that_does_not_handle_it() {
        for (number, is_subscribed, is_observed, expected) in [
            (0, false, false, (None, None, false)),
            (2, false, true, (Some(130), None, false)),
            (2, true, false, (None, Some(2), false)),
            (9, true, true, (Some(137), None, false)),
            (15, false, false, (Some(143), None, false)),
            (15, false, true, (None, None, true)),
            (255, true, false, (None, Some(63), false)),
        ] {
            let signals = Signals::new(StopSignals::default());
            is_subscribed.then(|| signals.subscribe());
            is_observed.then(|| signals.stops.observe());
            signals.send(number);
            let code = signals.outcome().map(|it| it.exit_code());
            assert_eq!((code, signals.take(), signals.stops.requested.is_cancelled()), expected);
            assert_eq!(
                (signals.take(), signals.stops.killed.is_cancelled()),
                (None, code.is_some())
            );
        }
    }
}
