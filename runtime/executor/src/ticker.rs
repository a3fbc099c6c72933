//! The timer that makes guests yield.
//!
//! A thread increments the engines' epochs while guests run, and sleeps soon after the last one has
//! stopped, so idle guests cost nothing.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use wasmtime::Engine;

/// How long a guest runs before it yields, unless it is preempted. The overhead is too small to
/// measure. This is also the precision of a CPU quota.
pub const TICK: Duration = Duration::from_millis(5);
/// The ticks without a running guest after which the thread sleeps: a tenth of a second, so that a
/// trickle of requests does not wake it each time.
const IDLE_TICKS_MAX: u32 = 20;

thread_local! {
    /// The periods that had passed when this thread began its poll, or last took their number.
    static PERIODS_SEEN: Cell<usize> = const { Cell::new(0) };
}

/// Increments the epochs of engines. Cheap to clone.
#[derive(Clone, Default)]
pub struct Ticker(Arc<Inner>);

#[derive(Default)]
struct Inner {
    engines: Mutex<Vec<Engine>>,
    /// The number of guests that are being polled.
    running: AtomicUsize,
    /// The timer's ticks, without those that preempt a guest.
    periods: AtomicUsize,
    is_asleep: AtomicBool,
    has_ended: AtomicBool,
    /// Only for the condition variable.
    lock: Mutex<()>,
    wanted: Condvar,
}

impl Ticker {
    /// Registers an engine.
    pub fn add(&self, engine: &Engine) {
        self.0.engines.lock().push(engine.clone());
    }

    /// Starts the thread, which calls `on_tick` after each tick.
    pub fn start(&self, on_tick: impl Fn() + Send + 'static) -> std::io::Result<()> {
        let ticker = self.clone();
        let thread = std::thread::Builder::new().name("skep-epoch".into());
        thread.spawn(move || ticker.run(&on_tick))?;
        Ok(())
    }

    /// Stops the thread.
    pub fn stop(&self) {
        self.0.has_ended.store(true, Ordering::SeqCst);
        self.wake();
    }

    /// Makes all running guests yield.
    pub fn tick(&self) {
        let engines = self.0.engines.lock();
        engines.iter().for_each(Engine::increment_epoch);
    }

    /// Called before a guest is polled.
    pub fn begin(&self) {
        PERIODS_SEEN.set(self.0.periods.load(Ordering::Relaxed));
        self.0.running.fetch_add(1, Ordering::SeqCst);
        if self.0.is_asleep.load(Ordering::SeqCst) {
            self.wake();
        }
    }

    /// Called after a guest was polled.
    pub fn end(&self) {
        self.0.running.fetch_sub(1, Ordering::SeqCst);
    }

    /// The periods that have ended during this thread's poll, since the last call.
    pub fn take_periods(&self) -> usize {
        let periods = self.0.periods.load(Ordering::SeqCst);
        periods.wrapping_sub(PERIODS_SEEN.replace(periods))
    }

    fn wake(&self) {
        drop(self.0.lock.lock());
        self.0.wanted.notify_one();
    }

    fn run(&self, on_tick: &dyn Fn()) {
        let mut idle_ticks = 0;
        while !self.0.has_ended.load(Ordering::SeqCst) {
            std::thread::sleep(TICK);
            self.0.periods.fetch_add(1, Ordering::SeqCst);
            self.tick();
            on_tick();
            let is_idle = self.0.running.load(Ordering::SeqCst) == 0;
            idle_ticks = if is_idle { idle_ticks + 1 } else { 0 };
            if idle_ticks > IDLE_TICKS_MAX {
                self.sleep();
                idle_ticks = 0;
            }
        }
    }

    /// Waits until a guest runs. [`Self::begin`] increments the count and then reads the flag, and
    /// this sets the flag and then reads the count, so one of the two sees the other.
    fn sleep(&self) {
        let mut held = self.0.lock.lock();
        self.0.is_asleep.store(true, Ordering::SeqCst);
        while self.0.running.load(Ordering::SeqCst) == 0 && !self.0.has_ended.load(Ordering::SeqCst)
        {
            self.0.wanted.wait(&mut held);
        }
        self.0.is_asleep.store(false, Ordering::SeqCst);
    }
}
