//! Clients that keep sending requests to a published port while its backends change.

use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};

use crate::{http, wait_for};

/// The pause between a client's requests, which leaves CPU for other work.
const PAUSE: Duration = Duration::from_millis(2);

/// The connect timeout.
const CONNECT_MAX: Duration = Duration::from_secs(20);

/// What a client does on a thread of its own.
pub type Work = Box<dyn FnOnce() -> Tally + Send>;

/// Continuous clients.
pub struct Load {
    over: Arc<AtomicBool>,
    answered: Arc<AtomicUsize>,
    clients: Vec<JoinHandle<Tally>>,
}

/// What clients saw.
#[derive(Debug, Default)]
pub struct Tally {
    /// The number of 200 responses.
    pub answers: usize,
    /// The other outcomes, with times.
    pub failures: Vec<String>,
    /// The slowest response time.
    pub slowest: Duration,
}

/// Whether a client keeps its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Habit {
    /// It opens one for each request.
    New,
    /// It opens another only when the server ended the last one between two requests.
    Kept,
}

impl Load {
    /// Two clients for each address, on threads that `spawn` starts: one opens a connection for
    /// each request, one keeps its own. All have had a response when this returns.
    pub fn start(
        addresses: &[SocketAddr],
        spawn: impl Fn(Work) -> Result<JoinHandle<Tally>>,
    ) -> Result<Self> {
        Self::start_for(None, addresses, spawn)
    }

    /// Like [`Self::start`], with `host` instead of the address in the `Host` header.
    pub fn start_for(
        host: Option<&str>,
        addresses: &[SocketAddr],
        spawn: impl Fn(Work) -> Result<JoinHandle<Tally>>,
    ) -> Result<Self> {
        let (over, answered) = (Arc::<AtomicBool>::default(), Arc::<AtomicUsize>::default());
        let mut clients = Vec::new();
        for address in addresses {
            for habit in [Habit::New, Habit::Kept] {
                let (address, over, answered) = (*address, over.clone(), answered.clone());
                let host = host.map_or_else(|| address.to_string(), str::to_owned);
                clients
                    .push(spawn(Box::new(move || ask(address, &host, habit, &over, &answered)))?);
            }
        }
        let load = Self { over, answered, clients };
        load.go_on()?;
        Ok(load)
    }

    /// Waits for some more responses.
    pub fn go_on(&self) -> Result<()> {
        let more = self.answered.load(Ordering::Relaxed) + 10 * self.clients.len();
        let answered = || Ok(self.answered.load(Ordering::Relaxed));
        wait_for("more answers", answered, |answers| *answers >= more).map(drop)
    }

    /// Stops them. No request may have failed.
    pub fn end(self) -> Result<Tally> {
        self.over.store(true, Ordering::Relaxed);
        let mut all = Tally::default();
        for client in self.clients {
            let tally = client.join().map_err(|_| anyhow!("a client panicked"))?;
            all.answers += tally.answers;
            all.failures.extend(tally.failures);
            all.slowest = all.slowest.max(tally.slowest);
        }
        let failed = all.failures.len();
        ensure!(
            failed == 0,
            "{failed} of {} requests failed: {:#?}",
            all.answers + failed,
            all.failures
        );
        Ok(all)
    }
}

fn ask(
    address: SocketAddr,
    host: &str,
    habit: Habit,
    over: &AtomicBool,
    answered: &AtomicUsize,
) -> Tally {
    let (mut tally, start) = (Tally::default(), Instant::now());
    let mut kept = None;
    while !over.load(Ordering::Relaxed) {
        let begin = Instant::now();
        match ask_once(address, host, habit, &mut kept) {
            Ok(()) => {
                tally.answers += 1;
                tally.slowest = tally.slowest.max(begin.elapsed());
                answered.fetch_add(1, Ordering::Relaxed);
            }
            Err(error) => {
                let (at, took) = (start.elapsed(), begin.elapsed());
                let what =
                    format!("{address} {habit:?} after {at:.1?}, within {took:.1?}: {error:#}");
                tally.failures.push(what);
                kept = None;
            }
        }
        std::thread::sleep(PAUSE);
    }
    tally
}

fn ask_once(
    address: SocketAddr,
    host: &str,
    habit: Habit,
    kept: &mut Option<TcpStream>,
) -> Result<()> {
    let connect = || TcpStream::connect_timeout(&address, CONNECT_MAX).context("connecting");
    let answer = match habit {
        Habit::New => http::get_over(connect()?, host, "/")?,
        Habit::Kept => {
            let mut stream = match kept.take() {
                Some(stream) => stream,
                None => connect()?,
            };
            let answer = http::get_kept(&mut stream, host, "/")?;
            let ends = answer.header("connection") == Some("close");
            *kept = (!ends).then_some(stream);
            answer
        }
    };
    ensure!(answer.status == 200, "{answer:?}");
    Ok(())
}
