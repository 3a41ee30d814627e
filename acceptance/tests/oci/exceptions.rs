//! Known deviations and their reasons. A listed property that unexpectedly holds is a test failure.

use crate::oci::fixture::Runtime;

/// How reliably a property fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Certainty {
    /// The property fails in every run, so a pass means that the entry is stale.
    Always,
    /// The outcome depends on a race in the runtime.
    Sometimes,
}

/// Properties that do not hold for one runtime, all for the same reason.
pub struct Exception {
    /// The runtime.
    pub runtime: Runtime,
    /// Whether every run shows the deviation.
    pub certainty: Certainty,
    /// The reason, as a sentence for the document.
    pub reason: &'static str,
    /// The names of the properties.
    pub properties: &'static [&'static str],
}

/// Looks up the exception for a property and runtime.
pub fn known(
    exceptions: &'static [Exception],
    runtime: Runtime,
    property: &str,
) -> Option<&'static Exception> {
    exceptions.iter().find(|one| one.runtime == runtime && one.properties.contains(&property))
}

/// All exceptions, for Debian 12's runc 1.1.5 and crun 1.8.1. Deviations of gantry-runtime would be listed
/// here too.
pub const EXCEPTIONS: &[Exception] = &[
    Exception {
        runtime: Runtime::Runc,
        certainty: Certainty::Always,
        reason: "runc ignores cgroup v2 controllers in a hybrid layout",
        properties: &["linux/resources/hugepageLimits"],
    },
    Exception {
        runtime: Runtime::Runc,
        certainty: Certainty::Always,
        reason: "runc does not validate the version",
        properties: &["config/version/other_major", "config/version/no_version"],
    },
    Exception {
        runtime: Runtime::Runc,
        certainty: Certainty::Always,
        reason: "runc 1.1.5 implements spec 1.0.2 and ignores newer fields",
        properties: &[
            "config/domainname",
            "config/mounts/idmap",
            "config/mounts/idmap/of_earlier_mount",
            "config/process/scheduler/batch",
            "config/process/scheduler/unknown",
            "config/process/ioPriority",
            "config/process/ioPriority/unknown",
            "config/process/execCPUAffinity",
            "linux/timeOffsets/without_namespace",
            "linux/resources/cpu/burst",
            "linux/resources/cpu/idle",
            "linux/memoryPolicy/unknown",
            "linux/netDevices/missing",
            "linux/netDevices/host_network",
            "features/mountExtensions",
        ],
    },
    Exception {
        runtime: Runtime::Runc,
        certainty: Certainty::Always,
        reason: "runc 1.1.5 has no time namespaces",
        properties: &["linux/namespaces/new/time", "linux/namespaces/path/time", "linux/timeOffsets"],
    },
    Exception {
        runtime: Runtime::Runc,
        certainty: Certainty::Always,
        reason: "runc allows a tmpfs over part of /proc (it predates CVE-2025-52881)",
        properties: &["config/mounts/destination/proc"],
    },
    Exception {
        runtime: Runtime::Runc,
        certainty: Certainty::Always,
        reason: "runc uses the last of several limits of the same type",
        properties: &["config/process/rlimits/twice"],
    },
    Exception {
        runtime: Runtime::Runc,
        certainty: Certainty::Always,
        reason: "runc runs poststart hooks at `create`, before the process starts",
        properties: &["config/hooks/order", "config/hooks/state", "config/hooks/poststart"],
    },
    Exception {
        runtime: Runtime::Runc,
        certainty: Certainty::Always,
        reason: "runc skips the remaining poststop hooks after a failure",
        properties: &["config/hooks/poststop/failure"],
    },
    Exception {
        runtime: Runtime::Runc,
        certainty: Certainty::Always,
        reason: "runc 1.1.5 requires mappings even when joining a user namespace",
        properties: &["linux/namespaces/path/user"],
    },
    Exception {
        runtime: Runtime::Runc,
        certainty: Certainty::Always,
        reason: "runc silently keeps a conflicting file at the device path",
        properties: &["linux/devices/other_file"],
    },
    Exception {
        runtime: Runtime::Runc,
        certainty: Certainty::Always,
        reason: "runc 1.1.5 does not support seccomp filter flags",
        properties: &["linux/seccomp/flags"],
    },
    Exception {
        runtime: Runtime::Runc,
        certainty: Certainty::Always,
        reason: "runc makes the parent of the root private again, so that a shared root is not seen as shared inside",
        properties: &["linux/rootfsPropagation/shared"],
    },
    Exception {
        runtime: Runtime::Runc,
        certainty: Certainty::Always,
        reason: "runc makes the root unbindable before it binds it, and fails",
        properties: &["linux/rootfsPropagation/unbindable"],
    },
    Exception {
        runtime: Runtime::Runc,
        certainty: Certainty::Always,
        reason: "runc 1.1.5 has no execution domains",
        properties: &["linux/personality", "linux/personality/unknown"],
    },
    Exception {
        runtime: Runtime::Runc,
        certainty: Certainty::Always,
        reason: "runc 1.1.5 lists the `defaults` option but passes it to the file system",
        properties: &["features/mountOptions"],
    },
    Exception {
        runtime: Runtime::Runc,
        certainty: Certainty::Sometimes,
        reason: "runc's Go runtime raises the soft open file limit, which an exec can inherit",
        properties: &["command/exec/defaults"],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun 1.8.1 supports only versions 1.0.x",
        properties: &["config/version/patch_and_minor"],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun 1.8.1 implements spec 1.0 and ignores newer fields",
        properties: &[
            "config/mounts/options/nosymfollow",
            "config/process/scheduler/batch",
            "config/process/scheduler/unknown",
            "config/process/ioPriority",
            "config/process/ioPriority/unknown",
            "config/process/execCPUAffinity",
            "linux/timeOffsets/without_namespace",
            "linux/resources/cpu/burst",
            "linux/memoryPolicy/unknown",
            "linux/netDevices/missing",
            "linux/netDevices/host_network",
        ],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun 1.8.1 has no `features` command",
        properties: &[
            "features/json",
            "features/hooks",
            "features/mountOptions",
            "features/namespaces",
            "features/capabilities",
            "features/cgroup",
            "features/seccomp",
            "features/mountExtensions",
        ],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun allows all host devices that no rule denies",
        properties: &["linux/devices/rules/silent"],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun 1.8.1 lacks this command or option, or uses a different output format",
        properties: &[
            "command/spec/rootless",
            "command/run/keep",
            "command/exec/additional_gids",
            "command/list/table",
            "command/list/json",
            "command/ps/table",
            "command/events/stats",
            "command/events/shape",
            "command/state/additions",
            "command/log/text",
            "command/debug",
        ],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun 1.8.1 opens the source of an ID-mapped mount before it makes any mount",
        properties: &["config/mounts/idmap/of_earlier_mount"],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun's `exec --cap` gives no capability to a user other than root",
        properties: &["command/exec/cap/ambient"],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun allows mounts over parts of /proc",
        properties: &["config/mounts/destination/proc"],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun keeps `ro` when `rw` follows",
        properties: &["config/mounts/options/last_wins"],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun 1.8.1 passes `rnoatime` in a form that the kernel rejects",
        properties: &["config/mounts/options/rnosuid"],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun needs the recursive form of these options to apply them to a bind mount",
        properties: &[
            "config/mounts/propagation/shared",
            "config/mounts/propagation/slave",
            "config/mounts/propagation/unbindable",
            "config/mounts/propagation/this",
        ],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun accepts this invalid or contradictory input",
        properties: &[
            "config/process/cwd/relative",
            "config/process/rlimits/twice",
            "config/process/terminal/socket_unneeded",
            "linux/namespaces/twice",
            "linux/uidMappings/missing",
            "linux/devices/other_file",
            "linux/devices/unknown_type",
            "linux/seccomp/notify/no_listener",
            "linux/rootfsPropagation/unknown",
            "linux/intelRdt",
            "runtime/create/id_bad",
            "runtime/kill/unknown_signal",
            "command/pause/twice",
            "command/resume/running",
        ],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun's error does not mention SELinux",
        properties: &["config/process/selinuxLabel"],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun 1.8.1 only warns if a poststart hook fails, as specified before 1.3",
        properties: &["config/hooks/poststart/failure"],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Sometimes,
        reason: "crun dies of SIGPIPE if a hook exits without reading the state",
        properties: &[
            "config/hooks/prestart/failure",
            "config/hooks/createRuntime/failure",
            "config/hooks/createContainer/failure",
            "config/hooks/poststop/failure",
        ],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Sometimes,
        reason: "crun's `start` does not wait for startContainer hooks",
        properties: &["config/hooks/order"],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun 1.8.1 dies when creating a time namespace without CLONE_NEWTIME for itself",
        properties: &["linux/namespaces/new/time", "linux/namespaces/path/time", "linux/timeOffsets"],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun writes -1 where the kernel expects `max`",
        properties: &["linux/resources/memory/unlimited"],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun fails on empty limits for an unmounted controller",
        properties: &["linux/resources/null"],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun drops the flags of a mount when it makes the path read-only",
        properties: &["linux/readonlyPaths/flags"],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun's exec does not inherit the container's user or environment",
        properties: &["command/exec/defaults", "command/exec/env"],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun does not thaw the container, so the signal is pending until `resume`",
        properties: &["command/kill/paused"],
    },
    Exception {
        runtime: Runtime::Runc,
        certainty: Certainty::Always,
        reason: "runc 1.1.5 inherits the caller's CPU affinity",
        properties: &["config/process/affinity"],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun 1.8.1 inherits the caller's CPU affinity",
        properties: &["config/process/affinity"],
    },
    Exception {
        runtime: Runtime::Runc,
        certainty: Certainty::Always,
        reason: "runc attaches a container's terminal only if it has a terminal itself",
        properties: &["command/run/terminal_to_file"],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun attaches a container's terminal only if it has a terminal itself",
        properties: &["command/run/terminal_to_file"],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun 1.8.1 always makes a tmpfs without `mode` world-writable",
        properties: &["config/mounts/tmpfs/mode_of_directory"],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun 1.8.1 stops a created container only on KILL",
        properties: &["runtime/kill/created/term"],
    },
    Exception {
        runtime: Runtime::Crun,
        certainty: Certainty::Always,
        reason: "crun rejects a hybrid layout, so it is tested without cgroup v2 controllers",
        properties: &["linux/resources/hugepageLimits"],
    },
];
