//! Post-start and pre-stop hooks, which run inside a task's container.

use crate::failure::Failure;
use futures_util::StreamExt;
use gantry_cluster::executor::TaskError;
use gantry_engine::{Engine, ExecSpec, ExecStart};
use gantry_model::container::StopTimeout;
use gantry_model::id::ContainerId;
use gantry_model::service::Hook;
use std::time::Duration;

/// Pre-stop timeout for containers without a finite stop timeout.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of trailing output bytes included in a hook error.
pub(crate) const OUTPUT_TAIL_BYTES: usize = 500;

/// Returns the time allowed for pre-stop work.
pub(crate) fn time_of(grace: Option<StopTimeout>) -> Duration {
    match grace {
        Some(StopTimeout::After(time)) => time,
        Some(StopTimeout::Never) | None => DEFAULT_TIMEOUT,
    }
}

/// Runs the post-start hooks in order. The first failure fails the task.
pub(crate) async fn after_start(
    engine: &Engine,
    container: &ContainerId,
    hooks: &[Hook],
) -> Result<(), TaskError> {
    for hook in hooks {
        run(engine, container, hook).await?;
    }
    Ok(())
}

/// Runs the pre-stop hooks in order. Failures and timeouts are logged and do not prevent the stop.
pub(crate) async fn before_stop(
    engine: &Engine,
    container: &ContainerId,
    hooks: &[Hook],
    grace: Option<StopTimeout>,
) {
    let grace = time_of(grace);
    let all = async {
        for hook in hooks {
            if let Err(error) = run(engine, container, hook).await {
                tracing::warn!(%container, error = error.to_string(), "pre-stop hook failed");
            }
        }
    };
    if tokio::time::timeout(grace, all).await.is_err() {
        tracing::warn!(%container, "pre-stop hooks exceeded the task's grace period");
    }
}

async fn run(engine: &Engine, container: &ContainerId, hook: &Hook) -> Result<(), TaskError> {
    let line = hook.command.join(" ");
    let failed = |source| Failure::Hook { line: line.clone(), source };
    let spec = ExecSpec {
        cmd: hook.command.clone(),
        env: hook.env.clone(),
        working_dir: hook.working_dir.clone(),
        user: hook.user.clone(),
        privileged: hook.privileged,
        attach_stdout: true,
        attach_stderr: true,
        ..ExecSpec::default()
    };
    let exec = engine.processes.create(container.as_str(), spec).await.map_err(failed)?;
    let how = ExecStart::Attached { console_size: None };
    let attached = engine.processes.start(&exec, how).await.map_err(failed)?;
    let mut said = Vec::new();
    if let Some(mut attached) = attached {
        while let Some(Ok(frame)) = attached.output.next().await {
            said.extend_from_slice(&frame.bytes);
            said.drain(..said.len().saturating_sub(OUTPUT_TAIL_BYTES));
        }
    }
    match engine.processes.wait(&exec).await.map_err(failed)? {
        0 => Ok(()),
        code => {
            Err(Failure::HookExit { line, code, output: String::from_utf8_lossy(&said).trim().to_owned() }
                .into())
        }
    }
}
