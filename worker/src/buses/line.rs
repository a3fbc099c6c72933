//! A requested GPIO line: version 2 of Linux's character device, or a file that holds `0` or `1`.

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;

use gpiocdev_uapi::v2::{self, LineConfig, LineEdgeEvent, LineFlags, LineValues};
use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};
use skep_api::bus::BusOffer;
use skep_runtime::bus::{Bias, BusError, BusResult, Code, Description, Drive, LineSettings};

use super::{failed, read_simulation, unavailable, unplugged};

/// The edges that the kernel and the daemon each keep: 25 kHz for a guest that asks every 10 ms.
pub(super) const EDGES_MAX: usize = 256;

pub(super) enum Line {
    Kernel { request: File, last_edge: u32, is_debounced: bool },
    Simulated { path: PathBuf, has_edges: bool, was_high: bool },
}

pub(super) struct Event {
    pub(super) is_rising: bool,
    /// See [`monotonic_ns`].
    pub(super) at_ns: u64,
    pub(super) lost_before: u32,
}

impl Line {
    pub(super) fn open(offer: &BusOffer, offset: u32, settings: LineSettings) -> BusResult<Self> {
        if let Some(path) = offer.simulation.clone() {
            let mut line = Self::Simulated { path, has_edges: false, was_high: false };
            return line.configure(settings).map(|()| line);
        }
        let chip = File::open(&offer.device.path).map_err(unavailable)?;
        let request = v2::LineRequest {
            offsets: v2::Offsets::from_slice(&[offset]),
            consumer: "skep".into(),
            config: config(settings),
            num_lines: 1,
            event_buffer_size: EDGES_MAX as u32,
            ..Default::default()
        };
        let request = v2::get_line(&chip, request).map_err(|error| unavailable(os_error(error)))?;
        Ok(Self::Kernel { request, last_edge: 0, is_debounced: debounces(settings) })
    }

    pub(super) fn configure(&mut self, settings: LineSettings) -> BusResult<()> {
        let wants_edges = settings.edges && settings.output.is_none();
        match self {
            Self::Kernel { request, is_debounced, .. } => {
                if std::mem::replace(is_debounced, debounces(settings)) {
                    stop_debouncing(request);
                }
                v2::set_line_config(request, config(settings)).map_err(|error| {
                    let error = refused(error);
                    // Older kernels report a missing interrupt as a missing device.
                    if wants_edges && matches!(error.code, Code::Absent | Code::Unsupported) {
                        return Code::Unsupported.with("its chip cannot report edges");
                    }
                    error
                })
            }
            Self::Simulated { has_edges, was_high, .. } => {
                (*has_edges, *was_high) = (wants_edges, settings.bias == Bias::PullUp);
                settings.output.map_or(Ok(()), |level| self.set(level))?;
                self.edges().map(drop)
            }
        }
    }

    pub(super) fn get(&mut self) -> BusResult<bool> {
        match self {
            Self::Kernel { request, .. } => {
                let mut values = LineValues { bits: 0, mask: 1 };
                v2::get_line_values(request, &mut values).map_err(refused)?;
                Ok(values.bits & 1 == 1)
            }
            Self::Simulated { path, was_high, .. } => {
                match read_simulation(path).map_err(|error| unplugged(path, &error))?.trim_ascii() {
                    // A shell empties the file before it writes.
                    b"" => Ok(*was_high),
                    b"0" => Ok(false),
                    b"1" => Ok(true),
                    _ => Err(Code::Io.with(format!("{} must hold 0 or 1", path.display()))),
                }
            }
        }
    }

    pub(super) fn set(&mut self, is_high: bool) -> BusResult<()> {
        match self {
            Self::Kernel { request, .. } => {
                v2::set_line_values(request, &LineValues::from_slice(&[is_high])).map_err(refused)
            }
            Self::Simulated { path, .. } => {
                let path = path.clone();
                // A file with other contents is left as it is.
                self.get()?;
                let file = File::options().write(true).open(&path);
                file.and_then(|mut file| file.write_all(if is_high { b"1\n" } else { b"0\n" }))
                    .map_err(|error| unplugged(&path, &error))
            }
        }
    }

