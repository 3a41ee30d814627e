//! Runs interactive processes in a built image or a failed step, for `buildx debug`.
//!
//! Each process gets a new writable layer, so its changes never reach the image or a cached step.

use super::{RunMounts, RunningProcess, spec, start};
use crate::build_state::{BuildState, FailedStep, Trees};
use crate::config::BuiltImage;
use crate::error::{Cause, Error, Result};
use gantry_dockerfile::{Network, Run, Security};
use gantry_engine::Transient;
use gantry_model::container::ProcessConfig;
use std::sync::Arc;

/// A handle for debugging a build. It keeps the files of the build's failed steps until it is dropped.
#[derive(Clone)]
pub struct Debugger(pub(crate) Arc<BuildState>);

/// The file system on which a debug process runs.
pub enum DebugTarget<'a> {
    /// The result of a successful build.
    Image(&'a BuiltImage),
    /// The state before the step that failed with this error.
    BeforeStep(&'a Error),
    /// The state that the step left when it failed with this error.
    AfterStep(&'a Error),
}

/// A running debug process. Dropping it kills the process and discards its changes.
pub struct DebugProcess(RunningProcess);

impl DebugProcess {
    /// Returns the engine's handle to the process.
    pub fn process(&mut self) -> Option<&mut Transient> {
        self.0.process.as_mut()
    }
}

impl Debugger {
    /// Returns the `RUN` instruction whose exit code caused `error`, if any.
    pub fn failed_command(&self, error: &Error) -> Option<Run> {
        self.failed_step(error).map(|step| step.run.clone())
    }

    fn failed_step(&self, error: &Error) -> Option<Arc<FailedStep>> {
        self.0.failed.lock().iter().find(|step| Some(step.lines) == error.lines()).cloned()
    }

    /// Starts the entrypoint of `program` with standard input attached. In a failed step, the process has the
    /// step's mounts, network, privileges and environment.
    ///
    /// # Errors
    ///
    /// Fails if the build failed outside a `RUN` step, the build policy denies the process, or the process
    /// cannot be started.
    pub async fn start(
        &self,
        target: DebugTarget<'_>,
        program: ProcessConfig,
        tty: bool,
    ) -> Result<DebugProcess> {
        let (work, images) = (&*self.0, &self.0.builder.inner.images);
        let (mut run, trees, dirs) = match target {
            DebugTarget::Image(image) => (default_run(), Trees::new(), images.dirs_of(&image.layers)),
            DebugTarget::BeforeStep(error) | DebugTarget::AfterStep(error) => {
                let step = self.failed_step(error).ok_or_else(|| error.clone())?;
                let changes = matches!(target, DebugTarget::AfterStep(_)).then(|| step.draft.upper());
                (step.run.clone(), step.trees.clone(), changes.into_iter().chain(step.dirs.clone()).collect())
            }
        };
        let env = Arc::make_mut(&mut run.env);
        for variable in program.env {
            env.retain(|known| known.split('=').next() != variable.split('=').next());
            env.push(variable);
        }
        run.arguments = program.entrypoint.unwrap_or_default();
        (run.user, run.working_dir) = (program.user, program.working_dir);
        let mut mounts = RunMounts::prepare(work, &run, &trees).await?;
        let mut spec = spec(work, &run, &mut mounts)?;
        (spec.tty, spec.open_stdin) = (tty, true);
        work.inputs.policy().run(&mut spec).await?;
        let started = start(work, spec, &dirs, images.draft()?, mounts).await;
        started.map(DebugProcess).map_err(|error| {
            Cause::Process { command: run.arguments.join(" "), reason: error.full_message() }.into()
        })
    }
}

/// Returns a `RUN` instruction without a command or flags.
fn default_run() -> Run {
    Run {
        arguments: Vec::new(),
        env: Arc::default(),
        proxies: Arc::default(),
        user: String::new(),
        working_dir: String::new(),
        mounts: Vec::new(),
        script: None,
        network: Network::Default,
        security: Security::Sandbox,
        devices: Vec::new(),
    }
}
