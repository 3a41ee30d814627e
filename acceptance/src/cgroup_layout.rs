//! Adapts the host's cgroup layout for other OCI runtimes.

use gantry_linux::mount;
use gantry_linux::namespace::{self, Namespaces};
use std::path::Path;

/// Moves the calling thread and its future children into a mount namespace without the unified hierarchy,
/// because crun rejects hybrid cgroups.
pub fn hide_unified() -> Result<(), String> {
    namespace::unshare(Namespaces::MOUNT).map_err(|e| format!("make a mount namespace: {e}"))?;
    let flags = rustix::fs::OFlags::PATH | rustix::fs::OFlags::CLOEXEC;
    let root = rustix::fs::open("/", flags, rustix::fs::Mode::empty()).map_err(|e| format!("open /: {e}"))?;
    let private = mount::Attributes::propagation(mount::Propagation::Private);
    mount::set_attributes(rustix::fd::AsFd::as_fd(&root), mount::Depth::Recursive, private)
        .map_err(|e| format!("make mounts private: {e}"))?;
    let unified = Path::new("/sys/fs/cgroup/unified");
    if unified.exists() {
        mount::unmount(unified).map_err(|e| format!("unmount {}: {e}", unified.display()))?;
    }
    Ok(())
}
