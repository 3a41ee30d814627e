//! Seccomp filters: compiles a policy of named system call rules to classic BPF and loads it (seccomp(2)).
//!
//! For each architecture, consecutive system call numbers with the same decision are grouped into a range.
//! The filter finds the matching range by binary search. Checking a system call therefore takes about ten
//! instructions, compared with hundreds in a linear filter.
//!
//! The filter also loads 20 times faster than a linear filter. During loading, the kernel runs the filter
//! once for every system call number to build a bitmap of allowed calls.

mod multiplexed;
mod program;
mod table;

use std::{
    collections::BTreeMap,
    io,
    os::fd::{FromRawFd, OwnedFd},
};

pub use program::{CallData, Program};
use program::{Fragment, Width, decide};

/// The action that a filter takes on a system call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Kill the process.
    KillProcess,
    /// Kill the thread.
    KillThread,
    /// Send SIGSYS.
    Trap,
    /// Fail with this errno.
    Errno(u16),
    /// Notify a tracer.
    Trace(u16),
    /// Allow the call.
    Allow,
    /// Allow the call, and log it.
    Log,
    /// Forward the call to the user-space notification listener.
    Notify,
}

impl Action {
    /// Returns the `SECCOMP_RET_*` value (linux/seccomp.h).
    pub fn code(self) -> u32 {
        match self {
            Action::KillProcess => 0x8000_0000,
            Action::KillThread => 0x0000_0000,
            Action::Trap => 0x0003_0000,
            Action::Errno(errno) => 0x0005_0000 | u32::from(errno),
            Action::Trace(message) => 0x7ff0_0000 | u32::from(message),
            Action::Allow => 0x7fff_0000,
            Action::Log => 0x7ffc_0000,
            Action::Notify => 0x7fc0_0000,
        }
    }
}

/// A system call ABI that a policy can cover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Architecture {
    /// 64-bit x86.
    X86_64,
    /// 32-bit x86.
    X86,
    /// The x32 ABI: x86-64 with 32-bit pointers.
    X32,
    /// 64-bit ARM.
    Aarch64,
}

/// The bit that is set in x32 system call numbers (asm/unistd.h).
const X32_BIT: u32 = 0x4000_0000;

impl Architecture {
    /// The architecture for which this program is built.
    pub const NATIVE: Architecture =
        if cfg!(target_arch = "aarch64") { Architecture::Aarch64 } else { Architecture::X86_64 };

    /// Looks up an architecture by its OCI name, such as `SCMP_ARCH_X86_64`. Returns `None` if it is
    /// unsupported.
    pub fn from_name(name: &str) -> Option<Architecture> {
        Some(match name {
            "SCMP_ARCH_X86_64" => Architecture::X86_64,
            "SCMP_ARCH_X86" => Architecture::X86,
            "SCMP_ARCH_X32" => Architecture::X32,
            "SCMP_ARCH_AARCH64" => Architecture::Aarch64,
            _ => return None,
        })
    }

    /// Returns the system call names of all supported architectures.
    pub fn names() -> impl Iterator<Item = &'static str> {
        table::TABLE.iter().map(|row| row.0)
    }

    /// Returns how many bits of a system call argument the filter compares. On 32-bit ABIs, the filter
    /// compares only the low 32 bits. Values in the profile, such as `-1`, are then also truncated to 32
    /// bits.
    fn width(self) -> Width {
        match self {
            Architecture::X86 | Architecture::X32 => Width::Low,
            Architecture::X86_64 | Architecture::Aarch64 => Width::Both,
        }
    }

    /// Returns the `AUDIT_ARCH_*` value (linux/audit.h).
    fn audit(self) -> u32 {
        match self {
            Architecture::X86_64 | Architecture::X32 => 0xC000_003E,
            Architecture::X86 => 0x4000_0003,
            Architecture::Aarch64 => 0xC000_00B7,
        }
    }

    /// Returns the number of system call `name`, or `None` if this architecture lacks it.
    pub fn number(self, name: &str) -> Option<u32> {
        self.number_in(table::find(name)?)
    }

    fn number_in(self, row: &table::Row) -> Option<u32> {
        let column = match self {
            Architecture::X86_64 => 0,
            Architecture::X86 => 1,
            Architecture::X32 => 2,
            Architecture::Aarch64 => 3,
        };
        let number = u32::try_from(row.1[column]).ok()?;
        Some(if self == Architecture::X32 { number | X32_BIT } else { number })
    }
}

/// How an argument is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// `argument != value`.
    NotEqual,
    /// `argument < value`.
    Less,
    /// `argument <= value`.
    LessOrEqual,
    /// `argument == value`.
    Equal,
    /// `argument >= value`.
    GreaterOrEqual,
    /// `argument > value`.
    Greater,
    /// Matches if `argument & mask == value & mask`. The variant holds the mask.
    MaskedEqual(u64),
}

/// A condition on one argument of a system call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Condition {
    /// The argument index, from 0 to 5.
    pub argument: u8,
    /// The kind of comparison.
    pub comparison: Comparison,
    /// The value to compare with.
    pub value: u64,
}

