//! The thread of one device: it serves calls, runs the watchdog, and notices faults.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use skep_api::bus::{BusOffer, Unit};
use skep_runtime::OutputStream;
use skep_runtime::bus::{BusResult, Code, Request, Response};
use tokio::sync::{oneshot, watch};

use super::gpio::Gpio;
use super::i2c::I2c;
use super::spi::Spi;
use super::{Caller, Faults};

/// How often the device's presence is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A task's log gets each text once in this time, because guests retry.
const LOG_INTERVAL: Duration = Duration::from_secs(600);
/// The texts in that time.
const LOGGED_MAX: usize = 8;

pub(super) enum Message {
    Call(Caller, Request, oneshot::Sender<BusResult<Response>>),
    /// The task has ended.
    Release,
    /// The sender is dropped once the device is safe and closed.
    Stop(Sender<()>),
}

enum Driver {
    I2c(I2c),
    Gpio(Gpio),
    Spi(Spi),
}

pub(super) struct Server {
    name: String,
    driver: Driver,
    faults: watch::Sender<Faults>,
    /// The task that has used the device, until it ends.
    caller: Option<Caller>,
    logged: Vec<(Instant, String)>,
}

impl Server {
    pub(super) fn new(offer: &BusOffer, faults: watch::Sender<Faults>) -> Self {
        let driver = match offer.device.unit {
            Unit::I2c(address) => Driver::I2c(I2c::new(offer.clone(), address)),
            Unit::Gpio(offset) => Driver::Gpio(Gpio::new(offer.clone(), offset)),
            Unit::Spi => Driver::Spi(Spi::new(offer.clone())),
        };
        Self { name: offer.device.to_string(), driver, faults, caller: None, logged: Vec::new() }
    }

    pub(super) fn run(mut self, messages: &Receiver<Message>) {
        let mut check_at = Instant::now();
        let _running = loop {
            let now = Instant::now();
            let due_at = match &self.driver {
                Driver::Gpio(gpio) => gpio.deadline().map_or(check_at, |at| at.min(check_at)),
                _ => check_at,
            };
            if due_at <= now {
                self.check(now);
                check_at = Instant::now() + CHECK_INTERVAL;
                continue;
            }
            let wake_at = match &mut self.driver {
                Driver::Gpio(gpio) => gpio.advance(now).map_or(due_at, |at| at.min(due_at)),
                _ => due_at,
            };
            match messages.recv_timeout(wake_at.saturating_duration_since(Instant::now())) {
                Ok(Message::Call(caller, request, reply)) if !caller.ended.is_cancelled() => {
                    let _ = reply.send(self.serve(caller, request));
                }
                Ok(Message::Release) => self.release(),
                Ok(Message::Stop(running)) => break Some(running),
                Err(RecvTimeoutError::Disconnected) => break None,
                Ok(Message::Call(..)) | Err(RecvTimeoutError::Timeout) => {}
            }
        };
        self.release();
        drop(self);
    }

    fn serve(&mut self, caller: Caller, request: Request) -> BusResult<Response> {
        let is_writable = self.caller.insert(caller).is_writable;
        self.call(request, is_writable).map_err(|error| {
            // A chip that is measuring does not acknowledge either, so `check` reports that.
            if error.code != Code::NoAcknowledge {
                self.log(&error.message);
            }
            error.code.with(format!("{}: {}", self.name, error.message))
        })
    }

    fn call(&mut self, request: Request, is_writable: bool) -> BusResult<Response> {
        request.check_size()?;
        let (mut response, now) = (Response::default(), Instant::now());
        let is_describe = matches!(request, Request::Describe);
        match (&mut self.driver, request) {
            (Driver::I2c(i2c), Request::Describe) => {
                response.description.functions = i2c.functions()?
            }
            (Driver::Gpio(gpio), Request::Describe) => response.description = gpio.describe()?,
            (Driver::Spi(spi), Request::Describe) => spi.check()?,
            (Driver::I2c(i2c), Request::I2c(messages)) => {
                response.data = i2c.transfer(&messages)?
            }
            (Driver::I2c(i2c), Request::Smbus(request)) => response.data.push(i2c.smbus(&request)?),
            (Driver::Spi(spi), Request::SpiConfigure(next)) => {
                response.spi = spi.configure(next)?
            }
            (Driver::Spi(spi), Request::Spi(segments)) => {
                response.data = spi.transfer(&segments)?
            }
            (Driver::Gpio(gpio), Request::LineConfigure(next)) => {
                gpio.configure(next, is_writable, now)?
            }
            (Driver::Gpio(gpio), Request::LineGet) => response.is_high = gpio.get()?,
            (Driver::Gpio(gpio), Request::LineSet(is_high)) => gpio.set(is_high, now)?,
            (Driver::Gpio(gpio), Request::LinePulse(high, low)) => gpio.pulse(high, low, now)?,
            (Driver::Gpio(gpio), Request::LineEdges(after)) => {
                response.edges = gpio.edges(after)?
            }
            _ => return Err(Code::Invalid.with("the call is for another kind of device")),
        }
        response.description.board_revision = is_describe.then(board_revision).flatten();
        Ok(response)
    }

    fn release(&mut self) {
        self.caller = None;
        self.logged.clear();
        match &mut self.driver {
            Driver::I2c(_) => {}
            Driver::Gpio(gpio) => gpio.release(),
            Driver::Spi(spi) => spi.release(),
        }
    }

    fn check(&mut self, now: Instant) {
        let checked = match &mut self.driver {
            Driver::I2c(i2c) => i2c.check(self.caller.is_none(), now),
            Driver::Gpio(gpio) => gpio.check(now),
            Driver::Spi(spi) => spi.check(),
        };
        let fault = checked.err().map(|error| error.message);
        if self.faults.borrow().get(&self.name) == fault.as_ref() {
            return;
        }
        if let Some(fault) = fault {
            tracing::warn!("{}: {fault}", self.name);
            self.log(&fault);
            self.faults.send_modify(|all| drop(all.insert(self.name.clone(), fault)));
        } else {
            tracing::info!("{} works again", self.name);
            self.faults.send_modify(|all| drop(all.remove(&self.name)));
        }
    }

    fn log(&mut self, text: &str) {
        self.logged.retain(|(at, _)| at.elapsed() < LOG_INTERVAL);
        if self.logged.len() < LOGGED_MAX
            && self.logged.iter().all(|(_, earlier)| earlier != text)
            && let Some(log) = self.caller.as_ref().and_then(|caller| caller.log.upgrade())
        {
            log.line(OutputStream::Stderr, format!("{}: {text}", self.name).as_bytes());
            self.logged.push((Instant::now(), text.to_owned()));
        }
    }
}

fn board_revision() -> Option<u32> {
    let bytes = std::fs::read("/sys/firmware/devicetree/base/system/linux,revision").ok()?;
    bytes.try_into().ok().map(u32::from_be_bytes)
}
