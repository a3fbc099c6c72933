//! The one request to an I2C adapter that the crate `i2cdev` lacks.
#![expect(unsafe_code, reason = "no safe function makes this ioctl")]

use std::io;
use std::os::fd::AsRawFd;

/// The `I2C_FUNC_*` bits of the adapter that `device` has opened.
pub fn i2c_functions(device: &impl AsRawFd) -> io::Result<u32> {
    const I2C_FUNCS: u16 = 0x0705;
    let mut functions: libc::c_ulong = 0;
    // SAFETY: the request writes one `unsigned long`, and its number is reserved for I2C.
    match unsafe { libc::ioctl(device.as_raw_fd(), I2C_FUNCS.into(), &raw mut functions) } {
        0 => Ok(functions as u32),
        _ => Err(io::Error::last_os_error()),
    }
}
