//! The traits of `embedded-hal` on Skep's interfaces. Copy this file to use any other driver.
#![allow(unsafe_code, reason = "the bindings are generated")]
#![allow(dead_code, reason = "one driver needs only some of the traits")]

use embedded_hal::{delay, digital, i2c, spi};

use self::bus::skep::bus::devices;
use self::wasi::gpio::digital::{DigitalInPin, DigitalOutPin, GpioError};
use self::wasi::i2c::i2c::{ErrorCode, I2c, Operation};

wit_bindgen::generate!({ path: "../../wit/hal", generate_all });

mod bus {
    wit_bindgen::generate!({ path: "../../wit/bus" });
}

/// A device such as `/dev/spidev0.0`.
pub struct Spi(pub String);

pub struct Delay;

impl delay::DelayNs for Delay {
    fn delay_ns(&mut self, ns: u32) {
        wasi::gpio::delay::delay_ns(ns);
    }
}

impl i2c::ErrorType for I2c {
    type Error = i2c::ErrorKind;
}

impl i2c::I2c for I2c {
    fn transaction(
        &mut self,
        address: u8,
        steps: &mut [i2c::Operation],
    ) -> Result<(), Self::Error> {
        let operations = Vec::from_iter(steps.iter().map(|step| match step {
            i2c::Operation::Read(buffer) => Operation::Read(buffer.len() as u64),
            i2c::Operation::Write(data) => Operation::Write(data.to_vec()),
        }));
        let reads =
            I2c::transaction(self, address.into(), &operations).map_err(|code| match code {
                ErrorCode::NoAcknowledge(_) => {
                    i2c::ErrorKind::NoAcknowledge(i2c::NoAcknowledgeSource::Unknown)
                }
                ErrorCode::Bus => i2c::ErrorKind::Bus,
                _ => i2c::ErrorKind::Other,
            })?;
        let buffers = steps.iter_mut().filter_map(|step| match step {
            i2c::Operation::Read(buffer) => Some(buffer),
            i2c::Operation::Write(_) => None,
        });
        buffers.zip(reads).for_each(|(buffer, bytes)| buffer.copy_from_slice(&bytes));
        Ok(())
    }
}

impl digital::Error for GpioError {
    fn kind(&self) -> digital::ErrorKind {
        digital::ErrorKind::Other
    }
}

impl digital::ErrorType for DigitalInPin {
    type Error = GpioError;
}

/// Active counts as high.
impl digital::InputPin for DigitalInPin {
    fn is_high(&mut self) -> Result<bool, GpioError> {
        self.is_active()
    }

    fn is_low(&mut self) -> Result<bool, GpioError> {
        self.is_inactive()
    }
}

impl digital::ErrorType for DigitalOutPin {
    type Error = GpioError;
}

impl digital::OutputPin for DigitalOutPin {
    fn set_high(&mut self) -> Result<(), GpioError> {
        self.set_active()
    }

    fn set_low(&mut self) -> Result<(), GpioError> {
        self.set_inactive()
    }
}

impl spi::Error for devices::Error {
    fn kind(&self) -> spi::ErrorKind {
        spi::ErrorKind::Other
    }
}

impl spi::ErrorType for Spi {
    type Error = devices::Error;
}

impl spi::SpiDevice for Spi {
    fn transaction(&mut self, steps: &mut [spi::Operation<u8>]) -> Result<(), Self::Error> {
        use spi::Operation::{DelayNs, Read, Transfer, TransferInPlace, Write};
        let mut segments = Vec::new();
        for step in &*steps {
            let (sent, read, nanos): (&[u8], _, _) = match step {
                Read(buffer) => (&[], buffer.len(), 0),
                Write(data) => (data, 0, 0),
                Transfer(buffer, data) => (data, buffer.len(), 0),
                TransferInPlace(buffer) => (buffer, 0, 0),
                DelayNs(nanos) => (&[], 0, *nanos),
            };
            let mut data = sent.to_vec();
            data.resize(sent.len().max(read), 0);
            let delay_us = nanos.div_ceil(1000).try_into().map_err(|_| devices::Error {
                code: devices::ErrorCode::Invalid,
                message: "a delay within a transaction is at most 65 ms".to_owned(),
            })?;
            segments.push(devices::SpiSegment {
                data,
                delay_us,
                speed_hz: 0,
                bits_per_word: 0,
                deselect: false,
            });
        }
        for (step, bytes) in steps.iter_mut().zip(devices::spi_transfer(&self.0, &segments)?) {
            if let Read(buffer) | Transfer(buffer, _) | TransferInPlace(buffer) = step {
                buffer.copy_from_slice(&bytes[..buffer.len()]);
            }
        }
        Ok(())
    }
}
