//! File descriptors that a container inherits in addition to stdio: activation sockets, followed by those
//! from `--preserve-fds`.

use std::{fs, io};

use crate::error::{Error, Result};

/// Counts of inherited file descriptors, which are numbered consecutively from 3.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct InheritedFds {
    /// Number of socket activation file descriptors (sd_listen_fds(3)).
    sockets: u16,
    /// Number of file descriptors from `--preserve-fds`.
    others: u16,
}

impl InheritedFds {
    /// Claims the file descriptors to pass on to the container. The socket activation descriptors come first.
    /// `others` is the number of additional descriptors requested with `--preserve-fds`.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Usage`] if the runtime did not inherit one of these file descriptors.
    pub fn take(others: u16) -> Result<InheritedFds> {
        let inherited = InheritedFds { sockets: activation(), others };
        for number in 3..3 + inherited.count() {
            if !is_open(number) {
                return Err(Error::Usage(format!(
                    "cannot preserve file descriptor {number} (--preserve-fds {others}) because the \
                     descriptor is not open"
                )));
            }
        }
        Ok(inherited)
    }

    /// Describes the file descriptors of a monitor process. `sockets` is the number of listening sockets that
    /// it inherited from the engine.
    pub fn sockets(sockets: u16) -> InheritedFds {
        InheritedFds { sockets, others: 0 }
    }

    /// Returns the number of inherited file descriptors, excluding stdio.
    pub fn count(self) -> i32 {
        i32::from(self.sockets) + i32::from(self.others)
    }

    /// Appends the `LISTEN_*` variables to `env`. Call this in the process that will exec, so that
    /// `LISTEN_PID` is correct.
    pub fn add_listen_env(self, env: &mut Vec<String>) {
        if self.sockets > 0 {
            env.push(format!("LISTEN_FDS={}", self.sockets));
            env.push(format!("LISTEN_PID={}", std::process::id()));
            if let Ok(names) = std::env::var("LISTEN_FDNAMES") {
                env.push(format!("LISTEN_FDNAMES={names}"));
            }
        }
    }
}

/// Returns `LISTEN_FDS` if `LISTEN_PID` matches this process, and 0 otherwise.
pub(crate) fn activation() -> u16 {
    let number = |name: &str| std::env::var(name).ok()?.parse::<u32>().ok();
    let ours = number("LISTEN_PID") == Some(std::process::id());
    number("LISTEN_FDS").filter(|_| ours).and_then(|count| u16::try_from(count).ok()).unwrap_or(0)
}

/// Returns whether the runtime inherited file descriptor `number` from its parent. The runtime opens all of
/// its own files with `O_CLOEXEC`, so an open descriptor without that flag must be inherited.
fn is_open(number: i32) -> bool {
    let info: io::Result<String> = fs::read_to_string(format!("/proc/self/fdinfo/{number}"));
    let flags = info.ok().and_then(|text| {
        let octal = text.lines().find_map(|line| line.strip_prefix("flags:"))?.trim().to_owned();
        i32::from_str_radix(&octal, 8).ok()
    });
    flags.is_some_and(|flags| flags & libc::O_CLOEXEC == 0)
}
