//! Coordinates the handover of a process's state to its successor (docs/guides/live-updates.md).
//!
//! The containers in a slot share a tmpfs directory through which the two processes transfer the state
//! themselves. This module only signals each process in turn and enforces timeouts. All progress is recorded
//! in the [`dir`], so a restarted daemon can resume a handover.
//!
//! ```text
//! announced ──(new: ready)──▶ asked ──(new: has the state)──▶ taken
//!     └─────────────────────────┴─────(any party aborts)────▶ kept
//! ```

mod dir;

use crate::container::LABEL_TASK_ID;
use crate::failure::{Failure, HandoverError};
use crate::resident_job::post;
use dir::{HandoverDir, Marker, Outcome};
use gantry_cluster::executor::TaskError;
use gantry_engine::{ContainerView, Engine, ErrorKind};
use gantry_model::container::{
    ContainerMount, ContainerStatus, MountSource, Propagation, SharedSandbox, Spec,
};
use gantry_model::duration::nanos;
use gantry_model::handover::{HandoverTrigger, Transfer};
use gantry_model::task::Task;
use std::collections::BTreeMap;
use std::time::Duration;

/// Path at which containers mount the slot directory, the tmpfs shared by a slot's old and new containers.
const MOUNT_PATH: &str = "/run/handover";
/// Environment variable holding the path of the task's handover directory.
const ENV_VAR: &str = "GANTRY_HANDOVER";
/// Label that holds the name of the volume backing the slot directory. The same key is set on the volume and
/// on its containers.
const LABEL_DIR: &str = "gantry.task.dir";
/// Container label that specifies how to trigger the process to hand over its state. It is stored per
/// container because the next version of the service may use a different trigger.
const LABEL_ASK: &str = "gantry.task.ask";
/// Interval at which the daemon polls the handover directory. The interval adds to the service's downtime
/// only if the old or new process fails.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Adds the task's shared sandbox and slot directory, if any, to the container spec.
pub(crate) fn complete(spec: &mut Spec, task: &Task) {
    let handover = &task.spec.handover;
    spec.shared_sandbox =
        task.shared_sandbox().map(|id| SharedSandbox { id: id.into(), sockets: handover.sockets.clone() });
    // Drop any user-supplied value so that a service cannot claim another service's directory.
    spec.program.labels.remove(LABEL_DIR);
    let Some(transfer) = &handover.state else { return };
    let name = format!("handover-{}-{}", task.service_id, task.slot);
    let labels = [(LABEL_DIR, name.clone()), (LABEL_ASK, transfer.ask.to_string())];
    spec.program.labels.extend(labels.map(|(key, value)| (key.to_owned(), value)));
    spec.program.env.push(format!("{ENV_VAR}={MOUNT_PATH}/{}", task.id));
    let options = [("type", "tmpfs"), ("device", "tmpfs"), ("o", "nosuid,nodev,noexec,mode=0777")];
    let source = MountSource::Volume {
        name,
        driver: "local".to_owned(),
        options: options.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        // The label distinguishes this volume from a preexisting one with the same name.
        labels: [(LABEL_DIR.to_owned(), String::new())].into(),
        no_copy: true,
        subpath: String::new(),
        anonymous: false,
    };
    spec.mounts.push(ContainerMount {
        destination: MOUNT_PATH.to_owned(),
        source,
        rw: true,
        mode: String::new(),
        propagation: Propagation::default(),
        hidden: false,
    });
}

fn label<'v>(view: &'v ContainerView, key: &str) -> Option<&'v str> {
    view.spec.program.labels.get(key).map(String::as_str)
}

/// Returns the directory through which the container receives its predecessor's state, or `None` if the
/// container does not use handovers.
fn dir_of(engine: &Engine, view: &ContainerView) -> Option<HandoverDir> {
    let volume = engine.volumes.get(label(view, LABEL_DIR)?).ok()?;
    Some(HandoverDir::new(volume.mountpoint, label(view, LABEL_TASK_ID)?))
}

