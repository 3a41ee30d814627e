//! Hand-assembled eBPF programs (bpf(2), linux/bpf.h).

use std::io;
use std::os::fd::{FromRawFd, OwnedFd};

/// One instruction (`struct bpf_insn`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(C)]
pub(crate) struct Instruction {
    pub code: u8,
    /// The destination register in the low four bits, and the source register in the high four.
    pub registers: u8,
    pub offset: i16,
    pub immediate: i32,
}

pub(crate) const LOAD_WORD: u8 = 0x61;
pub(crate) const STORE_WORD: u8 = 0x63;
pub(crate) const MOV_REGISTER: u8 = 0xbf;
pub(crate) const MOV_IMMEDIATE: u8 = 0xb7;
pub(crate) const ADD_IMMEDIATE: u8 = 0x07;
pub(crate) const AND_IMMEDIATE: u8 = 0x57;
pub(crate) const SHIFT_RIGHT: u8 = 0x77;
pub(crate) const JUMP_NOT_EQUAL: u8 = 0x55;
pub(crate) const JUMP_EQUAL: u8 = 0x15;
pub(crate) const EXIT: u8 = 0x95;

pub(crate) fn instruction(code: u8, destination: u8, source: u8, offset: i16, immediate: i32) -> Instruction {
    Instruction { code, registers: destination | source << 4, offset, immediate }
}

/// The fields of `union bpf_attr` that this crate uses, as 64-bit words.
#[repr(C)]
pub(crate) struct Attributes(pub [u64; 16]);

pub(crate) fn bpf(command: libc::c_int, attributes: &mut Attributes) -> io::Result<i32> {
    // SAFETY: the size is passed, so the union may be shorter than the kernel's version. Callers keep all
    // pointers in the union valid for the duration of the call.
    let result =
        unsafe { libc::syscall(libc::SYS_bpf, command, &raw mut *attributes, size_of::<Attributes>()) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result as i32) }
}

pub(crate) fn words(low: u32, high: u32) -> u64 {
    u64::from(low) | u64::from(high) << 32
}

/// Loads `program` into the kernel. `kind` is a `BPF_PROG_TYPE_*` constant.
pub(crate) fn load(kind: u32, program: &[Instruction]) -> io::Result<OwnedFd> {
    const BPF_PROG_LOAD: libc::c_int = 5;
    let license = c"Apache-2.0";
    let mut attributes = Attributes([0; 16]);
    attributes.0[0] = words(kind, program.len() as u32);
    attributes.0[1] = program.as_ptr() as u64;
    attributes.0[2] = license.as_ptr() as u64;
    let fd = bpf(BPF_PROG_LOAD, &mut attributes)?;
    // SAFETY: `BPF_PROG_LOAD` returns a new file descriptor with no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}
