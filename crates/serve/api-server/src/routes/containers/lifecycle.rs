//! Container lifecycle endpoints: start, stop, kill, pause, wait and remove.

use super::applications;
use crate::daemon::{Daemon, Shared};
use axum::extract::Path;
use bytes::Bytes;
use futures_util::stream::once;
use gantry_api::container::{WaitError, WaitResponse};
use gantry_auth::{PinnedId, Principal};
use gantry_engine::{ErrorKind, RemoveOptions, WaitCondition};
use gantry_executor::{LABEL_SERVICE_NAME, LABEL_TASK_ID};
use gantry_http_server::{ApiError, Reply, RequestContext, stream};
use gantry_model::container::{ContainerStatus, StopTimeout};
use http::{HeaderMap, StatusCode, header};
use jiff::Timestamp;

pub(super) async fn start(
    daemon: Shared,
    principal: Principal,
    PinnedId(id): PinnedId,
    call: RequestContext,
    headers: HeaderMap,
) -> Reply {
    if has_body(&headers) {
        return Err(ApiError::bad_request(
            "starting container with non-empty request body was deprecated since API v1.22 and removed in \
             v1.24",
        ));
    }
    if call.query.text("checkpoint").is_some() {
        return Err(ApiError::not_implemented("checkpoints are not supported"));
    }
    if !applications::start(&daemon, &principal, &id).await? {
        check_not_prepared(&daemon, &id)?;
        daemon.engine.containers.start(&id).await?;
    }
    stream::empty(StatusCode::NO_CONTENT)
}

/// Rejects a manual start if the container belongs to a service task and the node has not started the
/// container yet. The node may be waiting on purpose, because another container that writes the same data has
/// to exit first.
fn check_not_prepared(daemon: &Daemon, id: &str) -> Result<(), ApiError> {
    let view = daemon.engine.containers.get(id)?;
    let labels = &view.spec.program.labels;
    let is_prepared = labels.contains_key(LABEL_TASK_ID) && view.state.status == ContainerStatus::Created;
    let Some(service) = labels.get(LABEL_SERVICE_NAME).filter(|_| is_prepared) else { return Ok(()) };
    Err(ApiError::conflict(format!(
        "cannot start container {} manually because service {service} starts its own containers. To see \
         why the container has not started yet, run `gantry service ps {service}`",
        view.name
    )))
}

pub(super) async fn stop(daemon: Shared, PinnedId(id): PinnedId, call: RequestContext) -> Reply {
    daemon.engine.containers.stop(&id, call.query.text("signal"), timeout(&call)?).await?;
    stream::empty(StatusCode::NO_CONTENT)
}

pub(super) async fn restart(
    daemon: Shared,
    principal: Principal,
    PinnedId(id): PinnedId,
    call: RequestContext,
) -> Reply {
    let timeout = timeout(&call)?;
    if !applications::start(&daemon, &principal, &id).await? {
        check_not_prepared(&daemon, &id)?;
        daemon.engine.containers.restart(&id, call.query.text("signal"), timeout).await?;
    }
    stream::empty(StatusCode::NO_CONTENT)
}

/// Returns whether the request body is longer than a placeholder such as `null` or `{}`. Old clients send a
/// `HostConfig` in the body of a start request. If the daemon ignored that body, the container would start
/// with the wrong settings.
fn has_body(headers: &HeaderMap) -> bool {
    let length =
        headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    length.map_or(headers.contains_key(header::TRANSFER_ENCODING), |length| length > 7)
}

/// Parses the stop timeout parameter `t`, in seconds. A negative value means no limit.
fn timeout(call: &RequestContext) -> Result<Option<StopTimeout>, ApiError> {
    Ok(call.query.number("t")?.map(StopTimeout::from_seconds))
}

pub(super) async fn kill(daemon: Shared, PinnedId(id): PinnedId, call: RequestContext) -> Reply {
    daemon.engine.containers.kill(&id, call.query.text("signal")).await?;
    stream::empty(StatusCode::NO_CONTENT)
}

pub(super) async fn pause(daemon: Shared, PinnedId(id): PinnedId) -> Reply {
    daemon.engine.containers.pause(&id).await?;
    stream::empty(StatusCode::NO_CONTENT)
}

