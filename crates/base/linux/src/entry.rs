//! An entry point that re-executes a static executable from a read-only mount before libc is initialized.
//!
//! An executable that starts processes in containers must not be writable through those processes
//! (CVE-2019-5736), so it re-executes itself from a read-only clone of its mount. Doing that in `main` would
//! initialize libc twice, which is slow: static glibc executes `cpuid` 68 times, taking 0.6 ms under a
//! hypervisor. [`read_only_entry`](crate::read_only_entry) does it before `_start` instead.
//!
//! At that point, relocations have not been applied and there is no thread-local storage. This code must
//! therefore not call anything outside this file, including compiler-generated `memcpy`, or read pointers
//! from static memory. Unhandled cases fall through to the main program, which repeats the check.

#[cfg(target_arch = "x86_64")]
pub use x86_64::from_read_only_mount;

/// Defines the `gantry_entry` symbol. Pass this symbol to the linker's `-e` option to use it as the entry
/// point instead of `_start`.
///
/// `$words` lists the subcommands that must run from a read-only mount. Each name ends with a NUL byte. If
/// any argument equals one of the names, the process re-executes itself. An argument that matches by accident
/// only costs an extra exec.
///
/// If the first argument is `init`, the process does not re-execute itself, because that subcommand runs
/// inside an image. The macro defines the symbol only for static x86-64 executables.
#[macro_export]
macro_rules! read_only_entry {
    ($words:expr) => {
        #[cfg(all(target_arch = "x86_64", target_feature = "crt-static"))]
        mod gantry_entry {
            // The kernel provides a 16-byte aligned stack pointer (System V ABI for x86-64, 3.4.1). Preserve
            // rdx, which `_start` needs.
            ::std::arch::global_asm!(
                ".globl gantry_entry",
                "gantry_entry:",
                "push rdx",
                "lea rdi, [rsp + 8]",
                "sub rsp, 8",
                "call {begin}",
                "add rsp, 8",
                "pop rdx",
                "jmp _start",
                begin = sym begin,
            );

            unsafe extern "C" fn begin(stack: *const *const u8) {
                // SAFETY: `stack` is the unmodified initial process stack.
                unsafe { $crate::entry::from_read_only_mount(stack, $words.as_ptr()) }
            }
        }
    };
}

#[cfg(target_arch = "x86_64")]
mod x86_64 {
    //! The x86-64 implementation.

    use std::arch::asm;

    // System call numbers from asm/unistd_64.h.
    const CLOSE: usize = 3;
    const STATFS: usize = 137;
    const FSTATFS: usize = 138;
    const EXECVEAT: usize = 322;
    const OPEN_TREE: usize = 428;
    const MOUNT_SETATTR: usize = 442;

    // Constants from linux/mount.h, linux/magic.h and linux/statfs.h.
    const OPEN_TREE_CLONE: usize = 1;
    const MOUNT_ATTR_RDONLY: u64 = 1;
    const PROC_SUPER_MAGIC: u64 = 0x9fa0;
    /// `f_flags` is valid.
    const ST_VALID: u64 = 0x20;

    /// If any command-line argument is listed in `words`, re-executes this executable from a read-only mount.
    /// The function returns to its caller only if re-executing is unnecessary or fails.
    ///
    /// # Safety
    ///
    /// `stack` must point to the initial process stack: `argc`, the arguments, a null pointer, the
    /// environment and another null pointer. `words` must point to NUL-terminated strings followed by an
    /// extra NUL byte.
    #[inline(always)]
    pub unsafe fn from_read_only_mount(stack: *const *const u8, words: *const u8) {
        // SAFETY: the caller guarantees the layout of the stack. The buffers are larger than the data that
        // the kernel writes.
        unsafe {
            let count = *stack as usize;
            let arguments = (stack as usize + 8) as *const *const u8;
            let environment = (stack as usize + 8 * (count + 2)) as *const *const u8;
            if !is_wanted(arguments, count, words) {
                return;
            }
            let (own, empty) = (c"/proc/self/exe".as_ptr() as usize, c"".as_ptr() as usize);
            // Only the real procfs link is guaranteed to refer to the running executable. Any other symlink
            // could cause an exec loop.
            if !is_proc(c"/proc/self/".as_ptr() as usize) || is_read_only(STATFS, own) {
                return;
            }
            let flags = OPEN_TREE_CLONE | libc::O_CLOEXEC as usize;
            let mount = call(OPEN_TREE, libc::AT_FDCWD as usize, own, flags, 0, 0);
            if mount < 0 {
                return;
            }
            let mount = mount as usize;
            // struct mount_attr of linux/mount.h: set, clear, propagation, userns_fd.
            let attributes = [MOUNT_ATTR_RDONLY, 0, 0, 0];
            let (at, size) = (&raw const attributes as usize, size_of::<[u64; 4]>());
            let set = call(MOUNT_SETATTR, mount, empty, libc::AT_EMPTY_PATH as usize, at, size);
            // Verify that the mount is read-only, so that the new process passes the check above and does not
            // loop.
            if set == 0 && is_read_only(FSTATFS, mount) {
                let (arguments, environment) = (arguments as usize, environment as usize);
                call(EXECVEAT, mount, empty, arguments, environment, libc::AT_EMPTY_PATH as usize);
            }
            call(CLOSE, mount, 0, 0, 0, 0);
        }
    }

