//! The stage: a short-lived intermediate process that joins and prepares namespaces before init is cloned
//! into them.
//!
//! ```text
//! runtime                          stage
//!   │ ──── clone ───────────────────► │ joins host-owned namespaces, the user namespace, the rest
//!   │ ◄──── await IDs ─────────────── │ (after creating a user namespace)
//!   │ IDs mapped ───────────────────► │ becomes root in the user namespace
//!   │ ◄──── await offsets ─────────── │ (after creating a time namespace for its children)
//!   │ offsets written ──────────────► │
//!   │ ◄──── init process ──────────── │ clones init as its sibling, sends the pidfd, exits
//! ```
//!
//! The order matches runc. Host-owned namespaces can be joined only before entering the user namespace, and
//! namespaces owned by the user namespace only afterward.

use std::{
    fs,
    os::fd::{AsFd, BorrowedFd},
};

use gantry_linux::{
    namespace::{self, Namespaces},
    process::{self, Child, Cloned, WaitMode},
};
use rustix::io::Errno;

use crate::{
    channel::{Channel, FromInit, ToInit},
    error::{Context, Error, Result},
    idmap::{self, IdMaps},
    init,
    plan::{JoinedNamespace, Plan},
    privilege::Privilege,
};

/// Creates a container's init process through a stage process.
///
/// # Errors
///
/// Fails if a process cannot be cloned, a namespace cannot be joined or created, or the ID mappings or time
/// offsets are rejected.
pub fn launch(mut plan: Plan, cgroup: Option<BorrowedFd<'_>>) -> Result<(Child, Channel)> {
    let words = || format!("create the namespaces of {}", plan.id);
    let (ours, theirs) = Channel::pair().context(words)?;
    let (stage_ours, stage_theirs) = Channel::pair().context(words)?;
    // A new PID namespace is always a child of its creator's own, so the stage has to run in the outer one.
    let outer = plan.namespaces.outer_pid.take();
    let stage = match &outer {
        Some(outer) => enter(cgroup, || namespace::join(outer, Namespaces::PID).context(words))?,
        None => match process::clone(Namespaces::EMPTY, cgroup).context(words)? {
            Cloned::Parent(stage) => Some(stage),
            Cloned::Child => None,
        },
    };
    let Some(stage) = stage else {
        drop((ours, stage_ours, outer));
        run(plan, theirs, &stage_theirs);
    };
    drop((theirs, stage_theirs));
    let (maps, offsets) = (plan.namespaces.maps.clone(), plan.namespaces.time_offsets.clone());
    drop(plan);
    let result = serve_stage(&stage, &stage_ours, maps.as_ref(), &offsets);
    // The process may have already exited. The wait reaps it either way.
    let _ = process::signal(stage.pidfd.as_fd(), libc::SIGKILL);
    let _ = process::wait(stage.pid, WaitMode::Block);
    let mut child = result?;
    if outer.is_some() {
        // The stage has reported the PID in the outer namespace.
        child.pid = process::pid_of(child.pidfd.as_fd()).context(|| "find the init process".to_owned())?;
    }
    Ok((child, ours))
}

/// Forks a process into the namespaces that `prepare` joins. Like fork(2), returns twice: `Some(child)` in
/// the caller and `None` in the new process.
///
/// # Errors
///
/// Fails if `prepare` fails, a process cannot be cloned, or the stage exits unexpectedly.
pub fn enter(cgroup: Option<BorrowedFd<'_>>, prepare: impl FnOnce() -> Result<()>) -> Result<Option<Child>> {
    let words = || "create a process in other namespaces".to_owned();
    let (ours, theirs) = Channel::pair().context(words)?;
    let stage = match process::clone(Namespaces::EMPTY, cgroup).context(words)? {
        Cloned::Child => {
            drop(ours);
            let cloned = prepare().and_then(|()| process::clone_sibling(Namespaces::EMPTY).context(words));
            if hand_over(&theirs, cloned) == Side::First {
                return Ok(None);
            }
            process::exit_now(0);
        }
        Cloned::Parent(stage) => stage,
    };
    drop(theirs);
    let result = serve_stage(&stage, &ours, None, "");
    // The process may have already exited. The wait reaps it either way.
    let _ = process::signal(stage.pidfd.as_fd(), libc::SIGKILL);
    let _ = process::wait(stage.pid, WaitMode::Block);
    result.map(Some)
}

/// Indicates which process is running after the clone: the intermediate stage process or the newly created
/// process.
#[derive(PartialEq, Eq)]
enum Side {
    Stage,
    First,
}

