//! Executes `RUN` steps in transient containers.

mod debug;
mod devices;
mod run_mounts;

pub use debug::{DebugProcess, DebugTarget, Debugger};
pub(crate) use run_mounts::{RunMounts, clear_bypassed_caches, digest_of_mounts};

use crate::build_state::BuildState;
use crate::error::{Cause, Error, Result, TreeError};
use crate::files::tree::{PathEnd, Tree};
use crate::progress::StepProgress;
use crate::request::RunOptions;
use futures_util::StreamExt;
use gantry_dockerfile::{Network, Run, Security};
use gantry_engine::{Rootfs, StdStream, Transient, TransientRequest};
use gantry_images::Draft;
use gantry_model::container::{NetworkMode, ProcessConfig, Resources, Spec};
use gantry_model::platform::Platform;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::runtime::Handle;

/// Default hostname, as in BuildKit.
const HOSTNAME: &str = "buildkitsandbox";

/// A step's PID limit, as a percentage of the host's PID limit. Matches systemd's `DefaultTasksMax`.
const PIDS_LIMIT_PERCENT: i64 = 15;
/// How often to check whether a step has reached its PID limit.
const PIDS_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The exit code of a process that was ended by SIGKILL.
const KILLED: i32 = 137;

/// A running process, together with the resources that must be kept until the process exits. Dropping this
/// struct kills the process.
struct RunningProcess {
    process: Option<Transient>,
    held: Option<(Draft, RunMounts)>,
}

impl Drop for RunningProcess {
    fn drop(&mut self) {
        let (Some(process), Ok(runtime)) = (self.process.take(), Handle::try_current()) else { return };
        let held = self.held.take();
        process.kill();
        runtime.spawn(async move {
            process.done().await;
            drop(held);
        });
    }
}

/// Starts a process that writes to `draft`. `spec` must have been admitted by the build policy.
async fn start(
    work: &BuildState,
    spec: Spec,
    dirs: &[PathBuf],
    draft: Draft,
    mut around: RunMounts,
) -> gantry_engine::Result<RunningProcess> {
    let request = TransientRequest {
        stdin: spec.open_stdin,
        spec,
        rootfs: Rootfs { lower: dirs.to_vec(), upper: draft.upper(), work: draft.work() },
        files: std::mem::take(&mut around.files),
    };
    let containers = work.builder.inner.engine.containers.clone();
    // Spawn so that cancellation cannot interrupt startup. Dropping `RunningProcess` then kills the process.
    let starting = gantry_task::spawn(async move {
        let process = containers.run_transient(request).await?;
        Ok(RunningProcess { process: Some(process), held: Some((draft, around)) })
    });
    starting.await.map_err(|_| gantry_engine::Error::Cancelled("starting a command"))?
}

/// Runs a command and returns the draft layer that contains its changes. If the command exits with an error,
/// the draft is passed to `keep_failed`.
pub(crate) async fn run(
    work: &BuildState,
    run: &Run,
    dirs: &[PathBuf],
    draft: Draft,
    mut around: RunMounts,
    entry: &StepProgress,
    keep_failed: impl FnOnce(Draft),
) -> Result<Draft> {
    let places = around.mount_points();
    let mut spec = spec(work, run, &mut around)?;
    work.inputs.policy().run(&mut spec).await?;
    let (most, memory) = (spec.resources.pids_limit, spec.resources.memory);
    let command = run.arguments.join(" ");
    let failed = |error: gantry_engine::Error| {
        Error::from(Cause::Process { command: command.clone(), reason: error.full_message() })
    };
    let mut running = start(work, spec, dirs, draft, around).await.map_err(failed)?;
    let exit = match &mut running.process {
        Some(process) => {
            let mut look = tokio::time::interval_at(
                tokio::time::Instant::now() + PIDS_POLL_INTERVAL,
                PIDS_POLL_INTERVAL,
            );
            loop {
                tokio::select! {
                    frame = process.attachment.output.next() => {
                        let Some(frame) = frame.transpose().map_err(failed)? else { break };
                        entry.output(frame.stream == StdStream::Stderr, frame.bytes.to_vec());
                    }
                    _ = look.tick() => if let Some(most) = most.filter(|_| process.was_refused_a_fork()) {
                        return Err(Cause::TooManyProcesses { command, most }.into());
                    },
                }
            }
            process.done().await
        }
        None => return Err(Cause::Cancelled("running a command").into()),
    };
    running.process = None;
    match (exit, running.held.take()) {
        (gantry_engine::Exit { error: Some(reason), .. }, _) => {
            Err(Cause::Process { command, reason }.into())
        }
        (gantry_engine::Exit { code: 0, .. }, Some((draft, around))) => {
            drop(around);
            remove_mount_points(&places, dirs, &draft.upper())?;
            Ok(draft)
        }
        (gantry_engine::Exit { code, .. }, held) => {
            if let Some((draft, _)) = held {
                keep_failed(draft);
            }
            if code == KILLED && memory > 0 {
                let hint = format!(
                    "The step was killed. It has probably exceeded its memory limit of {} MiB.\n",
                    memory >> 20
                );
                entry.output(true, hint.into_bytes());
            }
            Err(Cause::Exit { command, code }.into())
        }
    }
}

