//! Overuses the resource that its argument selects:
//!
//! - `hold`: grows until it is refused, prints the size, and keeps the memory;
//! - `chatter`: writes without end, and without ever ending a line;
//! - `pollables`: creates ten thousand pollables, and prints how many it got;
//! - `wakes`: does nothing but wake itself.

use std::io::Write;
use std::time::Duration;

use wasip2::clocks::monotonic_clock;

fn main() {
    match std::env::args().nth(1).unwrap_or_default().as_str() {
        "hold" => hold(),
        "chatter" => chatter(),
        "pollables" => pollables(),
        "wakes" => loop {
            std::thread::sleep(Duration::from_nanos(1));
        },
        other => panic!("no such act: {other}"),
    }
}

fn hold() {
    let mut held: Vec<Vec<u8>> = Vec::new();
    loop {
        let mut block = Vec::new();
        if block.try_reserve_exact(1 << 20).is_err() {
            break;
        }
        block.resize(1 << 20, 1);
        // If the list cannot grow, another block would not fit either.
        if held.try_reserve(1).is_err() {
            break;
        }
        held.push(block);
    }
    println!("holds {} MiB", held.len());
    loop {
        std::thread::sleep(Duration::from_secs(3600));
    }
}

fn chatter() {
    println!("chatters");
    let block = [b'x'; 4096];
    let mut out = std::io::stdout().lock();
    while out.write_all(&block).is_ok() {}
}

fn pollables() {
    println!("makes them");
    let mut held = Vec::new();
    for _ in 0..10_000 {
        held.push(monotonic_clock::subscribe_duration(3_600_000_000_000));
    }
    println!("made {}", held.len());
}
