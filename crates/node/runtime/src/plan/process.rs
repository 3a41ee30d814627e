//! Validation of the process settings of a container or an exec.

use std::fs;

use crate::{
    error::{Error, Result},
    oci::Process,
};

/// Validates a process spec before any resources are created.
///
/// # Errors
///
/// Returns [`Error::Config`] for a malformed environment variable, an invalid UID or GID, an out-of-range OOM
/// score, or an AppArmor or SELinux setting that the kernel does not support.
pub fn check_process(process: &Process) -> Result<()> {
    let config = |field: &str, problem: String| Error::Config { field: field.into(), problem };
    if let Some(entry) = process.env.iter().find(|entry| !entry.contains('=') || entry.starts_with('=')) {
        return Err(config("process.env", format!("{entry:?} is not NAME=value")));
    }
    if is_set(&process.apparmor_profile) && !fs::exists("/sys/module/apparmor").unwrap_or(false) {
        return Err(config("process.apparmorProfile", "AppArmor is not enabled on this host".into()));
    }
    if is_set(&process.selinux_label) && !fs::exists("/sys/fs/selinux").unwrap_or(false) {
        return Err(config("process.selinuxLabel", "SELinux is not enabled on this host".into()));
    }
    let user = &process.user;
    // setresuid(2) and chown(2) interpret this value as "leave unchanged".
    if [user.uid, user.gid].iter().chain(&user.additional_gids).any(|id| *id == u32::MAX) {
        return Err(config("process.user", format!("{} is not a valid UID or GID", u32::MAX)));
    }
    match process.oom_score_adj {
        Some(score) if !(-1000..=1000).contains(&score) => {
            Err(config("process.oomScoreAdj", format!("{score} is not between -1000 and 1000")))
        }
        _ => Ok(()),
    }
}

fn is_set(value: &Option<String>) -> bool {
    value.as_ref().is_some_and(|value| !value.is_empty())
}
