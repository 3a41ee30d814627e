//! The process of an enabled plug-in. It has a monitor like a container, so it outlives the daemon. A keeper starts it again
//! whenever it ends.

use super::bundle;
use super::folder::{Folder, Record};
use crate::config::OWN_RUNTIME;
use crate::context::blocking;
use crate::error::{Error, Result, io};
use crate::events::Event;
use crate::folders::{is_mount_point, make_private, remove_small};
use crate::run::{self, Launched};
use crate::{devices, monitor, signal};
use gantry_plugin::Plugin;
use gantry_runtime::monitor::{Failure, LogConfig, MonitorConfig, MonitorKind, Report};
use rustix::mount::{MountPropagationFlags, mount_bind, mount_change};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// How long a plug-in may take to end after SIGTERM.
const GRACE: Duration = Duration::from_secs(10);
const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// The longest pause before a start. After a run of this length, the pauses begin anew.
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// So many lines of its output go into an error.
const LAST_WORDS: usize = 5;

/// Keeps the process of one plug-in running, until it is stopped or the engine closes.
pub(super) struct Keeper {
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Keeper {
    /// Starts the process, and waits until it listens. After an error nothing is left.
    pub async fn start(folder: &Folder, record: &Record, patience: Duration) -> Result<Self> {
        let started = async {
            let launched = launch(folder, record).await?;
            await_socket(folder, record, &launched, patience).await.map(|()| launched)
        };
        match started.await {
            Ok(launched) => Ok(Self::keep(folder, record, Some(launched))),
            Err(source) => {
                clear(folder).await;
                Err(Error::Enable { plugin: record.plugin.name.clone(), source: Box::new(source) })
            }
        }
    }

    /// Takes over the process that an earlier engine started. If there is none, one is started in the background.
    pub async fn resume(folder: &Folder, record: &Record) -> Self {
        Self::keep(folder, record, run::find(&folder.run().join("monitor")).await)
    }

    fn keep(folder: &Folder, record: &Record, launched: Option<Launched>) -> Self {
        // Calls wait for the socket of an enabled plug-in, so it counts as one before its process exists.
        let pid = launched.as_ref().map_or(0, |launched| launched.run.pid);
        folder.context.config.plugins.announce(folder.managed(record, Some(pid)));
        let stop = CancellationToken::new();
        let (folder, record, told) = (folder.clone(), record.clone(), stop.clone());
        let task = gantry_task::spawn(async move {
            folder.context.closing.run_until_cancelled(keep(&folder, &record, launched, &told)).await;
        });
        Self { stop, task }
    }

    /// Ends the process, and removes all that it had.
    pub async fn stop(self) {
        self.stop.cancel();
        // If the task has panicked, the next engine clears the rest.
        let _ = self.task.await;
    }
}

async fn keep(folder: &Folder, record: &Record, mut launched: Option<Launched>, stop: &CancellationToken) {
    let (context, name) = (&folder.context, &record.plugin.name);
    let mut pause = Duration::ZERO;
    loop {
        if let Some(Launched { run, exit }) = launched.take() {
            context.config.plugins.announce(folder.managed(record, Some(run.pid)));
            let (began, mut ended) = (Instant::now(), std::pin::pin!(monitor::wait_exit(exit)));
            let Some(status) = stop.run_until_cancelled(&mut ended).await else {
                context.config.plugins.announce(folder.managed(record, None));
                let _ = run.signal(signal::TERM);
                let _ = tokio::time::timeout(GRACE, ended).await;
                break;
            };
            let code = status.map_or(137, |status| status.exit_code).to_string();
            tracing::warn!(plugin = name, code, log = %folder.log().display(), "a plugin ended, and is started again");
            context.publish(Event::local("plugin", "die", name).with("name", name).with("exitCode", code));
            pause = if began.elapsed() > LONGEST_PAUSE { Duration::ZERO } else { pause };
        }
        if stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
            break;
        }
        pause = (pause * 2).clamp(FIRST_PAUSE, LONGEST_PAUSE);
        let failed = |error: &Error| tracing::error!(plugin = name, error = error.whole(), "start a plugin");
        launched = launch(folder, record).await.inspect_err(failed).ok();
    }
    context.config.plugins.announce(folder.managed(record, None));
    clear(folder).await;
}

async fn launch(folder: &Folder, record: &Record) -> Result<Launched> {
    end(folder).await?;
    let dir = folder.run().join("monitor");
    let (own, known, bundle) = (folder.clone(), record.clone(), dir.clone());
    let mut spawned = blocking("preparing a plugin", move || {
        prepare(&own, &known, &bundle)?;
        monitor::spawn(&own.context.monitor_program, own.id(), &bundle)
    })
    .await?;
    let config = MonitorConfig {
        id: folder.id().to_owned(),
        kind: MonitorKind::Container { bundle: dir.clone(), rootfs: None },
        runtime: folder.context.runtime_choice(OWN_RUNTIME)?,
        terminal: false,
        open_stdin: false,
        stdin_once: false,
        console_size: None,
        log: Some(LogConfig::JsonFile { path: folder.log(), max_size: 1 << 20, max_file: 2 }),
        lease: None,
        sockets: 0,
        restore: None,
        queue: None,
    };
    spawned.configure(&config).await?;
    let unwanted = |report| match report {
        Report::Failed(failure) => Error::Start(failure),
        other => {
            Error::Monitor { id: config.id.clone(), reason: format!("it reported {other:?} out of turn") }
        }
    };
    let launched = match spawned.report().await? {
        Report::Created { pid } => run::watch(dir, pid).await?,
        other => return Err(unwanted(other)),
    };
    spawned.order_start().await?;
    match spawned.report().await? {
        Report::Started { .. } => Ok(launched),
        other => Err(unwanted(other)),
    }
}

