//! A small key-value cache: a TCP server that forgets everything when it stops, and the oldest
//! entry when it is full.
//!
//! | command | response |
//! | --- | --- |
//! | `set NAME VALUE` | `ok` |
//! | `get NAME` | `ok VALUE`, or `error missing` |
//! | `expire NAME SECONDS` (from version 2.0 on) | `ok`, or `error missing` |
//! | `version` | `ok cache 2.0`, and the task's name |

use std::collections::HashMap;
use std::io;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use lines::{Server, Service};

const PORT: u16 = 7070;

/// Beyond this, the oldest entry is evicted. With 1 KiB lines, the cache uses about 10 MB.
const ENTRIES_MAX: usize = 10_000;

/// A version of the cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// Keeps entries until they are evicted.
    One,
    /// Lets entries expire, too.
    Two,
}

/// Serves until the task is told to stop.
pub fn run(version: Version) -> ExitCode {
    println!("{} listens on port {PORT}", version.name());
    let cache = Cache { version, entries: HashMap::new() };
    match Server::listen(PORT, cache).and_then(Server::run) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{}: {error}", version.name());
            ExitCode::FAILURE
        }
    }
}

impl Version {
    const fn name(self) -> &'static str {
        match self {
            Self::One => "cache 1.0",
            Self::Two => "cache 2.0",
        }
    }
}

struct Cache {
    version: Version,
    entries: HashMap<String, Entry>,
}

struct Entry {
    value: String,
    set: Instant,
    until: Option<Instant>,
}

impl Service for Cache {
    type Client = ();

    fn answer(&mut self, line: &str, (): &mut ()) -> io::Result<String> {
        Ok(match self.obey(line, Instant::now()) {
            Ok(what) if what.is_empty() => "ok\n".to_owned(),
            Ok(what) => format!("ok {what}\n"),
            Err(why) => format!("error {why}\n"),
        })
    }
}

impl Cache {
    fn obey(&mut self, line: &str, now: Instant) -> Result<String, &'static str> {
        let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
        let (name, value) = rest.split_once(' ').unwrap_or((rest, ""));
        if self.entries.get(name).and_then(|entry| entry.until).is_some_and(|until| until <= now) {
            self.entries.remove(name);
        }
        match command {
            "set" if !name.is_empty() => {
                self.make_room(name);
                let entry = Entry { value: value.to_owned(), set: now, until: None };
                self.entries.insert(name.to_owned(), entry);
                Ok(String::new())
            }
            "get" => self.entries.get(name).map(|entry| entry.value.clone()).ok_or("missing"),
            "expire" if self.version >= Version::Two => {
                let seconds = value.parse().map_err(|_| "bad request, use: expire NAME SECONDS")?;
                let until = now.checked_add(Duration::from_secs(seconds));
                self.entries.get_mut(name).ok_or("missing")?.until = until;
                Ok(String::new())
            }
            "version" => {
                let task = std::env::var("TASK").unwrap_or_default();
                Ok(format!("{} {task}", self.version.name()))
            }
            _ => Err("bad the commands are set, get, version and (since 2.0) expire"),
        }
    }

    fn make_room(&mut self, name: &str) {
        if self.entries.len() < ENTRIES_MAX || self.entries.contains_key(name) {
            return;
        }
        let oldest = self.entries.iter().min_by_key(|(_, entry)| entry.set);
        if let Some(oldest) = oldest.map(|(name, _)| name.clone()) {
            self.entries.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_kept_until_they_expire_or_are_the_oldest() {
        let start = Instant::now();
        let after = |secs| start + Duration::from_secs(secs);
        let mut cache = Cache { version: Version::Two, entries: HashMap::new() };
        for (secs, line, expected) in [
            (0, "get bee", Err("missing")),
            (0, "set bee a b  c", Ok("")),
            (1, "get bee", Ok("a b  c")),
            (1, "expire bee 5", Ok("")),
            (5, "get bee", Ok("a b  c")),
            (6, "get bee", Err("missing")),
            (6, "expire bee 5", Err("missing")),
        ] {
            let answer = cache.obey(line, after(secs));
            assert_eq!(answer.as_deref(), expected.as_deref(), "{secs} {line}");
        }
        for at in 0..=ENTRIES_MAX as u64 {
            assert_eq!(cache.obey(&format!("set {at} x"), after(7 + at)).as_deref(), Ok(""));
        }
        let end = after(8 + ENTRIES_MAX as u64);
        assert_eq!(cache.obey("get 0", end).as_deref(), Err(&"missing"));
        assert_eq!(cache.obey("get 1", end).as_deref(), Ok("x"));
        cache.version = Version::One;
        assert!(cache.obey("expire 1 5", end).is_err_and(|why| why.starts_with("bad")));
    }
}
