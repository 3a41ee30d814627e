//! The `linux.seccomp` section of `config.json`.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// A system call filter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Seccomp {
    /// Action for system calls that match no rule.
    pub default_action: SeccompAction,
    /// The errno that a system call returns when the default action applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_errno_ret: Option<u32>,
    /// Architectures such as `SCMP_ARCH_X86_64`. The native one is always included.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub architectures: Vec<String>,
    /// Filter flags such as `SECCOMP_FILTER_FLAG_LOG`. If absent, the runtime's default applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub flags: Option<Vec<String>>,
    /// Path of the seccomp agent's socket, which receives the listener file descriptor.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listener_path: Option<PathBuf>,
    /// Opaque data passed to the seccomp agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listener_metadata: Option<String>,
    /// Rules for individual system calls.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub syscalls: Vec<SyscallRule>,
}

/// The action that a seccomp filter takes on a system call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SeccompAction {
    /// Legacy alias for `KillThread`.
    #[serde(rename = "SCMP_ACT_KILL")]
    Kill,
    /// Kill the process.
    #[serde(rename = "SCMP_ACT_KILL_PROCESS")]
    KillProcess,
    /// Kill the thread.
    #[serde(rename = "SCMP_ACT_KILL_THREAD")]
    KillThread,
    /// Send SIGSYS.
    #[serde(rename = "SCMP_ACT_TRAP")]
    Trap,
    /// Fail with an errno.
    #[default]
    #[serde(rename = "SCMP_ACT_ERRNO")]
    Errno,
    /// Notify a ptrace(2) tracer.
    #[serde(rename = "SCMP_ACT_TRACE")]
    Trace,
    /// Allow the system call.
    #[serde(rename = "SCMP_ACT_ALLOW")]
    Allow,
    /// Allow and log the system call.
    #[serde(rename = "SCMP_ACT_LOG")]
    Log,
    /// Forward the system call to the seccomp agent.
    #[serde(rename = "SCMP_ACT_NOTIFY")]
    Notify,
}

/// A seccomp rule that applies an action to a set of system calls.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SyscallRule {
    /// Names of system calls; unknown ones are ignored.
    pub names: Vec<String>,
    /// Action to take when the rule matches.
    pub action: SeccompAction,
    /// The errno to return, or the value passed to the tracer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub errno_ret: Option<u32>,
    /// Conditions on the system call's arguments. Normally all conditions must match. If several conditions
    /// test the same argument, any single condition is enough.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<SyscallArg>,
}

/// A condition on one argument of a system call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SyscallArg {
    /// Argument index, from 0 to 5.
    pub index: u32,
    /// The value that the argument is compared with. For a masked comparison, this is the mask.
    pub value: u64,
    /// Expected result of a masked comparison.
    #[serde(default)]
    pub value_two: u64,
    /// The comparison operator.
    pub op: SyscallOperator,
}

/// A comparison operator for system call arguments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyscallOperator {
    /// Not equal.
    #[serde(rename = "SCMP_CMP_NE")]
    NotEqual,
    /// Less than.
    #[serde(rename = "SCMP_CMP_LT")]
    Less,
    /// Less than or equal.
    #[serde(rename = "SCMP_CMP_LE")]
    LessOrEqual,
    /// Equal to the value.
    #[serde(rename = "SCMP_CMP_EQ")]
    Equal,
    /// Greater than or equal.
    #[serde(rename = "SCMP_CMP_GE")]
    GreaterOrEqual,
    /// Greater than.
    #[serde(rename = "SCMP_CMP_GT")]
    Greater,
    /// Matches if `(argument & value) == value_two`.
    #[serde(rename = "SCMP_CMP_MASKED_EQ")]
    MaskedEqual,
}
