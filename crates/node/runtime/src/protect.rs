//! Prevents containers from overwriting the runtime binary (CVE-2019-5736).
//!
//! A container can make its init process execute `/proc/self/exe` and then open that file for writing from
//! another process. The runtime therefore runs from a detached read-only mount of its binary, which no
//! container can make writable. This costs one mount clone and one exec, with no copying.
//!
//! The daemon keeps such a mount ([`gantry_linux::process::read_only_executable`]) and launches the runtime
//! from it, and the static binary re-executes itself at its entry point ([`gantry_linux::read_only_entry`]).
//! This module covers the remaining cases: other CPU architectures, dynamically linked builds, unprivileged
//! users and error reporting.

use std::{ffi::OsString, io, os::fd::AsFd, os::unix::ffi::OsStrExt, path::Path};

use gantry_linux::{
    executable,
    process::{self, ExecStrings},
};

use crate::{
    error::{Context, Result},
    privilege::Privilege,
};

/// Environment variable that the runtime sets when it re-executes itself. If the binary is still writable
/// afterward, the variable stops the runtime from re-executing in an endless loop.
pub(crate) const PROTECTED_ENV: &str = "_GANTRY_RUNTIME_PROTECTED";

/// Ensures that the runtime runs from a read-only mount or a sealed copy, re-executing it with `args` if
/// necessary.
///
/// # Errors
///
/// Fails if the protected executable cannot be created or executed, or if the binary is still writable after
/// the re-exec.
pub fn from_overwriting(args: &[OsString]) -> Result<()> {
    // The re-exec below leaves the process named after a file descriptor number.
    let _ = process::set_name(c"gantry-runtime");
    let words = || "protect the runtime's executable".to_owned();
    if process::runs_from_read_only_mount().context(words)? {
        return Ok(());
    }
    let own = Path::new("/proc/self/exe");
    let privileged = Privilege::current() == Privilege::Root;
    if !privileged && executable::is_sealed(own).context(words)? {
        return Ok(());
    }
    if std::env::var_os(PROTECTED_ENV).is_some() {
        return Err(std::io::Error::other("it is still on a writable mount")).context(words);
    }
    let executable = match process::read_only_executable(own) {
        // Unprivileged users cannot clone mounts, so fall back to a sealed copy, which takes a few
        // milliseconds.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied && !privileged => {
            executable::sealed_copy(own).context(words)?
        }
        other => other.context(words)?,
    };
    let args: Vec<&[u8]> = args.iter().map(|arg| arg.as_bytes()).collect();
    let env: Vec<Vec<u8>> = std::env::vars_os()
        .map(|(name, value)| [name.as_bytes(), b"=", value.as_bytes()].concat())
        .chain([format!("{PROTECTED_ENV}=1").into_bytes()])
        .collect();
    let (args, env) = (ExecStrings::new(&args).context(words)?, ExecStrings::new(&env).context(words)?);
    Err(process::exec_fd(executable.as_fd(), &args, &env)).context(words)
}
