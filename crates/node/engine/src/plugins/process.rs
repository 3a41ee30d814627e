//! Runs enabled plugins. Like a container, a plugin runs under a monitor and survives daemon restarts. A
//! supervisor restarts it whenever it exits.

use super::bundle;
use super::dir::{PluginDirs, Record};
use crate::config::BUILTIN_RUNTIME;
use crate::context::blocking;
use crate::dirs::{is_mount_point, make_private, remove_small};
use crate::error::{Error, Result, io};
use crate::events::Event;
use crate::run::{self, LaunchedRun};
use crate::{devices, monitor, signal};
use gantry_model::backoff::Backoff;
use gantry_plugin::Plugin;
use gantry_runtime::monitor::{Failure, LogConfig, MonitorConfig, MonitorKind, Report};
use rustix::mount::{MountPropagationFlags, mount_bind, mount_change};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Time allowed for a plugin to exit after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before a restart. It resets once a plugin has run for the longest delay.
const BACKOFF: Backoff = Backoff::from_millis(100, 10_000);
/// Number of log lines included in startup errors.
const LOG_TAIL_LINES: usize = 5;

/// Keeps a plugin running until it is stopped or the engine closes.
pub(super) struct Supervisor {
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Supervisor {
    /// Starts the plugin and waits until it listens on its socket. Cleans up on failure.
    pub async fn start(dir: &PluginDirs, record: &Record, timeout: Duration) -> Result<Self> {
        let started = async {
            let launched = launch(dir, record).await?;
            await_socket(dir, record, &launched, timeout).await.map(|()| launched)
        };
        match started.await {
            Ok(launched) => Ok(Self::spawn(dir, record, Some(launched))),
            Err(source) => {
                clear(dir).await;
                Err(Error::Enable { plugin: record.plugin.name.clone(), source: Box::new(source) })
            }
        }
    }

    /// Resumes supervising a plugin after an engine restart. If the plugin's process is still running,
    /// reconnects to that process. If not, starts a new process in the background.
    pub async fn resume(dir: &PluginDirs, record: &Record) -> Self {
        Self::spawn(dir, record, run::find(&dir.run().join("monitor")).await)
    }

    fn spawn(dir: &PluginDirs, record: &Record, launched: Option<LaunchedRun>) -> Self {
        // Announce the plugin as enabled before its process exists, so that callers wait for the socket.
        let pid = launched.as_ref().map_or(0, |launched| launched.run.pid);
        dir.context.config.plugins.announce(dir.managed(record, Some(pid)));
        let stop = CancellationToken::new();
        let (dir, record, told) = (dir.clone(), record.clone(), stop.clone());
        let task = gantry_task::spawn(async move {
            dir.context.closing.run_until_cancelled(supervise(&dir, &record, launched, &told)).await;
        });
        Self { stop, task }
    }

    /// Stops the plugin and removes its runtime state.
    pub async fn stop(self) {
        self.stop.cancel();
        // If the task panicked, the next engine start cleans up.
        let _ = self.task.await;
    }
}

async fn supervise(
    dir: &PluginDirs,
    record: &Record,
    mut launched: Option<LaunchedRun>,
    stop: &CancellationToken,
) {
    let (context, name) = (&dir.context, &record.plugin.name);
    let mut pause = Duration::ZERO;
    loop {
        if let Some(LaunchedRun { run, exit }) = launched.take() {
            context.config.plugins.announce(dir.managed(record, Some(run.pid)));
            let (began, mut ended) = (Instant::now(), std::pin::pin!(monitor::wait_exit(exit)));
            let Some(status) = stop.run_until_cancelled(&mut ended).await else {
                context.config.plugins.announce(dir.managed(record, None));
                let _ = run.signal(signal::TERM);
                let _ = tokio::time::timeout(STOP_TIMEOUT, ended).await;
                break;
            };
            let code = status.map_or(137, |status| status.exit_code).to_string();
            tracing::warn!(plugin = name, code, log = %dir.log().display(), "plugin exited; restarting");
            context.publish(Event::local("plugin", "die", name).with("name", name).with("exitCode", code));
            pause = if began.elapsed() > BACKOFF.max { Duration::ZERO } else { pause };
        }
        if stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
            break;
        }
        pause = BACKOFF.after(pause);
        let failed = |error: &Error| {
            tracing::error!(plugin = name, error = error.full_message(), "failed to start plugin")
        };
        launched = launch(dir, record).await.inspect_err(failed).ok();
    }
    context.config.plugins.announce(dir.managed(record, None));
    clear(dir).await;
}

async fn launch(directory: &PluginDirs, record: &Record) -> Result<LaunchedRun> {
    end(directory).await?;
    let dir = directory.run().join("monitor");
    let (own, known, bundle) = (directory.clone(), record.clone(), dir.clone());
    let mut spawned = blocking("preparing a plugin", move || {
        prepare(&own, &known, &bundle)?;
        monitor::spawn(&own.context.monitor_program, own.id(), &bundle)
    })
    .await?;
    let config = MonitorConfig {
        id: directory.id().to_owned(),
        kind: MonitorKind::Container { bundle: dir.clone(), rootfs: None },
        runtime: directory.context.runtime_choice(BUILTIN_RUNTIME)?,
        terminal: false,
        open_stdin: false,
        stdin_once: false,
        console_size: None,
        log: Some(LogConfig::JsonFile { path: directory.log(), max_size: 1 << 20, max_file: 2 }),
        lease: None,
        sockets: 0,
        restore: None,
        queue: None,
    };
    spawned.configure(&config).await?;
    let unwanted = |report| match report {
        Report::Failed(failure) => Error::Start(failure),
        other => Error::Monitor { id: config.id.clone(), reason: format!("unexpected report {other:?}") },
    };
    let launched = match spawned.report().await? {
        Report::Created { pid } => run::watch(dir, pid).await?,
        other => return Err(unwanted(other)),
    };
    spawned.send_start().await?;
    match spawned.report().await? {
        Report::Started { .. } => Ok(launched),
        other => Err(unwanted(other)),
    }
}

