//! What tokio lacks in a task: blocking jobs without threads, a working directory and signals.
//!
//! A stop closes the task's listeners, which also ends the runtime's wait. From then on:
//!
//! | the program | once its clients have left | while some are connected |
//! |---|---|---|
//! | listens for `SIGTERM`, or else for `SIGINT` | gets that signal | gets it after `SIGNAL_DELAY` |
//! | is a server without such a listener | exits with 0 | serves them, until it is killed |

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::mem::ManuallyDrop;
use std::net::TcpStream;
use std::os::fd::{AsRawFd, FromRawFd, RawFd};
use std::sync::{Mutex, MutexGuard};
use std::task::Waker;
use std::time::{Duration, Instant};

const SIGINT: i32 = 2;
const SIGTERM: i32 = 15;
/// How late a program without a listening socket learns of a stop.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How often a stopping server counts its clients. It accepts the queued ones before the first count.
const COUNT_EVERY: Duration = Duration::from_millis(20);
/// A graceful shutdown closes the connections whose request has not arrived yet.
const SIGNAL_DELAY: Duration = Duration::from_millis(250);

#[link(wasm_import_module = "skep:task/lifecycle@0.1.0")]
extern "C" {
    #[link_name = "is-stopping"]
    fn host_is_stopping() -> i32;
}

#[link(wasm_import_module = "wasi:cli/environment@0.2.0")]
extern "C" {
    /// It writes whether there is one, its address and its length.
    #[link_name = "initial-cwd"]
    fn initial_directory(result: *mut [usize; 3]);
}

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
        let mut result = [0; 3];
        // SAFETY: the signature is that of the interface.
        unsafe { initial_directory(&mut result) };
        let [is_some, address, length] = result;
        if is_some == 1 && std::env::current_dir().is_ok_and(|it| it.parent().is_none()) {
            // SAFETY: the host has filled exactly this much memory from the program's allocator.
            let path = unsafe { String::from_raw_parts(address as *mut u8, length, length) };
            if let Err(error) = std::env::set_current_dir(&path) {
                eprintln!("cannot enter the working directory {path}: {error}");
            }
        }
    });
}

fn is_stopping() -> bool {
    // SAFETY: the signature is that of the interface.
    unsafe { host_is_stopping() != 0 }
}

struct State {
    /// The ports of the listeners, and the highest descriptor that one of them has returned.
    ports: BTreeSet<u16>,
    last_client: RawFd,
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
        ports: BTreeSet::new(),
        last_client: -1,
        wanted: None,
        waiting: BTreeMap::new(),
        signals: 0,
        stop: None,
        sent: None,
    });
    STATE.lock().unwrap()
}

impl State {
    fn has_clients(&self) -> bool {
        (0..=self.last_client).any(|descriptor| {
            // SAFETY: it is never closed here, and any other kind of descriptor gives an error.
            let socket = ManuallyDrop::new(unsafe { TcpStream::from_raw_fd(descriptor) });
            let port = socket.peer_addr().and(socket.local_addr()).map(|it| it.port());
            port.is_ok_and(|port| self.ports.contains(&port))
        })
    }

    fn awaits_stop(&self) -> bool {
        self.sent.is_none() && (self.wanted.is_some() || !self.ports.is_empty())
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
    if (state.wanted.is_none() || now - began < SIGNAL_DELAY) && state.has_clients() {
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
    let (accepted, mut state) = (listener.accept(), state());
    if accepted.is_ok() || state.ports.is_empty() {
        state.ports.insert(listener.local_addr().map_or(0, |address| address.port()));
    }
    match &accepted {
        Ok((client, _)) => state.last_client = state.last_client.max(client.as_raw_fd()),
        Err(_) if is_stopping() => return Err(io::ErrorKind::WouldBlock.into()),
        Err(_) => {}
    }
    accepted
}

/// Runs a job as if on a thread of its own, so that it may take a free lock with `blocking_lock`.
#[cfg(feature = "rt")]
pub(crate) fn run_blocking<R>(job: impl FnOnce() -> R) -> R {
    #[cfg(feature = "rt-multi-thread")]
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
