//! UID and GID mappings for user namespaces and ID-mapped mounts. When the runtime is privileged, it writes
//! the mappings directly. In rootless mode, the runtime calls newuidmap(1).

use std::{
    os::fd::{AsFd, OwnedFd},
    process::Command,
};

use gantry_linux::{
    namespace::{self, IdRange, Namespaces},
    process::{self, Cloned, WaitMode},
};

use crate::{
    channel::{Channel, ToInit},
    error::{Context, Error, Result},
    oci::IdMapping,
    privilege::Privilege,
};

/// The UID and GID mappings of a user namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IdMaps {
    /// Ranges for `uid_map`.
    pub uids: Vec<IdRange>,
    /// Ranges for `gid_map`.
    pub gids: Vec<IdRange>,
}

impl IdMaps {
    /// Converts mappings from the spec. `field` is the config path to use in errors.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Config`] if either list is empty or a range has size 0.
    pub fn new(field: &str, uids: &[IdMapping], gids: &[IdMapping]) -> Result<IdMaps> {
        let ranges = |which: &str, maps: &[IdMapping]| {
            let invalid = |problem: &str| Error::Config {
                field: format!("{field}.{which}"),
                problem: problem.to_owned(),
            };
            if maps.is_empty() {
                return Err(invalid("is missing: both UID and GID mappings are required"));
            }
            if maps.iter().any(|map| map.size == 0) {
                return Err(invalid("has a range of size 0"));
            }
            Ok(maps.iter().map(|map| (map.container_id, map.host_id, map.size)).collect())
        };
        Ok(IdMaps { uids: ranges("uidMappings", uids)?, gids: ranges("gidMappings", gids)? })
    }
}

/// Writes the ID mappings for the new user namespace of process `pid`.
///
/// # Errors
///
/// Fails if the kernel rejects the mappings, or if `newuidmap` or `newgidmap` is needed but is missing or
/// fails.
pub fn write(pid: i32, maps: &IdMaps) -> Result<()> {
    let words = || "write the ID mappings".to_owned();
    if Privilege::current() != Privilege::User {
        return namespace::write_id_maps(pid, &maps.uids, &maps.gids).context(words);
    }
    // Mapping only one's own IDs requires no privileges (user_namespaces(7)).
    let (uid, gid) = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
    let only = |ranges: &[IdRange], own: u32| matches!(ranges, [(_, outside, 1)] if *outside == own);
    if only(&maps.uids, uid) && only(&maps.gids, gid) {
        namespace::deny_setgroups(pid).context(|| "disable setgroups in the user namespace".to_owned())?;
        return namespace::write_id_maps(pid, &maps.uids, &maps.gids).context(words);
    }
    by_program("newuidmap", pid, &maps.uids)?;
    by_program("newgidmap", pid, &maps.gids)
}

/// Writes the mappings with `newuidmap` or `newgidmap`, which allow the ranges in /etc/subuid and
/// /etc/subgid.
fn by_program(program: &'static str, pid: i32, ranges: &[IdRange]) -> Result<()> {
    let mut command = Command::new(program);
    command.arg(pid.to_string());
    for (inside, outside, count) in ranges {
        command.args([inside.to_string(), outside.to_string(), count.to_string()]);
    }
    let output = match process::with_fresh_signals(&mut command).output() {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return Err(Error::Config {
                field: "linux.uidMappings".into(),
                problem: format!(
                    "{program} is required to map additional IDs but is not in PATH. On Debian, install \
                     the package uidmap"
                ),
            });
        }
        other => other.context(|| format!("run {program}"))?,
    };
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(Error::Config {
        field: "linux.uidMappings".into(),
        problem: format!("{program}: {}: {said}", output.status),
    })
}

/// User namespaces for ID-mapped mounts, one per distinct set of mappings.
#[derive(Debug, Default)]
pub struct Cache {
    made: Vec<(IdMaps, OwnedFd)>,
}

impl Cache {
    /// Returns a user namespace with these mappings, creating it on first use.
    ///
    /// # Errors
    ///
    /// Fails if the namespace cannot be created or the mappings are rejected.
    pub fn namespace_with(&mut self, maps: &IdMaps) -> Result<&OwnedFd> {
        let known = self.made.iter().position(|(known, _)| known == maps);
        let index = match known {
            Some(index) => index,
            None => {
                self.made.push((maps.clone(), make(maps)?));
                self.made.len() - 1
            }
        };
        Ok(&self.made[index].1)
    }
}

/// Creates a user namespace with a short-lived child process. The returned file descriptor keeps the
/// namespace alive.
fn make(maps: &IdMaps) -> Result<OwnedFd> {
    let words = || "create a user namespace for an ID-mapped mount".to_owned();
    let (ours, theirs) = Channel::pair().context(words)?;
    let child = match process::clone(Namespaces::USER, None).context(words)? {
        Cloned::Child => {
            drop(ours);
            // Block until the parent kills this process or closes the channel.
            let _ = theirs.expect(ToInit::Start);
            process::exit_now(0);
        }
        Cloned::Parent(child) => child,
    };
    let made = write(child.pid, maps)
        .and_then(|()| namespace::of_process(child.pid, Namespaces::USER).context(words));
    // The process may have already exited. The wait reaps it either way.
    let _ = process::signal(child.pidfd.as_fd(), libc::SIGKILL);
    let _ = process::wait(child.pid, WaitMode::Block);
    made
}
