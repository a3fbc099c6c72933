//! The I2C addresses, GPIO lines and SPI devices that the node offers.
//!
//! Invariants:
//! - one task has a device at a time, and no call of an ended task starts;
//! - a call names neither an address nor a line, so it reaches only the device that was offered;
//! - an output is at its safe level unless a running task has set it, from the daemon's start to its end;
//! - each device has a thread, so neither a stuck driver nor a busy runtime delays another's watchdog.

mod gpio;
mod i2c;
mod line;
mod server;
mod spi;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::Path;
use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;

use rustix::io::Errno;
use skep_api::bus::{BusDevice, BusOffer};
use skep_api::{Device, Error, ErrorKind};
use skep_runtime::bus::{self, BusError, Code};
use skep_runtime::{NetworkError, Output};
use skep_runtime_base::Pipe;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio_util::sync::CancellationToken;

use self::server::{Message, Server};

/// The calls to one device that the daemon holds. Further ones wait.
const CALLS_MAX: usize = 32;
/// How long a stuck driver may delay the daemon's end.
const STOP_TIME_MAX: Duration = Duration::from_secs(2);

/// What is wrong with each device that fails.
type Faults = BTreeMap<String, String>;

/// The devices of a node.
#[derive(Debug, Clone, Default)]
pub struct Buses {
    offered: Vec<Arc<Offered>>,
    faults: watch::Sender<Faults>,
}

#[derive(Debug)]
struct Offered {
    device: BusDevice,
    server: mpsc::Sender<Message>,
    holder: Arc<Semaphore>,
    calls: Arc<Semaphore>,
}

/// A task's right to one device. Dropping it resets the device.
pub(crate) struct Claim {
    offered: Arc<Offered>,
    is_writable: bool,
    ended: CancellationToken,
    _permit: OwnedSemaphorePermit,
}

/// Connects a task to one device.
pub(crate) struct Connector(Arc<Offered>, Caller);

#[derive(Clone)]
struct Caller {
    is_writable: bool,
    ended: CancellationToken,
    log: Weak<dyn Output>,
}

struct StopGuard(Buses);

impl Buses {
    /// Puts each output at its safe level. Dropping the guard does so again, and releases the lines.
    pub fn start(offers: &[BusOffer]) -> Result<(Self, impl Send + use<>), Error> {
        let mut buses = Self::default();
        for offer in offers {
            let (sender, messages) = mpsc::channel();
            let (server, device) = (Server::new(offer, buses.faults.clone()), offer.device.clone());
            let thread = std::thread::Builder::new().name("skep-bus".to_owned());
            thread.spawn(move || server.run(&messages)).map_err(|error| {
                Error::new(ErrorKind::Unavailable, format!("cannot serve {device}: {error}"))
            })?;
            let [holder, calls] = [1, CALLS_MAX].map(|permits| Arc::new(Semaphore::new(permits)));
            buses.offered.push(Arc::new(Offered { device, server: sender, holder, calls }));
        }
        Ok((buses.clone(), StopGuard(buses)))
    }

    /// Follows the faults. Those that exist already count as a change.
    pub fn faults(&self) -> watch::Receiver<Faults> {
        let mut faults = self.faults.subscribe();
        if !faults.borrow().is_empty() {
            faults.mark_changed();
        }
        faults
    }

    /// The error for a device in use makes the task try again.
    pub(crate) fn claim(&self, device: &Device) -> Result<Claim, Error> {
        let name = &device.source;
        let Some(offered) = self.offered.iter().find(|it| it.device.to_string() == *name) else {
            let message = format!("this node does not offer {name}");
            return Err(Error::new(ErrorKind::FailedPrecondition, message)
                .hint(format!("start its daemon with `--allow-device {name}`")));
        };
        let real =
            |it: &Offered| Some((std::fs::canonicalize(&it.device.path).ok()?, it.device.unit));
        let mut claimed = self.offered.iter().filter(|it| it.holder.available_permits() == 0);
        let own = real(offered);
        let is_free = own.is_none() || claimed.all(|other| real(other) != own);
        let Some(permit) = offered.holder.clone().try_acquire_owned().ok().filter(|_| is_free)
        else {
            let message = format!("waiting for another task to release {name}");
            return Err(Error::new(ErrorKind::Unavailable, message));
        };
        let (offered, ended) = (offered.clone(), CancellationToken::new());
        Ok(Claim { offered, is_writable: device.writable, ended, _permit: permit })
    }
}

