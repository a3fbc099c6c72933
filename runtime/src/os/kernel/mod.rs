//! Confines the current process with the mechanisms that the kernel provides.

#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
mod seccomp;

use std::io;
use std::os::fd::BorrowedFd;
use std::sync::LazyLock;

use landlock::{
    ABI, Access as _, AccessFs, AccessNet, BitFlags, PathBeneath, Ruleset, RulesetAttr,
    RulesetCreatedAttr, RulesetError, RulesetStatus, Scope, make_bitflags,
};
use rustix::thread::{CapabilitySet, CapabilitySets, set_capabilities, set_no_new_privs};
use serde::{Deserialize, Serialize};

/// The newest Landlock version whose rights have been reviewed. Older kernels enforce a subset.
const LANDLOCK: ABI = ABI::V9;

/// The kernel mechanisms that confine a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Confinement {
    /// Landlock's ABI version.
    pub landlock: Option<u32>,
    /// Whether system calls are filtered.
    pub seccomp: bool,
}

/// What a confined process may do beneath a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DirectoryAccess {
    /// Read.
    Read,
    /// Also create, write and delete regular files.
    WriteFiles,
    /// Also create subdirectories and links.
    Write,
}

impl Confinement {
    /// The mechanisms that this kernel and this build provide.
    pub fn available() -> Self {
        static AVAILABLE: LazyLock<Confinement> = LazyLock::new(|| Confinement {
            landlock: landlock_abi(),
            seccomp: seccomp::is_available(),
        });
        *AVAILABLE
    }

    /// Their names, for display.
    pub fn names(self) -> Vec<String> {
        let landlock = self.landlock.map(|abi| format!("landlock (ABI {abi})"));
        landlock.into_iter().chain(self.seccomp.then(|| "seccomp".to_owned())).collect()
    }

    /// Irreversibly limits this process to `directories` and its open descriptors. It must not
    /// have started a thread yet. Without directories, seccomp alone denies all paths.
    pub fn apply(self, directories: &[(BorrowedFd<'_>, DirectoryAccess)]) -> io::Result<()> {
        set_no_new_privs(true)?;
        let none = CapabilitySet::empty();
        if rustix::thread::capabilities(None)?.permitted != none {
            let sets = CapabilitySets { effective: none, permitted: none, inheritable: none };
            set_capabilities(None, sets)?;
        }
        if self.landlock.is_some()
            && restrict_paths(directories).map_err(io::Error::other)? == RulesetStatus::NotEnforced
        {
            return Err(io::Error::other("Landlock is not enforced"));
        }
        if self.seccomp {
            seccomp::apply(directories.iter().map(|(_, access)| *access).max())?;
        }
        Ok(())
    }

    /// Whether a file that is granted for reading cannot be truncated either.
    pub(crate) fn protects_read_only_files(self) -> bool {
        self.landlock >= Some(3)
    }
}

impl DirectoryAccess {
    fn rights(self) -> BitFlags<AccessFs> {
        let read = make_bitflags!(AccessFs::{ReadFile | ReadDir});
        let files = make_bitflags!(AccessFs::{WriteFile | Truncate | MakeReg | RemoveFile});
        let tree = make_bitflags!(AccessFs::{MakeDir | RemoveDir | MakeSym | Refer});
        match self {
            Self::Read => read,
            Self::WriteFiles => read | files,
            Self::Write => read | files | tree,
        }
    }
}

/// Closes all descriptors except the standard three. Call it before the process opens any.
#[expect(unsafe_code, reason = "inherited descriptors have no owner")]
pub(crate) fn close_inherited_descriptors() -> io::Result<()> {
    for descriptor in open_descriptors()? {
        // SAFETY: nothing in this process uses it. The listing's own is already closed, and no
        // other thread exists that could have reused its number.
        unsafe { libc::close(descriptor) };
    }
    Ok(())
}

/// Lets `command` inherit only the standard three descriptors and those that are `kept`.
#[expect(unsafe_code, reason = "inherited descriptors have no owner")]
pub fn withhold_descriptors(command: &mut std::process::Command, kept: &[i32]) -> io::Result<()> {
    let mut withheld = open_descriptors()?;
    withheld.retain(|descriptor| !kept.contains(descriptor));
    // SAFETY: the child calls only `fcntl`, which is safe after a fork. That fails for a number
    // that has been closed since, and changes nothing for one that this process has reused.
    unsafe {
        std::os::unix::process::CommandExt::pre_exec(command, move || {
            for descriptor in &withheld {
                libc::fcntl(*descriptor, libc::F_SETFD, libc::FD_CLOEXEC);
            }
            Ok(())
        });
    }
    Ok(())
}

/// All except the standard three.
fn open_descriptors() -> io::Result<Vec<i32>> {
    let number = |entry: std::fs::DirEntry| entry.file_name().to_str()?.parse::<i32>().ok();
    let open = std::fs::read_dir("/proc/self/fd")?.flatten().filter_map(number);
    Ok(open.filter(|descriptor| *descriptor > 2).collect())
}

fn restrict_paths(
    directories: &[(BorrowedFd<'_>, DirectoryAccess)],
) -> Result<RulesetStatus, RulesetError> {
    let mut rules = Ruleset::default()
        .handle_access(AccessFs::from_all(LANDLOCK))?
        .handle_access(AccessNet::from_all(LANDLOCK))?
        .scope(Scope::from_all(LANDLOCK))?
        .create()?;
    for (directory, access) in directories {
        rules = rules.add_rule(PathBeneath::new(directory, access.rights()))?;
    }
    Ok(rules.restrict_self()?.ruleset)
}

#[expect(unsafe_code, reason = "the landlock crate reports the version only after confining")]
fn landlock_abi() -> Option<u32> {
    const VERSION: usize = 1;
    // SAFETY: with this flag, the call takes no attributes and only returns a number.
    let abi =
        unsafe { libc::syscall(libc::SYS_landlock_create_ruleset, 0_usize, 0_usize, VERSION) };
    u32::try_from(abi).ok().filter(|abi| *abi > 0)
}

/// There is no filter for this architecture.
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
mod seccomp {
    pub(super) fn is_available() -> bool {
        false
    }

    pub(super) fn apply(_: Option<super::DirectoryAccess>) -> std::io::Result<()> {
        Err(std::io::ErrorKind::Unsupported.into())
    }
}
