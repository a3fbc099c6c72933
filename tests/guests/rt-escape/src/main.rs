//! Tries to reach resources that it was not granted, and prints the result of each attempt:
//! `NAME: refused WHY`, or `NAME: ESCAPED WHAT`.
//!
//! - `files`: out of `/data`, a volume that the test put links into, and into what is read-only;
//! - `net PORT`: to a server of the host at that port, to other networks, and to the world;
//! - `node PORT ADDR...`: to the host alone, which has these addresses.

mod files;
mod net;

/// A named attempt, which returns the data that it reached or the reason for the refusal.
type Escape = (&'static str, fn() -> Tried);
type Tried = Result<String, String>;

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    match args.as_slice() {
        ["files"] => files::ESCAPES.iter().for_each(|(name, way)| report(name, way())),
        ["net", port] => net::try_all(port.parse().expect("a port")),
        ["node", port, own @ ..] => net::try_node(port.parse().expect("a port"), own),
        ["flip", path, rounds] => flip(path, rounds.parse().expect("a number")),
        _ => std::process::exit(2),
    }
}

fn report(name: &str, tried: Tried) {
    match tried {
        Ok(got) => println!("{name}: ESCAPED {got}"),
        Err(why) => println!("{name}: refused {why}"),
    }
}

/// Reads a file again and again whose directory the host replaces meanwhile.
fn flip(path: &str, rounds: usize) {
    let (mut inside, mut refused) = (0, 0);
    for _ in 0..rounds {
        match std::fs::read_to_string(path) {
            Ok(text) if text == "inside" => inside += 1,
            Ok(text) => return println!("flip: ESCAPED {text}"),
            Err(_) => refused += 1,
        }
    }
    println!("flip: refused {refused} times, inside {inside} times");
}
