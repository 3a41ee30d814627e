//! `Expect: 100-continue` (RFC 9110, section 10.1.1).
//!
//! hyper sends `100 Continue` to an HTTP/1.1 client when the body is first read. The body is therefore held
//! back until the backend has asked for it, which lets the backend reject an upload before it starts.

use http::header::{EXPECT, HeaderValue};
use http::{HeaderMap, Request, StatusCode};
use std::pin::Pin;
use std::time::Duration;
use tokio::sync::watch;

/// Time after which the body is sent anyway, because the backend may ignore `Expect`.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);

/// A future that completes when the body may be sent, or fails if it must not be.
pub type Permission = Pin<Box<dyn Future<Output = Result<(), Rejected>> + Send + Sync>>;

/// The error that closes a backend connection whose request body was not sent.
#[derive(Debug, thiserror::Error)]
#[error("the backend rejected the request before its body was sent")]
pub struct Rejected;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Decision {
    Pending,
    Continue,
    Reject,
}

/// A forwarded expectation. It must be kept until the response has been read.
#[derive(Debug, Clone)]
pub struct Expectation(watch::Sender<Decision>);

/// Returns whether the client waits for `100 Continue`.
pub fn is_requested(headers: &HeaderMap) -> bool {
    headers.get(EXPECT).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue"))
}

impl Expectation {
    /// Adds the expectation to a request.
    pub fn forward<B>(request: &mut Request<B>) -> (Self, Permission) {
        request.headers_mut().insert(EXPECT, HeaderValue::from_static("100-continue"));
        let (sender, mut decision) = watch::channel(Decision::Pending);
        let permission = async move {
            let _ = tokio::time::timeout(CONTINUE_TIMEOUT, decision.changed()).await;
            if *decision.borrow() != Decision::Reject {
                return Ok(());
            }
            // Failing any earlier would cut off the response.
            while decision.changed().await.is_ok() {}
            Err(Rejected)
        };
        (Self(sender), Box::pin(permission))
    }

    /// Records the status of an interim response.
    pub fn observe(&self, status: StatusCode) {
        if status == StatusCode::CONTINUE {
            self.0.send_replace(Decision::Continue);
        }
    }

    /// Records the status of the final response. A successful response may be a stream that needs the body.
    pub fn complete(&self, status: StatusCode) {
        if *self.0.borrow() == Decision::Pending {
            self.0.send_replace(if status.as_u16() < 300 { Decision::Continue } else { Decision::Reject });
        }
    }

    /// Returns whether the backend refused the request without asking for its body.
    pub fn is_rejected(&self) -> bool {
        *self.0.borrow() == Decision::Reject
    }
}
