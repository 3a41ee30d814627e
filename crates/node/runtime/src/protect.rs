//! Protects the runtime's own file from writes by a container (CVE-2019-5736).
//!
//! A container can make its first process execute `/proc/self/exe`, and then open that file for writing
//! through another process. So a runtime that makes containers runs from a detached read-only mount of
//! itself, which no container can make writable. This takes one clone of a mount and one exec, and no copy. A
//! daemon that starts many containers keeps such a mount ([`gantry_linux::process::read_only_executable`])
//! and starts the runtime through it; then nothing is left to do here. The static executable does it at its
//! entry point ([`gantry_linux::read_only_entry`]). This module handles the other cases: other processors,
//! dynamically linked executables, ordinary users, and error messages.

use std::{ffi::OsString, io, os::fd::AsFd, os::unix::ffi::OsStrExt, path::Path};

use gantry_linux::{
    executable,
    process::{self, ExecStrings},
};

use crate::{
    error::{Context, Result},
    privilege::Privilege,
};

/// Environment variable that marks the second run. If the file system is still writable then, this ends in an
/// error instead of a loop.
pub(crate) const PROTECTED_ENV: &str = "_GANTRY_RUNTIME_PROTECTED";

/// Makes sure that this program runs from a read-only mount. May replace the process by itself.
pub fn from_overwriting(args: &[OsString]) -> Result<()> {
    // After the exec below, the process had the name of a descriptor.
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
        // An ordinary user may not clone mounts. A copy costs a few milliseconds.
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
