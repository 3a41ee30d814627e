//! A WebAssembly module, and an OCI runtime for it.

/// A WASI module whose `_start` writes `hello` with `fd_write`. Each line after the header is a section:
/// types, imports, functions, memory, exports, code and data.
pub const MODULE: &[u8] = b"\0asm\x01\0\0\0\
    \x01\x0c\x02\x60\x04\x7f\x7f\x7f\x7f\x01\x7f\x60\0\0\
    \x02\x23\x01\x16wasi_snapshot_preview1\x08fd_write\0\0\
    \x03\x02\x01\x01\
    \x05\x03\x01\0\x01\
    \x07\x13\x02\x06memory\x02\0\x06_start\0\x01\
    \x0a\x0f\x01\x0d\0\x41\x01\x41\0\x41\x01\x41\x10\x10\0\x1a\x0b\
    \x0b\x14\x01\0\x41\0\x0b\x0e\x08\0\0\0\x06\0\0\0hello\n";

/// Returns the command line of Debian 13's crun. Debian 12's and forky's are built without WebAssembly.
pub fn crun() -> String {
    crate::forky::program("trixie", "crun,libwasmedge0", "/usr/bin/crun")
}
