//! A build for one platform that runs while its client still talks.

use crate::dockerfile::DockerfileSource;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use gantry_builder::error::Cause;
use gantry_builder::{BuiltImage, Error, PreparedBuild};
use gantry_buildkit::{Build, Failure};
use std::sync::Arc;
use tokio_util::sync::{CancellationToken, DropGuard};

/// A running build. It ends when the last handle is dropped.
#[derive(Clone)]
pub struct RunningBuild {
    outcome: Shared<BoxFuture<'static, Result<Arc<BuiltImage>, Error>>>,
    stop: CancellationToken,
    recipe: Arc<DockerfileSource>,
    _guard: Arc<DropGuard>,
}

impl RunningBuild {
    /// Begins with the steps.
    pub(crate) fn start(prepared: PreparedBuild, recipe: Arc<DockerfileSource>) -> RunningBuild {
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let task = gantry_task::spawn(async move {
            tokio::select! {
                built = prepared.run() => built.map(Arc::new),
                () = stopped.cancelled() => Err(Cause::Cancelled("running its steps").into()),
            }
        });
        let outcome =
            async move { task.await.unwrap_or_else(|_| Err(Cause::Cancelled("running its steps").into())) };
        let guard = Arc::new(stop.clone().drop_guard());
        RunningBuild { outcome: outcome.boxed().shared(), stop, recipe, _guard: guard }
    }

    /// Waits for the image. When the client stops the build, all steps have ended before this does.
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