fn runs(view: &ContainerView) -> bool {
    matches!(view.state.status, ContainerStatus::Running | ContainerStatus::Paused)
}

/// Returns the older running containers in the same slot, newest first.
fn older_containers(engine: &Engine, own: &ContainerView) -> Vec<ContainerView> {
    let is_elder = |other: &ContainerView| {
        runs(other) && other.created < own.created && label(other, LABEL_DIR) == label(own, LABEL_DIR)
    };
    engine.containers.list().into_iter().filter(is_elder).collect()
}

/// Searches the older containers in the same slot and returns the container that holds the process state. If
/// an examined container is still waiting to receive the state, aborts that container's handover.
fn predecessor(engine: &Engine, own: &ContainerView) -> Option<ContainerView> {
    let has_state =
        |view: &ContainerView| dir_of(engine, view).is_some_and(|dir| dir.give_up() != Outcome::Kept);
    older_containers(engine, own).into_iter().find(has_state)
}

/// Creates the handover directory before a container starts. The directory's existence tells the new process
/// that it has a predecessor.
pub(crate) async fn announce(engine: &Engine, own: &ContainerView) -> Result<(), TaskError> {
    let Some(dir) = dir_of(engine, own).filter(|_| own.state.status == ContainerStatus::Created) else {
        return Ok(());
    };
    if predecessor(engine, own).is_none() {
        return Ok(());
    }
    let elders: Vec<HandoverDir> =
        older_containers(engine, own).iter().filter_map(|view| dir_of(engine, view)).collect();
    let begun = gantry_task::spawn_blocking(move || dir.begin(&elders)).await;
    Ok(begun?.map_err(Failure::BeginHandover)?)
}

/// Runs the handover to `own`, a container that has just started. Returns whether `own` took over the state
/// of a predecessor. If the handover fails, the predecessor keeps the state.
pub(crate) async fn supervise(
    engine: &Engine,
    own: &ContainerView,
    transfer: &Transfer,
) -> Result<bool, TaskError> {
    let Some(dir) = dir_of(engine, own) else { return Ok(false) };
    let reason = match dir.outcome() {
        Some(_) => None,
        None => PendingHandover { engine, own, dir: &dir }.lead(transfer).await.err(),
    };
    // The new process may have completed the handover just before the abort.
    match dir.give_up() {
        Outcome::Absent => Ok(false),
        Outcome::Taken => Ok(true),
        Outcome::Kept => Err(Failure::Handover(reason.unwrap_or(HandoverError::Declined)).into()),
    }
}

/// A handover in progress. If any method fails, the handover is aborted with that error as the reason.
struct PendingHandover<'a> {
    engine: &'a Engine,
    own: &'a ContainerView,
    dir: &'a HandoverDir,
}

