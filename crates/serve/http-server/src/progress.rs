//! Long-running operations that stream JSON progress messages.
//!
//! If an operation fails before it sends a message, the client gets a normal HTTP error response. If the
//! operation fails later, the error is sent as the last message of the stream. If the client disconnects, the
//! operation is canceled.

use crate::{ApiError, Reply, stream};
use bytes::Bytes;
use futures_util::stream::{StreamExt, once, unfold};
use gantry_api::progress::JsonMessage;
use gantry_telemetry::span::carried;
use std::future::Future;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio_util::task::AbortOnDropHandle;

/// The channel on which an operation sends its progress messages.
pub type ProgressSender = UnboundedSender<JsonMessage>;

type Task = AbortOnDropHandle<Result<(), ApiError>>;

/// Runs `work` and streams its progress messages.
///
/// # Errors
///
/// Fails if `work` returns an error or panics before sending its first message.
pub async fn run<F, W>(work: F) -> Reply
where
    F: FnOnce(ProgressSender) -> W,
    W: Future<Output = Result<(), ApiError>> + Send + 'static,
{
    let (sender, mut receiver) = unbounded_channel();
    let task = AbortOnDropHandle::new(gantry_task::spawn(carried(work(sender))));
    let Some(first) = receiver.recv().await else {
        outcome(task).await?;
        return Ok(stream::chunks("application/json", futures_util::stream::empty()));
    };
    let rest = unfold(Some((receiver, task)), next);
    let lines = once(std::future::ready(first)).chain(rest).map(|message| Ok(Bytes::from(message.to_line())));
    Ok(stream::chunks("application/json", lines))
}

/// Like [`run`], but always responds with 200.
///
/// # Errors
///
/// Never fails. Errors from `work` are sent as the last message.
pub async fn run_with_inline_error<F, W>(work: F) -> Reply
where
    F: FnOnce(ProgressSender) -> W,
    W: Future<Output = Result<(), ApiError>> + Send + 'static,
{
    run(work).await.or_else(|error| {
        let line = Bytes::from(JsonMessage::failure(error.message).to_line());
        Ok(stream::chunks("application/json", once(std::future::ready(Ok(line)))))
    })
}

async fn next(
    state: Option<(UnboundedReceiver<JsonMessage>, Task)>,
) -> Option<(JsonMessage, Option<(UnboundedReceiver<JsonMessage>, Task)>)> {
    let (mut receiver, task) = state?;
    match receiver.recv().await {
        Some(message) => Some((message, Some((receiver, task)))),
        None => match outcome(task).await {
            Ok(()) => None,
            Err(error) => Some((JsonMessage::failure(error.message), None)),
        },
    }
}

async fn outcome(task: Task) -> Result<(), ApiError> {
    match task.await {
        Ok(result) => result,
        Err(error) => Err(ApiError::internal(format!("the operation was interrupted: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;

    async fn text(reply: Reply) -> String {
        let body = reply.unwrap().into_body().collect().await.unwrap().to_bytes();
        String::from_utf8(body.to_vec()).unwrap()
    }

    #[tokio::test]
    async fn a_failure_before_the_first_line_is_a_refusal() {
        let reply = run(|_reports| async { Err(ApiError::not_found("no such thing")) }).await;
        assert_eq!(reply.unwrap_err().message, "no such thing");
    }

    #[tokio::test]
    async fn a_failure_can_always_be_told_in_the_stream() {
        let reply = run_with_inline_error(|_reports| async { Err(ApiError::bad_request("rubbish")) }).await;
        assert!(text(reply).await.contains(r#""error":"rubbish""#));
    }

    #[tokio::test]
    async fn a_later_failure_is_the_last_line() {
        let reply = run(|reports: ProgressSender| async move {
            let _ = reports.send(JsonMessage::status("one"));
            Err(ApiError::internal("broke"))
        });
        let expected =
            "{\"status\":\"one\"}\r\n{\"errorDetail\":{\"message\":\"broke\"},\"error\":\"broke\"}\r\n";
        assert_eq!(text(reply.await).await, expected);
    }
}
