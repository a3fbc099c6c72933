//! The numbered descriptors of an instance.
//!
//! Each file and directory is also a handle of WASI 0.2, so the task's limit of handles bounds them.

use std::collections::{BTreeMap, BTreeSet};

use wasmtime::component::Resource;
use wasmtime_wasi::cli::WasiCliView;
use wasmtime_wasi::p2::bindings::cli::{stderr, stdin, stdout};
use wasmtime_wasi::p2::bindings::filesystem::preopens;
use wasmtime_wasi::p2::bindings::filesystem::types::{DescriptorType, HostDescriptor};
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream};

use super::Call;
use super::directory::Cursor;
use super::errno::{Errno, Result};
use super::memory::Span;
use super::network::Slot;
use super::records::{fd_flags, file_type, record, rights};
use crate::host::files::Fd;
use crate::host::sockets::Socket;
use crate::host::state::State;

/// Empty for a component.
#[derive(Default)]
pub(crate) struct Descriptors {
    pub(super) open: BTreeMap<u32, Descriptor>,
    /// The closed numbers below the highest that was used.
    free: BTreeSet<u32>,
}

pub(super) struct Descriptor {
    pub(super) object: Object,
    /// See [`fd_flags`].
    pub(super) flags: u32,
    /// Set if the extension has opened it.
    pub(super) slot: Option<Slot>,
}

pub(super) enum Object {
    Input(DynInputStream),
    Output(DynOutputStream),
    File(File),
    Directory(Directory),
    Port(Port),
    Socket(Box<Socket>),
}

/// A serial port, which has no position. Its streams refuse what it was not opened for.
pub(super) struct Port {
    pub(super) handle: Handle,
    pub(super) rights: u64,
    pub(super) input: DynInputStream,
    pub(super) output: DynOutputStream,
}

#[derive(Clone, Copy)]
pub(super) struct File {
    pub(super) handle: Handle,
    pub(super) kind: DescriptorType,
    /// Whether it can be read and written; see [`rights`].
    pub(super) rights: u64,
    pub(super) position: u64,
}

pub(super) struct Directory {
    pub(super) handle: Handle,
    /// Its path, if the guest had it from the start.
    pub(super) preopen: Option<String>,
    /// Where its last listing stopped.
    pub(super) cursor: Option<Box<Cursor>>,
}

/// The index of a WASI 0.2 descriptor in the instance's table.
#[derive(Clone, Copy)]
pub(super) struct Handle(pub(super) u32);

impl Handle {
    pub(super) fn fd(self) -> Fd {
        Resource::new_borrow(self.0)
    }
}

/// On a module's first call, opens the three standard streams and then its directories.
pub(super) fn open_initial(state: &mut State) -> wasmtime::Result<()> {
    if !state.descriptors.open.is_empty() || !state.descriptors.free.is_empty() {
        return Ok(());
    }
    let input = stdin::Host::get_stdin(&mut state.cli())?;
    let input = state.table().delete(input)?;
    state.descriptors.insert(Object::Input(input), 0);
    let outputs =
        [stdout::Host::get_stdout(&mut state.cli())?, stderr::Host::get_stderr(&mut state.cli())?];
    for output in outputs {
        let output = state.table().delete(output)?;
        state.descriptors.insert(Object::Output(output), 0);
    }
    let directories = preopens::Host::get_directories(&mut state.files())?;
    for (fd, path) in directories {
        let directory = Directory { handle: Handle(fd.rep()), preopen: Some(path), cursor: None };
        state.descriptors.insert(Object::Directory(directory), 0);
    }
    Ok(())
}

impl Descriptors {
    /// Returns its number, which is the lowest free one.
    pub(super) fn insert(&mut self, object: Object, flags: u32) -> u32 {
        let fd = self.free.pop_first().unwrap_or(self.open.len() as u32);
        self.open.insert(fd, Descriptor { object, flags, slot: None });
        fd
    }

    fn remove(&mut self, fd: u32) -> Result<Descriptor> {
        let descriptor = self.open.remove(&fd).ok_or(Errno::BADF)?;
        self.free.insert(fd);
        Ok(descriptor)
    }

    pub(super) fn get(&mut self, fd: u32) -> Result<&mut Descriptor> {
        Ok(self.open.get_mut(&fd).ok_or(Errno::BADF)?)
    }

    pub(super) fn file(&mut self, fd: u32) -> Result<&mut File> {
        match &mut self.get(fd)?.object {
            Object::File(file) => Ok(file),
            Object::Directory(_) => Err(Errno::ISDIR.into()),
            _ => Err(Errno::SPIPE.into()),
        }
    }

    pub(super) fn directory(&mut self, fd: u32) -> Result<&mut Directory> {
        match &mut self.get(fd)?.object {
            Object::Directory(directory) => Ok(directory),
            _ => Err(Errno::NOTDIR.into()),
        }
    }