/// Reports the result of the clone from the stage process to the runtime. On success, the report contains the
/// new process's PID and pidfd. On failure, it contains the error. The new process also calls this function,
/// but sends nothing.
fn hand_over(channel: &Channel, cloned: Result<Cloned>) -> Side {
    let report = match cloned {
        Ok(Cloned::Child) => return Side::First,
        Ok(Cloned::Parent(child)) => FromInit::FirstProcess { pid: child.pid, pidfd: child.pidfd },
        Err(error) => FromInit::Failed((&error).into()),
    };
    // Reporting fails only if the runtime has exited, in which case init exits on its own.
    let _ = channel.report(&report);
    Side::Stage
}

/// Writes the ID mappings and time offsets on behalf of the intermediate stage process, and returns the
/// process that the stage creates.
fn serve_stage(stage: &Child, channel: &Channel, maps: Option<&IdMaps>, offsets: &str) -> Result<Child> {
    loop {
        match channel.next().context(|| "receive a message from the stage process".to_owned())? {
            Some(FromInit::AwaitIds) => {
                if let Some(maps) = maps {
                    idmap::write(stage.pid, maps)?;
                }
                channel
                    .notify(ToInit::IdsMapped)
                    .context(|| "notify the stage process that its IDs are mapped".to_owned())?;
            }
            Some(FromInit::AwaitOffsets) => {
                let file = format!("/proc/{}/timens_offsets", stage.pid);
                fs::write(&file, offsets)
                    .context(|| format!("set the time offsets {:?}", offsets.trim_end()))?;
                channel
                    .notify(ToInit::OffsetsSet)
                    .context(|| "notify the stage process that its time offsets are set".to_owned())?;
            }
            Some(FromInit::FirstProcess { pid, pidfd }) => return Ok(Child { pid, pidfd }),
            Some(FromInit::Failed(failure)) => return Err(Error::Child(failure)),
            Some(
                FromInit::AwaitHooks
                | FromInit::AwaitMountIds(_)
                | FromInit::Ready(_)
                | FromInit::Listener(_),
            )
            | None => {
                return Err(Error::ChildGone { during: "namespace setup", how: "no error reported".into() });
            }
        }
    }
}

fn run(mut plan: Plan, first: Channel, channel: &Channel) -> ! {
    let words = || "clone into new namespaces".to_owned();
    let prepared = prepare(&mut plan, channel);
    let cloned = prepared.and_then(|remaining| process::clone_sibling(remaining).context(words));
    if hand_over(channel, cloned) == Side::First {
        init::run(plan, first);
    }
    process::exit_now(0)
}

/// Joins and prepares namespaces. Returns the namespace types that the clone still has to create.
fn prepare(plan: &mut Plan, channel: &Channel) -> Result<Namespaces> {
    if Privilege::current() != Privilege::User {
        // Become non-dumpable before entering the container's namespaces. Skip this when rootless: it would
        // stop the runtime from writing the ID mappings, and the container already has that user's
        // privileges.
        process::hide_from_ptrace().context(|| "make the process non-dumpable".to_owned())?;
    }
    let join = std::mem::take(&mut plan.namespaces.join);
    let mut remaining = plan.namespaces.new;
    let (users, others): (Vec<_>, Vec<_>) =
        join.into_iter().partition(|joined| joined.kind == Namespaces::USER);
    let mut refused = Vec::new();
    for joined in others {
        match namespace::join(&joined.fd, joined.kind) {
            Err(error)
                if error.raw_os_error() == Some(Errno::PERM.raw_os_error()) && plan.namespaces.has_user() =>
            {
                refused.push(joined);
            }
            other => other.context(|| join_context(&joined))?,
        }
    }
    for joined in &users {
        namespace::join(&joined.fd, joined.kind).context(|| join_context(joined))?;
        init::become_root()?;
    }
    if remaining.contains(Namespaces::USER) {
        remaining = remaining.without(Namespaces::USER);
        namespace::unshare(Namespaces::USER).context(|| "create user namespace".to_owned())?;
        channel.report(&FromInit::AwaitIds).context(|| "request the ID mappings".to_owned())?;
        channel.expect(ToInit::IdsMapped).context(|| "wait for the ID mappings".to_owned())?;
        init::become_root()?;
    }
    for joined in &refused {
        namespace::join(&joined.fd, joined.kind).context(|| join_context(joined))?;
    }
    if !plan.namespaces.time_offsets.is_empty() {
        remaining = remaining.without(Namespaces::TIME);
        namespace::unshare(Namespaces::TIME).context(|| "create time namespace".to_owned())?;
        channel.report(&FromInit::AwaitOffsets).context(|| "request the time offsets".to_owned())?;
        channel.expect(ToInit::OffsetsSet).context(|| "wait for the time offsets".to_owned())?;
    }
    // The IDs are already mapped, so init must not wait for them.
    plan.namespaces.new = remaining;
    Ok(remaining)
}

fn join_context(joined: &JoinedNamespace) -> String {
    format!("join namespace {}", joined.path.display())
}
