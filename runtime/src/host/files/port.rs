//! The virtual file of a serial port.
//!
//! Opening it connects to the port's address on the task's network, where the daemon serves it. So it
//! works in a confined process too, and a guest that waits for bytes holds no thread.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rustix::io::Errno;
use skep_api::Device;
use skep_runtime_base::{PipeReader, PipeWriter};
use wasmtime_wasi::p2::bindings::filesystem::types::{DescriptorFlags, ErrorCode};
use wasmtime_wasi::p2::{
    DynInputStream, DynOutputStream, FsError, FsResult, InputStream, OutputStream, Pollable,
    StreamError, StreamResult,
};

use super::FilesView;
use super::descriptor::{Descriptor, Fd};
use super::read_stream::READ_MAX;
use super::tree::VirtualFile;
use crate::{Network, NetworkError};

/// Where a virtual file leads, and what the task may do there.
pub(super) struct Port {
    network: Arc<dyn Network>,
    address: SocketAddr,
    allowed: DescriptorFlags,
}

/// An open port. Its streams are copies of it, because a guest may open one for each call.
#[derive(Clone)]
pub(super) struct OpenPort {
    pub(super) file: Arc<VirtualFile>,
    pub(super) flags: DescriptorFlags,
    reader: Arc<Mutex<PipeReader>>,
    writer: Arc<Mutex<PipeWriter>>,
}

struct Input(OpenPort);

struct Output(OpenPort);

impl Port {
    /// The port of the task's device at `index`.
    pub(super) fn new(index: usize, device: &Device, network: Arc<dyn Network>) -> Self {
        let mut allowed = DescriptorFlags::empty();
        for (flag, is_allowed) in
            [(DescriptorFlags::READ, device.readable), (DescriptorFlags::WRITE, device.writable)]
        {
            if is_allowed {
                allowed |= flag;
            }
        }
        // Every TCP port of the address leads there.
        let address = SocketAddr::new(Device::address(index), 1);
        Self { network, address, allowed }
    }

    pub(super) async fn open(
        &self,
        file: Arc<VirtualFile>,
        flags: DescriptorFlags,
    ) -> FsResult<OpenPort> {
        if !self.allowed.contains(flags & (DescriptorFlags::READ | DescriptorFlags::WRITE)) {
            return Err(ErrorCode::Access.into());
        }
        let connection = self.network.connect(self.address).await.map_err(|error| match error {
            NetworkError::AccessDenied => ErrorCode::Access,
            NetworkError::AddressInUse | NetworkError::LimitReached => ErrorCode::Busy,
            _ => ErrorCode::NoDevice,
        })?;
        let (mut reader, writer) = connection.pipe.into_split();
        if !flags.contains(DescriptorFlags::READ) {
            reader.close();
        }
        let (reader, writer) = (Arc::new(Mutex::new(reader)), Arc::new(Mutex::new(writer)));
        Ok(OpenPort { file, flags, reader, writer })
    }
}

impl OpenPort {
    pub(super) fn input(&self) -> DynInputStream {
        Box::new(Input(self.clone()))
    }

    pub(super) fn output(&self) -> DynOutputStream {
        Box::new(Output(self.clone()))
    }

    /// Waits for up to `len` bytes.
    pub(super) async fn read(&self, len: usize) -> FsResult<Vec<u8>> {
        if len == 0 {
            return Ok(Vec::new());
        }
        Ok(self.input().blocking_read(len).await.map_err(file_error)?.to_vec())
    }

    pub(super) async fn write(&self, bytes: Vec<u8>) -> FsResult<u64> {
        let len = bytes.len() as u64;
        self.output().blocking_write_and_flush(bytes.into()).await.map_err(file_error)?;
        Ok(len)
    }

    fn require(&self, flag: DescriptorFlags) -> StreamResult<()> {
        if self.flags.contains(flag) { Ok(()) } else { Err(failed(Errno::BADF)) }
    }
}

impl FilesView<'_> {
    /// The streams of a descriptor, if it is a serial port.
    pub(crate) fn port_streams(&self, fd: &Fd) -> Option<(DynInputStream, DynOutputStream)> {
        let Descriptor::Port(port) = self.ours(fd)? else { return None };
        Some((port.input(), port.output()))
    }
}

#[async_trait::async_trait]
impl Pollable for Input {
    async fn ready(&mut self) {
        poll_fn(|cx| self.0.reader.lock().poll_readable(cx)).await;
    }
}

/// A port has no end, so each call after the connection's is an error.
#[async_trait::async_trait]
impl InputStream for Input {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        self.0.require(DescriptorFlags::READ)?;
        if size == 0 {
            return Ok(Bytes::new());
        }
        match self.0.reader.lock().try_bytes(size.min(READ_MAX)) {
            None => Ok(Bytes::new()),
            Some(Ok(bytes)) if !bytes.is_empty() => Ok(bytes),
            Some(_) => Err(failed(Errno::IO)),
        }
    }
}

#[async_trait::async_trait]
impl Pollable for Output {
    async fn ready(&mut self) {
        // `check_write` reports an error.
        let _ = poll_fn(|cx| self.0.writer.lock().poll_room(cx)).await;
    }
}

#[async_trait::async_trait]
impl OutputStream for Output {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.0.require(DescriptorFlags::WRITE)?;
        match self.0.writer.lock().try_write(&bytes) {
            Ok(written) if written == bytes.len() => Ok(()),
            Ok(_) | Err(_) => Err(failed(Errno::IO)),
        }
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        self.0.require(DescriptorFlags::WRITE)?;
        self.0.writer.lock().room().map_err(|_| failed(Errno::IO))
    }
}

/// A guest decodes a stream's error through its OS error number.
fn failed(errno: Errno) -> StreamError {
    StreamError::LastOperationFailed(io::Error::from(errno).into())
}

fn file_error(error: StreamError) -> FsError {
    match error {
        StreamError::LastOperationFailed(error) => {
            error.downcast_ref::<io::Error>().map_or(ErrorCode::Io, ErrorCode::from).into()
        }
        StreamError::Closed => ErrorCode::Io.into(),
        StreamError::Trap(error) => FsError::trap(error),
    }
}
