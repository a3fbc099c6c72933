//! Why a member's state is unusable although its log works. Members announce it in pings.
//!
//! | after a snapshot did not fit | the next offer |
//! |---|---|
//! | the member has clearly more room | is accepted |
//! | a pause has passed, which doubles with each failure | is accepted |
//! | otherwise | is refused |

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// The first pause. The state may have shrunk meanwhile.
const PAUSE_MIN: Duration = Duration::from_secs(10);
/// The longest pause. An older leader sends data before the member can tell that it does not fit.
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// The gain in room that is worth another attempt.
const GAIN_BYTES_MIN: u64 = 2 << 20;

/// Why a member could not take over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyFault {
    /// A part of its state is damaged, and has not been repaired yet.
    Damaged,
    /// It needs a snapshot that does not fit above its disk reserve.
    NoRoom,
}

/// The faults of this member and its peers.
#[derive(Default)]
pub(crate) struct Faults {
    pub(crate) is_damaged: bool,
    pub(crate) shortage: Option<Shortage>,
    /// What each member ID last announced.
    pub(crate) peers: BTreeMap<u64, CopyFault>,
}

/// A snapshot that did not fit.
#[derive(Clone, Copy)]
pub(crate) struct Shortage {
    room: u64,
    at: Instant,
    pause: Duration,
}

impl Faults {
    pub(crate) fn own(&self) -> Option<CopyFault> {
        let damage = self.is_damaged.then_some(CopyFault::Damaged);
        damage.or(self.shortage.map(|_| CopyFault::NoRoom))
    }

    pub(crate) fn note_peer(&mut self, id: u64, is_damaged: bool, lacks_room: bool) {
        match (is_damaged, lacks_room) {
            (true, _) => self.peers.insert(id, CopyFault::Damaged),
            (_, true) => self.peers.insert(id, CopyFault::NoRoom),
            _ => self.peers.remove(&id),
        };
    }

    pub(crate) fn note_shortage(&mut self, room: u64, at: Instant) {
        let pause = self.shortage.map_or(PAUSE_MIN, |last| (last.pause * 2).min(PAUSE_MAX));
        self.shortage = Some(Shortage { room, at, pause });
    }

    pub(crate) fn accepts_snapshot(&mut self, room: u64, now: Instant) -> bool {
        let Some(last) = &mut self.shortage else { return true };
        // The stores that did fit have taken some.
        last.room = last.room.min(room);
        room - last.room >= GAIN_BYTES_MIN || now >= last.at + last.pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_without_room_waits_for_more_or_for_a_growing_pause() {
        let (mut faults, now) = (Faults::default(), Instant::now());
        assert!(faults.accepts_snapshot(0, now));
        faults.note_shortage(5, now);
        assert_eq!(faults.own(), Some(CopyFault::NoRoom));
        assert!(!faults.accepts_snapshot(6, now));
        assert!(faults.accepts_snapshot(5 + GAIN_BYTES_MIN, now));
        assert!(faults.accepts_snapshot(5, now + PAUSE_MIN));
        faults.note_shortage(5, now);
        assert!(!faults.accepts_snapshot(5, now + PAUSE_MIN));
    }
}
