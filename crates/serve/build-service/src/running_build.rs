//! Runs a single-platform build in a background task, so that it continues between the client's gRPC calls.

use crate::dockerfile::DockerfileSource;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use gantry_builder::error::Cause;
use gantry_builder::{BuiltImage, DebugTarget, Debugger, Error, PreparedBuild};
use gantry_buildkit::{Build, Failure, Process};
use gantry_model::container::ProcessConfig;
use std::sync::Arc;
use tokio_util::sync::{CancellationToken, DropGuard};

/// A handle to a running build. Dropping the last handle cancels the build.
#[derive(Clone)]
pub struct RunningBuild {
    outcome: Shared<BoxFuture<'static, Result<Arc<BuiltImage>, Error>>>,
    stop: CancellationToken,
    recipe: Arc<DockerfileSource>,
    debugger: Debugger,
    _guard: Arc<DropGuard>,
}

impl RunningBuild {
    /// Starts the build in a new task.
    pub(crate) fn start(prepared: PreparedBuild, recipe: Arc<DockerfileSource>) -> RunningBuild {
        let stop = CancellationToken::new();
        let (stopped, debugger) = (stop.clone(), prepared.debugger());
        let task = gantry_task::spawn(async move {
            tokio::select! {
                built = prepared.run() => built.map(Arc::new),
                () = stopped.cancelled() => Err(Cause::Cancelled("running its steps").into()),
            }
        });
        let outcome =
            async move { task.await.unwrap_or_else(|_| Err(Cause::Cancelled("running its steps").into())) };
        let guard = Arc::new(stop.clone().drop_guard());
        RunningBuild { outcome: outcome.boxed().shared(), stop, recipe, debugger, _guard: guard }
    }

    /// Returns the command of the `RUN` step that made the build fail, if any.
    pub(crate) fn failed_step(&self) -> Option<ProcessConfig> {
        let run = self.debugger.failed_command(self.outcome.peek()?.as_ref().err()?)?;
        Some(ProcessConfig {
            entrypoint: Some(run.arguments),
            user: run.user,
            working_dir: run.working_dir,
            ..ProcessConfig::default()
        })
    }

    /// Waits for the build to end, then runs a process in its image or failed step. Returns the exit code.
    pub(crate) async fn exec(&self, process: Process) -> Result<u32, Failure> {
        let outcome = self.outcome.clone().await;
        let target = match &outcome {
            Ok(image) => DebugTarget::Image(image),
            Err(error) if process.before_step => DebugTarget::BeforeStep(error),
            Err(error) => DebugTarget::AfterStep(error),
        };
        let started = self.debugger.start(target, process.program, process.tty).await;
        let mut started = started.map_err(|error| Failure::new(error.whole()))?;
        crate::debug::attach(started.process().ok_or_else(Failure::canceled)?, process.input, process.output)
            .await
    }

    /// Waits for the build to produce its image. If the build is canceled, waits for the build task to stop
    /// and then returns a cancellation error.
    pub(crate) async fn image(&self, build: &Build) -> Result<Arc<BuiltImage>, Failure> {
        let outcome = self.outcome.clone();
        tokio::select! {
            outcome = outcome.clone() => outcome.map_err(|error| self.recipe.failure(&error)),
            () = build.stopped().cancelled() => {
                self.stop.cancel();
                let _ = outcome.await;
                Err(Failure::canceled())
            }
        }
    }
}
