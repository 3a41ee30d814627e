//! The cgroup of a container that root of the host does not make: a delegated one, or none.

use std::io;

use gantry_linux::cgroup::{Cgroup, CgroupError, Hierarchies, Limits};

use crate::{
    error::{Error, Result},
    limits,
    privilege::Privilege,
};

/// The container's cgroup if the caller may make it. A caller without a delegated cgroup gets none, and
/// nothing is written.
pub fn usable(group: Cgroup) -> Result<Cgroup, CgroupError> {
    if Privilege::current() == Privilege::Root {
        // It is made later, at the same time as the first process.
        return Ok(group);
    }
    match group.create() {
        Ok(()) => Ok(group),
        Err(CgroupError::Dir { source, .. } | CgroupError::Write { source, .. }) if is_denied(&source) => {
            // If only some hierarchies are delegated, the new cgroups are removed again.
            let _ = group.remove();
            Ok(Cgroup::default())
        }
        Err(error) => Err(error),
    }
}

/// The cgroup that a container sees as its own. Without one, it is the runtime's, in which the container
/// stays.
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

/// Applies limits. Device rules need root of the host. Without it they are left out, because the kernel lets
/// nobody else make devices.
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
        problem: "limits need cgroups, and this user may not make any here".into(),
    })
}
