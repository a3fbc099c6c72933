//! One I2C address. Its bus is opened for each call, because an open descriptor would block the
//! removal of an unplugged adapter.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use i2cdev::core::{I2CDevice, I2CMessage, I2CTransfer};
use i2cdev::linux::{LinuxI2CBus, LinuxI2CDevice, LinuxI2CError, LinuxI2CMessage};
use rustix::io::Errno;
use skep_api::bus::BusOffer;
use skep_runtime::bus::I2cMessage::{self, Read, Write};
use skep_runtime::bus::SmbusProtocol::{
    Block, BlockProcessCall, Byte, ByteData, I2cBlock, ProcessCall, Quick, WordData,
};
use skep_runtime::bus::{BusError, BusResult, Code, SmbusRequest, i2c_functions};

use super::{failed, read_simulation, unavailable, unplugged};

/// Linux's limit.
const MESSAGE_BYTES_MAX: u64 = 8192;
/// The limit of SMBus.
const BLOCK_BYTES_MAX: usize = 32;
/// How long a chip that is measuring or storing may be silent.
const SILENCE_MAX: Duration = Duration::from_secs(1);

pub(super) struct I2c {
    offer: BusOffer,
    address: u8,
    /// The first failure since the chip last answered.
    failure: Option<(Instant, BusError)>,
    /// The simulated chip's next register.
    pointer: u8,
}

impl I2c {
    pub(super) fn new(offer: BusOffer, address: u8) -> Self {
        Self { offer, address, failure: None, pointer: 0 }
    }

    /// Sends nothing, unless the chip has failed and no task uses it.
    pub(super) fn check(&mut self, is_idle: bool, now: Instant) -> BusResult<()> {
        match &self.offer.simulation {
            Some(path) => drop(read_simulation(path).map_err(|error| unplugged(path, &error))?),
            None => drop(self.open()?),
        }
        if is_idle && self.failure.is_some() {
            // An empty write can damage some EEPROMs, and some adapters cannot send one.
            if matches!(self.address, 0x30..=0x37 | 0x50..=0x5f)
                || self.transfer(&[Write(Vec::new())]).is_err_and(|it| it.code == Code::Unsupported)
            {
                let _ = self.transfer(&[Read(1)]);
            }
        }
        let lasting = self.failure.clone().filter(|(since, _)| now >= *since + SILENCE_MAX);
        lasting.map_or(Ok(()), |(_, error)| Err(error))
    }

    pub(super) fn functions(&self) -> BusResult<u32> {
        /// Plain transfers, and all of SMBus.
        const SIMULATED: u32 = 0x0fff_8009;
        /// Ten-bit addresses, changes to the protocol and acting as a target.
        const WITHHELD: u32 = 0x36;
        match self.offer.simulation {
            Some(_) => Ok(SIMULATED),
            None => {
                let bus = LinuxI2CBus::new(&self.offer.device.path).map_err(unavailable)?;
                Ok(i2c_functions(&bus).map_err(unavailable)? & !WITHHELD)
            }
        }
    }

    pub(super) fn transfer(&mut self, messages: &[I2cMessage]) -> BusResult<Vec<Vec<u8>>> {
        if let Some(len) = messages.iter().map(I2cMessage::bytes).find(|it| *it > MESSAGE_BYTES_MAX)
        {
            let message =
                format!("a message of {len} bytes exceeds {MESSAGE_BYTES_MAX}; divide it");
            return Err(Code::Invalid.with(message));
        }
        let result = match &self.offer.simulation {
            _ if messages.is_empty() => return Ok(Vec::new()),
            Some(path) => simulate(path, &mut self.pointer, messages)
                .map_err(|error| BusError { code: Code::NoAcknowledge, ..unplugged(path, &error) }),
            None => self.send(messages),
        };
        self.note(result)
    }