impl Drop for StopGuard {
    fn drop(&mut self) {
        let (running, stopped) = mpsc::channel();
        for offered in &self.0.offered {
            let _ = offered.server.send(Message::Stop(running.clone()));
        }
        drop(running);
        if stopped.recv_timeout(STOP_TIME_MAX) == Err(mpsc::RecvTimeoutError::Timeout) {
            tracing::warn!("the driver of an offered device does not respond");
        }
    }
}

impl Claim {
    pub(crate) fn connector(&self, log: &Arc<dyn Output>) -> Connector {
        let (ended, log) = (self.ended.clone(), Arc::downgrade(log));
        Connector(self.offered.clone(), Caller { is_writable: self.is_writable, ended, log })
    }
}

/// The permit is released afterwards, so the next task's calls follow the reset.
impl Drop for Claim {
    fn drop(&mut self) {
        self.ended.cancel();
        let _ = self.offered.server.send(Message::Release);
    }
}

impl Connector {
    /// A connection for one call.
    pub(crate) async fn connect(&self) -> Result<Pipe, NetworkError> {
        let permit = self.0.calls.clone().acquire_owned().await;
        let permit = permit.or(Err(NetworkError::ConnectionRefused))?;
        let ((near, mut far), server, caller) =
            (Pipe::pair(), self.0.server.clone(), self.1.clone());
        let served = self.1.ended.clone().run_until_cancelled_owned(async move {
            let (request, (reply, response)) =
                (bus::receive(&mut far).await.ok()?, oneshot::channel());
            server.send(Message::Call(caller, request, reply)).ok()?;
            bus::send(&mut far, response.await.ok()?).await.ok()?;
            drop(permit);
            Some(())
        });
        tokio::spawn(skep_api::boxed(served));
        Ok(near)
    }
}

/// Explains why a device cannot be opened.
fn unavailable(error: impl Into<io::Error>) -> BusError {
    let error = error.into();
    let (code, advice) = match Errno::from_io_error(&error) {
        Some(Errno::BUSY) => (Code::Busy, "a kernel driver or another program has it"),
        Some(Errno::ACCESS | Errno::PERM) => {
            (Code::Absent, "install the udev rule and the systemd drop-in for buses")
        }
        Some(Errno::INVAL | Errno::NOTTY) => (Code::Absent, "check its path and its number"),
        _ => (Code::Absent, "plug it in or enable it; systemd also needs the drop-in for buses"),
    };
    code.with(format!("cannot open it: {error}; {advice}"))
}

/// Classifies the failure of a call to an open device.
fn failed(error: impl Into<io::Error>) -> BusError {
    /// `ENOTSUPP`, which drivers return although it is meant for the kernel alone.
    const INTERNAL_NOTSUP: i32 = 524;
    let error = error.into();
    let code = match Errno::from_io_error(&error) {
        Some(Errno::NODEV | Errno::NOENT | Errno::SHUTDOWN) => Code::Absent,
        Some(Errno::BUSY | Errno::AGAIN) => Code::Busy,
        // A line without an interrupt gives `ENXIO`.
        Some(Errno::OPNOTSUPP | Errno::NXIO) => Code::Unsupported,
        Some(Errno::INVAL | Errno::MSGSIZE) => Code::Invalid,
        Some(Errno::TIMEDOUT) => Code::Timeout,
        _ if error.raw_os_error() == Some(INTERNAL_NOTSUP) => Code::Unsupported,
        _ => Code::Io,
    };
    code.with(error.to_string())
}

/// The start of the file that simulates a device.
fn read_simulation(path: &Path) -> io::Result<Vec<u8>> {
    /// No call reads more.
    const BYTES_MAX: u64 = 1 << 16;
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn unplugged(path: &Path, error: &io::Error) -> BusError {
    Code::Absent.with(format!("cannot use its simulation {}: {error}", path.display()))
}
