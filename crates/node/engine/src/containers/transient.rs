//! Transient processes, which run on a caller-provided rootfs without a name, record or log. The builder uses
//! them for build steps. Leftovers from a crash are removed on the next engine start.

use super::create::{check, new_id};
use super::endpoints::memberships;
use super::{Containers, init_layer, mounts};
use crate::container::Container;
use crate::context::blocking;
use crate::dirs::remove_small;
use crate::error::Result;
use crate::monitor::{self, Client, ClientOptions};
use crate::record::{Record, Rootfs};
use crate::request::{Attachment, Exit, InjectedFile, WaitCondition};
use crate::run::{LaunchedRun, lost, read_exit};
use crate::signal;
use gantry_model::container::Spec;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A request to run a transient process.
#[derive(Debug, Clone, Default)]
pub struct TransientRequest {
    /// The process spec, already merged with the image configuration. Supports bind and tmpfs mounts.
    pub spec: Spec,
    /// The root file system. The caller owns the writable layer, which is kept after the process exits.
    pub rootfs: Rootfs,
    /// Whether to attach stdin.
    pub stdin: bool,
    /// Files to inject from a tmpfs.
    pub files: Vec<InjectedFile>,
}

/// A running transient process. Killed on drop.
#[derive(Debug)]
pub struct Transient {
    /// The process's input and output streams.
    pub attachment: Attachment,
    container: Arc<Container>,
    cgroup: String,
}

impl Transient {
    /// Waits until the process has exited and its network and mounts have been removed.
    pub fn done(&self) -> impl Future<Output = Exit> + Send + use<> {
        let life = self.container.life.subscribe();
        async move {
            Container::wait(life, &crate::container::LifecycleState::default(), WaitCondition::Removed).await
        }
    }

    /// Returns whether the process has hit its `pids_limit`.
    pub fn was_refused_a_fork(&self) -> bool {
        crate::devices::cgroup(&self.cgroup).is_ok_and(|group| group.refused_forks() > 0)
    }

    /// Sends a signal, given by name or number. Does nothing if the process has exited.
    ///
    /// # Errors
    ///
    /// Fails if the signal is unknown.
    pub fn signal(&self, name: &str) -> Result<()> {
        self.send(signal::parse(name)?);
        Ok(())
    }

    /// Resizes the terminal. Does nothing if the process has no terminal or has exited.
    pub fn resize(&self, rows: u16, columns: u16) -> impl Future<Output = ()> + Send + use<> {
        let run = self.container.run();
        async move {
            if let Some(run) = run
                && let Err(error) = monitor::resize(&run.dir, rows, columns).await
            {
                tracing::debug!(pid = run.pid, %error, "failed to resize the terminal");
            }
        }
    }

    /// Kills the process and all its descendants.
    pub fn kill(&self) {
        self.send(signal::KILL);
    }

    fn send(&self, signal: i32) {
        if let Some(run) = self.container.run()
            && let Err(error) = run.signal(signal)
        {
            tracing::warn!(pid = run.pid, %error, "failed to signal transient process");
        }
    }
}

impl Drop for Transient {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Containers {
    /// Starts a transient process on the given rootfs.
    ///
    /// # Errors
    ///
    /// Fails if the spec is invalid or the files, network, mounts or process cannot be set up.
    pub async fn run_transient(&self, request: TransientRequest) -> Result<Transient> {
        let this = self.clone();
        // Cancellation must not leave a partially created process.
        let running = gantry_task::spawn(async move { this.begin_transient(request).await });
        running.await.map_err(|_| crate::error::Error::Cancelled("starting a process"))?
    }

    async fn begin_transient(&self, request: TransientRequest) -> Result<Transient> {
        let mut spec = request.spec;
        // Output is sent to the caller, not to the daemon's default log driver.
        "none".clone_into(&mut spec.log.driver);
        self.complete(&mut spec, &mut Vec::new())?;
        check(&spec)?;
        spec.open_stdin = request.stdin;
        spec.stdin_once = true;
        // Skip the disk sync on exit. The caller decides whether to persist the files.
        spec.auto_remove = true;
        let networks = memberships(&spec.network, &BTreeMap::new(), &spec.mac_address, |reference| {
            self.sandboxes.network(reference)
        })?;
        let mounts = mounts::plan(&spec, Vec::new())?;
        let tty = spec.tty;
        // An earlier process may have used the same overlay directories.
        let has_run = true;
        let mut record = Record { networks, mounts, has_run, ..Record::new(new_id()?, String::new(), spec) };
        let id = record.id.clone();
        let (this, rootfs, files) = (self.clone(), request.rootfs, request.files);
        let made = blocking("preparing a process", move || {
            record.rootfs = this.with_init_layer(rootfs, init_layer::LayerKind::Step)?;
            this.make_dirs(&mut record, files)?;
            Ok(Arc::new(Container::new(record)))
        });
        let launched = match made.await {
            Ok(container) => self.launch_attached(&container, request.stdin).await.map(|it| (container, it)),
            Err(error) => Err(error),
        };
        let (container, (launched, ends)) = match launched {
            Ok(launched) => launched,
            Err(error) => {
                self.clear_transient(id).await;
                return Err(error);
            }
        };
        let LaunchedRun { run, exit } = launched;
        container.set_run(Some(run.clone()));
        container.life.send_modify(|life| life.running = true);
        let (this, watched) = (self.clone(), Arc::clone(&container));
        gantry_task::spawn(async move {
            let told = tokio::select! {
                told = monitor::wait_exit(exit) => told,
                () = this.context.closing.cancelled() => return,
            };
            let status = told.or_else(|| read_exit(&run.dir));
            let status = status.unwrap_or_else(|| {
                // The monitor died, so nothing else would kill the process.
                let _ = run.signal(signal::KILL);
                lost("the process was killed because its monitor died")
            });
            this.after_run(&watched).await;
            this.clear_transient(watched.id.clone()).await;
            watched.set_run(None);
            watched.life.send_modify(|life| {
                life.exits += 1;
                life.running = false;
                life.removed = true;
                life.exit = Exit { code: status.exit_code, error: status.error };
            });
        });
        let attachment = Attachment { tty, input: ends.input, output: ends.output };
        Ok(Transient { attachment, cgroup: self.cgroup_of(&container), container })
    }

    async fn launch_attached(
        &self,
        container: &Arc<Container>,
        stdin: bool,
    ) -> Result<(LaunchedRun, monitor::ClientStreams)> {
        let (client, ends) = Client::new(ClientOptions {
            stdin,
            stdout: true,
            stderr: true,
            close_stdin: true,
            detach_keys: None,
        });
        container.pending.lock().push(client);
        Ok((self.launch(container).await?, ends))
    }

    /// Removes the engine's files for an exited transient process.
    async fn clear_transient(&self, id: gantry_model::id::ContainerId) {
        let (this, short) = (self.clone(), id.short().to_owned());
        let cleared = blocking("removing a process's files", move || {
            let run = remove_small(&this.context.run_dir(&id));
            let dir = this.context.discard(&this.context.container_dir(&id));
            run.and(dir).and(this.remove_files(&id))
        });
        if let Err(error) = cleared.await {
            tracing::warn!(process = short, error = error.full_message(), "failed to remove process files");
        }
    }
}
