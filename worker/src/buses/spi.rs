//! One SPI device. It is opened for each call, so it may be unplugged in between.
//!
//! A task cannot change the polarity of chip select, omit it, or leave it active. Each would let its
//! chip take part in another's transfers.

use rustix::io::Errno;
use skep_api::bus::{BusOffer, SPI_HZ_MIN};
use skep_runtime::bus::{BusError, BusResult, Code, SpiSegment, SpiSettings};
use spidev::{SpiModeFlags, Spidev, SpidevOptions, SpidevTransfer};

use super::{failed, read_simulation, unavailable, unplugged};

pub(super) struct Spi {
    offer: BusOffer,
    /// The task's settings.
    wanted: Option<SpiSettings>,
}

enum Opened {
    Kernel(Spidev),
    /// What each transfer receives.
    Simulated(Vec<u8>),
}

impl Spi {
    pub(super) fn new(offer: BusOffer) -> Self {
        Self { offer, wanted: None }
    }

    pub(super) fn release(&mut self) {
        self.wanted = None;
    }

    pub(super) fn check(&self) -> BusResult<()> {
        self.open().map(drop)
    }

    pub(super) fn configure(&mut self, next: Option<SpiSettings>) -> BusResult<SpiSettings> {
        let settings = next.unwrap_or(self.settings());
        check_settings(settings)?;
        if let Opened::Kernel(mut device) = self.open()? {
            apply(&mut device, settings)?;
        }
        Ok(*self.wanted.insert(settings))
    }

    pub(super) fn transfer(&self, segments: &[SpiSegment]) -> BusResult<Vec<Vec<u8>>> {
        let mut received = Vec::from_iter(segments.iter().map(|segment| segment.data.clone()));
        let mut transfers = Vec::new();
        for (segment, buffer) in segments.iter().zip(&mut received) {
            let mut settings = self.settings();
            if segment.speed_hz != 0 {
                settings.speed_hz = segment.speed_hz;
            }
            if segment.bits_per_word != 0 {
                settings.bits_per_word = segment.bits_per_word;
            }
            check_settings(settings)?;
            let mut transfer = SpidevTransfer::read_write(&segment.data, buffer);
            (transfer.speed_hz, transfer.bits_per_word) =
                (settings.speed_hz, settings.bits_per_word);
            transfer.delay_usecs = segment.delay_us;
            // On the last segment, the flag would keep the chip selected.
            transfer.cs_change = u8::from(segment.deselect && transfers.len() + 1 < segments.len());
            transfers.push(transfer);
        }
        match self.open()? {
            Opened::Kernel(mut device) => {
                apply(&mut device, self.settings())?;
                device.transfer_multiple(&mut transfers).map_err(refused)?;
            }
            Opened::Simulated(bytes) if bytes.is_empty() => {}
            Opened::Simulated(bytes) => {
                let mut bytes = bytes.into_iter();
                received.iter_mut().flatten().for_each(|byte| *byte = bytes.next().unwrap_or(0));
            }
        }
        Ok(received)
    }

    fn settings(&self) -> SpiSettings {
        let BusOffer { mode, speed_hz, .. } = self.offer;
        self.wanted.unwrap_or(SpiSettings { mode, speed_hz, bits_per_word: 8, lsb_first: false })
    }

    fn open(&self) -> BusResult<Opened> {
        match &self.offer.simulation {
            Some(path) => {
                read_simulation(path).map(Opened::Simulated).map_err(|it| unplugged(path, &it))
            }
            None => Spidev::open(&self.offer.device.path).map(Opened::Kernel).map_err(unavailable),
        }
    }
}

fn check_settings(SpiSettings { mode, speed_hz, bits_per_word, .. }: SpiSettings) -> BusResult<()> {
    if mode > 3 || speed_hz < SPI_HZ_MIN || !(1..=32).contains(&bits_per_word) {
        return Err(Code::Invalid.with(format!(
            "mode {mode} at {speed_hz} Hz with {bits_per_word} bits is invalid; use a mode up to 3, \
             at least {SPI_HZ_MIN} Hz, and 1 to 32 bits"
        )));
    }
    Ok(())
}

/// Keeps the flags that the device tree has set. Each transfer states its own speed.
fn apply(device: &mut Spidev, settings: SpiSettings) -> BusResult<()> {
    let found = device.query_configuration().map_err(failed)?;
    let mut mode = found.spi_mode.unwrap_or(SpiModeFlags::empty());
    mode.set(SpiModeFlags::SPI_CPHA, settings.mode & 1 != 0);
    mode.set(SpiModeFlags::SPI_CPOL, settings.mode & 2 != 0);
    mode.set(SpiModeFlags::SPI_LSB_FIRST, settings.lsb_first);
    if (found.spi_mode, found.bits_per_word) == (Some(mode), Some(settings.bits_per_word)) {
        return Ok(());
    }
    device.configure(SpidevOptions::new().mode(mode).bits_per_word(settings.bits_per_word)).map_err(
        |error| {
            let error = failed(error);
            error.code.with(format!("its controller refuses the settings: {}", error.message))
        },
    )
}

fn refused(error: std::io::Error) -> BusError {
    match Errno::from_io_error(&error) {
        Some(Errno::MSGSIZE) => Code::Invalid.with("the transfer exceeds the kernel's `spidev.bufsiz`; divide it"),
        Some(Errno::INVAL) => Code::Invalid.with(
            "its controller refuses the transfer; send whole words, in a size and at a speed that it \
             has; half-duplex and three-wire buses are not supported",
        ),
        _ => failed(error),
    }
}