    pub(super) fn smbus(&mut self, request: &SmbusRequest) -> BusResult<Vec<u8>> {
        let (len, allowed) = (
            request.data.len(),
            match (request.protocol, request.read) {
                (ByteData, false) => 1..=1,
                (WordData, false) | (ProcessCall, _) => 2..=2,
                (BlockProcessCall, _) => 0..=BLOCK_BYTES_MAX - 1,
                _ => 0..=BLOCK_BYTES_MAX,
            },
        );
        if !allowed.contains(&len) {
            let (min, max) = allowed.into_inner();
            return Err(
                Code::Invalid.with(format!("the SMBus call takes {min} to {max} bytes, not {len}"))
            );
        }
        if self.offer.simulation.is_none() {
            let result = send_smbus(&mut self.open()?, request).map_err(refused);
            return self.note(result);
        }
        let bytes = self.transfer(&as_messages(request))?.concat();
        match (request.protocol, bytes.split_first()) {
            (Block | BlockProcessCall, Some((count, rest))) => {
                let block = rest.get(..usize::from(*count));
                block.map(<[u8]>::to_vec).ok_or_else(|| failed(Errno::PROTO))
            }
            _ => Ok(bytes),
        }
    }

    fn note<T>(&mut self, result: BusResult<T>) -> BusResult<T> {
        match &result {
            Ok(_) => self.failure = None,
            Err(error)
                if matches!(
                    error.code,
                    Code::NoAcknowledge | Code::Timeout | Code::Busy | Code::Io
                ) =>
            {
                self.failure.get_or_insert_with(|| (Instant::now(), error.clone()));
            }
            Err(_) => {}
        }
        result
    }

    /// Fails if a kernel driver has the address, which a plain transfer would not check.
    fn open(&self) -> BusResult<LinuxI2CDevice> {
        LinuxI2CDevice::new(&self.offer.device.path, self.address.into()).map_err(unavailable)
    }

    fn send(&self, messages: &[I2cMessage]) -> BusResult<Vec<Vec<u8>>> {
        let mut device = self.open()?;
        // The device's own `transfer` omits the start between two messages in one direction.
        let mut bus = LinuxI2CBus::new(&self.offer.device.path).map_err(unavailable)?;
        let reads = messages.iter().filter(|it| matches!(it, Read(_)));
        let mut reads = Vec::from_iter(reads.map(|it| vec![0; it.bytes() as usize]));
        let mut buffers = reads.iter_mut();
        let parts = messages.iter().filter_map(|message| match message {
            Read(_) => buffers.next().map(|buffer| LinuxI2CMessage::read(buffer)),
            Write(data) => Some(LinuxI2CMessage::write(data)),
        });
        let mut parts = Vec::from_iter(parts.map(|part| part.with_address(self.address.into())));
        match bus.transfer(&mut parts).map_err(refused) {
            Ok(sent) if sent as usize == messages.len() => Ok(reads),
            Ok(_) => Err(Code::Io.with("the transfer was not completed; check the wiring")),
            Err(error) if error.code == Code::Unsupported => {
                let request = as_smbus(messages).ok_or(error)?;
                let bytes = send_smbus(&mut device, &request).map_err(refused)?;
                if request.read && bytes.len() != request.data.len() {
                    return Err(failed(Errno::PROTO));
                }
                Ok(Vec::from_iter(request.read.then_some(bytes)))
            }
            Err(error) => Err(error),
        }
    }
}

fn refused(error: LinuxI2CError) -> BusError {
    let error = io::Error::from(error);
    match Errno::from_io_error(&error) {
        // Drivers differ.
        Some(Errno::NXIO | Errno::REMOTEIO | Errno::NODEV) => {
            Code::NoAcknowledge.with("the chip does not answer; check its wiring and its address")
        }
        Some(Errno::AGAIN) => Code::Io.with("another controller has taken the bus; try again"),
        Some(Errno::BUSY) => {
            Code::Busy.with("the bus stays busy; check its wiring, or reset its chips")
        }
        Some(Errno::OPNOTSUPP) => Code::Unsupported.with("its adapter cannot send this transfer"),
        _ => failed(error),
    }
}

