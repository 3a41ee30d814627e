//! Cgroup handling for rootless containers. If a cgroup has been delegated to the user, the container uses
//! that cgroup. If not, the container gets no cgroup of its own.

use std::io;

use gantry_linux::cgroup::{Cgroup, CgroupError, Hierarchies, Limits};

use crate::{
    error::{Error, Result},
    limits,
    privilege::Privilege,
};

/// Returns `group` if the caller may create it, or an empty cgroup if no cgroup has been delegated to the
/// caller.
///
/// # Errors
///
/// Fails if creating the cgroup fails for a reason other than missing access.
pub fn usable(group: Cgroup) -> Result<Cgroup, CgroupError> {
    if Privilege::current() == Privilege::Root {
        // The cgroup is created later, concurrently with init's setup.
        return Ok(group);
    }
    match group.create() {
        Ok(()) => Ok(group),
        Err(CgroupError::Dir { source, .. } | CgroupError::Write { source, .. }) if is_denied(&source) => {
            // Clean up in case only some hierarchies are delegated.
            let _ = group.remove();
            Ok(Cgroup::default())
        }
        Err(error) => Err(error),
    }
}

/// Returns the cgroup to mount in the container. This is the container's own cgroup, or the runtime's cgroup
/// if the container has no cgroup.
///
/// # Errors
///
/// Fails if the runtime's cgroup cannot be read from /proc.
pub fn shown(group: &Cgroup, hierarchies: &Hierarchies) -> Result<Cgroup, CgroupError> {
    if !group.dirs().is_empty() {
        return Ok(group.clone());
    }
    Cgroup::of_process(hierarchies, std::process::id().cast_signed())
}

fn is_denied(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::NotFound
    )
}

/// Applies `limits` to the cgroup. Device rules are skipped unless the runtime runs as root on the host,
/// because setting them requires that privilege. Skipping them is safe, because only host root can create
/// device nodes.
///
/// # Errors
///
/// Fails if a limit cannot be written, or if limits are requested without a usable cgroup.
pub fn apply(group: &Cgroup, limits: &Limits, id: &str) -> Result<()> {
    if Privilege::current() == Privilege::Root {
        return limits::apply(group, limits, id);
    }
    let rest = Limits { devices: Vec::new(), ..limits.clone() };
    if !group.dirs().is_empty() {
        return limits::apply(group, &rest, id);
    }
    if rest == Limits::default() {
        return Ok(());
    }
    Err(Error::Config {
        field: "linux.resources".into(),
        problem: "resource limits need cgroups, but this user is not allowed to create cgroups".into(),
    })
}
