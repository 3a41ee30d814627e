//! Process resource limits (setrlimit(2)), looked up by name.

use std::io;

use rustix::process::{Pid, Resource, Rlimit, prlimit, setrlimit};

/// A resource that can be limited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RlimitResource(Resource);

impl RlimitResource {
    /// Looks up a resource by name, such as `RLIMIT_NOFILE`.
    pub fn from_name(name: &str) -> Option<RlimitResource> {
        Some(RlimitResource(match name {
            "RLIMIT_AS" => Resource::As,
            "RLIMIT_CORE" => Resource::Core,
            "RLIMIT_CPU" => Resource::Cpu,
            "RLIMIT_DATA" => Resource::Data,
            "RLIMIT_FSIZE" => Resource::Fsize,
            "RLIMIT_LOCKS" => Resource::Locks,
            "RLIMIT_MEMLOCK" => Resource::Memlock,
            "RLIMIT_MSGQUEUE" => Resource::Msgqueue,
            "RLIMIT_NICE" => Resource::Nice,
            "RLIMIT_NOFILE" => Resource::Nofile,
            "RLIMIT_NPROC" => Resource::Nproc,
            "RLIMIT_RSS" => Resource::Rss,
            "RLIMIT_RTPRIO" => Resource::Rtprio,
            "RLIMIT_RTTIME" => Resource::Rttime,
            "RLIMIT_SIGPENDING" => Resource::Sigpending,
            "RLIMIT_STACK" => Resource::Stack,
            _ => return None,
        }))
    }

    /// Sets the calling process's soft and hard limits. `u64::MAX` means unlimited.
    ///
    /// # Errors
    ///
    /// Fails if `soft` exceeds `hard`, or the caller may not raise the hard limit that far.
    pub fn set(self, soft: u64, hard: u64) -> io::Result<()> {
        Ok(setrlimit(self.0, bounds(soft, hard))?)
    }

    /// Sets the soft and hard limits of process `pid`.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::set`], or if the process does not exist or may not be modified.
    pub fn set_for(self, pid: i32, soft: u64, hard: u64) -> io::Result<()> {
        let pid = Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidInput)?;
        prlimit(Some(pid), self.0, bounds(soft, hard))?;
        Ok(())
    }
}

fn bounds(soft: u64, hard: u64) -> Rlimit {
    let bound = |value: u64| (value != u64::MAX).then_some(value);
    Rlimit { current: bound(soft), maximum: bound(hard) }
}