/// A rule that applies an action to a set of system calls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// Names of the system calls that the rule applies to. If an architecture does not have one of the calls,
    /// that name is ignored for that architecture.
    pub names: Vec<String>,
    /// The action to take when the rule matches.
    pub action: Action,
    /// Argument conditions that must all hold. An empty list always matches.
    pub conditions: Vec<Condition>,
}

/// An uncompiled seccomp filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    /// The action for calls without a matching rule.
    pub default: Action,
    /// The architectures whose system calls are allowed. If the list is empty, only the native architecture
    /// is allowed. A process that makes a system call for any other architecture is killed.
    pub architectures: Vec<Architecture>,
    /// The policy's rules. If a system call has rules without conditions, the first such rule applies and all
    /// other rules for the call are ignored, as in libseccomp. If all rules for the call have conditions, the
    /// first matching rule applies.
    pub rules: Vec<Rule>,
}

/// A policy that cannot be compiled.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CompileError {
    /// A condition's argument index is greater than 5.
    #[error(
        "seccomp rule for {name} compares argument {argument}, but system calls only have arguments 0 to 5"
    )]
    Argument {
        /// The first system call named in the rule.
        name: String,
        /// The invalid argument index.
        argument: u8,
    },
    /// The program is longer than the kernel's limit of 4096 instructions.
    #[error("seccomp filter has {0} instructions, exceeding the kernel's limit of 4096")]
    TooLong(usize),
}

/// The filter's behavior for one system call number: a list of conditional actions that are tried in order,
/// and a fallback action.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Decision {
    conditional: Vec<(Vec<Condition>, Action)>,
    otherwise: Action,
    /// Whether an unconditional rule was added, after which further rules are ignored.
    closed: bool,
}

impl Decision {
    fn plain(action: Action) -> Decision {
        Decision { conditional: Vec::new(), otherwise: action, closed: false }
    }

    fn add(&mut self, conditions: Vec<Condition>, action: Action) {
        if self.closed {
            return;
        }
        if conditions.is_empty() {
            *self = Decision { closed: true, ..Decision::plain(action) };
        } else {
            self.conditional.push((conditions, action));
        }
    }
}

/// A system call referenced by a rule.
struct NamedSyscall<'p> {
    rule: &'p Rule,
    name: &'p str,
    /// The call's row in the system call table, or `None` if no architecture has a call with this name.
    row: Option<&'static table::Row>,
}

const ENOSYS: u16 = libc::ENOSYS as u16;

impl Policy {
    /// Compiles the policy to classic BPF.
    ///
    /// # Errors
    ///
    /// Fails if an argument index is greater than 5, or the program would exceed 4096 instructions.
    pub fn compile(&self) -> Result<Program, CompileError> {
        for rule in &self.rules {
            if let Some(condition) = rule.conditions.iter().find(|condition| condition.argument > 5) {
                let name = rule.names.first().cloned().unwrap_or_default();
                return Err(CompileError::Argument { name, argument: condition.argument });
            }
        }
        let named = self.named();
        let mut program = Fragment::load_architecture();
        for audit in self.audit_codes() {
            program.append(self.section(audit, &named).guarded_by_equal(audit));
        }
        program.append(Fragment::answer(Action::KillProcess));
        program.finish()
    }

