//! Skips the tests of crates that need something which this host lacks.
//!
//! libtest can't skip a test at run time, so such a test states its requirement as the suffix of its name.

/// A host feature that a test depends on.
#[derive(Debug, PartialEq, Eq)]
pub struct Requirement {
    /// The test name suffix that declares this requirement.
    pub suffix: &'static str,
    /// The skip reason shown when the requirement is not met.
    pub reason: &'static str,
    /// A file system type in /proc/self/mounts.
    file_system: &'static str,
    /// Whether that file system must be mounted, or must not be.
    mounted: bool,
}

/// The suffix of tests that read or write the files of cgroup v1.
pub const CGROUP_V1: &str = "_on_cgroup_v1";

const ALL: [Requirement; 3] = [
    Requirement { suffix: CGROUP_V1, reason: "needs cgroup v1", file_system: "cgroup", mounted: true },
    Requirement { suffix: "_on_cgroup_v2", reason: "needs cgroup v2", file_system: "cgroup2", mounted: true },
    Requirement {
        suffix: "_without_resctrl",
        reason: "resctrl is mounted",
        file_system: "resctrl",
        mounted: false,
    },
];

/// Returns the unmet requirements, given the contents of /proc/self/mounts.
pub fn unmet(mounts: &str) -> Vec<&'static Requirement> {
    let is_mounted = |kind| mounts.lines().any(|line| line.split(' ').nth(2) == Some(kind));
    ALL.iter().filter(|need| is_mounted(need.file_system) != need.mounted).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requirements_follow_the_mounted_file_systems() {
        let reasons = |mounts| unmet(mounts).iter().map(|need| need.reason).collect::<Vec<_>>();
        assert_eq!(reasons("cgroup /sys/fs/cgroup cgroup2 rw 0 0"), ["needs cgroup v1"]);
        assert_eq!(
            reasons("a /pids cgroup rw\nb /unified cgroup2 rw\nc /r resctrl rw"),
            ["resctrl is mounted"]
        );
    }
}
