//! A build for one platform that runs while its client still talks.

use super::recipe::Recipe;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use gantry_builder::error::Cause;
use gantry_builder::{Built, Error, Prepared};
use gantry_buildkit::{Build, Failure};
use std::sync::Arc;
use tokio_util::sync::{CancellationToken, DropGuard};

/// A running build. It ends when the last handle is dropped.
#[derive(Clone)]
pub struct Running {
    outcome: Shared<BoxFuture<'static, Result<Arc<Built>, Error>>>,
    stop: CancellationToken,
    recipe: Arc<Recipe>,
    _guard: Arc<DropGuard>,
}

impl Running {
    /// Begins with the steps.
    pub(super) fn start(prepared: Prepared, recipe: Arc<Recipe>) -> Running {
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
        Running { outcome: outcome.boxed().shared(), stop, recipe, _guard: guard }
    }

    /// Waits for the image. When the client stops the build, all steps have ended before this does.
    pub(super) async fn image(&self, build: &Build) -> Result<Arc<Built>, Failure> {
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