fn send_smbus(to: &mut LinuxI2CDevice, request: &SmbusRequest) -> Result<Vec<u8>, LinuxI2CError> {
    let (command, data) = (request.command, request.data.as_slice());
    let word = || u16::from_le_bytes([data[0], data[1]]);
    let (nothing, bytes) = (|()| Vec::new(), |word: u16| word.to_le_bytes().to_vec());
    to.set_smbus_pec(request.pec)?;
    match (request.protocol, request.read) {
        (Quick, is_read) => to.smbus_write_quick(is_read).map(nothing),
        (Byte, true) => to.smbus_read_byte().map(|byte| vec![byte]),
        (Byte, false) => to.smbus_write_byte(command).map(nothing),
        (ByteData, true) => to.smbus_read_byte_data(command).map(|byte| vec![byte]),
        (ByteData, false) => to.smbus_write_byte_data(command, data[0]).map(nothing),
        (WordData, true) => to.smbus_read_word_data(command).map(bytes),
        (WordData, false) => to.smbus_write_word_data(command, word()).map(nothing),
        (ProcessCall, _) => to.smbus_process_word(command, word()).map(bytes),
        (Block, true) => to.smbus_read_block_data(command),
        (Block, false) => to.smbus_write_block_data(command, data).map(nothing),
        (BlockProcessCall, _) => to.smbus_process_block(command, data),
        (I2cBlock, true) => to.smbus_read_i2c_block_data(command, data.len() as u8),
        (I2cBlock, false) => to.smbus_write_i2c_block_data(command, data).map(nothing),
    }
}

/// The SMBus call that puts the same bits on the wire, for an adapter without plain transfers.
pub(super) fn as_smbus(messages: &[I2cMessage]) -> Option<SmbusRequest> {
    let (command, data) = match messages {
        [Write(all)] => (all.first(), all.get(1..).unwrap_or_default().to_vec()),
        [Read(len)] => (None, vec![0; *len as usize]),
        [Write(first), Read(len @ 1..)] if first.len() == 1 => {
            (first.first(), vec![0; *len as usize])
        }
        _ => return None,
    };
    let protocol = match (command, data.len()) {
        (None, 0) => Quick,
        (None, 1) | (Some(_), 0) => Byte,
        (Some(_), 1) => ByteData,
        (Some(_), 2) => WordData,
        (Some(_), 3..=BLOCK_BYTES_MAX) => I2cBlock,
        _ => return None,
    };
    let read = matches!(messages.last(), Some(Read(_)));
    Some(SmbusRequest { protocol, read, command: command.map_or(0, |it| *it), data, pec: false })
}

/// The messages of an SMBus call. A block is read in its greatest length.
pub(super) fn as_messages(request: &SmbusRequest) -> Vec<I2cMessage> {
    let (data, count) = (request.data.as_slice(), [request.data.len() as u8]);
    let write = |count: &[u8], data: &[u8]| Write([&[request.command], count, data].concat());
    let (command, block) = (write(&[], &[]), Read(1 + BLOCK_BYTES_MAX as u64));
    match (request.protocol, request.read) {
        (Quick, true) => vec![Read(0)],
        (Quick, false) => vec![Write(Vec::new())],
        (Byte, true) => vec![Read(1)],
        (Byte, false) => vec![command],
        (ByteData, true) => vec![command, Read(1)],
        (WordData, true) => vec![command, Read(2)],
        (I2cBlock, true) => vec![command, Read(data.len() as u64)],
        (ByteData | WordData | I2cBlock, false) => vec![write(&[], data)],
        (ProcessCall, _) => vec![write(&[], data), Read(2)],
        (Block, true) => vec![command, block],
        (Block, false) => vec![write(&count, data)],
        (BlockProcessCall, _) => vec![write(&count, data), block],
    }
}

/// A chip whose 256 registers are the bytes of a file. The first byte of a write selects one.
fn simulate(path: &Path, pointer: &mut u8, messages: &[I2cMessage]) -> io::Result<Vec<Vec<u8>>> {
    let advance = |pointer: &mut u8| std::mem::replace(pointer, pointer.wrapping_add(1));
    let mut reads = Vec::new();
    for message in messages {
        let mut registers = read_simulation(path)?;
        registers.resize(256, 0);
        match message {
            Read(len) => {
                reads.push((0..*len).map(|_| registers[usize::from(advance(pointer))]).collect())
            }
            Write(data) => {
                *pointer = data.first().map_or(*pointer, |first| *first);
                for byte in data.iter().skip(1) {
                    let file = File::options().write(true).open(path)?;
                    file.write_all_at(&[*byte], advance(pointer).into())?;
                }
            }
        }
    }
    Ok(reads)
}
