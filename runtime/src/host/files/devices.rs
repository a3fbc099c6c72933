//! The devices in `/dev` that every task has. They are not part of its tree, so they take no memory,
//! and a program that walks `/` does not read them.

use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use parking_lot::Mutex;
use wasmtime_wasi::cli::StdoutStream;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, DescriptorStat, DescriptorType, ErrorCode,
};
use wasmtime_wasi::p2::pipe::SinkOutputStream;
use wasmtime_wasi::p2::{
    DynOutputStream, FsResult, InputStream, Pollable, StreamError, StreamResult,
};

use super::FilesView;
use super::descriptor::{Descriptor, Fd, virtual_stat};
use super::open_files::StreamPermit;
use super::read_stream::READ_MAX;
use crate::OutputStream;

pub(super) const DIRECTORY: &str = "dev";
pub(super) const DEVICES: [(&str, Device); 6] = [
    ("null", Device::Null),
    ("random", Device::Random),
    ("stderr", Device::Output(OutputStream::Stderr)),
    ("stdout", Device::Output(OutputStream::Stdout)),
    ("urandom", Device::Random),
    ("zero", Device::Zero),
];

#[derive(Clone, Copy, Hash)]
pub(super) enum Device {
    Null,
    Zero,
    Random,
    Output(OutputStream),
}

#[derive(Clone)]
pub(super) struct OpenDevice {
    pub(super) device: Device,
    pub(super) flags: DescriptorFlags,
    writer: Option<Arc<Writer>>,
}

struct Writer {
    output: Mutex<Box<dyn StdoutStream>>,
    /// Pays for the unfinished line.
    _permit: StreamPermit,
}

impl Device {
    pub(super) fn named(name: &str) -> Option<Self> {
        DEVICES.iter().find(|(known, _)| *known == name).map(|(_, device)| *device)
    }

    pub(super) fn stat(started: SystemTime) -> DescriptorStat {
        DescriptorStat { type_: DescriptorType::CharacterDevice, ..virtual_stat(None, started) }
    }

    /// Up to `len` bytes; none at the end.
    pub(super) fn bytes(self, len: usize) -> Result<Vec<u8>, ErrorCode> {
        let mut bytes = vec![0; len.min(READ_MAX)];
        match self {
            Self::Null | Self::Output(_) => bytes.clear(),
            Self::Random => getrandom::fill(&mut bytes).map_err(|_| ErrorCode::Io)?,
            Self::Zero => {}
        }
        Ok(bytes)
    }
}

impl OpenDevice {
    pub(super) fn readable(&self) -> Result<Device, ErrorCode> {
        let is_readable = self.flags.contains(DescriptorFlags::READ);
        is_readable.then_some(self.device).ok_or(ErrorCode::BadDescriptor)
    }

    pub(super) fn output(&self) -> Result<DynOutputStream, ErrorCode> {
        match &self.writer {
            _ if !self.flags.contains(DescriptorFlags::WRITE) => Err(ErrorCode::BadDescriptor),
            Some(writer) => Ok(writer.output.lock().p2_stream()),
            None => Ok(Box::new(SinkOutputStream)),
        }
    }

    pub(super) async fn write(&self, bytes: Vec<u8>) -> FsResult<u64> {
        let (len, mut output) = (bytes.len() as u64, self.output()?);
        output.blocking_write_and_flush(bytes.into()).await.map_err(|_| ErrorCode::Io)?;
        Ok(len)
    }
}

impl FilesView<'_> {
    pub(super) fn open_device(&mut self, device: Device, flags: DescriptorFlags) -> FsResult<Fd> {
        let mut writer = None;
        if let Device::Output(stream) = device {
            let task = self.files.task.as_ref().ok_or(ErrorCode::NoDevice)?;
            let permit = task.tree.open_files().stream().ok_or(ErrorCode::InsufficientMemory)?;
            let output: Box<dyn StdoutStream> = task.streams.output(task, stream);
            writer = Some(Arc::new(Writer { output: Mutex::new(output), _permit: permit }));
        }
        self.push(Descriptor::Device(OpenDevice { device, flags, writer }))
    }
}

#[async_trait::async_trait]
impl Pollable for Device {
    async fn ready(&mut self) {}
}

#[async_trait::async_trait]
impl InputStream for Device {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        match Self::bytes(*self, size) {
            Ok(bytes) if bytes.is_empty() && size > 0 => Err(StreamError::Closed),
            Ok(bytes) => Ok(bytes.into()),
            Err(_) => Err(StreamError::trap("the host has no random bytes")),
        }
    }
}
