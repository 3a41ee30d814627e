//! Multiplexed system calls on i386.
//!
//! A process can make a socket or IPC call either directly or through a multiplexer, `socketcall(2)` or
//! `ipc(2)`. The multiplexer's first argument selects the call. A rule must cover both ways of making the
//! call. Otherwise, a process could use `socketcall` to bypass a rule that denies `socket`.
//!
//! `socketcall` receives the selected call's arguments in memory, where a filter cannot inspect them. The
//! rule's condition on the first argument is therefore replaced by a check of which call is selected.
//! libseccomp does the same.

use super::{Architecture, Comparison, Condition};

/// The `socketcall(2)` call numbers (`SYS_*` in linux/net.h), sorted by name.
const SOCKET_CALLS: [(&str, u64); 20] = [
    ("accept", 5),
    ("accept4", 18),
    ("bind", 2),
    ("connect", 3),
    ("getpeername", 7),
    ("getsockname", 6),
    ("getsockopt", 15),
    ("listen", 4),
    ("recv", 10),
    ("recvfrom", 12),
    ("recvmmsg", 19),
    ("recvmsg", 17),
    ("send", 9),
    ("sendmmsg", 20),
    ("sendmsg", 16),
    ("sendto", 11),
    ("setsockopt", 14),
    ("shutdown", 13),
    ("socket", 1),
    ("socketpair", 8),
];

/// The `ipc(2)` call numbers from linux/ipc.h, sorted by name.
const IPC_CALLS: [(&str, u64); 12] = [
    ("msgctl", 14),
    ("msgget", 13),
    ("msgrcv", 12),
    ("msgsnd", 11),
    ("semctl", 3),
    ("semget", 2),
    ("semop", 1),
    ("semtimedop", 4),
    ("shmat", 21),
    ("shmctl", 24),
    ("shmdt", 22),
    ("shmget", 23),
];

#[cfg(test)]
pub(super) fn are_sorted() -> bool {
    let sorted = |calls: &[(&str, u64)]| calls.is_sorted_by(|a, b| a.0 < b.0);
    sorted(&SOCKET_CALLS) && sorted(&IPC_CALLS)
}

/// Translates a rule for system call `name` into a rule for `socketcall(2)` or `ipc(2)`, and returns the new
/// system call number and conditions. Returns `None` if `name` is not multiplexed on `architecture`.
pub(super) fn via_multiplexer(
    architecture: Architecture,
    name: &str,
    conditions: &[Condition],
) -> Option<(u32, Vec<Condition>)> {
    if architecture != Architecture::X86 {
        return None;
    }
    let code = |calls: &[(&str, u64)]| {
        calls.binary_search_by_key(&name, |call| call.0).ok().map(|index| calls[index].1)
    };
    let (door, code) = match code(&SOCKET_CALLS) {
        Some(code) => ("socketcall", code),
        None => ("ipc", code(&IPC_CALLS)?),
    };
    let which = Condition { argument: 0, comparison: Comparison::Equal, value: code };
    let others = conditions.iter().filter(|condition| condition.argument != 0).copied();
    Some((architecture.number(door)?, std::iter::once(which).chain(others).collect()))
}
