//! What tokio lacks in a task: blocking jobs without threads, a working directory and signals.
//!
//! A stop closes the task's listeners, which also ends the runtime's wait. From then on:
//!
//! | the program | once its clients have left | while some are connected |
//! |---|---|---|
//! | listens for `SIGTERM`, or else for `SIGINT` | gets that signal | gets it after `SIGNAL_DELAY` |
//! | is a server without such a listener | exits with 0 | serves them, until it is killed |

mod host;

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard};
use std::task::Waker;
use std::time::{Duration, Instant};

use host::environment::initial_cwd;

const SIGINT: i32 = 2;
const SIGTERM: i32 = 15;
/// How late a program without a listening socket learns of a stop.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How often a stopping server counts its clients. It accepts the queued ones before the first count.
const COUNT_EVERY: Duration = Duration::from_millis(20);
/// A graceful shutdown closes the connections whose request has not arrived yet.
const SIGNAL_DELAY: Duration = Duration::from_millis(250);

/// A program may read its settings before it builds a runtime.
#[used]
#[link_section = ".init_array"]
static BEFORE_MAIN: extern "C" fn() = enter_working_directory;

/// Rust's library starts at `/`, whatever the task's working directory is.
pub(crate) extern "C" fn enter_working_directory() {
    static ONCE: std::sync::Once = std::sync::Once::new();
    // The linker takes only the parts of a library that the program refers to.
    std::hint::black_box(&BEFORE_MAIN);
    ONCE.call_once(|| {
        let is_at_root = std::env::current_dir().is_ok_and(|it| it.parent().is_none());
        if let Some(path) = initial_cwd().filter(|_| is_at_root) {
            if let Err(error) = std::env::set_current_dir(&path) {
                eprintln!("cannot enter the working directory {path}: {error}");
            }
        }
    });
}

/// Whether the task has been asked to stop. hyper then ends each connection after its response.
pub fn is_stopping() -> bool {
    host::lifecycle::is_stopping()
}

/// Lives as long as an accepted connection.
pub(crate) struct Client(());

impl Drop for Client {
    fn drop(&mut self) {
        state().clients -= 1;
    }
}

#[cfg(feature = "net")]
pub(crate) fn count_client(mut stream: crate::net::TcpStream) -> crate::net::TcpStream {
    state().clients += 1;
    stream.client = Some(Client(()));
    stream
}

struct State {
    is_server: bool,
    clients: usize,
    /// The signal that a stop becomes.
    wanted: Option<i32>,
    /// The wakers of the `Signal`s, by their numbers.
    waiting: BTreeMap<u64, Waker>,
    signals: u64,
    /// When the stop was noticed, and when the clients were last counted.
    stop: Option<(Instant, Instant)>,
    sent: Option<i32>,
}

fn state() -> MutexGuard<'static, State> {
    static STATE: Mutex<State> = Mutex::new(State {
        is_server: false,
        clients: 0,
        wanted: None,
        waiting: BTreeMap::new(),
        signals: 0,
        stop: None,
        sent: None,
    });
    STATE.lock().unwrap()
}

impl State {
    fn awaits_stop(&self) -> bool {
        self.sent.is_none() && (self.wanted.is_some() || self.is_server)
    }
}

/// The longest time for which the runtime may wait.
pub(crate) fn wait_limit() -> Option<Duration> {
    state().awaits_stop().then(|| if is_stopping() { COUNT_EVERY } else { LOOK_EVERY })
}

/// Runs after each wait.
pub(crate) fn follow_stop() {
    let mut state = state();
    if !state.awaits_stop() || !is_stopping() {
        return;
    }
    let now = Instant::now();
    let (began, counted) = *state.stop.get_or_insert((now, now));
    if now - counted < COUNT_EVERY {
        return;
    }
    state.stop = Some((began, now));
    if (state.wanted.is_none() || now - began < SIGNAL_DELAY) && state.clients > 0 {
        return;
    }
    state.sent = Some(state.wanted.unwrap_or_else(|| std::process::exit(0)));
    let waiting = std::mem::take(&mut state.waiting);
    drop(state);
    waiting.into_values().for_each(Waker::wake);
}

