//! The `/exec` and `/containers/{id}/exec` endpoints, which run additional processes in running containers.

use super::containers::lifecycle_size;
use crate::daemon::Shared;
use crate::routing::{Params, Routes};
use axum::body::Body;
use axum::extract::{FromRequest, Path, Request};
use bytes::Bytes;
use gantry_api::container::IdResponse;
use gantry_api::exec::{ExecCreateBody, ExecInspect, ExecProcess, ExecStartBody};
use gantry_auth::{PinnedId, Principal};
use gantry_endpoints::docker;
use gantry_endpoints::node::OpenTerminal;
use gantry_engine::error::Conflict;
use gantry_engine::{ExecSpec, ExecStart, ExecView, Processes};
use gantry_http_server::websocket::{Handshake, Payload};
use gantry_http_server::{ApiError, Hijack, InputEnd, Json, Reply, RequestContext, stream};
use gantry_rbac::Kind;
use http::{HeaderMap, StatusCode};
use rustix::process::{Pid, Signal, kill_process};

pub(super) fn routes() -> Routes {
    Routes::default()
        .raw_endpoint::<docker::CreateExec, _>(create)
        .raw_endpoint::<docker::StartExec, _>(start)
        .raw_endpoint::<docker::ResizeExec, _>(resize)
        .raw_endpoint::<docker::InspectExec, _>(inspect)
        .raw_endpoint::<OpenTerminal, _>(terminal)
}

async fn create(
    daemon: Shared,
    principal: Principal,
    PinnedId(id): PinnedId,
    Json(body): Json<ExecCreateBody>,
) -> Reply {
    if body.cmd.is_empty() {
        return Err(ApiError::bad_request("No exec command specified"));
    }
    if body.privileged {
        let labels = daemon.engine.containers.get(&id)?.spec.program.labels;
        gantry_auth::admission::Admission::new(&daemon.authorizer, &principal, &labels)
            .part(Kind::Privileged, "mode")?;
    }
    let spec = ExecSpec {
        cmd: body.cmd,
        env: body.env,
        working_dir: body.working_dir,
        user: body.user,
        privileged: body.privileged,
        tty: body.tty,
        attach_stdin: body.attach_stdin,
        attach_stdout: body.attach_stdout,
        attach_stderr: body.attach_stderr,
        detach_keys: body.detach_keys,
        console_size: body.console_size.map(|[rows, columns]| (rows, columns)),
    };
    let id = daemon.engine.processes.create(&id, spec).await?;
    stream::with_status(StatusCode::CREATED, &IdResponse { id: id.into() })
}

async fn start(
    daemon: Shared,
    Path(id): Path<String>,
    call: RequestContext,
    hijack: Hijack,
    request: Request,
) -> Reply {
    let takes_over = request.headers().contains_key(http::header::UPGRADE);
    let Json(body): Json<ExecStartBody> = Json::from_request(request, &()).await?;
    let how = if body.detach {
        ExecStart::Detached
    } else {
        let console_size =
            body.console_size.map(|[rows, columns]| (rows, columns)).filter(|size| *size != (0, 0));
        ExecStart::Attached { console_size }
    };
    let started = match daemon.engine.processes.start(&Processes::parse_id(&id)?, how).await {
        // Compose starts an exec by attaching and then starts it again, and treats an error status as a
        // command failure. Like Docker, report the conflict in the output stream instead.
        Err(gantry_engine::Error::Conflict(refusal @ Conflict::ExecStarted { .. }))
            if !body.detach && !takes_over =>
        {
            let output = futures_util::stream::iter([Ok(Bytes::from(format!("{refusal}\r\n")))]);
            return Ok(stream::chunks(stream::RAW, output));
        }
        started => started?,
    };
    match started {
        Some(mut attachment) => {
            let at_end = if attachment.tty { InputEnd::Detach } else { InputEnd::Close };
            // The start request determines the output framing, regardless of whether the process has a TTY.
            attachment.tty = body.tty;
            hijack.respond(attachment, at_end, call.since(42), Body::empty())
        }
        None => Ok(axum::response::Response::new(Body::empty())),
    }
}

/// Starts an exec with its stdio attached to a WebSocket, for browser-based terminals.
async fn terminal(
    daemon: Shared,
    Params(OpenTerminal { id, h, w }): Params<OpenTerminal>,
    headers: HeaderMap,
    hijack: Hijack,
) -> Reply {
    let handshake = Handshake::read(&headers, Payload::Binary)?;
    let console_size = Some((h.unwrap_or(0), w.unwrap_or(0))).filter(|size| *size != (0, 0));
    let id = Processes::parse_id(&id)?;
    let started = daemon.engine.processes.start(&id, ExecStart::Attached { console_size }).await?;
    let attachment = started.ok_or_else(|| {
        ApiError::internal("cannot attach to the exec process: it was started without stdio streams")
    })?;
    // Closing the page terminates the shell and all its descendants.
    let hang_up = async move {
        if let Ok(exec) = daemon.engine.processes.get(&id)
            && exec.running
        {
            hang_up(exec.pid);
        }
    };
    hijack.respond_websocket_then(&handshake, attachment, InputEnd::Detach, hang_up)
}

/// Sends `SIGHUP` to a process and all its descendants, children first.
fn hang_up(pid: i32) {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    for thread in threads {
        let children = std::fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        children.split_whitespace().filter_map(|child| child.parse().ok()).for_each(hang_up);
    }
    if let Some(pid) = Pid::from_raw(pid) {
        // The process may have already exited.
        let _ended = kill_process(pid, Signal::HUP);
    }
}

async fn resize(daemon: Shared, Path(id): Path<String>, call: RequestContext) -> Reply {
    let (rows, columns) = lifecycle_size(&call)?;
    daemon.engine.processes.resize(&Processes::parse_id(&id)?, rows, columns).await?;
    stream::empty(StatusCode::OK)
}

async fn inspect(daemon: Shared, Path(id): Path<String>) -> Reply {
    stream::json(&view(daemon.engine.processes.get(&Processes::parse_id(&id)?)?))
}

fn view(exec: ExecView) -> ExecInspect {
    let mut words = exec.spec.cmd.into_iter();
    ExecInspect {
        id: exec.id.into(),
        running: exec.running,
        exit_code: exec.exit_code.map(i64::from),
        process_config: ExecProcess {
            tty: exec.spec.tty,
            entrypoint: words.next().unwrap_or_default(),
            arguments: words.collect(),
            privileged: exec.spec.privileged,
            user: exec.spec.user,
        },
        open_stdin: exec.spec.attach_stdin,
        open_stderr: exec.spec.attach_stderr,
        open_stdout: exec.spec.attach_stdout,
        can_remove: exec.exit_code.is_some(),
        container_id: exec.container.to_string(),
        detach_keys: exec.spec.detach_keys,
        pid: i64::from(exec.pid),
    }
}
