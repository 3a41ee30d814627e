//! Programs that run in a task's container after its start and before its end.

use crate::failure::Failure;
use futures_util::StreamExt;
use gantry_cluster::executor::TaskError;
use gantry_engine::{Engine, ExecSpec, ExecStart};
use gantry_model::container::StopTimeout;
use gantry_model::id::ContainerId;
use gantry_model::service::Hook;
use std::time::Duration;

/// How long that is if the container may take any time.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// So many of the last bytes of a program's output go into the error.
const OUTPUT_TAIL_BYTES: usize = 500;

/// How long what comes before a container's end may take.
pub(crate) fn time_of(grace: Option<StopTimeout>) -> Duration {
    match grace {
        Some(StopTimeout::After(time)) => time,
        Some(StopTimeout::Never) | None => DEFAULT_TIMEOUT,
    }
}

/// Runs the programs one after the other. The first one that fails ends the task.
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

/// Runs the programs one after the other. Neither a failure nor a program without an end keeps the container from
/// stopping.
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
                tracing::warn!(%container, error = error.to_string(), "a program before the end of a task");
            }
        }
    };
    if tokio::time::timeout(grace, all).await.is_err() {
        tracing::warn!(%container, "the programs before the end of a task took longer than its grace period");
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