impl PendingHandover<'_> {
    async fn lead(&self, transfer: &Transfer) -> Result<(), HandoverError> {
        let (start, timeout) = (nanos(transfer.start), nanos(transfer.timeout));
        let Some(old) = predecessor(self.engine, self.own) else {
            return self.alone(timeout).await;
        };
        let ready = tokio::time::timeout(start, self.until(Some(&old), Some(Marker::Ready))).await;
        ready.map_err(|_| HandoverError::NotReady(start))??;
        let exchange = async {
            tokio::select! {
                Err(reason) = self.ask(&old) => Err(reason),
                over = self.until(Some(&old), None) => over,
            }
        };
        tokio::time::timeout(timeout, exchange).await.map_err(|_| self.too_slow(timeout))?
    }

    /// Resumes a handover whose old process exited while the daemon was down. Fails if the old process had
    /// not finished sending its state.
    async fn alone(&self, timeout: Duration) -> Result<(), HandoverError> {
        if !self.dir.has(Marker::Done) {
            return Err(HandoverError::OldEnded);
        }
        tokio::time::timeout(timeout, self.until(None, None)).await.map_err(|_| self.too_slow(timeout))?
    }

    fn too_slow(&self, timeout: Duration) -> HandoverError {
        match self.dir.has(Marker::Done) {
            true => HandoverError::NotTaken(timeout),
            false => HandoverError::NotGiven(timeout),
        }
    }

    /// Waits until the handover has an outcome or the marker file `mark` exists. Fails if either process
    /// exits prematurely.
    async fn until(&self, old: Option<&ContainerView>, mark: Option<Marker>) -> Result<(), HandoverError> {
        let now = |view: &ContainerView| self.engine.containers.get(view.id.as_str()).ok();
        while self.dir.outcome().is_none() && !mark.is_some_and(|mark| self.dir.has(mark)) {
            match now(self.own) {
                Some(new) if runs(&new) => {}
                new => return Err(HandoverError::NewEnded(new.map(|new| new.state.exit_code))),
            }
            if old.is_some_and(|old| !now(old).is_some_and(|old| runs(&old))) && !self.dir.has(Marker::Done) {
                return Err(HandoverError::OldEnded);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Triggers the old process to send its state, at most once.
    async fn ask(&self, old: &ContainerView) -> Result<(), HandoverError> {
        if self.dir.outcome().is_some() || !self.dir.mark_asked().map_err(HandoverError::Marker)? {
            return Ok(());
        }
        match label(old, LABEL_ASK)
            .unwrap_or_default()
            .parse::<HandoverTrigger>()
            .map_err(HandoverError::Trigger)?
        {
            HandoverTrigger::Signal(signal) => {
                let sent = self.engine.containers.kill(old.id.as_str(), Some(&signal)).await;
                sent.map_err(HandoverError::Signal)
            }
            HandoverTrigger::Http { port, path } => {
                match post(old.state.pid, port, &path, "{}".to_owned()).await {
                    Ok(status) if status.is_success() => Ok(()),
                    Ok(status) => Err(HandoverError::Status { path: path.clone(), status }),
                    // The process may have finished and exited before responding.
                    Err(_) if self.dir.has(Marker::Done) => Ok(()),
                    Err(cause) => Err(HandoverError::Post { path: path.clone(), cause }),
                }
            }
        }
    }
}

/// Ends the handover to `own`, a container that is about to stop. If `own` has already taken over the state,
/// also stops its predecessors so that the managers do not count them as still serving.
pub(crate) async fn withdraw(engine: &Engine, own: &ContainerView) {
    if dir_of(engine, own).map(|dir| dir.give_up()) != Some(Outcome::Taken) {
        return;
    }
    for old in older_containers(engine, own) {
        if let Err(error) = engine.containers.stop(old.id.as_str(), None, None).await
            && !matches!(error.kind(), ErrorKind::NotModified | ErrorKind::NotFound)
        {
            tracing::warn!(
                container = old.id.short(),
                error = error.full_message(),
                "failed to stop the old container after the old container handed over its state"
            );
        }
    }
}

/// Removes a deleted container's slot directory unless another container uses it.
pub(crate) async fn release(engine: &Engine, gone: &ContainerView) {
    if let Some(volume) = label(gone, LABEL_DIR) {
        remove(engine, volume).await;
    }
}

/// Removes all unused slot directories.
pub(crate) async fn sweep(engine: &Engine) {
    let filters = BTreeMap::from([("label".to_owned(), vec![LABEL_DIR.to_owned()])]);
    for volume in engine.volumes.list(&filters).unwrap_or_default() {
        remove(engine, &volume.name).await;
    }
}

async fn remove(engine: &Engine, volume: &str) {
    if let Err(error) = engine.volumes.remove(volume, false).await
        && !matches!(error.kind(), ErrorKind::Conflict | ErrorKind::NotFound)
    {
        tracing::warn!(volume, error = error.full_message(), "failed to remove a handover volume");
    }
}