    /// The edges since the last call.
    pub(super) fn edges(&mut self) -> BusResult<Vec<Event>> {
        let is_high = matches!(self, Self::Simulated { .. }) && self.get()?;
        match self {
            Self::Kernel { request, last_edge, .. } => {
                read_edges(request, last_edge).map_err(refused)
            }
            Self::Simulated { has_edges, was_high, .. } => {
                let is_edge = std::mem::replace(was_high, is_high) != is_high && *has_edges;
                let event = Event { is_rising: is_high, at_ns: monotonic_ns(), lost_before: 0 };
                Ok(Vec::from_iter(is_edge.then_some(event)))
            }
        }
    }
}

/// The names of the chip and the line.
pub(super) fn describe(offer: &BusOffer, offset: u32) -> BusResult<Description> {
    let (chip_label, chip_lines, line_name) = if offer.simulation.is_some() {
        ("simulated".to_owned(), offset.saturating_add(1).max(64), format!("GPIO{offset}"))
    } else {
        let file = File::open(&offer.device.path).map_err(unavailable)?;
        let chip = v2::get_chip_info(&file).map_err(refused)?;
        let line = v2::get_line_info(&file, offset).map_err(|it| unavailable(os_error(it)))?;
        (String::from(&chip.label), chip.num_lines, String::from(&line.name))
    };
    Ok(Description { chip_label, chip_lines, line_name, ..Description::default() })
}

/// The clock of the kernel's edges.
pub(super) fn monotonic_ns() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
}

fn read_edges(request: &File, last: &mut u32) -> v2::Result<Vec<Event>> {
    let has_event = match v2::has_event(request) {
        // A signal interrupts even a poll that does not wait, which is no fault of the chip.
        Err(v2::Error::Os(errno)) if errno.0 == Errno::INTR.raw_os_error() => false,
        polled => polled?,
    };
    if !has_event {
        return Ok(Vec::new());
    }
    let mut words = vec![0; EDGES_MAX * LineEdgeEvent::u64_size()];
    let len = v2::read_event(request, &mut words)?;
    let events = words[..len].chunks(LineEdgeEvent::u64_size()).map(|words| {
        let event = LineEdgeEvent::from_slice(words)?;
        let expected = std::mem::replace(last, event.line_seqno).wrapping_add(1);
        Ok(Event {
            is_rising: event.kind == v2::LineEdgeEventKind::RisingEdge as u32,
            at_ns: event.timestamp_ns,
            lost_before: event.line_seqno.saturating_sub(expected),
        })
    });
    events.collect()
}

fn debounces(settings: LineSettings) -> bool {
    settings.output.is_none() && settings.debounce_us > 0
}

/// A chip keeps its own filter unless a period of zero is stated. Older kernels also allocate no
/// buffer for edges that are turned on while they debounce in software.
fn stop_debouncing(request: &File) {
    let mut config = LineConfig { flags: LineFlags::INPUT, ..Default::default() };
    config.add_debounce(0, 1);
    // A driver may refuse that period. The next call reports any other fault.
    let _ = v2::set_line_config(request, config);
}

fn config(settings: LineSettings) -> LineConfig {
    let flags = match settings.bias {
        Bias::AsIs => LineFlags::empty(),
        Bias::Disabled => LineFlags::BIAS_DISABLED,
        Bias::PullUp => LineFlags::BIAS_PULL_UP,
        Bias::PullDown => LineFlags::BIAS_PULL_DOWN,
    };
    let mut config = LineConfig { flags, ..Default::default() };
    if let Some(is_high) = settings.output {
        config.flags.insert(LineFlags::OUTPUT);
        config.flags.set(LineFlags::OPEN_DRAIN, settings.drive == Drive::OpenDrain);
        config.flags.set(LineFlags::OPEN_SOURCE, settings.drive == Drive::OpenSource);
        config.add_values(&LineValues::from_slice(&[is_high]));
    } else {
        config.flags.insert(LineFlags::INPUT);
        config.flags.set(LineFlags::EDGE_RISING | LineFlags::EDGE_FALLING, settings.edges);
        if settings.debounce_us > 0 {
            config.add_debounce(settings.debounce_us, 1);
        }
    }
    config
}

fn os_error(error: v2::Error) -> io::Error {
    match error {
        v2::Error::Os(errno) => io::Error::from_raw_os_error(errno.0),
        other => io::Error::other(other),
    }
}

fn refused(error: v2::Error) -> BusError {
    failed(os_error(error))
}
