//! Simulates a full disk for a single container. The real disk is shared with other containers and the
//! daemon, so it is not filled. Instead, system calls that would grow a file fail with ENOSPC, and statfs(2)
//! reports no free blocks.

use super::TraceEffect;
use crate::{Error, Result, failed};
use gantry_linux::root::Root;
use gantry_linux::trace::{Registers, ResumeUntil, Stop};
use rustix::fd::{AsFd, AsRawFd};
use rustix::fs::OFlags;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;

/// System call numbers on x86-64.
mod call {
    pub const WRITE: u64 = 1;
    pub const PWRITE: u64 = 18;
    pub const WRITEV: u64 = 20;
    pub const SENDFILE: u64 = 40;
    pub const STATFS: u64 = 137;
    pub const FSTATFS: u64 = 138;
    pub const SPLICE: u64 = 275;
    pub const FALLOCATE: u64 = 285;
    pub const PWRITEV: u64 = 296;
    pub const COPY_FILE_RANGE: u64 = 326;
    pub const PWRITEV2: u64 = 328;
}

/// An effect that makes one mount appear full.
pub struct FullDisk {
    /// The mount ID, or `None` once the fault is being reverted.
    mount: Option<u64>,
    /// The file system's type and block count, used to recognize its statfs(2) results.
    looks: (u64, u64),
    /// The injector makes a system call fail by replacing the call's file descriptor argument. This map saves
    /// the original argument so that it can be restored. Maps each thread ID to
    /// `(argument index, original value)`.
    refused: BTreeMap<i32, (usize, u64)>,
}

/// An open file (proc_pid_fdinfo(5)).
struct FdInfo {
    position: u64,
    flags: u32,
    mount: u64,
}

impl FdInfo {
    fn read(thread: i32, fd: i32) -> Option<Self> {
        let text = fs::read_to_string(format!("/proc/{thread}/fdinfo/{fd}")).ok()?;
        let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        Some(Self {
            position: field("pos:")?.parse().ok()?,
            flags: u32::from_str_radix(field("flags:")?, 8).ok()?,
            mount: field("mnt_id:")?.parse().ok()?,
        })
    }
}

impl FullDisk {
    /// Creates the effect for the mount that contains `path`, as seen by process `pid`.
    pub fn new(pid: i32, path: &str) -> Result<Self> {
        if !Registers::SUPPORTED {
            return Err(Error::Unsuitable("simulating a full disk requires x86-64"));
        }
        let operation = || format!("find directory {path} in the container");
        let dir = Root::open(format!("/proc/{pid}/root"))
            .and_then(|root| root.subroot(path))
            .map_err(failed(operation()))?;
        let system = rustix::fs::fstatfs(&dir).map_err(failed(operation()))?;
        let opened = FdInfo::read(std::process::id().cast_signed(), dir.as_fd().as_raw_fd());
        let mount = opened.ok_or(Error::Unsuitable("/proc does not report mount IDs for open files"))?.mount;
        Ok(Self {
            mount: Some(mount),
            looks: (system.f_type as u64, system.f_blocks),
            refused: BTreeMap::new(),
        })
    }

    /// If a system call would grow a file on the mount, returns the position of its file descriptor argument.
    /// As on a real full disk, overwriting existing data is allowed.
    fn growing(&self, thread: i32, registers: &Registers) -> Option<usize> {
        const FALLOC_FL_PUNCH_HOLE: u64 = 2;
        let [_, b, c, d, e, _] = registers.arguments();
        // File descriptor argument index, offset (`None` for the file position) and minimum length.
        let (index, offset, length) = match registers.call()? {
            call::WRITE => (0, None, c),
            call::PWRITE => (0, Some(d), c),
            call::WRITEV => (0, None, 1),
            call::PWRITEV | call::PWRITEV2 => (0, Some(d).filter(|offset| *offset != u64::MAX), 1),
            call::SENDFILE => (0, None, d),
            call::SPLICE | call::COPY_FILE_RANGE => (2, None, e),
            call::FALLOCATE if b & FALLOC_FL_PUNCH_HOLE == 0 => (0, Some(c), d),
            _ => return None,
        };
        let fd = registers.arguments()[index] as i32;
        let opened = FdInfo::read(thread, fd).filter(|opened| Some(opened.mount) == self.mount)?;
        let file = fs::metadata(format!("/proc/{thread}/fd/{fd}")).ok().filter(fs::Metadata::is_file)?;
        let end = offset.unwrap_or(opened.position).saturating_add(length);
        (length > 0 && (opened.flags & OFlags::APPEND.bits() != 0 || end > file.len())).then_some(index)
    }

    /// Zeroes the free space in the statfs(2) result at `address`. The struct starts with `f_type`,
    /// `f_bsize`, `f_blocks`, `f_bfree` and `f_bavail`.
    fn hide_free_space(&self, thread: i32, address: u64) -> Option<()> {
        let memory = File::options().read(true).write(true).open(format!("/proc/{thread}/mem")).ok()?;
        let mut words = [[0; 8]; 3];
        memory.read_exact_at(words.as_flattened_mut(), address).ok()?;
        let [kind, _, blocks] = words.map(u64::from_ne_bytes);
        ((kind, blocks) == self.looks).then(|| memory.write_all_at(&[0; 16], address + 24).ok())?
    }

    /// Handles a syscall stop. Returns `None` if there is nothing to do or the thread has been killed.
    fn at_call(&mut self, thread: i32) -> Option<()> {
        let mut registers = Registers::read(thread).ok()?;
        let error = |errno: Errno| -i64::from(errno.raw_os_error());
        if let Some((index, fd)) = self.refused.remove(&thread) {
            registers.set_argument(index, fd);
            registers.set_result(error(Errno::NOSPC));
            registers.store(thread).ok()?;
        } else if registers.result() == 0 && matches!(registers.call(), Some(call::STATFS | call::FSTATFS)) {
            self.hide_free_space(thread, registers.arguments()[1]);
        } else if registers.result() == error(Errno::NOSYS) {
            let index = self.growing(thread, &registers)?;
            let fd = registers.arguments()[index];
            // Invalidate the file descriptor rather than change the syscall number, which a seccomp filter
            // might treat as fatal. The call fails even if the injector dies now.
            registers.set_argument(index, u64::MAX);
            registers.store(thread).ok()?;
            self.refused.insert(thread, (index, fd));
        }
        Some(())
    }
}

impl TraceEffect for FullDisk {
    const MECHANISM: &'static str = "ptrace";

    fn stopped(&mut self, thread: i32, stop: Stop) -> Option<ResumeUntil> {
        match stop {
            Stop::Call => drop(self.at_call(thread)),
            Stop::Gone | Stop::Exec => drop(self.refused.remove(&thread)),
            _ => {}
        }
        Some(ResumeUntil::Call)
    }

    fn wind_down(&mut self) -> bool {
        self.mount = None;
        !self.refused.is_empty()
    }
}