/// A listener that a stop has closed seems idle. Servers would retry its error without a pause, or fail.
#[cfg(feature = "net")]
pub(crate) fn accept(
    listener: &mio::net::TcpListener,
) -> io::Result<(mio::net::TcpStream, std::net::SocketAddr)> {
    state().is_server = true;
    let idle = |error| if is_stopping() { io::ErrorKind::WouldBlock.into() } else { error };
    listener.accept().map_err(idle)
}

/// The blocking jobs at the front of the scheduler's queue, and whether one is being added.
static JOBS: AtomicUsize = AtomicUsize::new(0);
static IS_JOB: AtomicBool = AtomicBool::new(false);

/// A job runs before the waiting tasks. Each of those might take a pool's connection for a job of its own, until none is left.
#[cfg(feature = "rt")]
pub(crate) fn spawn_job(runtime: &crate::runtime::Handle, job: impl FnOnce() + Send + 'static) {
    struct Queued;
    impl Drop for Queued {
        fn drop(&mut self) {
            JOBS.fetch_sub(1, Relaxed);
        }
    }
    JOBS.fetch_add(1, Relaxed);
    let queued = Queued;
    IS_JOB.store(true, Relaxed);
    runtime.spawn(async move {
        drop(queued);
        job();
    });
    IS_JOB.store(false, Relaxed);
}

/// The position of a new task in a queue of this length.
pub(crate) fn place_among(tasks: usize) -> usize {
    if IS_JOB.load(Relaxed) { JOBS.load(Relaxed).saturating_sub(1).min(tasks) } else { tasks }
}

/// Runs a job as if on a thread of its own, so that it may take a free lock with `blocking_lock`.
#[cfg(feature = "rt")]
pub(crate) fn run_blocking<R>(job: impl FnOnce() -> R) -> R {
    if crate::runtime::context::current_enter_context().is_entered() {
        return crate::runtime::context::exit_runtime(job);
    }
    job()
}

/// The signals of a task.
pub mod signal {
    use std::io;

    /// Completes when the task should stop, unless the program listens for `SIGTERM`.
    pub async fn ctrl_c() -> io::Result<()> {
        unix::signal(unix::SignalKind::interrupt())?.recv().await;
        Ok(())
    }

    /// A program can listen for any signal, but only those of a stop arrive.
    pub mod unix {
        use std::task::{Context, Poll};

        use crate::skep::{SIGINT, SIGTERM, state};

        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub struct SignalKind(i32);

        macro_rules! kinds {
            ($($name:ident $number:expr),*) => {
                $(pub const fn $name() -> Self { Self($number) })*
            };
        }

        impl SignalKind {
            kinds!(hangup 1, interrupt SIGINT, quit 3, user_defined1 10, user_defined2 12, pipe 13);
            kinds!(alarm 14, terminate SIGTERM, child 17, window_change 28, io 29);

            pub const fn from_raw(number: i32) -> Self {
                Self(number)
            }

            pub const fn as_raw_value(&self) -> i32 {
                self.0
            }
        }

        impl From<i32> for SignalKind {
            fn from(number: i32) -> Self {
                Self(number)
            }
        }

        impl From<SignalKind> for i32 {
            fn from(kind: SignalKind) -> Self {
                kind.0
            }
        }

        #[derive(Debug)]
        pub struct Signal {
            number: u64,
            /// For as long as it can still arrive.
            kind: Option<i32>,
        }

        impl Drop for Signal {
            fn drop(&mut self) {
                let _waker = state().waiting.remove(&self.number);
            }
        }

        pub fn signal(SignalKind(kind): SignalKind) -> std::io::Result<Signal> {
            let mut state = state();
            if matches!(kind, SIGINT | SIGTERM) {
                state.wanted = state.wanted.max(Some(kind));
            }
            state.signals += 1;
            Ok(Signal { number: state.signals, kind: state.sent.is_none().then_some(kind) })
        }

        impl Signal {
            pub async fn recv(&mut self) -> Option<()> {
                std::future::poll_fn(|context| self.poll_recv(context)).await
            }

            pub fn poll_recv(&mut self, context: &mut Context<'_>) -> Poll<Option<()>> {
                let mut state = state();
                if state.sent.is_some() {
                    let has_arrived = self.kind.take() == state.sent;
                    return if has_arrived { Poll::Ready(Some(())) } else { Poll::Pending };
                }
                state.waiting.insert(self.number, context.waker().clone());
                Poll::Pending
            }
        }
    }
}
