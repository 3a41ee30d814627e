//! Hides the host's procfs and sysfs mounts, which remain in the mount namespace when pivot_root is not used.

use std::{os::fd::AsFd, path::Path};

use gantry_linux::{
    mount::{self, Attributes, Depth, DetachedMount, Propagation},
    root::{Links, Root},
};
use rustix::fs::{Mode, OFlags};

use crate::{
    error::{Context, Error, Result},
    plan::Plan,
};

/// Hides the host's procfs and sysfs mounts by unmounting them or mounting over them. If one of these mounts
/// stayed fully visible, the kernel would let the container mount a new instance of that file system. The new
/// instance would expose the masked paths.
pub fn cover(plan: &Plan) -> Result<()> {
    let words = || "read the mount table".to_owned();
    let flags = OFlags::RDONLY | OFlags::CLOEXEC;
    let file = rustix::fs::openat(&plan.proc, "self/mountinfo", flags, Mode::empty()).context(words)?;
    let table = std::io::read_to_string(std::fs::File::from(file)).context(words)?;
    let root = plan.spec.root.as_ref().map(|root| plan.bundle.join(&root.path)).unwrap_or_default();
    // Start with the deepest mounts, because covering a directory hides the mounts below it.
    for path in full_views(&table).rev().filter(|path| !Path::new(path).starts_with(&root)) {
        cover_one(&path)?;
    }
    Ok(())
}

/// Returns the procfs and sysfs mount points in a mountinfo table, in mount order. Mounts that expose only a
/// subtree of the file system are omitted.
fn full_views(table: &str) -> impl DoubleEndedIterator<Item = String> {
    table.lines().filter_map(|line| {
        // proc_pid_mountinfo(5): ... (4) root (5) mount point ... - type source options
        let (left, right) = line.split_once(" - ")?;
        let mut fields = left.split(' ').skip(3);
        let (root, point) = (fields.next()?, fields.next()?);
        let full = root == "/" && matches!(right.split(' ').next()?, "proc" | "sysfs");
        full.then(|| unescape(point))
    })
}

/// Decodes mountinfo's octal escapes for space, tab, newline and backslash.
fn unescape(text: &str) -> String {
    text.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\")
}

fn cover_one(path: &str) -> Result<()> {
    let words = || format!("hide the host's {path}");
    let root = Root::open("/").context(words)?;
    let place = match root.open_path(path, Links::Keep) {
        // A parent mount has already been removed.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        other => other.context(words)?,
    };
    let slave = Attributes::propagation(Propagation::Slave);
    match mount::set_attributes(place.as_fd(), Depth::Recursive, slave) {
        // The path is no longer a mount point.
        Err(error) if error.kind() == std::io::ErrorKind::InvalidInput => return Ok(()),
        other => other.context(words)?,
    }
    match mount::unmount(Path::new(path)) {
        Ok(()) => Ok(()),
        Err(error) if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EPERM)) => {
            // The mount is locked in a user namespace, so cover it with an empty tmpfs instead.
            let place = root.open_path(path, Links::Keep).context(words)?;
            let empty = DetachedMount::new("tmpfs", Some("tmpfs"), &[], 0).context(words)?;
            empty.attach(place.as_fd()).context(words).map(drop)
        }
        Err(source) => Err(Error::Io { operation: words(), source }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_file_systems_are_found() {
        let table = "\
21 1 0:20 / /proc rw shared:1 - proc proc rw
22 1 0:21 / /sys rw - sysfs sysfs rw
23 21 0:20 /sys /proc/sys ro - proc proc rw
24 1 0:20 / /srv/a\\040b rw - proc none rw
25 1 0:22 / /tmp rw - tmpfs proc rw
";
        assert_eq!(full_views(table).collect::<Vec<_>>(), ["/proc", "/sys", "/srv/a b"]);
    }
}
