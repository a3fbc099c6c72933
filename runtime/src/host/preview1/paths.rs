//! The calls on a path beneath an open directory.

use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, DescriptorType, HostDescriptor, OpenFlags,
};

use super::Call;
use super::descriptors::{Directory, File, Handle, Object, Port};
use super::errno::{Errno, Result};
use super::memory::Span;
use super::records::{fd_flags, new_times, path_flags, rights, stat_record};

/// The number of a directory, and a path relative to it.
type RelativePath = (u32, Span);

impl Call<'_> {
    fn place(&mut self, (fd, path): RelativePath) -> Result<(Handle, String)> {
        Ok((self.state.descriptors.directory(fd)?.handle, self.memory.path(path)?))
    }

    pub(super) async fn open(
        &mut self,
        place: RelativePath,
        links: u32,
        open: u32,
        requested: u64,
        flags: u32,
        out: u32,
    ) -> Result {
        let (base, path) = self.place(place)?;
        let links = path_flags(links)?;
        let open = open_flags(open)?;
        if flags > fd_flags::ALL {
            return Err(Errno::INVAL.into());
        }
        let (access, rights) = access(requested);
        let mut files = self.state.files();
        let handle = Handle(files.open_at(base.fd(), links, path, open, access).await?.rep());
        // An error here must not leave the handle without a number.
        let kind = files.get_type(handle.fd()).await.unwrap_or(DescriptorType::Unknown);
        let object = match (kind, files.port_streams(&handle.fd())) {
            (_, Some((input, output))) => Object::Port(Port { handle, rights, input, output }),
            (DescriptorType::Directory, _) => {
                Object::Directory(Directory { handle, preopen: None, cursor: None })
            }
            _ => Object::File(File { handle, kind, rights, position: 0 }),
        };
        let fd = self.state.descriptors.insert(object, flags);
        self.memory.write(out, &fd.to_le_bytes())
    }

    pub(super) async fn stat_path(&mut self, place: RelativePath, links: u32, out: u32) -> Result {
        let (base, path) = self.place(place)?;
        let links = path_flags(links)?;
        let mut files = self.state.files();
        let stat = files.stat_at(base.fd(), links, path.clone()).await?;
        let identity = files.metadata_hash_at(base.fd(), links, path).await?;
        self.memory.write(out, &stat_record(&stat, &identity))
    }

    pub(super) async fn set_path_times(
        &mut self,
        place: RelativePath,
        links: u32,
        times: [u64; 2],
        which: u32,
    ) -> Result {
        let (base, path) = self.place(place)?;
        let links = path_flags(links)?;
        let [accessed, modified] = new_times(times, which)?;
        Ok(self.state.files().set_times_at(base.fd(), links, path, accessed, modified).await?)
    }

    pub(super) async fn create_directory(&mut self, place: RelativePath) -> Result {
        let (base, path) = self.place(place)?;
        Ok(self.state.files().create_directory_at(base.fd(), path).await?)
    }

    pub(super) async fn remove_directory(&mut self, place: RelativePath) -> Result {
        let (base, path) = self.place(place)?;
        Ok(self.state.files().remove_directory_at(base.fd(), path).await?)
    }

    pub(super) async fn unlink(&mut self, place: RelativePath) -> Result {
        let (base, path) = self.place(place)?;
        Ok(self.state.files().unlink_file_at(base.fd(), path).await?)
    }

    pub(super) async fn link(
        &mut self,
        old: RelativePath,
        links: u32,
        new: RelativePath,
    ) -> Result {
        let (base, path) = self.place(old)?;
        let (new_base, new_path) = self.place(new)?;
        let links = path_flags(links)?;
        Ok(self.state.files().link_at(base.fd(), links, path, new_base.fd(), new_path).await?)
    }

    pub(super) async fn rename(&mut self, old: RelativePath, new: RelativePath) -> Result {
        let (base, path) = self.place(old)?;
        let (new_base, new_path) = self.place(new)?;
        Ok(self.state.files().rename_at(base.fd(), path, new_base.fd(), new_path).await?)
    }

    pub(super) async fn symlink(&mut self, target: Span, place: RelativePath) -> Result {
        let (base, path) = self.place(place)?;
        let target = self.memory.path(target)?;
        Ok(self.state.files().symlink_at(base.fd(), target, path).await?)
    }

    /// As in POSIX, a target that does not fit is cut short.
    pub(super) async fn read_link(
        &mut self,
        place: RelativePath,
        buffer: Span,
        out: u32,
    ) -> Result {
        let (base, path) = self.place(place)?;
        let target = self.state.files().readlink_at(base.fd(), path).await?;
        let len = target.len().min(buffer.len as usize);
        self.memory.write(buffer.at, &target.as_bytes()[..len])?;
        self.memory.write_size(out, len)
    }
}

fn open_flags(bits: u32) -> Result<OpenFlags> {
    let all = [OpenFlags::CREATE, OpenFlags::DIRECTORY, OpenFlags::EXCLUSIVE, OpenFlags::TRUNCATE];
    if bits >> all.len() != 0 {
        return Err(Errno::INVAL.into());
    }
    let set = all.into_iter().enumerate().filter(|(bit, _)| (bits >> bit) & 1 == 1);
    Ok(set.fold(OpenFlags::empty(), |flags, (_, flag)| flags | flag))
}

/// How a file is opened, and the rights that result. As in WASI 0.2, the default is reading.
fn access(requested: u64) -> (DescriptorFlags, u64) {
    match (requested & rights::READ != 0, requested & rights::WRITE != 0) {
        (true, true) => {
            (DescriptorFlags::READ | DescriptorFlags::WRITE, rights::READ | rights::WRITE)
        }
        (false, true) => (DescriptorFlags::WRITE, rights::WRITE),
        (_, false) => (DescriptorFlags::READ, rights::READ),
    }
}