pub(super) async fn unpause(daemon: Shared, PinnedId(id): PinnedId) -> Reply {
    daemon.engine.containers.unpause(&id).await?;
    stream::empty(StatusCode::NO_CONTENT)
}

pub(super) async fn resize(daemon: Shared, PinnedId(id): PinnedId, call: RequestContext) -> Reply {
    let (rows, columns) = size(&call)?;
    daemon.engine.containers.resize(&id, rows, columns).await?;
    stream::empty(StatusCode::OK)
}

/// Parses the parameters `h` and `w` into rows and columns.
pub(crate) fn size(call: &RequestContext) -> Result<(u16, u16), ApiError> {
    Ok((side(call, "h", "height")?, side(call, "w", "width")?))
}

/// Parses a terminal's width or height as a `u32`, using Docker's rules and error messages. The result is
/// capped at `u16::MAX`, because the kernel stores terminal sizes in 16 bits.
fn side(call: &RequestContext, name: &str, means: &str) -> Result<u16, ApiError> {
    use std::num::IntErrorKind::{NegOverflow, PosOverflow};
    let text = call.query.get(name).unwrap_or_default();
    let refused = |reason| ApiError::bad_request(format!("invalid resize {means} {text:?}: {reason}"));
    let number: i64 = text.parse().map_err(|error: std::num::ParseIntError| match error.kind() {
        PosOverflow | NegOverflow => refused("value out of range"),
        _ => refused("invalid syntax"),
    })?;
    let number = u32::try_from(number).map_err(|_| refused("value out of range"))?;
    Ok(u16::try_from(number).unwrap_or(u16::MAX))
}

pub(super) async fn remove(daemon: Shared, PinnedId(id): PinnedId, call: RequestContext) -> Reply {
    let options = RemoveOptions {
        force: call.query.flag("force"),
        volumes: call.query.flag("v"),
        link: call.query.flag("link"),
    };
    let found = daemon.engine.containers.get(&id)?;
    match daemon.engine.containers.remove(found.id.as_str(), options).await {
        // This request killed the container, and auto-remove deleted it first.
        Err(error) if options.force && error.kind() == ErrorKind::NotFound => {}
        result => result?,
    }
    stream::empty(StatusCode::NO_CONTENT)
}

/// Handles `docker rm --link CONTAINER/ALIAS`.
pub(super) async fn remove_link(
    daemon: Shared,
    Path((id, alias)): Path<(String, String)>,
    call: RequestContext,
) -> Reply {
    let link = format!("{id}/{alias}");
    if !call.query.flag("link") {
        return Err(ApiError::not_found(format!("No such container: {link}")));
    }
    daemon.engine.containers.remove(&link, RemoveOptions { link: true, ..RemoveOptions::default() }).await?;
    stream::empty(StatusCode::NO_CONTENT)
}

/// Waits for a container. The response headers are sent immediately to confirm that the wait is registered,
/// and the body follows when the condition is met.
pub(super) async fn wait(daemon: Shared, PinnedId(id): PinnedId, call: RequestContext) -> Reply {
    let condition = match call.query.text("condition") {
        None | Some("not-running") => WaitCondition::NotRunning,
        Some("next-exit") => WaitCondition::NextExit,
        Some("removed") => WaitCondition::Removed,
        Some(other) => return Err(ApiError::bad_request(format!("invalid condition: {other:?}"))),
    };
    let wait = daemon.engine.containers.wait(&id, condition)?;
    let id = daemon.engine.containers.get(&id).map_or(id, |view| view.id.to_string());
    let answer = async move {
        let ended = wait.done().await;
        // A removed container may still have output in flight. A container that never ran has none.
        let end =
            daemon.engine.containers.get(&id).map_or(Some(Timestamp::now()), |view| view.state.finished_at);
        if let Some(end) = end {
            daemon.state.relays.flushed(&id, end).await;
        }
        let response = match ended {
            // Omit the error: the start request already reports it, and the client would print it twice.
            Ok(exit) => WaitResponse { status_code: i64::from(exit.code), error: None },
            Err(error) => {
                WaitResponse { status_code: -1, error: Some(WaitError { message: error.full_message() }) }
            }
        };
        let mut line = serde_json::to_vec(&response).map_err(std::io::Error::other)?;
        line.push(b'\n');
        Ok(Bytes::from(line))
    };
    Ok(stream::chunks("application/json", once(answer)))
}
