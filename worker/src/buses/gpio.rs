//! The rules for one GPIO line.
//!
//! | event | result |
//! |---|---|
//! | the daemon starts or ends, or the task ends | the safe level |
//! | the watchdog expires | the safe level, and a fault, until the task sets the line again |
//! | the driver refuses the task's settings | the safe level |
//! | the chip fails, and returns | an input gets its settings again; an output is as after the watchdog |
//!
//! The line stays requested between tasks, because Linux does not define a released line's state.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use skep_api::bus::{BusOffer, SafeLevel};
use skep_runtime::bus::{Bias, BusResult, Code, Description, Drive, Edge, LineSettings};

use super::line::{EDGES_MAX, Line, describe, monotonic_ns};

/// A shorter period would keep a core busy.
const PERIOD_MIN: Duration = Duration::from_micros(100);

#[derive(Clone, Copy)]
struct Pulse {
    high: Duration,
    low: Duration,
    is_high: bool,
    changed_at: Instant,
}

pub(super) struct Gpio {
    offer: BusOffer,
    offset: u32,
    line: Option<Line>,
    /// The task's settings.
    wanted: Option<LineSettings>,
    /// Why the line is at its safe level instead.
    overridden: Option<&'static str>,
    deadline: Option<Instant>,
    pulse: Option<Pulse>,
    /// The number, the direction and the time of each.
    edges: VecDeque<(u64, bool, u64)>,
    last_edge: u64,
    /// The bias between tasks. The board's own is unknown, so it lasts only until a task sets one.
    idle_bias: Bias,
}

impl Gpio {
    pub(super) fn new(offer: BusOffer, offset: u32) -> Self {
        Self {
            offer,
            offset,
            line: None,
            wanted: None,
            overridden: None,
            deadline: None,
            pulse: None,
            edges: VecDeque::new(),
            last_edge: 0,
            idle_bias: Bias::AsIs,
        }
    }