/// Makes the folders of a run, and writes its bundle. Blocks.
fn prepare(folder: &Folder, record: &Record, bundle: &Path) -> Result<()> {
    let config = &record.plugin.config;
    let sockets = folder.shared().join("plugins");
    make_private(&folder.run())?;
    make_private(bundle)?;
    // The socket of the last run would be in the way. A link that the plug-in has put there is not followed.
    remove_small(&sockets)?;
    own_folder(&folder.shared(), record)?;
    own_folder(&sockets, record)?;
    if !config.propagated_mount.is_empty() && !is_mount_point(&folder.propagated()) {
        own_folder(&folder.propagated(), record)?;
        share(&folder.propagated())
            .map_err(|errno| io("share the mounts in", folder.propagated())(errno.into()))?;
    }
    let act = format!("write the OCI configuration of {}", record.plugin.name);
    let text = serde_json::to_vec(&bundle::build(folder, record)?);
    let path = bundle.join("config.json");
    std::fs::write(&path, text.map_err(|source| Error::Document { act, source })?).map_err(io("write", &path))
}

fn own_folder(path: &Path, record: &Record) -> Result<()> {
    let user = &record.plugin.config.user;
    std::fs::create_dir_all(path)
        .and_then(|()| std::fs::set_permissions(path, PermissionsExt::from_mode(0o755)))
        .and_then(|()| std::os::unix::fs::chown(path, Some(user.uid), Some(user.gid)))
        .map_err(io("create folder", path))
}

/// Makes a folder a mount of its own, whose only peer will be the plug-in's (mount_namespaces(7)).
fn share(path: &Path) -> rustix::io::Result<()> {
    mount_bind(path, path)?;
    mount_change(path, MountPropagationFlags::PRIVATE)?;
    mount_change(path, MountPropagationFlags::SHARED)
}

async fn await_socket(
    folder: &Folder,
    record: &Record,
    launched: &Launched,
    patience: Duration,
) -> Result<()> {
    let (plugin, began) = (Plugin::managed(folder.managed(record, None), patience), Instant::now());
    while !plugin.listens().await {
        let why = if launched.run.has_ended() {
            // Its monitor writes the rest of the log first.
            if let Ok(exit) =
                monitor::connect(&launched.run.dir, gantry_runtime::monitor::Subscription::EXIT).await
            {
                let _ = tokio::time::timeout(GRACE, monitor::wait_exit(exit)).await;
            }
            let code = run::read_exit(&launched.run.dir).map_or(137, |status| status.exit_code);
            format!("it ended with code {code}")
        } else if began.elapsed() > patience {
            let socket = &record.plugin.config.interface.socket;
            format!("it did not listen at /run/docker/plugins/{socket} within {} s", patience.as_secs())
        } else {
            tokio::time::sleep(Duration::from_millis(5)).await;
            continue;
        };
        return Err(Error::Start(Failure::new(why + &last_words(&folder.log()), 128)));
    }
    Ok(())
}

fn last_words(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let entries = text.lines().rev().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let words = |entry: serde_json::Value| -> String {
        entry["log"].as_str().unwrap_or_default().chars().filter(|it| !it.is_control()).take(300).collect()
    };
    let mut lines: Vec<String> = entries.take(LAST_WORDS).map(words).collect();
    lines.reverse();
    if lines.is_empty() { String::new() } else { format!("; its last output: {}", lines.join(" | ")) }
}

/// Kills what still runs of a plug-in, and removes the state of that run.
async fn end(folder: &Folder) -> Result<()> {
    let dir = folder.run().join("monitor");
    if !dir.exists() {
        return Ok(());
    }
    if let Some(launched) = run::find(&dir).await {
        let _ = launched.run.signal(signal::KILL);
        let _ = tokio::time::timeout(GRACE, monitor::wait_exit(launched.exit)).await;
    }
    let folder = folder.clone();
    blocking("ending a plugin", move || {
        // Its monitor has done all this, unless it was killed.
        let path = bundle::cgroup(&folder);
        let cgroup = devices::cgroup(&path)?;
        cgroup
            .kill_all()
            .and_then(|()| cgroup.remove())
            .map_err(|error| devices::cgroup_error(&path, &error))?;
        remove_small(&folder.context.runtime_root(OWN_RUNTIME).join(folder.id()))?;
        remove_small(&dir)
    })
    .await
}

/// Removes all that a plug-in has while it is enabled.
pub(super) async fn clear(folder: &Folder) {
    let ended = end(folder).await;
    let propagated = folder.propagated();
    let unmounted = crate::folders::unmount(&propagated).map_err(io("unmount", &propagated));
    for error in [ended, unmounted, remove_small(&folder.run())].into_iter().filter_map(Result::err) {
        tracing::warn!(plugin = folder.id(), error = error.whole(), "remove what a plugin has left");
    }
}
