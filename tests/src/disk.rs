//! A small file system for a daemon's data directory.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use crate::Setup;

/// A tmpfs in its own mount namespace. It needs unprivileged user namespaces, or root.
pub struct SmallDisk {
    mount_point: TempDir,
    holder: Child,
}

impl SmallDisk {
    /// Mounts a disk of that size.
    pub fn new(megabytes: u32) -> Result<Self> {
        let mount_point = tempfile::tempdir()?;
        let script =
            format!("mount -t tmpfs -o size={megabytes}m none \"$0\" && echo ready && exec cat");
        let mut holder = Command::new("unshare")
            .args(["--mount", "--map-root-user", "sh", "-c", &script])
            .arg(mount_point.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut line = String::new();
        BufReader::new(holder.stdout.take().context("a pipe")?).read_line(&mut line)?;
        let disk = Self { mount_point, holder };
        ensure!(line == "ready\n", "this user cannot create mount namespaces");
        Ok(disk)
    }

    /// The setup of a daemon whose data directory is `data` on this disk.
    pub fn setup(&self) -> Setup {
        let pid = self.holder.id().to_string();
        let enter = ["nsenter", "--user", "--mount", "--preserve-credentials", "--target", &pid];
        let data = Some(self.mount_point.path().join("data"));
        Setup { data, launcher: enter.map(str::to_owned).to_vec(), ..Setup::default() }
    }

    /// The path of a file on the disk, from outside the namespace.
    pub fn path(&self, name: &str) -> PathBuf {
        let mount_point = self.mount_point.path().display();
        format!("/proc/{}/root{mount_point}/{name}", self.holder.id()).into()
    }

    /// Bytes in use.
    pub fn used(&self) -> Result<u64> {
        let disk = rustix::fs::statvfs(self.path(""))?;
        Ok((disk.f_blocks - disk.f_bfree) * disk.f_frsize)
    }

    /// Fills the disk to its last byte with the file `ballast`.
    pub fn fill(&self) -> Result<()> {
        let mut ballast = File::options().create(true).append(true).open(self.path("ballast"))?;
        let error = io::copy(&mut io::repeat(0), &mut ballast).err().context("an endless disk")?;
        ensure!(error.kind() == io::ErrorKind::StorageFull, error);
        Ok(())
    }

    /// Removes the file `ballast`.
    pub fn make_room(&self) -> Result<()> {
        Ok(fs::remove_file(self.path("ballast"))?)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Waiting closes the holder's standard input, which ends it.
        let _ = self.holder.wait();
    }
}