    /// When [`Self::check`] must run for the watchdog.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    pub(super) fn check(&mut self, now: Instant) -> BusResult<()> {
        if self.deadline.take_if(|at| *at <= now).is_some() {
            self.overridden = Some("its task did not set it within the watchdog's time");
            self.make_safe()?;
        }
        self.get()?;
        match self.overridden {
            Some(why) if !self.wants_safe_level() => {
                Err(Code::Timeout.with(format!("it is at its safe level, because {why}")))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn release(&mut self) {
        // After a failure, each check tries again and reports it.
        let _ = self.reset();
        self.last_edge = 0;
    }

    pub(super) fn configure(
        &mut self,
        settings: Option<LineSettings>,
        is_writable: bool,
        now: Instant,
    ) -> BusResult<()> {
        let Some(settings) = settings else { return self.reset() };
        if settings.output.is_some() && self.offer.safe.is_none() {
            return Err(Code::Denied.with(
                "an output needs a safe level; add `,safe=low` or `,safe=high` to the node's \
                 --allow-device",
            ));
        }
        // Making it an input would change an output's level too.
        if !is_writable && self.offer.safe.is_some() {
            return match settings {
                LineSettings { output: Some(_), .. } => {
                    Err(Code::Denied.with("the service may only read it; remove `:r`"))
                }
                LineSettings { edges: false, bias: Bias::AsIs | Bias::Disabled, .. } => {
                    self.get().map(drop)
                }
                _ => Err(Code::Unsupported.with("with `:r`, an output has no edges and no bias")),
            };
        }
        // The kernel may still hold edges from before.
        self.with_line(Line::edges)?;
        self.edges.clear();
        if settings.bias != Bias::AsIs {
            self.idle_bias = Bias::Disabled;
        }
        if let Err(error) = self.with_line(|line| Ok(line.configure(settings)))? {
            let _ = self.reset();
            return Err(error);
        }
        self.note_applied(settings, now);
        Ok(())
    }

    pub(super) fn get(&mut self) -> BusResult<bool> {
        self.with_line(Line::get)
    }

    pub(super) fn set(&mut self, is_high: bool, now: Instant) -> BusResult<()> {
        let Some(before) = self.wanted.filter(|it| it.output.is_some()) else {
            return Err(Code::Denied.with("it is not an output; configure it as one first"));
        };
        let settings = LineSettings { output: Some(is_high), ..before };
        match self.overridden {
            Some(_) => self.with_line(|line| line.configure(settings))?,
            None => self.with_line(|line| line.set(is_high))?,
        }
        self.note_applied(settings, now);
        Ok(())
    }

    pub(super) fn pulse(&mut self, high_us: u32, low_us: u32, now: Instant) -> BusResult<()> {
        let [high, low] = [high_us, low_us].map(|time| Duration::from_micros(time.into()));
        if high.min(low).is_zero() || high + low < PERIOD_MIN {
            return Err(Code::Invalid.with(format!(
                "a pulse of {high_us} and {low_us} µs needs positive times, and at most 10 kHz"
            )));
        }
        self.pulse = Some(match self.pulse.filter(|_| self.overridden.is_none()) {
            Some(running) => Pulse { high, low, ..running },
            None => {
                self.set(true, now)?;
                Pulse { high, low, is_high: true, changed_at: now }
            }
        });
        self.deadline = self.offer.watchdog.map(|time| now + time);
        Ok(())
    }

    /// Changes a pulsed line's level if that is due, and returns the time of the next change.
    pub(super) fn advance(&mut self, now: Instant) -> Option<Instant> {
        let mut pulse = self.pulse.filter(|_| self.overridden.is_none())?;
        let end = |it: Pulse| it.changed_at + if it.is_high { it.high } else { it.low };
        if end(pulse) <= now {
            // The usual delay of a timer must not lower the frequency.
            pulse.changed_at = end(pulse).max(now - PERIOD_MIN);
            pulse.is_high = !pulse.is_high;
            self.pulse = Some(pulse);
            self.with_line(|line| line.set(pulse.is_high)).ok()?;
        }
        Some(end(pulse))
    }

    pub(super) fn describe(&self) -> BusResult<Description> {
        let is_output = self.in_force().output.is_some();
        Ok(Description { is_output, ..describe(&self.offer, self.offset)? })
    }

    pub(super) fn edges(&mut self, after: u64) -> BusResult<Vec<Edge>> {
        for event in self.with_line(Line::edges)? {
            self.last_edge += 1 + u64::from(event.lost_before);
            if self.edges.len() == EDGES_MAX {
                self.edges.pop_front();
            }
            self.edges.push_back((self.last_edge, event.is_rising, event.at_ns));
        }
        let (now, later) = (monotonic_ns(), self.edges.iter().filter(|edge| edge.0 > after));
        Ok(later
            .map(|&(number, rising, at)| Edge {
                number,
                rising,
                age_ns: now.saturating_sub(at),
                at_ns: at,
            })
            .collect())
    }

    fn note_applied(&mut self, settings: LineSettings, now: Instant) {
        (self.wanted, self.overridden, self.pulse) = (Some(settings), None, None);
        self.deadline = self.offer.watchdog.filter(|_| !self.wants_safe_level()).map(|it| now + it);
    }

    fn wants_safe_level(&self) -> bool {
        self.wanted.is_none_or(|wanted| {
            self.pulse.is_none()
                && wanted.output == self.safe().output
                && match wanted.output {
                    Some(true) => wanted.drive != Drive::OpenDrain,
                    Some(false) => wanted.drive != Drive::OpenSource,
                    None => matches!(wanted.bias, Bias::AsIs | Bias::Disabled),
                }
        })
    }

    fn in_force(&self) -> LineSettings {
        self.wanted.filter(|_| self.overridden.is_none()).unwrap_or(self.safe())
    }

    fn safe(&self) -> LineSettings {
        let (output, bias) = match self.offer.safe {
            Some(SafeLevel::Driven(level)) => (Some(level), self.idle_bias),
            Some(SafeLevel::Input) => (None, Bias::Disabled),
            None => (None, self.idle_bias),
        };
        LineSettings { output, bias, ..LineSettings::INPUT }
    }

    fn reset(&mut self) -> BusResult<()> {
        (self.wanted, self.overridden, self.deadline, self.pulse) = (None, None, None, None);
        self.edges = VecDeque::new();
        self.make_safe()?;
        self.with_line(Line::edges).map(drop)
    }

    fn make_safe(&mut self) -> BusResult<()> {
        let safe = self.safe();
        // The second attempt requests the line anew, in case its chip has just returned.
        self.with_line(|line| line.configure(safe)).or_else(|_| self.with_line(|_| Ok(())))
    }

    /// Requests the line if necessary, and releases it if `action` fails.
    fn with_line<T>(&mut self, action: impl FnOnce(&mut Line) -> BusResult<T>) -> BusResult<T> {
        let settings = self.in_force();
        let line = match &mut self.line {
            Some(line) => line,
            None => self.line.insert(Line::open(&self.offer, self.offset, settings)?),
        };
        action(line).inspect_err(|_| {
            self.line = None;
            if self.wanted.is_some_and(|it| it.output.is_some()) {
                (self.overridden, self.deadline) = (Some("its chip failed or was unplugged"), None);
            }
        })
    }
}
