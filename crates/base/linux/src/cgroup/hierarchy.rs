//! Discovery of the host's cgroup hierarchies (v1, v2 or hybrid).

use std::path::PathBuf;

use super::CgroupError;
use crate::pseudo_file;

/// The cgroup version of a hierarchy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// A cgroup v1 hierarchy, which holds a subset of the controllers.
    V1,
    /// The unified hierarchy.
    V2,
}

/// One mounted hierarchy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hierarchy {
    /// Whether this is a v1 or the v2 hierarchy.
    pub version: Version,
    /// The controllers attached to the hierarchy. A named v1 hierarchy has an entry such as `name=systemd`.
    /// On v2, the list comes from the root cgroup's `cgroup.controllers` file.
    pub controllers: Vec<String>,
    /// The mount point, at or below `/sys/fs/cgroup`.
    pub mount: PathBuf,
}

/// The combination of cgroup versions mounted on a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// No cgroup filesystem is mounted.
    None,
    /// Only cgroup v1 is mounted.
    Legacy,
    /// Controllers use cgroup v1, and v2 is mounted alongside.
    Hybrid,
    /// Only cgroup v2 is mounted.
    Unified,
}

/// All mounted hierarchies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hierarchies {
    pub(super) list: Vec<Hierarchy>,
}

impl Hierarchies {
    /// Discovers the hierarchies from the calling process's mount table.
    ///
    /// # Errors
    ///
    /// Fails if `/proc/self/mountinfo` cannot be read.
    pub fn detect() -> Result<Hierarchies, CgroupError> {
        let path = PathBuf::from("/proc/self/mountinfo");
        let text =
            pseudo_file::read_to_string(&path).map_err(|source| CgroupError::Detect { path, source })?;
        let mut found = Hierarchies::parse(&text);
        for hierarchy in &mut found.list {
            if hierarchy.version == Version::V2 {
                let offered = pseudo_file::read_to_string(hierarchy.mount.join("cgroup.controllers"))
                    .unwrap_or_default();
                hierarchy.controllers = offered.split_whitespace().map(str::to_owned).collect();
            }
        }
        Ok(found)
    }

    fn parse(mountinfo: &str) -> Hierarchies {
        let mut list: Vec<Hierarchy> = Vec::new();
        for line in mountinfo.lines() {
            // proc_pid_mountinfo(5): ... (4) root (5) mount point ... - type source super-options
            let Some((left, right)) = line.split_once(" - ") else { continue };
            let (Some(mount), mut right) = (left.split(' ').nth(4), right.split(' ')) else { continue };
            let version = match right.next() {
                Some("cgroup") => Version::V1,
                Some("cgroup2") => Version::V2,
                _ => continue,
            };
            let mount = PathBuf::from(mount);
            let options = right.nth(1).unwrap_or_default();
            let words = [
                "rw",
                "ro",
                "xattr",
                "noprefix",
                "clone_children",
                "favordynmods",
                "memory_recursiveprot",
                "nsdelegate",
            ];
            let controllers: Vec<String> = options
                .split(',')
                .filter(|word| {
                    !words.contains(word) && !word.starts_with("release_agent") && version == Version::V1
                })
                .map(str::to_owned)
                .collect();
            // A hierarchy can be mounted more than once, so keep the first mount. All v2 mounts are the same
            // hierarchy.
            let known = list.iter().any(|other| {
                other.version == version && (version == Version::V2 || other.controllers == controllers)
            });
            if !known && mount.starts_with("/sys/fs/cgroup") {
                list.push(Hierarchy { version, controllers, mount });
            }
        }
        Hierarchies { list }
    }

    /// Iterates over the hierarchies in mount table order.
    pub fn iter(&self) -> impl Iterator<Item = &Hierarchy> {
        self.list.iter()
    }

    /// Returns a copy that contains only the unified hierarchy.
    #[must_use]
    pub fn only_unified(&self) -> Hierarchies {
        Hierarchies {
            list: self.list.iter().filter(|hierarchy| hierarchy.version == Version::V2).cloned().collect(),
        }
    }

    /// Returns which cgroup versions are mounted.
    pub fn layout(&self) -> Layout {
        let has = |version: Version| self.list.iter().any(|hierarchy| hierarchy.version == version);
        match (has(Version::V1), has(Version::V2)) {
            (false, false) => Layout::None,
            (true, false) => Layout::Legacy,
            (true, true) => Layout::Hybrid,
            (false, true) => Layout::Unified,
        }
    }

    /// Returns the controllers of all hierarchies.
    pub fn controllers(&self) -> Vec<&str> {
        self.list.iter().flat_map(|hierarchy| hierarchy.controllers.iter().map(String::as_str)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{super::Cgroup, *};
    use std::path::Path;

    const HYBRID: &str = "\
25 24 0:22 / /proc rw,relatime - proc proc rw
30 24 0:26 / /sys/fs/cgroup rw - tmpfs tmpfs rw,mode=755
31 30 0:27 / /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct
32 30 0:28 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,xattr,name=systemd
33 30 0:29 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw,nsdelegate
34 30 0:29 / /somewhere/else rw - cgroup2 cgroup2 rw
";

    #[test]
    fn the_hybrid_layout_is_read_from_the_mount_table() {
        let hierarchies = Hierarchies::parse(HYBRID);
        assert_eq!(hierarchies.layout(), Layout::Hybrid);
        let mounts: Vec<_> = hierarchies.iter().map(|h| (h.version, h.controllers.clone())).collect();
        assert_eq!(
            mounts,
            [
                (Version::V1, vec!["cpu".to_owned(), "cpuacct".to_owned()]),
                (Version::V1, vec!["name=systemd".to_owned()]),
                (Version::V2, vec![]),
            ]
        );
        let group = Cgroup::at(&hierarchies, "/docker/abc").unwrap();
        assert_eq!(group.dirs()[0].path, Path::new("/sys/fs/cgroup/cpu,cpuacct/docker/abc"));
        assert!(matches!(Cgroup::at(&hierarchies, "/a/../b"), Err(CgroupError::Path(_))));
    }
}
