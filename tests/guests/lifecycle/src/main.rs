//! Waits for the stop signal that its argument selects: `notice` (of `skep:task/lifecycle`),
//! `stdin` (end of input), or `never` (ignores all signals).

use std::io::Read;
use std::time::Duration;

mod bindings {
    wit_bindgen::generate!({
        path: "../../../wit",
        world: "skep:task/notified",
        generate_all,
    });
}

use bindings::skep::task::lifecycle;

fn main() {
    let how = std::env::args().nth(1).unwrap_or_default();
    println!(
        "waits: stopping {}, time left {:?}",
        lifecycle::is_stopping(),
        lifecycle::time_left()
    );
    match how.as_str() {
        "notice" => lifecycle::subscribe_stop().block(),
        "stdin" => drop(std::io::stdin().read_to_end(&mut Vec::new())),
        _ => loop {
            std::thread::sleep(Duration::from_secs(3600));
        },
    }
    let left = lifecycle::time_left().map(Duration::from_nanos);
    let is_sane = left.is_some_and(|left| left > Duration::ZERO && left <= Duration::from_secs(60));
    println!("told: stopping {}, time left {}", lifecycle::is_stopping(), is_sane);
}
