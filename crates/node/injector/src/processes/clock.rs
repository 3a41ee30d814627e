//! Wall clock skew. Linux has no namespace for the wall clock. However, programs read that clock through the
//! same three vDSO functions (vdso(7)) regardless of language or C library. The injector patches these
//! functions in each process to jump to an injected routine. The routine gets the real time with a system
//! call and adds the offset.
//!
//! The routine stops adding the offset at the scheduled end of the fault, so the clock recovers even if the
//! patch is never removed.

use super::{TraceEffect, state, threads};
use crate::{Error, Result, failed};
use gantry_linux::trace::{Registers, ResumeUntil, Stop};
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant, SystemTime};

/// The x86-64 routine. It is preceded in memory by two 8-byte values: the offset and the end time, both in
/// seconds.
#[rustfmt::skip]
const CODE: [u8; 95] = [
    // 16, shift: adds the offset to the seconds at rsi.
    0x48, 0x8b, 0x0e,                         // mov rcx, [rsi]
    0x48, 0x3b, 0x0d, 0xee, 0xff, 0xff, 0xff, // cmp rcx, [end]
    0x7d, 0x0a,                               // jge done
    0x48, 0x03, 0x0d, 0xdd, 0xff, 0xff, 0xff, // add rcx, [offset]
    0x48, 0x89, 0x0e,                         // mov [rsi], rcx
    0xc3,                                     // done: ret
    // 39, clock_gettime(edi, rsi)
    0xb8, 228, 0, 0, 0, 0x0f, 0x05,           // mov eax, 228; syscall
    0x85, 0xc0, 0x75, 0xf4,                   // test eax, eax; jnz done
    0x85, 0xff, 0x74, 0xda,                   // test edi, edi; jz shift      CLOCK_REALTIME
    0x83, 0xff, 5, 0x74, 0xd5,                // cmp edi, 5; je shift         CLOCK_REALTIME_COARSE
    0x83, 0xff, 11, 0x74, 0xd0,               // cmp edi, 11; je shift        CLOCK_TAI
    0xc3,                                     // ret
    // 65, gettimeofday(rdi, rsi)
    0xb8, 96, 0, 0, 0, 0x0f, 0x05,            // mov eax, 96; syscall
    0x85, 0xc0, 0x75, 0xda,                   // test eax, eax; jnz done
    0x48, 0x89, 0xfe,                         // mov rsi, rdi
    0x48, 0x85, 0xf6, 0x75, 0xbc,             // test rsi, rsi; jnz shift
    0xc3,                                     // ret
    // 85, time(rdi)
    0xb8, 201, 0, 0, 0, 0x0f, 0x05,           // mov eax, 201; syscall
    0x50, 0x48, 0x89, 0xe6,                   // push rax; mov rsi, rsp
    0xe8, 0xab, 0xff, 0xff, 0xff,             // call shift
    0x58,                                     // pop rax
    0x48, 0x85, 0xff, 0x74, 0x03,             // test rdi, rdi; jz +3
    0x48, 0x89, 0x07,                         // mov [rdi], rax
    0xc3,                                     // ret
];
/// The patched functions and the offsets of their replacements in the routine.
const FUNCTIONS: [(&str, usize); 3] =
    [("__vdso_clock_gettime", 39), ("__vdso_gettimeofday", 65), ("__vdso_time", 85)];
/// Number of bytes at the end of the vDSO that the injected routine may overwrite. Only debuggers read the
/// original data there.
const RESERVED_BYTES: usize = 128;
/// The length of `jmp rel32`.
const JUMP_LEN: usize = 5;
/// Timeout for a thread to stop.
const STOP_TIMEOUT: Duration = Duration::from_millis(200);

/// A vDSO patch that skews the wall clock.
pub struct Clock {
    /// The unmodified vDSO image.
    image: Vec<u8>,
    /// Offsets of the patched functions in `image`.
    entries: Vec<usize>,
    /// Clock offset in seconds. Zero reverts the patch.
    offset: i64,
    /// End of the fault, in seconds since the Unix epoch.
    end: u64,
}

impl Clock {
    /// Prepares a patch that shifts the clock by `offset` seconds for the duration `lasts`.
    pub fn new(offset: i64, lasts: Duration) -> Result<Self> {
        if !Registers::SUPPORTED {
            return Err(Error::Unsuitable("clock faults require x86-64"));
        }
        let own = || {
            let place = vdso_range(std::process::id().cast_signed()).ok_or(io::ErrorKind::NotFound)?;
            let mut image = vec![0; (place.end - place.start) as usize];
            File::open("/proc/self/mem")?.read_exact_at(&mut image, place.start).map(|()| image)
        };
        let image = own().map_err(failed("read the kernel's vDSO"))?;
        let entries =
            entries(&image).ok_or(Error::Unsuitable("this kernel's vDSO has an unsupported layout"))?;
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Ok(Self { image, entries, offset, end: (now + lasts).as_secs() + 1 })
    }

