//! Container attach, which hijacks the connection for the container's stdio.

use crate::daemon::Shared;
use axum::body::Body;
use gantry_auth::PinnedId;
use gantry_engine::{AttachOptions, Attachment};
use gantry_http_server::websocket::{Handshake, Payload};
use gantry_http_server::{ApiError, Hijack, InputEnd, Reply, RequestContext};
use http::HeaderMap;

pub(super) async fn attach(
    daemon: Shared,
    PinnedId(id): PinnedId,
    call: RequestContext,
    hijack: Hijack,
    body: Body,
) -> Reply {
    let (attachment, at_end) = open(&daemon, &id, options(&call)?).await?;
    hijack.respond(attachment, at_end, call.since(42), body)
}

/// Attaches over a WebSocket, for browser-based terminals.
pub(super) async fn websocket(
    daemon: Shared,
    PinnedId(id): PinnedId,
    call: RequestContext,
    headers: HeaderMap,
    hijack: Hijack,
) -> Reply {
    let mut options = options(&call)?;
    if !call.since(42) {
        (options.stdin, options.stdout, options.stderr) = (true, true, true);
    }
    let payload = if call.since(28) { Payload::Binary } else { Payload::Text };
    daemon.engine.containers.get(&id)?;
    let handshake = Handshake::read(&headers, payload)?;
    let (attachment, at_end) = open(&daemon, &id, options).await?;
    hijack.respond_websocket(&handshake, attachment, at_end)
}

async fn open(daemon: &Shared, id: &str, options: AttachOptions) -> Result<(Attachment, InputEnd), ApiError> {
    let view = daemon.engine.containers.get(id)?;
    let attachment = daemon.engine.processes.attach(id, options).await?;
    let at_end = if view.spec.stdin_once && !view.spec.tty { InputEnd::Close } else { InputEnd::Detach };
    Ok((daemon.state.relays.count(view.id.as_str(), attachment), at_end))
}

fn options(call: &RequestContext) -> Result<AttachOptions, ApiError> {
    let query = &call.query;
    Ok(AttachOptions {
        stdin: query.flag("stdin"),
        stdout: query.flag("stdout"),
        stderr: query.flag("stderr"),
        logs: query.flag("logs"),
        stream: query.flag("stream"),
        detach_keys: query.text("detachKeys").map(detach_keys).transpose()?,
    })
}

/// Parses a detach key sequence such as `ctrl-p,ctrl-q` or `a,b`.
pub(crate) fn detach_keys(text: &str) -> Result<Vec<u8>, ApiError> {
    let bad = |part: &str| {
        ApiError::bad_request(format!("Invalid escape keys ({text}) provided: {part:?} is not a valid key"))
    };
    text.split(',')
        .map(|part| match (part.as_bytes(), part.strip_prefix("ctrl-").map(str::as_bytes)) {
            ([key], _) => Ok(*key),
            (_, Some([letter @ b'a'..=b'z'])) => Ok(letter - b'a' + 1),
            (_, Some(b"@")) => Ok(0),
            (_, Some(b"[")) => Ok(27),
            (_, Some(b"\\")) => Ok(28),
            (_, Some(b"]")) => Ok(29),
            (_, Some(b"^")) => Ok(30),
            (_, Some(b"_")) => Ok(31),
            _ => Err(bad(part)),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detach_keys_are_dockers() {
        assert_eq!(detach_keys("ctrl-p,ctrl-q").unwrap(), [16, 17]);
        assert_eq!(detach_keys("a,ctrl-[").unwrap(), [b'a', 27]);
        assert!(detach_keys("ctrl-p,").is_err());
        assert!(detach_keys("shift-x").is_err());
    }
}
