//! Sealed in-memory copies of executables. Running from such a copy prevents the executable from being
//! overwritten through `/proc/PID/exe`. This is the fallback for callers that lack the privileges to create a
//! read-only mount.

use std::{
    io::{self, Seek},
    os::fd::{AsFd, OwnedFd},
    path::Path,
};

use rustix::fs::{MemfdFlags, Mode, OFlags, SealFlags};

/// Seals that prevent all modification, including of the seals themselves.
const SEALED: SealFlags =
    SealFlags::WRITE.union(SealFlags::GROW).union(SealFlags::SHRINK).union(SealFlags::SEAL);

/// Copies an executable into a sealed, immutable memfd (memfd_create(2)).
///
/// # Errors
///
/// Fails if `path` cannot be read or the memfd cannot be created, written or sealed.
pub fn sealed_copy(path: &Path) -> io::Result<OwnedFd> {
    let mut original = std::fs::File::open(path)?;
    // Without `MFD_EXEC`, `vm.memfd_noexec` determines whether the copy is executable. Older kernels reject
    // the flag.
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    let memory = match rustix::fs::memfd_create("executable", flags | MemfdFlags::EXEC) {
        Err(rustix::io::Errno::INVAL) => rustix::fs::memfd_create("executable", flags)?,
        other => other?,
    };
    let mut memory = std::fs::File::from(memory);
    io::copy(&mut original, &mut memory)?;
    memory.rewind()?;
    rustix::fs::fcntl_add_seals(&memory, SEALED)?;
    Ok(memory.into())
}

/// Returns whether `path` is a memfd with the seals that [`sealed_copy`] sets.
///
/// # Errors
///
/// Fails if the file cannot be opened or its seals cannot be queried.
pub fn is_sealed(path: &Path) -> io::Result<bool> {
    let file = rustix::fs::open(path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
    match rustix::fs::fcntl_get_seals(file.as_fd()) {
        Ok(seals) => Ok(seals.contains(SEALED)),
        // The file is not a memfd.
        Err(rustix::io::Errno::INVAL) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{io::Write, os::fd::AsRawFd};

    #[test]
    fn a_sealed_copy_runs_and_cannot_be_written_to() {
        let copy = sealed_copy(Path::new("/bin/true")).unwrap();
        let path = format!("/proc/self/fd/{}", copy.as_raw_fd());
        assert!(is_sealed(Path::new(&path)).unwrap());
        assert!(!is_sealed(Path::new("/bin/true")).unwrap());
        // This comes first, because a file that is open for writing cannot be executed.
        assert!(std::process::Command::new(&path).status().unwrap().success());
        let mut file = std::fs::OpenOptions::new().write(true).open(&path).unwrap();
        assert_eq!(file.write_all(b"x").unwrap_err().kind(), io::ErrorKind::PermissionDenied);
    }
}
