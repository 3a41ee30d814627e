//! Final process setup before execve(2): stdio, working directory, user, capabilities and seccomp.

use std::{
    collections::HashMap,
    ffi::CString,
    io,
    os::fd::{AsFd, BorrowedFd},
};

use gantry_linux::{
    capability::{self, CapSet, Capability},
    keyring::{self, SearchableBy},
    process::{self, ExecStrings},
    root::Root,
    user,
};
use rustix::{
    fs::{Gid, Mode, OFlags, Uid},
    thread,
};

use crate::{
    channel::{Channel, FromInit},
    error::{Context, Error, Result},
    filter::Filter,
    inherited_fds::InheritedFds,
    oci::{Process, User},
    plan::CapabilitySets,
    program,
};

/// A resolved executable with its arguments and environment, ready for execve(2).
pub struct Program {
    path: CString,
    shown: String,
    args: ExecStrings,
    env: ExecStrings,
    /// The environment as `NAME=value` strings, for `startContainer` hooks.
    pub variables: Vec<String>,
}

impl Program {
    /// Resolves the executable and builds the environment. Call this after entering the container's root.
    ///
    /// # Errors
    ///
    /// Fails if the file is missing or not executable, or if an argument or variable contains a NUL byte.
    pub fn prepare(process: &Process, inherited: InheritedFds) -> Result<Program> {
        let name = process.args.first().cloned().unwrap_or_default();
        let mut env = process.env.clone();
        inherited.add_listen_env(&mut env);
        let mut env = last_of_each(env);
        let path = program::find(&name, &env)?;
        if !env.iter().any(|entry| entry.starts_with("HOME=") && entry.len() > "HOME=".len()) {
            env.retain(|entry| entry != "HOME=");
            env.push(format!("HOME={}", home(process.user.uid)));
        }
        let words = || "read process.args and process.env".to_owned();
        Ok(Program {
            path: CString::new(path.as_str()).map_err(io::Error::from).context(words)?,
            shown: name,
            args: ExecStrings::new(&process.args).context(words)?,
            env: ExecStrings::new(&env).context(words)?,
            variables: env,
        })
    }

    /// Executes the program. Returns only if execve(2) fails.
    pub fn exec(&self) -> Error {
        program::refused(&self.shown, &process::exec(&self.path, &self.args, &self.env))
    }
}

/// Deduplicates environment variables so that the last value wins. If duplicates were kept, programs would
/// see the first value.
fn last_of_each(env: Vec<String>) -> Vec<String> {
    let mut places: HashMap<String, usize> = HashMap::with_capacity(env.len());
    let mut kept: Vec<String> = Vec::with_capacity(env.len());
    for entry in env {
        let name = entry.split_once('=').map_or(entry.as_str(), |(name, _)| name);
        match places.get(name) {
            Some(at) => kept[*at] = entry,
            None => {
                places.insert(name.to_owned(), kept.len());
                kept.push(entry);
            }
        }
    }
    kept
}

/// Joins the container's session keyring, so that the container cannot read the caller's keys.
///
/// # Errors
///
/// Fails if `id` contains a NUL byte or keyctl(2) fails.
pub fn take_keyring(id: &str, in_user_namespace: bool) -> Result<()> {
    let words = || format!("join session keyring _ses.{id}");
    let name = CString::new(format!("_ses.{id}")).map_err(io::Error::from).context(words)?;
    let finder = if in_user_namespace { SearchableBy::Others } else { SearchableBy::User };
    keyring::join_session(&name, finder).context(words)
}

fn home(uid: u32) -> String {
    let identity = Root::open("/").ok().and_then(|root| user::resolve(&root, &uid.to_string(), &[]).ok());
    identity.map_or_else(|| "/".to_owned(), |identity| identity.home)
}

/// Behavior when the working directory does not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IfCwdMissing {
    /// Create the directory, as runc does for the init process.
    Make,
    /// Fail instead of creating the missing working directory. This prevents a mistyped `exec` working
    /// directory from being created in the container.
    Refuse,
}