    /// Looks up each system call that the rules name in the system call table, keeping the order of the
    /// rules. These lookups are the slowest part of compiling a filter, so they are done once for all
    /// architectures.
    fn named(&self) -> Vec<NamedSyscall<'_>> {
        self.rules
            .iter()
            .flat_map(|rule| {
                rule.names.iter().map(move |name| NamedSyscall { rule, name, row: table::find(name) })
            })
            .collect()
    }

    fn audit_codes(&self) -> Vec<u32> {
        let mut codes: Vec<u32> =
            self.architectures.iter().map(|architecture| architecture.audit()).collect();
        if codes.is_empty() {
            codes.push(Architecture::NATIVE.audit());
        }
        codes.sort_unstable_by_key(|code| (*code != Architecture::NATIVE.audit(), *code));
        codes.dedup();
        codes
    }

    /// Generates the BPF code for all architectures whose `AUDIT_ARCH_*` value is `audit`. Every code path
    /// ends in a return instruction.
    fn section(&self, audit: u32, named: &[NamedSyscall<'_>]) -> Fragment {
        let covered = |architecture: Architecture| {
            self.architectures.contains(&architecture)
                || (self.architectures.is_empty() && architecture == Architecture::NATIVE)
        };
        let mut section = Fragment::load_number();
        let killed = || Fragment::answer(Action::KillProcess);
        let tree = |architecture: Architecture| {
            if covered(architecture) { self.tree(architecture, named) } else { killed() }
        };
        match audit {
            code if code == Architecture::X86_64.audit() => {
                let x32 = if covered(Architecture::X32) {
                    self.tree(Architecture::X32, named)
                } else {
                    // A tracer skips a call by setting its number to -1 (ptrace(2)), which must not be
                    // treated as x32.
                    Fragment::branch(u32::MAX, killed(), Fragment::answer(self.default))
                };
                section.append(Fragment::branch(X32_BIT, tree(Architecture::X86_64), x32));
            }
            code if code == Architecture::X86.audit() => section.append(tree(Architecture::X86)),
            _ => section.append(tree(Architecture::Aarch64)),
        }
        section
    }

    fn tree(&self, architecture: Architecture, named: &[NamedSyscall<'_>]) -> Fragment {
        let mut decisions: BTreeMap<u32, Decision> = BTreeMap::new();
        let width = architecture.width();
        let mut add = |number: u32, mut conditions: Vec<Condition>, action: Action| {
            conditions.retain(|condition| !width.ignores(condition));
            let decision = decisions.entry(number).or_insert_with(|| Decision::plain(self.default));
            decision.add(conditions, action);
        };
        // Rules with the default action only affect the highest known number, computed below.
        for NamedSyscall { rule, name, row } in named.iter().filter(|named| named.rule.action != self.default)
        {
            if let Some(number) = row.and_then(|row| architecture.number_in(row)) {
                add(number, rule.conditions.clone(), rule.action);
            }
            if let Some((number, conditions)) =
                multiplexed::via_multiplexer(architecture, name, &rule.conditions)
            {
                add(number, conditions, rule.action);
            }
        }
        let last = named.iter().filter_map(|named| architecture.number_in(named.row?)).max();
        decide(&self.ranges(last, &decisions), width)
    }

    /// Groups consecutive system call numbers that share a decision into ranges, starting at 0. Returns the
    /// first number and the decision of each range. `last` is the highest system call number in the policy.
    fn ranges(&self, last: Option<u32>, decisions: &BTreeMap<u32, Decision>) -> Vec<(u32, Decision)> {
        let plain = Decision::plain;
        let mut ranges: Vec<(u32, Decision)> = vec![(0, plain(self.default))];
        let mut push = |start: u32, mut decision: Decision| {
            // Clear `closed` so that adjacent ranges with the same actions compare equal and merge.
            decision.closed = false;
            if ranges.last().is_some_and(|last| last.0 == start) {
                ranges.pop();
            }
            if ranges.last().is_none_or(|last| last.1 != decision) {
                ranges.push((start, decision));
            }
        };
        for (number, decision) in decisions {
            push(*number, decision.clone());
            if !decisions.contains_key(&(number + 1)) {
                push(number + 1, plain(self.default));
            }
        }
        // Like runc, return ENOSYS for system calls newer than any in the policy. C libraries fall back to an
        // older call on ENOSYS, but not on EPERM.
        if let Some(last) = last
            && !matches!(self.default, Action::Allow | Action::Log | Action::Trace(_) | Action::Notify)
        {
            push(last + 1, plain(Action::Errno(ENOSYS)));
        }
        ranges
    }
}

/// Flags of seccomp(2).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LoadFlags(u32);

impl LoadFlags {
    /// Adds the flag called `name`, such as `SECCOMP_FILTER_FLAG_LOG`. Returns `None` if the name is unknown.
    #[must_use]
    pub fn with_name(self, name: &str) -> Option<LoadFlags> {
        let bit = match name {
            // TSYNC has no effect in a single-threaded process.
            "SECCOMP_FILTER_FLAG_TSYNC" => 0,
            "SECCOMP_FILTER_FLAG_LOG" => 1 << 1,
            "SECCOMP_FILTER_FLAG_SPEC_ALLOW" => 1 << 2,
            "SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV" => 1 << 5,
            _ => return None,
        };
        Some(LoadFlags(self.0 | bit))
    }

    /// Adds the flag that makes [`Program::load`] return a file descriptor for user-space notifications.
    #[must_use]
    pub fn with_listener(self) -> LoadFlags {
        LoadFlags(self.0 | 1 << 3)
    }
}

impl Program {
    /// Installs the filter for the calling thread and its future children. Returns the notification listener
    /// if `flags` requests one.
    ///
    /// # Errors
    ///
    /// Fails if the thread has neither `no_new_privs` nor `CAP_SYS_ADMIN`, or the kernel rejects the filter
    /// or a flag.
    pub fn load(&self, flags: LoadFlags) -> io::Result<Option<OwnedFd>> {
        let instructions = self.raw();
        let program = libc::sock_fprog {
            len: u16::try_from(instructions.len()).map_err(|_| io::ErrorKind::InvalidInput)?,
            filter: instructions.as_ptr().cast_mut(),
        };
        // SAFETY: the kernel copies the instructions, which live through the call, and never writes to them.
        let result = unsafe {
            libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags.0, &raw const program)
        };
        match i32::try_from(result) {
            Ok(0) => Ok(None),
            // SAFETY: with the listener flag, a positive result is a new file descriptor with no other owner.
            Ok(fd) if fd > 0 => Ok(Some(unsafe { OwnedFd::from_raw_fd(fd) })),
            _ => Err(io::Error::last_os_error()),
        }
    }
}

#[cfg(test)]
mod tests;