    pub(super) fn socket(&mut self, fd: u32) -> Result<&mut Socket> {
        match &mut self.get(fd)?.object {
            Object::Socket(socket) => Ok(&mut **socket),
            // It is not open for any I/O.
            Object::Directory(_) => Err(Errno::BADF.into()),
            _ => Err(Errno::NOTSOCK.into()),
        }
    }

    /// The handle of a file or directory.
    pub(super) fn handle(&mut self, fd: u32) -> Result<Handle> {
        Ok(self.get(fd)?.object.handle().ok_or(Errno::INVAL)?)
    }

    fn preopen(&mut self, fd: u32) -> Result<&str> {
        match &self.get(fd)?.object {
            Object::Directory(Directory { preopen: Some(path), .. }) => Ok(path),
            _ => Err(Errno::BADF.into()),
        }
    }
}

impl Object {
    pub(super) const fn handle(&self) -> Option<Handle> {
        match self {
            Self::File(file) => Some(file.handle),
            Self::Directory(directory) => Some(directory.handle),
            Self::Port(port) => Some(port.handle),
            Self::Input(_) | Self::Output(_) | Self::Socket(_) => None,
        }
    }
}

impl Call<'_> {
    pub(super) fn close(&mut self, fd: u32) -> Result {
        let closed = self.state.descriptors.remove(fd)?;
        self.release(closed)
    }

    /// Moves a descriptor to the number of another, which is closed.
    pub(super) fn renumber(&mut self, fd: u32, to: u32) -> Result {
        let descriptors = &mut self.state.descriptors;
        descriptors.get(to)?;
        if fd == to {
            return Ok(());
        }
        let moved = descriptors.remove(fd)?;
        let replaced = descriptors.open.insert(to, moved);
        replaced.map_or(Ok(()), |replaced| self.release(replaced))
    }

    fn release(&mut self, descriptor: Descriptor) -> Result {
        if let Some(handle) = descriptor.object.handle() {
            HostDescriptor::drop(&mut self.state.files(), Resource::new_own(handle.0))?;
        }
        descriptor.slot.map_or(Ok(()), |slot| self.free(slot))
    }

    pub(super) fn describe(&mut self, fd: u32, out: u32) -> Result {
        let terminals = self.state.task().streams.terminals();
        // C libraries take a character device for a terminal, so other streams have no type.
        let stream = match terminals.get(fd as usize) {
            Some(true) => DescriptorType::CharacterDevice,
            _ => DescriptorType::Unknown,
        };
        let descriptor = self.state.descriptors.get(fd)?;
        let (kind, base, inherited) = match &descriptor.object {
            Object::Input(_) => (stream, rights::STREAM | rights::READ, 0),
            Object::Output(_) => (stream, rights::STREAM | rights::WRITE, 0),
            Object::Port(port) => {
                (DescriptorType::CharacterDevice, rights::STREAM | port.rights, 0)
            }
            Object::Socket(_) => (DescriptorType::Socket, rights::SOCKET, 0),
            Object::File(file) => (file.kind, rights::FILE | file.rights, 0),
            Object::Directory(_) => {
                (DescriptorType::Directory, rights::DIRECTORY, rights::INHERITED)
            }
        };
        let stat = record::<24>(&[
            (0, &[file_type(kind)]),
            (2, &(descriptor.flags as u16).to_le_bytes()),
            (8, &base.to_le_bytes()),
            (16, &u64::to_le_bytes(inherited)),
        ]);
        self.memory.write(out, &stat)
    }

    pub(super) fn set_flags(&mut self, fd: u32, flags: u32) -> Result {
        let descriptor = self.state.descriptors.get(fd)?;
        if flags > fd_flags::ALL {
            return Err(Errno::INVAL.into());
        }
        descriptor.flags = flags;
        Ok(())
    }

    /// Later versions of WASI have no rights, and wasmtime does not narrow them either.
    pub(super) fn set_rights(&mut self, fd: u32) -> Result {
        self.state.descriptors.get(fd)?;
        Err(Errno::NOTSUP.into())
    }

    pub(super) fn preopen(&mut self, fd: u32, out: u32) -> Result {
        let len = self.state.descriptors.preopen(fd)?.len() as u32;
        self.memory.write(out, &record::<8>(&[(4, &len.to_le_bytes())]))
    }

    pub(super) fn preopen_name(&mut self, fd: u32, buffer: Span) -> Result {
        let path = self.state.descriptors.preopen(fd)?;
        if path.len() > buffer.len as usize {
            return Err(Errno::NAMETOOLONG.into());
        }
        self.memory.write(buffer.at, path.as_bytes())
    }
}
