//! One request of Modbus RTU, over a socket so that it can time out.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

const READ_HOLDING_REGISTERS: u8 = 3;
/// Set in the function code of a response that reports an error.
const EXCEPTION: u8 = 0x80;
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(2);

/// Reads one holding register. A new connection has no bytes of an earlier, late response.
pub fn read_register(port: &str, unit: u8, register: u16) -> Result<u16> {
    let mut port = TcpStream::connect(port)?;
    let [high, low] = register.to_be_bytes();
    let mut request = vec![unit, READ_HOLDING_REGISTERS, high, low, 0, 1];
    request.extend(crc(&request).to_le_bytes());
    port.write_all(&request)?;

    port.set_nonblocking(true)?;
    let deadline = Instant::now() + RESPONSE_TIME_MAX;
    let mut response = [0; 7];
    read_until(&mut port, &mut response[..5], deadline)?;
    if response[1] & EXCEPTION != 0 {
        // The checksum of a frame that includes its own is zero.
        ensure!(crc(&response[..5]) == 0, "the response is damaged");
        bail!("the meter reports exception {}", response[2]);
    }
    read_until(&mut port, &mut response[5..], deadline)?;
    ensure!(
        response[..3] == [unit, READ_HOLDING_REGISTERS, 2] && crc(&response) == 0,
        "the response is damaged"
    );
    Ok(u16::from_be_bytes([response[3], response[4]]))
}

fn read_until(port: &mut TcpStream, buffer: &mut [u8], deadline: Instant) -> Result<()> {
    let mut filled = 0;
    while filled < buffer.len() {
        match port.read(&mut buffer[filled..]) {
            Ok(0) => bail!("the port was closed"),
            Ok(len) => filled += len,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                let left = deadline.saturating_duration_since(Instant::now());
                ensure!(!left.is_zero(), "no response within {RESPONSE_TIME_MAX:?}");
                poll(&mut [PollFd::new(&*port, PollFlags::IN)], Some(&Timespec::try_from(left)?))?;
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn crc(bytes: &[u8]) -> u16 {
    let shift = |crc: u16, _| if crc & 1 == 1 { (crc >> 1) ^ 0xa001 } else { crc >> 1 };
    bytes.iter().fold(0xffff, |crc, byte| (0..8).fold(crc ^ u16::from(*byte), shift))
}
