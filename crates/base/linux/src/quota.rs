//! Project quotas, which limit the size of directory trees on ext4 and XFS (quotactl(2),
//! ioctl_xfs_fsgetxattr(2)).

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

/// `struct fsxattr` from linux/fs.h.
#[repr(C)]
#[derive(Default)]
struct Attributes {
    flags: u32,
    extents: [u32; 2],
    project: u32,
    rest: [u32; 3],
}

/// The `FS_IOC_FSGETXATTR` ioctl (linux/fs.h).
const GET_ATTRIBUTES: libc::Ioctl = 0x801c_581f;
/// The `FS_IOC_FSSETXATTR` ioctl (linux/fs.h).
const SET_ATTRIBUTES: libc::Ioctl = 0x401c_5820;
/// `FS_XFLAG_PROJINHERIT`: new files inherit the project ID of their directory (linux/fs.h).
const INHERIT: u32 = 0x200;
/// The quotactl(2) command `Q_XGETQSTAT` (linux/dqblk_xfs.h).
const GET_STATE: libc::c_int = 0x5805;
/// `FS_QUOTA_PDQ_ENFD`: project quotas are enforced (linux/dqblk_xfs.h).
const ENFORCED: u16 = 1 << 5;
/// `PRJQUOTA`: the quota type for project quotas (linux/quota.h).
const PROJECTS: u32 = 2;
/// `QIF_DQBLKSIZE`: the unit of quota limits, in bytes (linux/quota.h).
const BLOCK: u64 = 1024;

/// Calls quotactl_fd(2).
///
/// # Safety
///
/// `data` must be large enough for the structure that `command` reads or writes, and any bit pattern must be
/// valid for `T`.
unsafe fn control<T>(
    file: BorrowedFd<'_>,
    command: libc::c_int,
    project: u32,
    data: &mut T,
) -> io::Result<()> {
    let command = command.cast_unsigned() << 8 | PROJECTS;
    // SAFETY: `file` stays open during the call, and the caller guarantees that `data` suits the command.
    let result = unsafe {
        libc::syscall(libc::SYS_quotactl_fd, file.as_raw_fd(), command, project, std::ptr::from_mut(data))
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Returns whether the filesystem containing `file` enforces project quotas.
pub fn is_enforced(file: BorrowedFd<'_>) -> bool {
    let mut state = [0u16; 64];
    // SAFETY: `state` is larger than the 80-byte `struct fs_quota_stat`, whose flags are at offset 2.
    unsafe { control(file, GET_STATE, 0, &mut state) }.is_ok() && state[1] & ENFORCED != 0
}

fn no_quota() -> libc::dqblk {
    // SAFETY: `dqblk` contains only integers, so all zeros is a valid value.
    unsafe { std::mem::zeroed() }
}

/// Returns whether `project` owns any inodes on the filesystem containing `file`.
///
/// # Errors
///
/// Fails if project quotas are not enabled or the caller lacks `CAP_SYS_ADMIN`.
pub fn is_used(file: BorrowedFd<'_>, project: u32) -> io::Result<bool> {
    let mut quota = no_quota();
    // SAFETY: the command writes a dqblk.
    match unsafe { control(file, libc::Q_GETQUOTA, project, &mut quota) } {
        // XFS returns `ENOENT` for a project that has never been used.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        other => other.map(|()| quota.dqb_curinodes > 0),
    }
}

/// Limits `project` to `bytes`, rounded up to whole KiB, on the filesystem containing `file`.
///
/// # Errors
///
/// Fails if project quotas are not enabled or the caller lacks `CAP_SYS_ADMIN`.
pub fn limit(file: BorrowedFd<'_>, project: u32, bytes: u64) -> io::Result<()> {
    let mut quota = no_quota();
    quota.dqb_bhardlimit = bytes.div_ceil(BLOCK);
    quota.dqb_bsoftlimit = quota.dqb_bhardlimit;
    quota.dqb_valid = libc::QIF_BLIMITS;
    // SAFETY: the command reads a dqblk.
    unsafe { control(file, libc::Q_SETQUOTA, project, &mut quota) }
}

/// Assigns `dir` to `project`. Files created in it afterward inherit the project.
///
/// # Errors
///
/// Fails if the filesystem does not support project IDs or the caller may not change them.
pub fn assign(dir: BorrowedFd<'_>, project: u32) -> io::Result<()> {
    let call = |request, attributes: &mut Attributes| {
        // SAFETY: both ioctls take a struct fsxattr, and the argument outlives the call.
        let result = unsafe { libc::ioctl(dir.as_raw_fd(), request, std::ptr::from_mut(attributes)) };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    };
    let mut attributes = Attributes::default();
    call(GET_ATTRIBUTES, &mut attributes)?;
    attributes.flags |= INHERIT;
    attributes.project = project;
    call(SET_ATTRIBUTES, &mut attributes)
}