    /// Patches a process. All of its threads must be stopped.
    fn write(&self, pid: i32, start: u64) -> io::Result<()> {
        let memory = File::options().read(true).write(true).open(format!("/proc/{pid}/mem"))?;
        let routine = self.image.len() - RESERVED_BYTES;
        let (mut header, mut present) = ([0; 64], [0; JUMP_LEN]);
        memory.read_exact_at(&mut header, start)?;
        memory.read_exact_at(&mut present, start + self.entries[0] as u64)?;
        // A 32-bit process has a different vDSO.
        if header != self.image[..64]
            || self.offset == 0 && present == self.image[self.entries[0]..][..JUMP_LEN]
        {
            return Ok(());
        }
        // The routine is never removed, because a thread may be executing it.
        memory.write_all_at(
            &[&self.offset.to_ne_bytes()[..], &self.end.to_ne_bytes(), &CODE].concat(),
            start + routine as u64,
        )?;
        for (entry, (_, target)) in self.entries.iter().zip(FUNCTIONS) {
            let jump = [&[0xe9][..], &((routine + target - entry - JUMP_LEN) as u32).to_le_bytes()].concat();
            memory.write_all_at(
                if self.offset == 0 { &self.image[*entry..][..JUMP_LEN] } else { &jump },
                start + *entry as u64,
            )?;
        }
        Ok(())
    }

    /// Returns whether an interrupted thread will resume outside the bytes to be patched.
    fn is_clear(&self, thread: i32, start: u64) -> bool {
        let deadline = Instant::now() + STOP_TIMEOUT;
        loop {
            if let Ok(registers) = Registers::read(thread) {
                let is_within = |address: u64| {
                    let at = address.wrapping_sub(start) as usize;
                    self.entries.iter().any(|entry| (entry + 1..entry + JUMP_LEN).contains(&at))
                };
                // Signal handlers return to an address saved on the stack. When reverting, no such address
                // can point into the existing jump instruction.
                let saved = if self.offset == 0 { Vec::new() } else { stack(thread, registers.stack()) };
                return !saved.into_iter().chain([registers.instruction()]).any(is_within);
            }
            // A thread that is frozen or sleeping in the kernel stops before returning to user space.
            if state(thread) != Some('R') && Registers::read(thread).is_err() {
                return true;
            }
            if Instant::now() > deadline {
                return false;
            }
            std::thread::sleep(Duration::from_micros(100));
        }
    }
}

impl TraceEffect for Clock {
    const MECHANISM: &'static str = "the vDSO of each process";

    fn adopt(&mut self, pid: i32) -> Result<bool> {
        // A main thread that has exited has no memory map, so try every thread.
        let found = threads(pid).into_iter().find_map(|thread| Some((thread, vdso_range(thread)?.start)));
        let Some((living, start)) = found else { return Ok(true) };
        if !threads(pid).into_iter().all(|thread| self.is_clear(thread, start)) {
            return Ok(false);
        }
        match self.write(living, start) {
            Ok(()) => Ok(true),
            // The process was calling execve or exiting.
            Err(_) if vdso_range(living).is_none_or(|now| now.start != start) => Ok(false),
            Err(error) => Err(failed(format!("patch the vDSO of process {pid}"))(error)),
        }
    }

    fn stopped(&mut self, thread: i32, stop: Stop) -> Option<ResumeUntil> {
        if stop == Stop::Exec {
            // Patching worked for the init process, so it can only fail here if this process was killed.
            let _ = self.adopt(thread);
        }
        Some(ResumeUntil::Event)
    }

    fn wind_down(&mut self) -> bool {
        self.offset = 0;
        false
    }
}

/// Reads the words at the top of a thread's stack.
fn stack(thread: i32, top: u64) -> Vec<u64> {
    let mut words = vec![[0; 8]; 2048];
    let read = File::open(format!("/proc/{thread}/mem"))
        .and_then(|memory| memory.read_at(words.as_flattened_mut(), top & !7));
    words.into_iter().take(read.unwrap_or(0) / 8).map(u64::from_ne_bytes).collect()
}

/// Returns the address range of a process's vDSO.
fn vdso_range(pid: i32) -> Option<Range<u64>> {
    let maps = fs::read(format!("/proc/{pid}/maps")).ok()?;
    let maps = String::from_utf8_lossy(&maps);
    // A mapped file's name could also end in `[vdso]`, but its path starts with a slash.
    let line = maps.lines().find(|line| line.ends_with(" [vdso]") && !line.contains('/'))?;
    let (start, end) = line.split(' ').next()?.split_once('-')?;
    Some(u64::from_str_radix(start, 16).ok()?..u64::from_str_radix(end, 16).ok()?)
}

/// Returns the offsets of the clock functions in the vDSO's ELF image (elf(5)). Returns `None` if a clock
/// function is missing or the image has no space for the injected routine.
fn entries(image: &[u8]) -> Option<Vec<usize>> {
    const SHT_DYNSYM: usize = 11;
    let number = |at: usize, length: usize| {
        Some(
            image.get(at..at + length)?.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte)),
        )
    };
    // The first segment is the loadable one.
    if number(number(32, 8)? + 32, 8)? + RESERVED_BYTES > image.len() {
        return None;
    }
    let (sections, size) = (number(40, 8)?, number(58, 2)?);
    let table = (0..number(60, 2)?)
        .map(|index| sections + index * size)
        .find(|at| number(at + 4, 4) == Some(SHT_DYNSYM))?;
    let names = number(sections + number(table + 40, 4)? * size + 24, 8)?;
    let (first, length) = (number(table + 24, 8)?, number(table + 32, 8)?);
    let entry = |(wanted, _): (&str, usize)| {
        let name = |at: &usize| image.get(names + number(*at, 4)?..)?.split(|byte| *byte == 0).next();
        let symbol = (first..first + length).step_by(24).find(|at| name(at) == Some(wanted.as_bytes()))?;
        number(symbol + 8, 8).filter(|_| number(symbol + 16, 8) >= Some(JUMP_LEN))
    };
    FUNCTIONS.into_iter().map(entry).collect()
}
