//! Id maps of user namespaces. A privileged runtime writes them itself; for an ordinary user, newuidmap(1)
//! does it. Also user namespaces that exist only to carry maps for mounts.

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

/// Id maps of a user namespace: uids, then gids.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IdMaps {
    /// Users.
    pub uids: Vec<IdRange>,
    /// Groups.
    pub gids: Vec<IdRange>,
}

impl IdMaps {
    /// From a configuration. Both users and groups need a range, and no range may be empty.
    pub fn new(field: &str, uids: &[IdMapping], gids: &[IdMapping]) -> Result<IdMaps> {
        let ranges = |which: &str, maps: &[IdMapping]| {
            let invalid = |problem: &str| Error::Config {
                field: format!("{field}.{which}"),
                problem: problem.to_owned(),
            };
            if maps.is_empty() {
                return Err(invalid("is missing: both maps are needed"));
            }
            if maps.iter().any(|map| map.size == 0) {
                return Err(invalid("has a range of size 0"));
            }
            Ok(maps.iter().map(|map| (map.container_id, map.host_id, map.size)).collect())
        };
        Ok(IdMaps { uids: ranges("uidMappings", uids)?, gids: ranges("gidMappings", gids)? })
    }
}

/// Writes the maps of the new user namespace of a process.
pub fn write(pid: i32, maps: &IdMaps) -> Result<()> {
    let words = || "write the id mappings".to_owned();
    if Privilege::current() != Privilege::User {
        return namespace::write_id_maps(pid, &maps.uids, &maps.gids).context(words);
    }
    // The kernel lets every user map exactly himself (user_namespaces(7)).
    let (uid, gid) = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
    let only = |ranges: &[IdRange], own: u32| matches!(ranges, [(_, outside, 1)] if *outside == own);
    if only(&maps.uids, uid) && only(&maps.gids, gid) {
        namespace::deny_setgroups(pid).context(|| "forbid setgroups in the user namespace".to_owned())?;
        return namespace::write_id_maps(pid, &maps.uids, &maps.gids).context(words);
    }
    by_program("newuidmap", pid, &maps.uids)?;
    by_program("newgidmap", pid, &maps.gids)
}

/// Calls the program that has the right to write them, within the ranges in /etc/subuid and /etc/subgid.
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
                    "{program} is needed to map more than the user itself, and is not in PATH (Debian package uidmap)"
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

/// User namespaces that carry maps, one for each different pair.
#[derive(Debug, Default)]
pub struct Cache {
    made: Vec<(IdMaps, OwnedFd)>,
}

impl Cache {
    /// The namespace with these maps.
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

/// A descriptor keeps a user namespace alive after the process for which it was made has ended.
fn make(maps: &IdMaps) -> Result<OwnedFd> {
    let words = || "create a user namespace for an id-mapped mount".to_owned();
    let (ours, theirs) = Channel::pair().context(words)?;
    let child = match process::clone(Namespaces::USER, None).context(words)? {
        Cloned::Child => {
            drop(ours);
            // The process only waits for the end of the connection, and ignores any data.
            let _ = theirs.expect(ToInit::Start);
            process::exit_now(0);
        }
        Cloned::Parent(child) => child,
    };
    let made = write(child.pid, maps)
        .and_then(|()| namespace::of_process(child.pid, Namespaces::USER).context(words));
    // It may have ended by itself; either way it is gone after the wait.
    let _ = process::signal(child.pidfd.as_fd(), libc::SIGKILL);
    let _ = process::wait(child.pid, WaitMode::Block);
    made
}