/// If a process failed to start and the host has no emulator for `platform`, adds a hint on installing an
/// emulator to `error`.
pub(crate) fn explain(error: Error, platform: &Platform) -> Error {
    let runs = || crate::platforms().iter().any(|here| here.architecture == platform.architecture);
    match error.cause() {
        Cause::Process { command, reason } if !runs() => {
            Cause::Foreign { command: command.clone(), reason: reason.clone(), platform: platform.clone() }
                .into()
        }
        _ => error,
    }
}

/// Returns the maximum number of processes and threads per step, or `None` if the host cannot enforce a
/// limit.
fn pids_limit(work: &BuildState) -> Option<i64> {
    let read = |name: &str| gantry_linux::sysctl::read(name).ok()?.trim().parse().ok();
    let of_host: i64 = ["kernel.pid_max", "kernel.threads-max"].into_iter().filter_map(read).min()?;
    work.builder.inner.engine.can_limit_processes().then_some(of_host * PIDS_LIMIT_PERCENT / 100)
}

/// Rejects a command that needs an entitlement the user has not granted. Applies to cached steps too.
pub(crate) fn check(run: &Run, with: &RunOptions) -> Result<()> {
    let needs = [
        ("security.insecure", run.security == Security::Insecure && !with.allows_insecure),
        ("network.host", run.network == Network::Host && !with.allows_host_network),
    ];
    match needs.iter().find(|(_, is_missing)| *is_missing) {
        Some((what, _)) => {
            Err(Cause::Client(format!("{what} is not allowed; allow it with --allow {what}")).into())
        }
        None => Ok(()),
    }
}

fn spec(work: &BuildState, run: &Run, around: &mut RunMounts) -> Result<Spec> {
    let with = &work.request.run_options;
    let device_requests = match run.devices.as_slice() {
        [] => Vec::new(),
        wanted => {
            devices::requests(wanted, &with.allowed_devices, &work.builder.inner.engine.device_names())?
        }
    };
    // A name without a value unsets the engine's default. BuildKit does not set HOSTNAME.
    let mut env = vec!["HOSTNAME".to_owned()];
    env.extend(run.env.iter().cloned());
    env.extend(run.proxies.iter().cloned());
    env.append(&mut around.env);
    let mut spec = Spec {
        program: ProcessConfig {
            entrypoint: Some(run.arguments.clone()),
            env,
            user: run.user.clone(),
            working_dir: run.working_dir.clone(),
            ..ProcessConfig::default()
        },
        hostname: if with.hostname.is_empty() { HOSTNAME.to_owned() } else { with.hostname.clone() },
        network: match run.network {
            Network::Default => with.network.clone(),
            Network::None => NetworkMode::None,
            Network::Host => NetworkMode::Host,
        },
        hosts: with.hosts.clone(),
        mounts: std::mem::take(&mut around.mounts),
        shm_size: with.shm_size,
        resources: Resources { pids_limit: pids_limit(work), device_requests, ..with.resources.clone() },
        // As in BuildKit, the command runs as PID 1.
        init: Some(false),
        ..Spec::default()
    };
    spec.security.privileged = run.security == Security::Insecure;
    Ok(spec)
}

/// Cleans up the layer by removing the mount points that the runtime created. Keeps preexisting paths and
/// files written by the command.
fn remove_mount_points(places: &[String], below: &[PathBuf], upper: &Path) -> Result<()> {
    if places.is_empty() {
        return Ok(());
    }
    let layers: Vec<PathBuf> = std::iter::once(upper.to_owned()).chain(below.iter().cloned()).collect();
    let (before, now) = (Tree::of_layers(below)?, Tree::of_layers(&layers)?);
    let is_new = |path: &Path| {
        matches!(
            before.find(path).map(|place| place.end),
            Ok(PathEnd::Missing(_)) | Err(TreeError::NotADir(_))
        )
    };
    for place in places {
        // The path may contain symlinks.
        let Ok(found) = now.find(place) else { continue };
        let path = match &found.end {
            PathEnd::Dir => found.dir().path().to_owned(),
            PathEnd::File(entry) => found.dir().path_of(&entry.name),
            PathEnd::Missing(_) => continue,
        };
        for path in path.ancestors().take_while(|path| is_new(path)) {
            let made = upper.join(path.strip_prefix("/").unwrap_or(path));
            let Ok(meta) = made.symlink_metadata() else { break };
            let removed = match meta.is_dir() {
                // This fails, as intended, if the command wrote files into the directory.
                true => std::fs::remove_dir(&made),
                false if meta.len() == 0 => std::fs::remove_file(&made),
                false => break,
            };
            if removed.is_err() {
                break;
            }
        }
    }
    Ok(())
}