/// Creates the run directories and writes the OCI bundle. Blocking.
fn prepare(dir: &PluginDirs, record: &Record, bundle: &Path) -> Result<()> {
    let config = &record.plugin.config;
    let sockets = dir.shared().join("plugins");
    make_private(&dir.run())?;
    make_private(bundle)?;
    // Remove the stale socket without following any symlinks that the plugin created.
    remove_small(&sockets)?;
    own_dir(&dir.shared(), record)?;
    own_dir(&sockets, record)?;
    if !config.propagated_mount.is_empty() && !is_mount_point(&dir.propagated()) {
        own_dir(&dir.propagated(), record)?;
        share(&dir.propagated())
            .map_err(|errno| io("enable shared mount propagation on", dir.propagated())(errno.into()))?;
    }
    let operation = format!("write the OCI configuration of {}", record.plugin.name);
    let text = serde_json::to_vec(&bundle::build(dir, record)?);
    let path = bundle.join("config.json");
    std::fs::write(&path, text.map_err(|source| Error::Document { operation, source })?)
        .map_err(io("write", &path))
}

fn own_dir(path: &Path, record: &Record) -> Result<()> {
    let user = &record.plugin.config.user;
    std::fs::create_dir_all(path)
        .and_then(|()| std::fs::set_permissions(path, PermissionsExt::from_mode(0o755)))
        .and_then(|()| std::os::unix::fs::chown(path, Some(user.uid), Some(user.gid)))
        .map_err(io("create directory", path))
}

/// Turns a directory into a mount with shared propagation. The mount gets a new peer group, so that mount
/// events propagate only between this mount and the plugin (see mount_namespaces(7)).
fn share(path: &Path) -> rustix::io::Result<()> {
    mount_bind(path, path)?;
    mount_change(path, MountPropagationFlags::PRIVATE)?;
    mount_change(path, MountPropagationFlags::SHARED)
}

async fn await_socket(
    dir: &PluginDirs,
    record: &Record,
    launched: &LaunchedRun,
    timeout: Duration,
) -> Result<()> {
    let (plugin, began) = (Plugin::managed(dir.managed(record, None), timeout), Instant::now());
    while !plugin.listens().await {
        let reason = if launched.run.has_ended() {
            // Wait for the monitor to finish writing the log.
            if let Ok(exit) =
                monitor::connect(&launched.run.dir, gantry_runtime::monitor::Subscription::EXIT).await
            {
                let _ = tokio::time::timeout(STOP_TIMEOUT, monitor::wait_exit(exit)).await;
            }
            let code = run::read_exit(&launched.run.dir).map_or(137, |status| status.exit_code);
            format!("the plugin exited with code {code}")
        } else if began.elapsed() > timeout {
            let socket = &record.plugin.config.interface.socket;
            format!("the plugin did not listen on /run/docker/plugins/{socket} within {}s", timeout.as_secs())
        } else {
            tokio::time::sleep(Duration::from_millis(5)).await;
            continue;
        };
        return Err(Error::Start(Failure::new(reason + &log_tail(&dir.log()), 128)));
    }
    Ok(())
}

fn log_tail(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let entries = text.lines().rev().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let words = |entry: serde_json::Value| -> String {
        entry["log"].as_str().unwrap_or_default().chars().filter(|it| !it.is_control()).take(300).collect()
    };
    let mut lines: Vec<String> = entries.take(LOG_TAIL_LINES).map(words).collect();
    lines.reverse();
    if lines.is_empty() { String::new() } else { format!("; last output: {}", lines.join(" | ")) }
}

/// Kills any remaining plugin processes and removes their runtime state.
async fn end(directory: &PluginDirs) -> Result<()> {
    let dir = directory.run().join("monitor");
    if !dir.exists() {
        return Ok(());
    }
    if let Some(launched) = run::find(&dir).await {
        let _ = launched.run.signal(signal::KILL);
        let _ = tokio::time::timeout(STOP_TIMEOUT, monitor::wait_exit(launched.exit)).await;
    }
    let directory = directory.clone();
    blocking("stopping a plugin", move || {
        // The monitor normally does this, but it may have been killed.
        let path = bundle::cgroup(&directory);
        let cgroup = devices::cgroup(&path)?;
        cgroup
            .kill_all()
            .and_then(|()| cgroup.remove())
            .map_err(|error| devices::cgroup_error(&path, &error))?;
        remove_small(&directory.context.runtime_root(BUILTIN_RUNTIME).join(directory.id()))?;
        remove_small(&dir)
    })
    .await
}

/// Kills the plugin's processes and removes its mounts and run directory.
pub(super) async fn clear(dir: &PluginDirs) {
    let ended = end(dir).await;
    let propagated = dir.propagated();
    let unmounted = crate::dirs::unmount(&propagated).map_err(io("unmount", &propagated));
    for error in [ended, unmounted, remove_small(&dir.run())].into_iter().filter_map(Result::err) {
        tracing::warn!(plugin = dir.id(), error = error.full_message(), "failed to clean up plugin");
    }
}
