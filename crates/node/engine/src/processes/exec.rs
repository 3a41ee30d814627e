//! Exec instances. Each runs under its own monitor and is recovered after an engine restart.

use super::Processes;
use crate::container::Container;
use crate::context::{blocking, random_bytes};
use crate::error::{Conflict, Error, Result, io, parameter};
use crate::monitor::{self, Client, ClientOptions, ClientStreams, DEFAULT_DETACH_KEYS, JoinOptions};
use crate::request::{Attachment, ExecSpec, ExecStart, ExecView, Frame, ResultStream, StdStream};
use crate::run::{self, LaunchedRun, read_exit};
use crate::spec::{self, limits, security};
use crate::{dirs, rootfs};
use gantry_model::container::ContainerStatus;
use gantry_model::id::{ContainerId, ExecId};
use gantry_runtime::monitor::frame::Subscription;
use gantry_runtime::monitor::{Failure, MonitorConfig, MonitorKind, Report};
use gantry_runtime::oci::{self, defaults};
use parking_lot::{Mutex, MutexGuard};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::sync::watch;

/// File in the exec's run directory that stores its spec.
const SPEC_FILE: &str = "exec.json";
/// How long a finished exec's exit code stays available.
const EXIT_RETENTION: Duration = Duration::from_secs(300);

/// An exec instance.
#[derive(Debug)]
pub(crate) struct Exec {
    id: ExecId,
    container: ContainerId,
    spec: ExecSpec,
    state: Mutex<State>,
    ended: watch::Sender<bool>,
}

#[derive(Debug, Default)]
struct State {
    started: bool,
    run: Option<ExecRun>,
    exit_code: Option<i32>,
}

/// The process of a running exec.
#[derive(Debug, Clone)]
struct ExecRun {
    pid: i32,
    /// The pidfd of the exec's process. `None` if the process exited before the engine could open the pidfd.
    /// In that case, the exit is already being reported.
    pidfd: Option<Arc<OwnedFd>>,
    dir: PathBuf,
}

impl ExecRun {
    fn kill(&self) {
        let Some(pidfd) = &self.pidfd else { return };
        // The process leads its own group. The pidfd proves that the group's ID has not been reused.
        let killed = gantry_linux::process::signal(pidfd.as_fd(), crate::signal::KILL)
            .and_then(|()| gantry_linux::process::signal_group(self.pid, crate::signal::KILL));
        if let Err(error) = killed {
            tracing::debug!(pid = self.pid, %error, "failed to kill exec process");
        }
    }
}

/// Exec state stored in the run directory for recovery after an engine restart.
#[derive(Serialize, Deserialize)]
struct ExecRecord {
    id: ExecId,
    container: ContainerId,
    spec: ExecSpec,
}

