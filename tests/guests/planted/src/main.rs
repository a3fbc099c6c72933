//! Spends most of its CPU time in an inlined function. With an argument, it traps instead.

use std::hint::black_box;
use std::time::Duration;

#[inline(always)]
fn faulty(index: usize) -> u8 {
    black_box([1, 2])[index]
}

#[inline(always)]
fn slow() {
    for step in 0..2_000_000 {
        black_box(step);
    }
}

fn main() {
    black_box(faulty(std::env::args().count()));
    loop {
        slow();
        // The timer ticks during each wait, which must not count as work.
        std::thread::sleep(Duration::from_millis(7));
    }
}
