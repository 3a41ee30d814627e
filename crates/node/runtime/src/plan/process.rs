//! Validation of the process settings of a container or an exec.

use std::fs;

use crate::{
    error::{Error, Result},
    oci::Process,
};

/// Refuses settings that can never be right, before anything is made.
pub fn check_process(process: &Process) -> Result<()> {
    let config = |field: &str, problem: String| Error::Config { field: field.into(), problem };
    if let Some(entry) = process.env.iter().find(|entry| !entry.contains('=') || entry.starts_with('=')) {
        return Err(config("process.env", format!("{entry:?} is not NAME=value")));
    }
    if is_set(&process.apparmor_profile) && !fs::exists("/sys/module/apparmor").unwrap_or(false) {
        return Err(config("process.apparmorProfile", "this kernel has no AppArmor".into()));
    }
    if is_set(&process.selinux_label) && !fs::exists("/sys/fs/selinux").unwrap_or(false) {
        return Err(config("process.selinuxLabel", "this kernel has no SELinux".into()));
    }
    let user = &process.user;
    // To setresuid(2) and chown(2) it means "leave it unchanged".
    if [user.uid, user.gid].iter().chain(&user.additional_gids).any(|id| *id == u32::MAX) {
        return Err(config("process.user", format!("{} is the id of nobody", u32::MAX)));
    }
    match process.oom_score_adj {
        Some(score) if !(-1000..=1000).contains(&score) => {
            Err(config("process.oomScoreAdj", format!("{score} is not in -1000 to 1000")))
        }
        _ => Ok(()),
    }
}

fn is_set(value: &Option<String>) -> bool {
    value.as_ref().is_some_and(|value| !value.is_empty())
}