impl Exec {
    fn new(id: ExecId, container: ContainerId, spec: ExecSpec) -> Self {
        Self { id, container, spec, state: Mutex::default(), ended: watch::Sender::new(false) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn finish(&self, exit_code: i32) {
        let mut state = self.state();
        state.run = None;
        state.exit_code = Some(exit_code);
        drop(state);
        self.ended.send_replace(true);
    }
}

impl Processes {
    fn lock(&self) -> MutexGuard<'_, HashMap<ExecId, Arc<Exec>>> {
        self.execs.lock()
    }

    /// Creates an exec instance in a running container and returns its ID.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist or is not running, the command is empty, the working directory
    /// is relative, or the user or detach keys are invalid.
    pub async fn create(&self, reference: &str, spec: ExecSpec) -> Result<ExecId> {
        let container = self.index.find(reference)?;
        if spec.cmd.is_empty() {
            return Err(parameter("No exec command specified"));
        }
        if !spec.working_dir.is_empty() && !spec.working_dir.starts_with('/') {
            return Err(parameter(format!(
                "the working directory '{}' needs to be an absolute path",
                spec.working_dir
            )));
        }
        if !spec.detach_keys.is_empty() && monitor::detach_keys(&spec.detach_keys).is_none() {
            return Err(parameter(format!("Invalid escape keys ({}) provided", spec.detach_keys)));
        }
        self.check(&container)?;
        if !spec.user.is_empty() {
            let (owner, user) = (Arc::clone(&container), spec.user.clone());
            let found = blocking("looking up a user", move || rootfs::identity_in(&owner, &user, &[])).await;
            found.map_err(|error| match error {
                Error::ExecStart(failure) => parameter(failure.message),
                other => other,
            })?;
        }
        let id = ExecId::from_random(random_bytes()?);
        let words = spec.cmd.join(" ");
        let exec = Arc::new(Exec::new(id.clone(), container.id.clone(), spec));
        self.lock().insert(id.clone(), exec);
        container.execs.lock().insert(id.clone());
        self.index.event(&container, &format!("exec_create: {words}"), &[("execID", id.to_string())]);
        Ok(id)
    }

    fn check(&self, container: &Container) -> Result<()> {
        match container.status() {
            ContainerStatus::Running => Ok(()),
            ContainerStatus::Paused => Err(Error::Paused(container.id.to_string(), "exec")),
            ContainerStatus::Restarting => Err(Conflict::Restarting(container.id.clone()).into()),
            _ => Err(Error::NotRunning(container.id.to_string())),
        }
    }

    fn find(&self, id: &ExecId) -> Result<Arc<Exec>> {
        self.lock().get(id).cloned().ok_or_else(|| Error::NoSuchExec(id.to_string()))
    }

    /// Starts an exec instance and returns its stdio streams unless it is detached.
    ///
    /// # Errors
    ///
    /// Fails if the exec does not exist or was already started, the container is not running, or the process
    /// cannot be started. An attached client receives runtime start errors on the output stream instead.
    pub async fn start(&self, exec: &ExecId, how: ExecStart) -> Result<Option<Attachment>> {
        let exec = self.find(exec)?;
        let container = self.index.find(exec.container.as_str())?;
        self.check(&container)?;
        {
            let mut state = exec.state();
            if state.started {
                return Err(Conflict::ExecStarted {
                    exec: exec.id.to_string(),
                    has_ended: state.exit_code.is_some(),
                }
                .into());
            }
            state.started = true;
        }
        let words = exec.spec.cmd.join(" ");
        self.index.event(&container, &format!("exec_start: {words}"), &[("execID", exec.id.to_string())]);
        let (client, ends) = self.client(&container, &exec, how);
        let size = match how {
            ExecStart::Attached { console_size: Some(size) } => Some(size),
            _ => exec.spec.console_size,
        };
        let processes = self.clone();
        let (started, owner) = (Arc::clone(&exec), Arc::clone(&container));
        // A client disconnect must not leave an unwatched process.
        let ran = gantry_task::spawn(async move { processes.run(&owner, &started, size, client).await })
            .await
            .map_err(|_| Error::Cancelled("starting an exec"))?;
        match ran {
            Ok(()) => {}
            // As in Docker, an attached client receives the error on the stream and gets the exit code by
            // inspecting the exec.
            Err(error @ Error::ExecStart(_)) if ends.is_some() => {
                return Ok(Some(error_attachment(&container, &exec, &error)));
            }
            Err(error) => return Err(error),
        }
        Ok(ends.map(|ends| Attachment { tty: exec.spec.tty, input: ends.input, output: ends.output }))
    }

    fn client(
        &self,
        container: &Container,
        exec: &Exec,
        how: ExecStart,
    ) -> (Option<Client>, Option<ClientStreams>) {
        if how == ExecStart::Detached {
            return (None, None);
        }
        let keys =
            monitor::detach_keys(&exec.spec.detach_keys).unwrap_or_else(|| DEFAULT_DETACH_KEYS.to_vec());
        let (client, ends) = Client::new(ClientOptions {
            stdin: exec.spec.attach_stdin,
            stdout: exec.spec.attach_stdout,
            stderr: exec.spec.attach_stderr,
            close_stdin: true,
            detach_keys: (exec.spec.tty && !container.is_in_pod).then_some(keys),
        });
        (Some(client), Some(ends))
    }

    async fn run(
        &self,
        container: &Arc<Container>,
        exec: &Arc<Exec>,
        size: Option<(u16, u16)>,
        client: Option<Client>,
    ) -> Result<()> {
        let started = self.launch(container, exec, size, client).await;
        match started {
            Ok((run, exit)) => {
                exec.state().run = Some(run.clone());
                let (processes, exec, container) = (self.clone(), Arc::clone(exec), Arc::clone(container));
                gantry_task::spawn(async move { processes.watch(container, exec, run, exit).await });
                Ok(())
            }
            Err(error) => {
                let code = error.exit_code().unwrap_or(126);
                exec.finish(code);
                self.ended(container, exec, code);
                Err(error)
            }
        }
    }

    async fn launch(
        &self,
        container: &Arc<Container>,
        exec: &Exec,
        size: Option<(u16, u16)>,
        client: Option<Client>,
    ) -> Result<(ExecRun, UnixStream)> {
        let dir = self.context.exec_dir(&exec.id);
        std::fs::create_dir_all(&dir).map_err(io("create directory", &dir))?;
        let mut spawned = monitor::spawn(&self.context.monitor_program, exec.id.as_str(), &dir)?;
        let kept =
            ExecRecord { id: exec.id.clone(), container: exec.container.clone(), spec: exec.spec.clone() };
        write_json(&dir.join(SPEC_FILE), &kept)?;
        let process = self.describe(container, &exec.spec, size).await?;
        let document = dir.join("process.json");
        write_json(&document, &process)?;
        let runtime = container.record().spec.runtime.clone();
        let config = MonitorConfig {
            lease: None,
            sockets: 0,
            restore: None,
            queue: None,
            id: exec.id.to_string(),
            kind: MonitorKind::Exec {
                container: container.id.to_string(),
                process: document,
                is_sandboxed: container.run().is_some_and(|run| run.sandboxed_root().is_some()),
            },
            runtime: self.context.runtime_choice(&runtime)?,
            terminal: exec.spec.tty,
            open_stdin: exec.spec.attach_stdin && client.is_some(),
            stdin_once: true,
            console_size: size,
            log: None,
        };
        spawned.configure(&config).await?;
        let mut report = spawned.report().await?;
        let mut joined: Option<UnixStream> = None;
        let mut client = client;
        if matches!(report, Report::Created { .. }) {
            joined = Some(self.join_client(container, exec, &dir, client.take()).await?);
            spawned.send_start().await?;
            report = spawned.report().await?;
        }
        let pid = match report {
            Report::Started { pid } => pid.unwrap_or(0),
            Report::Failed(failure) => {
                return Err(Error::ExecStart(Failure { exit_code: dockers_exit_code(&failure), ..failure }));
            }
            Report::Created { .. } => {
                return Err(Error::Monitor {
                    id: exec.id.to_string(),
                    reason: "duplicate creation report".to_owned(),
                });
            }
        };
        let exit = match joined {
            Some(exit) => exit,
            None => self.join_client(container, exec, &dir, client).await?,
        };
        Ok((self.record_run(&dir, pid)?, exit))
    }

    /// Attaches the client to the exec's monitor and subscribes to the exit status.
    async fn join_client(
        &self,
        container: &Arc<Container>,
        exec: &Exec,
        dir: &Path,
        client: Option<Client>,
    ) -> Result<UnixStream> {
        if let Some(client) = client {
            let (directory, owner) = (Arc::clone(&self.index), Arc::clone(container));
            let (mut ended, closing) = (exec.ended.subscribe(), self.context.closing.clone());
            let joining = JoinOptions {
                detached: Box::new(move || directory.event(&owner, "exec_detach", &[])),
                recorded: Box::pin(async move {
                    tokio::select! {
                        _ = ended.wait_for(|ended| *ended) => {}
                        () = closing.cancelled() => {}
                    }
                }),
                own: true,
            };
            client.join(dir, joining).await.map_err(io("attach to monitor in", dir))?;
        }
        monitor::connect(dir, Subscription::EXIT).await.map_err(io("connect to monitor in", dir))
    }

    /// Records an exec's PID. The process may already have exited.
    fn record_run(&self, dir: &Path, pid: i32) -> Result<ExecRun> {
        let pidfd = gantry_linux::process::pidfd(pid).ok().map(Arc::new);
        run::record_pid(dir, pid)?;
        Ok(ExecRun { pid, pidfd, dir: dir.to_owned() })
    }

    async fn describe(
        &self,
        container: &Arc<Container>,
        exec: &ExecSpec,
        size: Option<(u16, u16)>,
    ) -> Result<oci::Process> {
        let record = container.record().clone();
        let user = if exec.user.is_empty() { record.spec.program.user.clone() } else { exec.user.clone() };
        let (owner, groups) = (Arc::clone(container), record.spec.groups.clone());
        let mut identity = match &record.pod {
            Some(pod) => pod.identity(),
            None => {
                blocking("looking up a user", move || rootfs::identity_in(&owner, &user, &groups)).await?
            }
        };
        let options = security::options(&record.spec.security, &self.context.config.default_security);
        let capabilities =
            if exec.privileged { security::grantable() } else { security::granted(&record.spec)? };
        let mut env = self.index.link_environment(&record);
        env.extend(record.spec.program.env.iter().cloned());
        let secret_variables = record.secret_variables()?;
        let args = spec::expand_secret_variables(&exec.cmd, &secret_variables)?;
        env.extend(secret_variables);
        if record.pod.is_some() && !record.spec.resources.device_requests.is_empty() {
            // In Kubernetes, an exec also gets the variables and groups that CDI devices have added.
            let dir = self.context.run_dir(&record.id);
            let started = oci::Spec::load(&dir).map_err(std::io::Error::other);
            let started =
                started.map_err(io("read the OCI configuration in", &dir))?.process.unwrap_or_default();
            env.extend(started.env);
            identity.groups = started.user.additional_gids;
        }
        env.extend(exec.env.iter().cloned());
        let cwd = [&exec.working_dir, &record.spec.program.working_dir]
            .into_iter()
            .find(|dir| !dir.is_empty())
            .cloned()
            .unwrap_or_else(|| "/".to_owned());
        let mut process = oci::Process {
            terminal: exec.tty,
            console_size: size.map(|(height, width)| oci::ConsoleSize { height, width }),
            user: spec::user(&identity),
            args,
            env: spec::environment(&env, exec.tty, &self.index.hostname_of(&record), &identity.home),
            cwd,
            capabilities: Some(defaults::capability_sets(&capabilities)),
            rlimits: limits::rlimits(&record.spec.resources.ulimits, &self.context.config.default_ulimits)?,
            no_new_privileges: options.no_new_privileges.unwrap_or(false) && !exec.privileged,
            oom_score_adj: Some(spec::userns::oom_score(record.spec.oom_score_adj)),
            ..oci::Process::default()
        };
        self.context.confine(&record.confinement, &mut process);
        Ok(process)
    }

    async fn watch(self, container: Arc<Container>, exec: Arc<Exec>, run: ExecRun, stream: UnixStream) {
        let told = tokio::select! {
            told = monitor::wait_exit(stream) => told,
            () = self.context.closing.cancelled() => return,
        };
        let code = match told.or_else(|| read_exit(&run.dir)) {
            Some(status) => status.exit_code,
            // The monitor was killed, so kill the orphaned process.
            None => {
                run.kill();
                137
            }
        };
        exec.finish(code);
        self.ended(&container, &exec, code);
    }

    fn ended(&self, container: &Container, exec: &Arc<Exec>, code: i32) {
        let more = [("execID", exec.id.to_string()), ("exitCode", code.to_string())];
        self.index.event(container, "exec_die", &more);
        if let Err(error) = self.context.discard_run(&self.context.exec_dir(&exec.id)) {
            tracing::warn!(exec = %exec.id, error = error.full_message(), "failed to remove exec directory");
        }
        let (processes, id) = (self.clone(), exec.id.clone());
        gantry_task::spawn(async move {
            tokio::select! {
                () = tokio::time::sleep(EXIT_RETENTION) => {}
                () = processes.context.closing.cancelled() => return,
            }
            processes.forget(&id);
        });
    }

    fn forget(&self, id: &ExecId) {
        let Some(exec) = self.lock().remove(id) else { return };
        if let Ok(container) = self.index.find(exec.container.as_str()) {
            container.execs.lock().remove(id);
        }
    }

    /// Returns the IDs of a container's exec instances that have not finished. Finished exec instances are
    /// omitted, because the engine keeps them only to report their exit codes.
    pub(crate) fn open(&self, container: &Container) -> Vec<ExecId> {
        let ids = container.execs.lock().clone();
        let known = self.lock();
        let open = |id: &ExecId| known.get(id).is_some_and(|exec| exec.state().exit_code.is_none());
        ids.into_iter().filter(open).collect()
    }

    /// After a container is removed, discards its exec instances that were never started. Started exec
    /// instances are kept for a while. An exec may itself have stopped the container, and its client may
    /// still need the exit code.
    pub(crate) fn forget_all(&self, container: &Container) {
        let ids = std::mem::take(&mut *container.execs.lock());
        let mut known = self.lock();
        for id in ids {
            if known.get(&id).is_some_and(|exec| !exec.state().started) {
                known.remove(&id);
            }
        }
    }

    /// Parses a client-supplied exec ID.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NoSuchExec`] if `text` is not a valid ID.
    pub fn parse_id(text: &str) -> Result<ExecId> {
        ExecId::parse(text).map_err(|_| Error::NoSuchExec(text.to_owned()))
    }

    /// Returns a snapshot of an exec instance.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NoSuchExec`] if the exec does not exist.
    pub fn get(&self, exec: &ExecId) -> Result<ExecView> {
        let exec = self.find(exec)?;
        let state = exec.state();
        Ok(ExecView {
            id: exec.id.clone(),
            container: exec.container.clone(),
            spec: exec.spec.clone(),
            running: state.run.is_some(),
            exit_code: state.exit_code,
            pid: state.run.as_ref().map_or(0, |run| run.pid),
        })
    }

    /// Waits for an exec to finish and returns its exit code.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NoSuchExec`] if the exec does not exist.
    pub async fn wait(&self, exec: &ExecId) -> Result<i32> {
        let exec = self.find(exec)?;
        let mut ended = exec.ended.subscribe();
        ended.wait_for(|ended| *ended).await.map_err(|_| Error::Cancelled("an exec"))?;
        let code = exec.state().exit_code;
        Ok(code.unwrap_or(137))
    }

    /// Kills an exec's process and its process group.
    pub fn kill(&self, exec: &ExecId) {
        let run = self.find(exec).ok().and_then(|exec| exec.state().run.clone());
        if let Some(run) = run {
            run.kill();
        }
    }

    /// Resizes an exec's TTY.
    ///
    /// # Errors
    ///
    /// Fails if the exec does not exist or is not running, or if its monitor is unreachable.
    pub async fn resize(&self, exec: &ExecId, rows: u16, columns: u16) -> Result<()> {
        let exec = self.find(exec)?;
        let dir = {
            let state = exec.state();
            state.run.as_ref().map(|run| run.dir.clone())
        };
        let dir: PathBuf = dir.ok_or_else(|| Conflict::ExecNotRunning(exec.id.to_string()))?;
        monitor::resize(&dir, rows, columns).await.map_err(io("resize the terminal through", &dir))
    }

    /// Recovers execs after an engine restart: watches running ones and records the exit codes of finished
    /// ones.
    pub(crate) async fn find_again(&self) {
        let directory = self.context.config.run_dir.join("x");
        let Ok(entries) = std::fs::read_dir(&directory) else { return };
        for dir in entries.flatten().map(|entry| entry.path()) {
            if !self.find_one(&dir).await
                && let Err(error) = dirs::remove_small(&dir)
            {
                tracing::warn!(error = error.full_message(), "failed to remove orphaned exec directory");
            }
        }
    }

    async fn find_one(&self, dir: &Path) -> bool {
        let Ok(bytes) = std::fs::read(dir.join(SPEC_FILE)) else { return false };
        let Ok(kept) = serde_json::from_slice::<ExecRecord>(&bytes) else { return false };
        let Ok(container) = self.index.find(kept.container.as_str()) else { return false };
        let exec = Arc::new(Exec::new(kept.id.clone(), kept.container, kept.spec));
        exec.state().started = true;
        self.lock().insert(kept.id.clone(), Arc::clone(&exec));
        container.execs.lock().insert(kept.id);
        if let Some(launched) = run::find(dir).await {
            let LaunchedRun { run, exit } = launched;
            let run = ExecRun { pid: run.pid, pidfd: Some(run.pidfd), dir: run.dir };
            exec.state().run = Some(run.clone());
            let processes = self.clone();
            gantry_task::spawn(async move { processes.watch(container, exec, run, exit).await });
        } else {
            let code = read_exit(dir).map_or(137, |status| status.exit_code);
            exec.finish(code);
            self.ended(&container, &exec, code);
        }
        true
    }
}

/// Returns an attachment whose only output is the start error.
fn error_attachment(container: &Container, exec: &Exec, error: &Error) -> Attachment {
    let bytes = format!("{}\r\n", error.full_message()).into();
    // Docker's clients expect the error on standard output. Those of Kubernetes would mistake it for data.
    let stream = if container.is_in_pod && !exec.spec.tty { StdStream::Stderr } else { StdStream::Stdout };
    let frame = Frame { stream, bytes };
    let output: ResultStream<Frame> = Box::pin(futures_util::stream::once(std::future::ready(Ok(frame))));
    Attachment { tty: exec.spec.tty, input: None, output }
}

fn write_json(path: &Path, document: &impl Serialize) -> Result<()> {
    let bytes = serde_json::to_vec(document)
        .map_err(|source| Error::Document { operation: format!("write {}", path.display()), source })?;
    std::fs::write(path, bytes).map_err(io("write", path))
}

/// Returns Docker's exit code for an exec that failed to start:
///
/// - 127 if the executable or the working directory does not exist.
/// - 126 if the executable cannot be run or the working directory cannot be entered.
/// - 128 for any other failure.
fn dockers_exit_code(failure: &Failure) -> i32 {
    match failure.exit_code {
        126 | 127 => failure.exit_code,
        _ if failure.is_any(&[Errno::ACCESS, Errno::ISDIR]) => 126,
        _ if failure.is_any(&[Errno::NOENT, Errno::NOTDIR]) => 127,
        _ => 128,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_does_not_exist_is_127_and_what_may_not_be_126() {
        let code = |errno: Errno, exit_code| {
            let failure = Failure::new("chdir to cwd \"/is a directory\"", exit_code);
            dockers_exit_code(&Failure { errno: Some(errno.raw_os_error()), ..failure })
        };
        assert_eq!(code(Errno::NOENT, 125), 127);
        assert_eq!(code(Errno::ACCESS, 125), 126);
        assert_eq!(code(Errno::NOENT, 126), 126);
        assert_eq!(code(Errno::INVAL, 125), 128);
    }

    #[test]
    fn an_exec_of_this_release_is_read() {
        let kept: ExecRecord = serde_json::from_str(include_str!("../../tests/records/exec.json")).unwrap();
        assert_eq!(kept.container.short(), "75ff2eef7ec9");
    }
}
