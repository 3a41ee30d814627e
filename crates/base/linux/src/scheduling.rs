//! Process scheduling attributes: policy, I/O priority, CPU affinity, NUMA memory policy and personality.

use std::{io, ops::RangeInclusive};

/// Sets the calling process's I/O priority (ioprio_set(2)). `class` is 1 for real-time, 2 for best-effort or
/// 3 for idle.
///
/// # Errors
///
/// Fails if the class or priority is invalid, or an unprivileged caller requests the real-time class.
pub fn set_io_priority(class: u16, priority: u16) -> io::Result<()> {
    // IOPRIO_WHO_PROCESS is 1 and IOPRIO_CLASS_SHIFT 13 (linux/ioprio.h).
    let value = (libc::c_int::from(class) << 13) | libc::c_int::from(priority);
    // SAFETY: ioprio_set takes only integer arguments.
    let result = unsafe { libc::syscall(libc::SYS_ioprio_set, 1, 0, value) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Parameters for [`set_scheduler`], laid out as `struct sched_attr` (sched_setattr(2)).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[repr(C)]
pub struct SchedulerAttributes {
    /// Size of this structure. [`set_scheduler`] fills it in.
    pub size: u32,
    /// The `SCHED_*` policy: 0 `OTHER`, 1 `FIFO`, 2 `RR`, 3 `BATCH`, 5 `IDLE` or 6 `DEADLINE`.
    pub policy: u32,
    /// A mask of `SCHED_FLAG_*` values.
    pub flags: u64,
    /// The nice value, from -20 to 19.
    pub nice: i32,
    /// The static priority for `SCHED_FIFO` and `SCHED_RR`.
    pub priority: u32,
    /// CPU time budget per period, in nanoseconds (`SCHED_DEADLINE` only).
    pub runtime: u64,
    /// Deadline relative to the start of each period, in nanoseconds (`SCHED_DEADLINE` only).
    pub deadline: u64,
    /// Length of a period, in nanoseconds (`SCHED_DEADLINE` only).
    pub period: u64,
}

/// Sets the calling thread's CPU scheduling policy (sched_setattr(2)).
///
/// # Errors
///
/// Fails if the attributes are invalid, require a missing `CAP_SYS_NICE`, or fail deadline admission control.
pub fn set_scheduler(mut attributes: SchedulerAttributes) -> io::Result<()> {
    attributes.size = size_of::<SchedulerAttributes>() as u32;
    // SAFETY: the struct matches the first version of sched_attr and outlives the call.
    let result = unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Sets the nice value of the calling thread. The threads and processes that it starts inherit it.
///
/// # Errors
///
/// Fails if the value is below the current one, and the process lacks `CAP_SYS_NICE`.
pub fn set_nice(nice: i32) -> io::Result<()> {
    set_scheduler(SchedulerAttributes { nice, ..SchedulerAttributes::default() })
}

/// A bit set of CPU numbers or memory node numbers. Its text form is a list such as `0-3,7`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BitList {
    words: Vec<u64>,
}

/// The largest index in a [`BitList`], matching the kernel's configuration limits (`NR_CPUS`,
/// `CONFIG_NODES_SHIFT`).
const MAX_BIT: usize = 8191;

impl BitList {
    /// Parses a list such as `0-3,7` (cpuset(7)). Stride syntax is not supported. Returns `None` for invalid
    /// input or numbers above 8191.
    pub fn parse(text: &str) -> Option<BitList> {
        let mut list = BitList::default();
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            range(part)?.for_each(|number| list.insert(number));
        }
        Some(list)
    }

    fn insert(&mut self, number: usize) {
        if self.words.len() <= number / 64 {
            self.words.resize(number / 64 + 1, 0);
        }
        self.words[number / 64] |= 1 << (number % 64);
    }

    /// Returns the bit mask as little-endian bytes, without trailing zero bytes.
    pub fn bytes(&self) -> impl Iterator<Item = u8> {
        let mut bytes: Vec<u8> = self.words.iter().flat_map(|word| word.to_le_bytes()).collect();
        let length = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        bytes.truncate(length);
        bytes.into_iter()
    }

    /// Iterates over the numbers in ascending order.
    pub fn numbers(&self) -> impl Iterator<Item = u32> {
        let bits = (0_u32..)
            .zip(&self.words)
            .flat_map(|(at, word)| (0..64).map(move |bit| (64 * at + bit, word >> bit)));
        bits.filter(|(_, rest)| rest & 1 == 1).map(|(number, _)| number)
    }

    /// Returns whether the list is empty.
    pub fn is_empty(&self) -> bool {
        self.words.is_empty()
    }
}

fn range(text: &str) -> Option<RangeInclusive<usize>> {
    let number = |text: &str| text.trim().parse::<usize>().ok().filter(|number| *number <= MAX_BIT);
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (number(first)?, number(last)?);
    (first <= last).then_some(first..=last)
}

/// Sets the CPUs on which the calling thread may run (sched_setaffinity(2)).
///
/// # Errors
///
/// Fails if `cpus` contains no online CPU that the thread's cpuset allows.
pub fn set_affinity(cpus: &BitList) -> io::Result<()> {
    let size = cpus.words.len() * size_of::<u64>();
    // SAFETY: the kernel reads `size` bytes from the mask, which outlives the call. On all supported
    // architectures, kernel masks use little-endian words of the same size.
    let result = unsafe { libc::syscall(libc::SYS_sched_setaffinity, 0, size, cpus.words.as_ptr()) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Clears any inherited affinity, so that the calling thread may run on every CPU in its cpuset.
///
/// # Errors
///
/// Fails if sched_setaffinity(2) is blocked, for example by a seccomp filter.
pub fn reset_affinity() -> io::Result<()> {
    set_affinity(&BitList { words: vec![u64::MAX; (MAX_BIT + 1) / 64] })
}

/// Sets the calling thread's NUMA memory policy (set_mempolicy(2)). `mode` combines an `MPOL_*` value with
/// `MPOL_F_*` flags (linux/mempolicy.h).
///
/// # Errors
///
/// Fails if `mode` is invalid, `nodes` is invalid for that mode, or the kernel lacks NUMA support.
pub fn set_memory_policy(mode: u32, nodes: &BitList) -> io::Result<()> {
    // The kernel expects the number of bits plus one (see BUGS in set_mempolicy(2)), or a null pointer for an
    // empty node list.
    let (pointer, bits) = match nodes.words.as_slice() {
        [] => (std::ptr::null(), 0),
        words => (words.as_ptr(), words.len() * 64 + 1),
    };
    // SAFETY: the kernel reads at most `bits` - 1 bits of the list, which outlives the call.
    let result = unsafe { libc::syscall(libc::SYS_set_mempolicy, mode, pointer, bits) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Sets the execution domain of the calling process (personality(2)).
///
/// # Errors
///
/// Fails if the kernel does not support `domain`.
pub fn set_personality(domain: u32) -> io::Result<()> {
    // SAFETY: personality takes only an integer argument.
    let result = unsafe { libc::personality(libc::c_ulong::from(domain)) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_of_numbers_are_read_as_the_kernel_reads_them() {
        assert_eq!(BitList::parse("0-1, 3").unwrap().words, [0b1011]);
        assert_eq!(BitList::parse("64").unwrap().words, [0, 1]);
        assert!(BitList::parse("").unwrap().is_empty());
        assert!(BitList::parse("0-1,63-65").unwrap().numbers().eq([0, 1, 63, 64, 65]));
        for bad in ["a", "3-1", "1-", "-1", "8192", "0-99999999999"] {
            assert_eq!(BitList::parse(bad), None, "{bad}");
        }
    }
}
