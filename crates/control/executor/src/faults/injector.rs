//! Lifecycle of one injector process. The injection request is saved to a state file before the process
//! starts, and the file is kept until the injection's effects have been reverted.

use super::FaultAgent;
use super::injections::append_record;
use crate::LABEL_TASK_ID;
use gantry_engine::{ContainerView, Event};
use gantry_injector::{Container, InjectRequest, Process, Reply};
use gantry_model::fault::{Effect, FaultEvent, Injection, InvalidFault, Policy};
use gantry_model::id::ReportedContainerId;
use gantry_model::subnet::Subnet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

/// Lease duration for a fault injected into a container. The injection ends unless the leader renews the
/// lease within this time. A fault injected into a whole node has no lease, because the fault itself may
/// prevent the leader from reaching the node.
const LEASE_DURATION: Duration = Duration::from_secs(15);
/// How long to wait for an injector to exit. The limit is needed because an injector in a paused container's
/// cgroup is frozen and never exits.
const EXIT_TIMEOUT: Duration = Duration::from_secs(8);

/// Desired state of an injector.
#[derive(Debug, Clone)]
enum DesiredState {
    /// The injector should keep running. The field lists the remote subnets whose traffic the fault affects.
    /// `None` means all addresses.
    Hold(Option<Vec<Subnet>>),
    /// Stop for the given reason.
    End(&'static str),
}

/// An error that prevented an injector from starting.
#[derive(Debug, thiserror::Error)]
enum InjectError {
    #[error("invalid fault: {0}")]
    Fault(#[from] InvalidFault),
    #[error(transparent)]
    Engine(#[from] gantry_engine::Error),
    #[error("the container already has disk I/O limits")]
    HasDiskLimits,
    #[error("the container is not running")]
    NotRunning,
    #[error("failed to write {}: {cause}", .path.display())]
    Write { path: PathBuf, cause: io::Error },
}

/// Handle to an injector.
#[derive(Debug, Clone)]
pub struct Handle {
    desired: watch::Sender<DesiredState>,
    ended: CancellationToken,
}

impl Handle {
    /// Renews the injector's lease unless it is already stopping.
    pub fn renew(&self, peers: Option<Vec<Subnet>>) {
        self.set_desired(DesiredState::Hold(peers));
    }

    /// Stops the injector and waits for its cleanup to finish.
    pub async fn end(&self, reason: &'static str) {
        self.set_desired(DesiredState::End(reason));
        self.ended.cancelled().await;
    }

    fn set_desired(&self, new: DesiredState) {
        self.desired.send_modify(|wish| {
            if matches!(wish, DesiredState::Hold(_)) {
                *wish = new;
            }
        });
    }

    /// Returns whether the injector has exited and been cleaned up.
    pub fn has_ended(&self) -> bool {
        self.ended.is_cancelled()
    }
}

/// Starts an injector and writes its outcome to the fault record.
pub fn start(agent: Arc<FaultAgent>, injection: Injection) -> Handle {
    let (desired, options) = watch::channel(DesiredState::Hold(injection.peers.clone()));
    let ended = CancellationToken::new();
    let guard = ended.clone().drop_guard();
    gantry_task::spawn(async move {
        let word = inject(&agent, &injection, options)
            .await
            .unwrap_or_else(|error| Reply::Failed(error.to_string()));
        report(&agent, &injection, word);
        drop(guard);
    });
    Handle { desired, ended }
}

/// Runs one injection and returns the injector's final reply.
async fn inject(
    agent: &FaultAgent,
    injection: &Injection,
    options: watch::Receiver<DesiredState>,
) -> Result<Reply, InjectError> {
    let order = build_request(agent, injection)?;
    let dir = &agent.injections.notes;
    let path = dir.join(gantry_telemetry::span::random::<8>());
    let text = serde_json::to_vec(&(injection, &order)).unwrap_or_default();
    let written = fs::create_dir_all(dir).and_then(|()| fs::write(&path, text));
    written.map_err(|cause| InjectError::Write { path: path.clone(), cause })?;
    let word = match hold(agent, injection, order.clone(), options).await {
        Ok(Some(word)) => word,
        Ok(None) if is_gone(&order) => Reply::Ended("the container exited".to_owned()),
        Ok(None) if injection.settings.0.contains_key("memory") => {
            Reply::Ended("the fault injector was killed, probably by the OOM killer".to_owned())
        }
        Ok(None) => undo(order, "the injector was killed").await,
        Err(error) => Reply::Failed(format!("failed to start the fault injector: {error}")),
    };
    remove(&path);
    Ok(word)
}

fn is_gone(order: &InjectRequest) -> bool {
    order
        .container
        .as_ref()
        .is_some_and(|Container { process, .. }| Process::with_pid(process.pid) != Some(*process))
}

fn build_request(agent: &FaultAgent, injection: &Injection) -> Result<InjectRequest, InjectError> {
    let effect = Policy::from_settings(&injection.settings)?.effect;
    let containers = &agent.engine.containers;
    let container = |id: &ReportedContainerId| -> Result<Container, InjectError> {
        let view = containers.get(id.as_str())?;
        if matches!(effect, Effect::DiskSlow { .. }) && has_disk_limits(&view) {
            return Err(InjectError::HasDiskLimits);
        }
        let process = Process::with_pid(view.state.pid).ok_or(InjectError::NotRunning)?;
        Ok(Container { process, cgroup: containers.cgroup(id.as_str())? })
    };
    let container = injection.victim.container.as_ref().map(container).transpose()?;
    let dying = if effect == Effect::NodeDown { containers.list() } else { Vec::new() };
    let tasks = dying.iter().filter(|view| view.spec.program.labels.contains_key(LABEL_TASK_ID));
    Ok(InjectRequest {
        settings: injection.settings.clone(),
        lease: container.is_some().then_some(LEASE_DURATION),
        container,
        peers: injection.peers.clone(),
        tasks: tasks.filter_map(|view| Process::with_pid(view.state.pid)).collect(),
        lasts: injection.ends_at.duration_since(agent.injections.now()).try_into().unwrap_or_default(),
        // Avoid qdisc handle collisions: users pick low handles, and the kernel allocates from 0x8000 up.
        handle: 0x4000 | getrandom::u32().unwrap_or_default() as u16 >> 2,
        undo: false,
    })
}

fn has_disk_limits(view: &ContainerView) -> bool {
    let own = &view.spec.resources;
    let all = [
        &own.blkio_device_read_bps,
        &own.blkio_device_write_bps,
        &own.blkio_device_read_iops,
        &own.blkio_device_write_iops,
    ];
    all.iter().any(|limits| !limits.is_empty())
        || view.spec.class.as_ref().is_some_and(|class| class.disk_rate + class.disk_iops > 0)
        || !view.spec.volume_classes.is_empty()
}

/// Runs an injector until it exits and returns its final reply, if any.
async fn hold(
    agent: &FaultAgent,
    injection: &Injection,
    mut order: InjectRequest,
    mut options: watch::Receiver<DesiredState>,
) -> io::Result<Option<Reply>> {
    let mut injector = Injector::start(&order).await?;
    let end = Instant::now() + order.lasts;
    let (mut deadline, mut cause) = (end + EXIT_TIMEOUT, None);
    let last = loop {
        tokio::select! {
            word = timeout_at(deadline, next_message(&mut injector.words)) => match word.ok().flatten() {
                Some(word @ Reply::Began(_)) => report(agent, injection, word),
                last => break last,
            },
            Ok(()) = options.changed(), if injector.child.stdin.is_some() => {
                let wish = options.borrow_and_update().clone();
                match wish {
                    DesiredState::Hold(peers) => {
                        order.peers = peers;
                        injector.send(&order).await;
                    }
                    DesiredState::End(reason) => {
                        let is_due = Instant::now() + Duration::from_millis(500) > end;
                        cause = Some(if is_due { "the duration elapsed" } else { reason });
                        (deadline, injector.child.stdin) = (Instant::now() + EXIT_TIMEOUT, None);
                    }
                }
            }
        }
    };
    injector.finish().await;
    Ok(match (last, cause) {
        (Some(Reply::Ended(_)), Some(cause)) => Some(Reply::Ended(cause.to_owned())),
        (last, _) => last,
    })
}

/// Reverts any effects that an injector left behind.
async fn undo(order: InjectRequest, reason: &str) -> Reply {
    let failed = |cause: &str| Reply::Failed(format!("{reason}; cleanup failed: {cause}"));
    let mut injector = match Injector::start(&InjectRequest { undo: true, ..order }).await {
        Ok(injector) => injector,
        Err(error) => return failed(&error.to_string()),
    };
    let word = timeout(EXIT_TIMEOUT, next_message(&mut injector.words)).await;
    injector.finish().await;
    match word.ok().flatten() {
        None => failed("no response"),
        Some(Reply::Failed(error)) => failed(&error),
        Some(_) => Reply::Ended(reason.to_owned()),
    }
}

/// Reverts injections left over from before a daemon restart. If the injector processes were killed together
/// with the daemon, they had no chance to revert the injections themselves.
pub async fn recover(agent: &FaultAgent) {
    for file in fs::read_dir(&agent.injections.notes).into_iter().flatten().flatten() {
        // An incomplete state file means that the injector never started.
        let noted = fs::read(file.path())
            .ok()
            .and_then(|text| serde_json::from_slice::<(Injection, InjectRequest)>(&text).ok());
        if let Some((injection, order)) = noted {
            report(agent, &injection, undo(order, "the previous daemon exited unexpectedly").await);
        }
        remove(&file.path());
    }
}

fn remove(path: &Path) {
    if let Err(error) = fs::remove_file(path) {
        tracing::warn!(path = %path.display(), %error, "failed to remove an injector state file");
    }
}

/// Writes an injector's reply to the fault record, the log and the event stream.
fn report(agent: &FaultAgent, injection: &Injection, word: Reply) {
    let victim = injection.victim.name.clone();
    let (action, detail, what) = match word {
        Reply::Sent => return,
        Reply::Began(means) => {
            let effect = Policy::from_settings(&injection.settings)
                .map(|policy| policy.effect.to_string())
                .unwrap_or_default();
            let detail = if means.is_empty() { effect } else { format!("{effect}, by {means}") };
            ("inject", detail.clone(), FaultEvent::Began { round: injection.round, victim, detail })
        }
        Reply::Ended(detail) => ("release", detail.clone(), FaultEvent::Ended { victim, detail }),
        Reply::Failed(detail) => ("fail", detail.clone(), FaultEvent::Failed { victim, detail }),
    };
    tracing::info!(fault = injection.name, victim = injection.victim.name, action, detail, "fault injection");
    let event = Event::local("fault", action, injection.fault.as_str()).with("name", &injection.name);
    agent.engine.publish(event.with("victim", &injection.victim.name).with("detail", detail));
    append_record(agent, &injection.fault, what);
}

/// A running `gantry injector`.
struct Injector {
    child: Child,
    words: Lines<BufReader<ChildStdout>>,
}

impl Injector {
    async fn start(order: &InjectRequest) -> io::Result<Self> {
        // This path remains valid after an upgrade replaces the executable.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("gantry").arg("injector").env_clear().stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn()?;
        let words = BufReader::new(child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?).lines();
        let mut this = Self { child, words };
        this.send(order).await;
        Ok(this)
    }

    /// Sends a request to the injector. If the write fails, closes the injector's stdin and reports no error.
    /// No other cleanup is needed, because the injector has already exited or will exit when its lease
    /// expires.
    async fn send(&mut self, order: &InjectRequest) {
        let line = serde_json::to_string(order).unwrap_or_default() + "\n";
        let Some(input) = &mut self.child.stdin else { return };
        if !matches!(timeout(EXIT_TIMEOUT, input.write_all(line.as_bytes())).await, Ok(Ok(()))) {
            self.child.stdin = None;
        }
    }

    /// Kills the injector, which has no work left after its final reply. The kernel reverts most effects when
    /// the process exits.
    async fn finish(mut self) {
        let _ = timeout(EXIT_TIMEOUT, self.child.kill()).await;
    }
}

async fn next_message(words: &mut Lines<BufReader<ChildStdout>>) -> Option<Reply> {
    serde_json::from_str(&words.next_line().await.ok()??).ok()
}