/// Changes to the working directory.
///
/// # Errors
///
/// Fails if the directory cannot be opened or created, or lies outside the container's root.
pub fn enter_working_dir(cwd: &str, missing: IfCwdMissing) -> Result<()> {
    let words = || format!("chdir to cwd {cwd:?}");
    let root = Root::open("/").context(words)?;
    // Does not follow /proc magic links, which could escape the root through an open file descriptor
    // (CVE-2024-21626).
    let dir = match root.open_path(cwd, gantry_linux::root::Links::Follow) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && missing == IfCwdMissing::Make => {
            root.mkdir_all(cwd, 0o755).context(words)?
        }
        other => other.context(words)?,
    };
    rustix::process::fchdir(&dir).context(words)?;
    let path = rustix::process::getcwd(Vec::new()).context(words)?;
    if path.to_bytes().first() != Some(&b'/') {
        return Err(Error::Config {
            field: "process.cwd".into(),
            problem: format!("{cwd:?} is outside the container"),
        });
    }
    Ok(())
}

/// Installs the given file descriptors as stdin, stdout and stderr.
///
/// # Errors
///
/// Fails if a file descriptor cannot be duplicated.
pub fn place_stdio(stdio: [BorrowedFd<'_>; 3]) -> Result<()> {
    for (number, fd) in (0..).zip(stdio) {
        process::place_fd(fd, number).context(|| format!("set up file descriptor {number}"))?;
    }
    Ok(())
}

/// Makes the container's user the owner of stdin, stdout and stderr, so that the process can reopen paths
/// such as /dev/stdout.
fn own_stdio(user: &User) {
    let stdio = [rustix::stdio::stdin(), rustix::stdio::stdout(), rustix::stdio::stderr()];
    for fd in stdio {
        let Ok(stat) = rustix::fs::fstat(fd) else { continue };
        // Skip /dev/null, which is world-accessible. Errors from sockets and read-only file systems are
        // harmless.
        if stat.st_rdev != rustix::fs::makedev(1, 3) && stat.st_uid != user.uid {
            let _ = rustix::fs::fchown(fd, Some(Uid::from_raw(user.uid)), None);
        }
    }
}

/// Switches to the container's user, sets capabilities and installs the seccomp filter. This is the last step
/// before execve(2). If the filter has a listener, sends the listener over `channel` to the runtime, which
/// forwards it to the seccomp agent.
///
/// # Errors
///
/// Fails if the kernel rejects the IDs, capabilities or filter, or if the listener cannot be sent.
pub fn become_user(
    process: &Process,
    sets: &CapabilitySets,
    filter: Option<&Filter>,
    channel: &Channel,
) -> Result<()> {
    own_stdio(&process.user);
    capability::limit_bounding(sets.bounding).context(|| "set the capability bounding set".to_owned())?;
    capability::keep_through_setuid(true).context(|| "keep capabilities".to_owned())?;
    change_ids(&process.user)?;
    capability::keep_through_setuid(false).context(|| "keep capabilities".to_owned())?;
    rustix::process::umask(Mode::from_raw_mode(process.user.umask.unwrap_or(0o022)));

    // Without no_new_privs, loading a filter requires CAP_SYS_ADMIN, so it happens before that capability is
    // dropped. As with other runtimes, the filter must then allow capset, prctl and execve. With
    // no_new_privs, the filter is loaded last.
    let early = filter.filter(|_| !process.no_new_privileges);
    if let Some(filter) = early {
        let admin: CapSet = [Capability::SYS_ADMIN].into_iter().collect();
        let (effective, permitted) = (sets.effective.union(admin), sets.permitted.union(admin));
        capability::set(effective, permitted, sets.inheritable).context(|| "set capabilities".to_owned())?;
        load(filter, channel)?;
    }
    capability::set(sets.effective, sets.permitted, sets.inheritable)
        .context(|| format!("set capabilities {:?}", sets.permitted))?;
    // Ambient capabilities must be both permitted and inheritable. Skip the rest, like runc and crun, whose
    // default specs request such capabilities.
    let ambient = sets.ambient.intersection(sets.permitted).intersection(sets.inheritable);
    capability::set_ambient(ambient).context(|| format!("set ambient capabilities {ambient:?}"))?;
    if process.no_new_privileges {
        thread::set_no_new_privs(true).context(|| "set no_new_privs".to_owned())?;
        if let Some(filter) = filter {
            load(filter, channel)?;
        }
    }
    Ok(())
}

fn load(filter: &Filter, channel: &Channel) -> Result<()> {
    let listener = filter.program.load(filter.flags).context(|| "load the seccomp filter".to_owned())?;
    match listener {
        // No acknowledgment is needed, because intercepted system calls block until the agent responds.
        Some(listener) => {
            channel.report(&FromInit::Listener(listener)).context(|| "send the seccomp listener".to_owned())
        }
        None => Ok(()),
    }
}

fn change_ids(user: &User) -> Result<()> {
    let groups: Vec<Gid> = user.additional_gids.iter().map(|gid| Gid::from_raw(*gid)).collect();
    match thread::set_thread_groups(&groups) {
        // A user namespace may deny setgroups(2), which is harmless when no supplementary groups were
        // requested.
        Err(rustix::io::Errno::PERM) if user.additional_gids.iter().all(|gid| *gid == user.gid) => {}
        other => other.context(|| format!("set groups {:?}", user.additional_gids))?,
    }
    let (uid, gid) = (Uid::from_raw(user.uid), Gid::from_raw(user.gid));
    thread::set_thread_res_gid(gid, gid, gid).context(|| format!("switch to GID {}", user.gid))?;
    thread::set_thread_res_uid(uid, uid, uid).context(|| format!("switch to UID {}", user.uid))
}

/// Sets the AppArmor profile and SELinux label for the next execve(2), through the host's verified /proc.
///
/// # Errors
///
/// Fails if the security module is unavailable or rejects the profile or label.
pub fn label(process: &Process, proc: BorrowedFd<'_>) -> Result<()> {
    let set = |value: &Option<String>| value.clone().filter(|value| !value.is_empty());
    if let Some(profile) = set(&process.apparmor_profile) {
        write_attribute(proc, "self/attr/apparmor/exec", &format!("exec {profile}"))?;
    }
    if let Some(label) = set(&process.selinux_label) {
        write_attribute(proc, "self/attr/exec", &label)?;
    }
    Ok(())
}

fn write_attribute(proc: BorrowedFd<'_>, path: &str, value: &str) -> Result<()> {
    let words = || format!("write {value:?} to /proc/{path}");
    let file =
        rustix::fs::openat(proc, path, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty()).context(words)?;
    rustix::io::write(&file, value.as_bytes()).context(words).map(drop)
}

/// Closes all file descriptors except stdio, the preserved descriptors and `channel`. The kernel closes
/// `channel` during execve(2).
///
/// `O_CLOEXEC` alone is not enough, because the kernel resolves the executable's path while close-on-exec
/// descriptors are still open. A malicious image could point its executable or interpreter into
/// `/proc/self/fd`. That path could then reach an open host directory, such as the host's /proc (compare
/// CVE-2024-21626).
///
/// # Errors
///
/// Fails if the kernel rejects the request to close the file descriptors.
pub fn close_others(preserved: i32, channel: BorrowedFd<'_>) -> Result<()> {
    process::close_from(3 + preserved.max(0), channel).context(|| "close file descriptors".to_owned())
}

/// Makes `slave` the controlling terminal and connects stdio to it.
///
/// # Errors
///
/// Fails if the terminal cannot be resized, made the controlling terminal or duplicated.
pub fn use_terminal(slave: impl AsFd, size: Option<(u16, u16)>, gid_and_uid: Option<u32>) -> Result<()> {
    let slave = slave.as_fd();
    if let Some((rows, columns)) = size {
        gantry_linux::terminal::resize(slave, rows, columns)
            .context(|| "set the terminal's size".to_owned())?;
    }
    if let Some(uid) = gid_and_uid.filter(|uid| *uid != 0) {
        // As in `own_stdio`, failure is harmless.
        let _ = rustix::fs::fchown(slave, Some(Uid::from_raw(uid)), None);
    }
    gantry_linux::terminal::make_controlling(slave).context(|| "set the controlling terminal".to_owned())?;
    place_stdio([slave, slave, slave])
}
