//! Executable lookup, with Docker-compatible error messages and exit codes.

use std::{fs, io, os::unix::fs::PermissionsExt, path::Path};

use crate::error::{Error, Result};

/// Search path used when the environment has no `PATH`.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Resolves `program` in the current root, searching `PATH` unless the name contains a slash.
///
/// # Errors
///
/// Returns [`Error::NoProgram`] if it is not found, and [`Error::NotExecutable`] if it is a directory or
/// lacks execute permission.
pub fn find(program: &str, env: &[String]) -> Result<String> {
    if program.contains('/') {
        return match check(program) {
            CheckResult::Runs => Ok(program.to_owned()),
            CheckResult::Missing => {
                Err(missing(program, &format!("stat {program}: no such file or directory")))
            }
            CheckResult::Directory => Err(denied(program, "is a directory")),
            CheckResult::Denied => Err(denied(program, "permission denied")),
        };
    }
    let path = env.iter().rev().find_map(|entry| entry.strip_prefix("PATH=")).unwrap_or(DEFAULT_PATH);
    let mut refused = false;
    for dir in path.split(':') {
        // An empty PATH entry means the working directory.
        let candidate = if dir.is_empty() { format!("./{program}") } else { format!("{dir}/{program}") };
        match check(&candidate) {
            CheckResult::Runs => return Ok(candidate),
            CheckResult::Denied => refused = true,
            CheckResult::Missing | CheckResult::Directory => {}
        }
    }
    if refused && !program.is_empty() {
        return Err(denied(program, "permission denied"));
    }
    Err(missing(program, "executable file not found in $PATH"))
}

enum CheckResult {
    Runs,
    Missing,
    Directory,
    Denied,
}

fn check(path: &str) -> CheckResult {
    match fs::metadata(Path::new(path)) {
        Ok(metadata) if metadata.is_dir() => CheckResult::Directory,
        Ok(metadata) if metadata.permissions().mode() & 0o111 == 0 => CheckResult::Denied,
        Ok(_) => CheckResult::Runs,
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => CheckResult::Denied,
        Err(_) => CheckResult::Missing,
    }
}

fn missing(program: &str, problem: &str) -> Error {
    Error::NoProgram { program: program.to_owned(), problem: problem.to_owned() }
}

fn denied(program: &str, problem: &str) -> Error {
    Error::NotExecutable { program: program.to_owned(), problem: problem.to_owned() }
}

/// Converts an execve(2) failure to an error with Docker's message and exit code.
pub fn refused(program: &str, error: &io::Error) -> Error {
    match error.raw_os_error() {
        // The program exists, so its interpreter or dynamic loader is missing.
        Some(libc::ENOENT) => missing(program, "no such file or directory"),
        Some(libc::EACCES | libc::EPERM) => denied(program, "permission denied"),
        Some(libc::ENOEXEC) => denied(program, "exec format error"),
        Some(libc::EISDIR) => denied(program, "is a directory"),
        _ => denied(program, &gantry_model::error::chain(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_found_or_missed_in_dockers_words() {
        let env = ["PATH=/nowhere:/bin".to_owned()];
        assert_eq!(find("sh", &env).unwrap(), "/bin/sh");
        let error = find("nope", &env).unwrap_err();
        assert_eq!(gantry_model::error::chain(&error), "exec: \"nope\": executable file not found in $PATH");
        assert_eq!(error.exit_code(), 127);
        let error = find("/nope", &env).unwrap_err();
        assert_eq!(
            gantry_model::error::chain(&error),
            "exec: \"/nope\": stat /nope: no such file or directory"
        );
        assert_eq!(find("/etc/passwd", &env).unwrap_err().exit_code(), 126);
        assert_eq!(find("/etc", &env).unwrap_err().exit_code(), 126);
        let looped = refused("/x", &io::Error::from_raw_os_error(libc::ELOOP));
        assert_eq!(gantry_model::error::chain(&looped), "exec: \"/x\": Too many levels of symbolic links");
    }
}
