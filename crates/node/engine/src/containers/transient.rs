//! A process on a root file system that does not belong to a container. It has no name, no record and no log.
//! Builders run their steps in this way. If the engine dies, the next one removes the rest when it opens.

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

/// The request for such a process.
#[derive(Debug, Clone, Default)]
pub struct TransientRequest {
    /// The process and its environment. The caller must have merged the image's configuration. Mounts may be
    /// binds and tmpfs.
    pub spec: Spec,
    /// The root file system. Its writable layer belongs to the caller, and is kept.
    pub rootfs: Rootfs,
    /// Whether the caller sends input.
    pub stdin: bool,
    /// Files that it gets in memory.
    pub files: Vec<InjectedFile>,
}

/// A running process. Dropping this kills it.
#[derive(Debug)]
pub struct Transient {
    /// Its input and output.
    pub attachment: Attachment,
    container: Arc<Container>,
    cgroup: String,
}

impl Transient {
    /// Waits for its end. When this returns, its network and its mounts have been removed.
    pub fn done(&self) -> impl Future<Output = Exit> + Send + use<> {
        let life = self.container.life.subscribe();
        async move {
            Container::wait(life, &crate::container::LifecycleState::default(), WaitCondition::Removed).await
        }
    }

    /// Whether it has run into its `pids_limit`.
    pub fn was_refused_a_fork(&self) -> bool {
        crate::devices::cgroup(&self.cgroup).is_ok_and(|group| group.refused_forks() > 0)
    }

    /// Kills it with all processes that it has started.
    pub fn kill(&self) {
        if let Some(run) = self.container.run()
            && let Err(error) = run.signal(signal::KILL)
        {
            tracing::warn!(pid = run.pid, %error, "kill a process that nobody waits for");
        }
    }
}

impl Drop for Transient {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Containers {
    /// Runs a process on a root file system.
    pub async fn run_transient(&self, request: TransientRequest) -> Result<Transient> {
        let this = self.clone();
        // A caller that disconnects must not leave a half-made process.
        let running = gantry_task::spawn(async move { this.begin_transient(request).await });
        running.await.map_err(|_| crate::error::Error::Cancelled("starting a process"))?
    }

    async fn begin_transient(&self, request: TransientRequest) -> Result<Transient> {
        let mut spec = request.spec;
        // The output belongs to the caller, not to the daemon's receiver.
        "none".clone_into(&mut spec.log.driver);
        self.complete(&mut spec, &mut Vec::new())?;
        check(&spec)?;
        spec.open_stdin = request.stdin;
        spec.stdin_once = true;
        // Its end does not wait for the disk: the caller decides what becomes of the files.
        spec.auto_remove = true;
        let networks = memberships(&spec.network, &BTreeMap::new(), &spec.mac_address, |reference| {
            self.sandboxes.network(reference)
        })?;
        let mounts = mounts::plan(&spec, Vec::new())?;
        let tty = spec.tty;
        // Another process may have run on the same folders.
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
                // Without a monitor, nobody else would end the process.
                let _ = run.signal(signal::KILL);
                lost("its monitor died, so it was killed")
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

    /// Removes the engine's own files for an ended process.
    async fn clear_transient(&self, id: gantry_model::id::ContainerId) {
        let (this, short) = (self.clone(), id.short().to_owned());
        let cleared = blocking("removing a process's files", move || {
            let run = remove_small(&this.context.run_dir(&id));
            let dir = this.context.discard(&this.context.container_dir(&id));
            run.and(dir).and(this.remove_files(&id))
        });
        if let Err(error) = cleared.await {
            tracing::warn!(process = short, error = error.full_message(), "remove the files of a process");
        }
    }
}
