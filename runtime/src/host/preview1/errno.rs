//! The error numbers of preview 1, and how the host's errors become them.

use wasmtime::component::ResourceTableError;
use wasmtime_wasi::p2::bindings::filesystem::types::ErrorCode;
use wasmtime_wasi::p2::bindings::sockets::network::ErrorCode as SocketCode;
use wasmtime_wasi::p2::{FsError, StreamError};

/// An error number, which a guest can handle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Errno(pub(super) u16);

/// Why a call failed.
#[derive(Debug)]
pub(super) enum Failure {
    Errno(Errno),
    /// Ends the guest.
    Trap(wasmtime::Error),
}

pub(super) type Result<T = ()> = std::result::Result<T, Failure>;

/// What a function returns to the guest.
pub(super) fn to_guest(result: Result) -> wasmtime::Result<u32> {
    match result {
        Ok(()) => Ok(Errno::SUCCESS.0.into()),
        Err(Failure::Errno(errno)) => Ok(errno.0.into()),
        Err(Failure::Trap(error)) => Err(error),
    }
}

impl Errno {
    pub(super) const SUCCESS: Self = Self(0);
    pub(super) const AGAIN: Self = Self(6);
    pub(super) const BADF: Self = Self(8);
    pub(super) const ILSEQ: Self = Self(25);
    pub(super) const INVAL: Self = Self(28);
    pub(super) const IO: Self = Self(29);
    pub(super) const ISDIR: Self = Self(31);
    pub(super) const MFILE: Self = Self(33);
    pub(super) const NAMETOOLONG: Self = Self(37);
    pub(super) const NOENT: Self = Self(44);
    pub(super) const NOTDIR: Self = Self(54);
    pub(super) const NOTSOCK: Self = Self(57);
    pub(super) const NOTSUP: Self = Self(58);
    pub(super) const OVERFLOW: Self = Self(61);
    pub(super) const PIPE: Self = Self(64);
    pub(super) const SPIPE: Self = Self(70);

    fn of(code: ErrorCode) -> Self {
        match code {
            ErrorCode::Access => Self(2),
            ErrorCode::WouldBlock => Self::AGAIN,
            ErrorCode::Already => Self(7),
            ErrorCode::BadDescriptor => Self::BADF,
            ErrorCode::Busy => Self(10),
            ErrorCode::Deadlock => Self(16),
            ErrorCode::Quota => Self(19),
            ErrorCode::Exist => Self(20),
            ErrorCode::FileTooLarge => Self(22),
            ErrorCode::IllegalByteSequence => Self::ILSEQ,
            ErrorCode::InProgress => Self(26),
            ErrorCode::Interrupted => Self(27),
            ErrorCode::Invalid => Self::INVAL,
            ErrorCode::Io => Self::IO,
            ErrorCode::IsDirectory => Self::ISDIR,
            ErrorCode::Loop => Self(32),
            ErrorCode::TooManyLinks => Self(34),
            ErrorCode::MessageSize => Self(35),
            ErrorCode::NameTooLong => Self::NAMETOOLONG,
            ErrorCode::NoDevice => Self(43),
            ErrorCode::NoEntry => Self::NOENT,
            ErrorCode::NoLock => Self(46),
            ErrorCode::InsufficientMemory => Self(48),
            ErrorCode::InsufficientSpace => Self(51),
            ErrorCode::NotDirectory => Self::NOTDIR,
            ErrorCode::NotEmpty => Self(55),
            ErrorCode::NotRecoverable => Self(56),
            ErrorCode::Unsupported => Self::NOTSUP,
            ErrorCode::NoTty => Self(59),
            ErrorCode::NoSuchDevice => Self(60),
            ErrorCode::Overflow => Self::OVERFLOW,
            ErrorCode::NotPermitted => Self(63),
            ErrorCode::Pipe => Self::PIPE,
            ErrorCode::ReadOnly => Self(69),
            ErrorCode::InvalidSeek => Self::SPIPE,
            ErrorCode::TextFileBusy => Self(74),
            ErrorCode::CrossDevice => Self(75),
        }
    }
}

impl From<Errno> for Failure {
    fn from(errno: Errno) -> Self {
        Self::Errno(errno)
    }
}

impl From<wasmtime::Error> for Failure {
    fn from(error: wasmtime::Error) -> Self {
        match error.downcast_ref::<ResourceTableError>() {
            // The task's limit of handles.
            Some(ResourceTableError::Full) => Errno::MFILE.into(),
            _ => Self::Trap(error),
        }
    }
}

impl From<SocketCode> for Failure {
    fn from(code: SocketCode) -> Self {
        Self::Errno(match code {
            SocketCode::AccessDenied => Errno(2),
            SocketCode::AddressInUse => Errno(3),
            SocketCode::AddressNotBindable => Errno(4),
            SocketCode::WouldBlock => Errno::AGAIN,
            SocketCode::ConnectionRefused => Errno(14),
            SocketCode::ConnectionReset => Errno(15),
            SocketCode::RemoteUnreachable => Errno(23),
            SocketCode::InvalidArgument => Errno::INVAL,
            SocketCode::NewSocketLimit => Errno::MFILE,
            SocketCode::DatagramTooLarge => Errno(35),
            SocketCode::NameUnresolvable => Errno::NOENT,
            SocketCode::InvalidState => Errno(53),
            SocketCode::NotSupported => Errno::NOTSUP,
            SocketCode::ConnectionAborted => Errno::PIPE,
            SocketCode::Timeout => Errno(73),
            _ => Errno::IO,
        })
    }
}

impl From<FsError> for Failure {
    fn from(error: FsError) -> Self {
        error.downcast().map_or_else(Self::from, |code| Errno::of(code).into())
    }
}

impl From<StreamError> for Failure {
    fn from(error: StreamError) -> Self {
        match error {
            StreamError::Closed => Errno::PIPE.into(),
            StreamError::LastOperationFailed(error) => {
                let cause = error.downcast_ref::<std::io::Error>();
                cause.map_or(Errno::IO, |cause| Errno::of(cause.into())).into()
            }
            StreamError::Trap(error) => Self::Trap(error),
        }
    }
}