    /// Returns whether any argument is listed in `words`.
    #[inline(always)]
    unsafe fn is_wanted(arguments: *const *const u8, count: usize, words: *const u8) -> bool {
        // SAFETY: as for [`from_read_only_mount`].
        unsafe {
            let argument = |index: usize| *((arguments as usize + 8 * index) as *const *const u8);
            if count < 2 || is_same(argument(1), c"init".as_ptr().cast()) {
                return false;
            }
            let mut index = 1;
            while index < count {
                let mut word = words;
                while *word != 0 {
                    if is_same(argument(index), word) {
                        return true;
                    }
                    while *word != 0 {
                        word = (word as usize + 1) as *const u8;
                    }
                    word = (word as usize + 1) as *const u8;
                }
                index += 1;
            }
            false
        }
    }

    /// Returns whether two NUL-terminated strings are equal.
    #[inline(always)]
    unsafe fn is_same(left: *const u8, right: *const u8) -> bool {
        let mut at = 0_usize;
        loop {
            // SAFETY: neither string is read beyond its end, because the loop stops where they differ or both
            // end.
            let (left, right) =
                unsafe { (*((left as usize + at) as *const u8), *((right as usize + at) as *const u8)) };
            if left != right {
                return false;
            }
            if left == 0 {
                return true;
            }
            at += 1;
        }
    }

    /// Returns whether `file` is on a read-only mount. `number` selects the system call: `STATFS` if `file`
    /// points to a path, or `FSTATFS` if it is a file descriptor.
    #[inline(always)]
    unsafe fn is_read_only(number: usize, file: usize) -> bool {
        let wanted = libc::ST_RDONLY | ST_VALID;
        // SAFETY: f_flags is the eleventh word.
        unsafe { statfs_word(number, file, 10) & wanted == wanted }
    }

    /// Returns whether `path` is on procfs.
    #[inline(always)]
    unsafe fn is_proc(path: usize) -> bool {
        // SAFETY: f_type is the first word.
        unsafe { statfs_word(STATFS, path, 0) == PROC_SUPER_MAGIC }
    }

    /// Calls `statfs` or `fstatfs` and returns the 64-bit word at index `word` (0 to 14) of the resulting
    /// `struct statfs`. Returns 0 if the call fails.
    #[inline(always)]
    unsafe fn statfs_word(number: usize, file: usize, word: usize) -> u64 {
        let mut stat = std::mem::MaybeUninit::<[u64; 16]>::uninit();
        let at = &raw mut stat as usize;
        // SAFETY: the kernel writes 120 bytes to a buffer of 128, and the word is read only after a success.
        unsafe { if call(number, file, at, 0, 0, 0) == 0 { *((at + 8 * word) as *const u64) } else { 0 } }
    }

    /// Makes a raw system call.
    #[inline(always)]
    unsafe fn call(number: usize, a: usize, b: usize, c: usize, d: usize, e: usize) -> isize {
        let result: isize;
        // SAFETY: this is the kernel's calling convention (syscall(2)). The caller is responsible for the
        // effect of the call.
        unsafe {
            asm!(
                "syscall",
                inlateout("rax") number => result,
                in("rdi") a,
                in("rsi") b,
                in("rdx") c,
                in("r10") d,
                in("r8") e,
                lateout("rcx") _,
                lateout("r11") _,
                options(nostack),
            );
        }
        result
    }
}
