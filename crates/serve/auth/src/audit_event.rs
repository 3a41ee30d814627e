//! A visit: one request on its way into the audit log.

use crate::audit::Log;
use axum::extract::FromRequestParts;
use gantry_http_server::ApiError;
use gantry_http_server::peer::Source;
use gantry_rbac::audit::{AuditEntry, Outcome};
use gantry_rbac::{Kind, Labels, Operation, Verb};
use http::StatusCode;
use http::request::Parts;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;

/// The most characters of a client's text in a line.
const MAX_FIELD_LEN: usize = 256;

/// An act that was allowed.
#[derive(Debug, Clone)]
pub struct AllowedOperation(Verb, Kind, String, Labels);

impl AllowedOperation {
    /// The act.
    pub fn operation(&self) -> Operation<'_> {
        Operation::new(self.0, self.1, &self.2, &self.3)
    }
}

/// One request. Clones are handles to the same one.
#[derive(Clone)]
pub struct AuditEvent {
    /// Where it comes from.
    pub source: Source,
    log: Arc<Log>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    line: AuditEntry,
    is_begun: bool,
    is_quiet: bool,
    allowed: Vec<AllowedOperation>,
}

fn short(text: &str) -> String {
    text.chars().take(MAX_FIELD_LEN).collect()
}

impl AuditEvent {
    /// `request` is a method and a path, without the query: that may have secrets.
    pub fn new(log: &Arc<Log>, source: Source, request: &str) -> Self {
        let line = AuditEntry { from: source.to_string(), request: short(request), ..log.line() };
        Self { source, log: Arc::clone(log), state: Arc::new(Mutex::new(State { line, ..State::default() })) }
    }

    /// A visit for one of several things that this request does. Their lines stand for the request's own refusal.
    pub(crate) fn part(&self) -> Self {
        let mut state = self.state();
        state.is_quiet = true;
        let line = AuditEntry { time: self.log.line().time, ..state.line.clone() };
        let line = AuditEntry { status: None, outcome: Outcome::Begun, ..line };
        Self { state: Arc::new(Mutex::new(State { line, ..State::default() })), ..self.clone() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Notes who the client is, or says to be, and how it shows that.
    pub fn is_of(&self, user: &str, by: &str) {
        let line = &mut self.state().line;
        (line.user, line.by) = (short(user), short(by));
    }

    /// Notes at which node the client is.
    pub fn is_through(&self, node: &str) {
        self.state().line.from = format!("{} at {node}", self.source);
    }

    /// Notes what the request does.
    pub fn is_about(&self, verb: &str, kind: &str, name: &str) {
        let line = &mut self.state().line;
        (line.verb, line.kind, line.name) = (verb.to_owned(), kind.to_owned(), short(name));
    }

    /// Notes what a record of rights says after the request.
    pub fn has_result(&self, detail: &str) {
        self.state().line.detail = detail.chars().take(8 * MAX_FIELD_LEN).collect();
    }

    /// Remembers an act on which the answer depends.
    pub(crate) fn has_allowed(&self, operation: &Operation<'_>) {
        self.state().allowed.push(AllowedOperation(
            operation.verb,
            operation.kind,
            operation.name.to_owned(),
            operation.labels.clone(),
        ));
    }

    pub(crate) fn allowed(&self) -> Vec<AllowedOperation> {
        self.state().allowed.clone()
    }

    /// Keeps a refusal out of the log: one of somebody who guesses fast, one that another line has, or any while the log is not in use.
    pub fn keep_quiet(&self) {
        self.state().is_quiet = true;
    }

    /// Writes the line before anything is done, so that it is there if the daemon dies.
    pub fn begin(&self) -> Result<(), ApiError> {
        let mut state = self.state();
        if std::mem::replace(&mut state.is_begun, true) {
            return Ok(());
        }
        self.log.write(&state.line).map_err(|error| {
            ApiError::unavailable(format!(
                "the request is refused, because the audit log can't be written: {error}. An administrator can make room"
            ))
        })
    }

    /// Writes the line with its outcome, if the request was begun or is refused.
    pub fn end(&self, status: StatusCode) {
        let mut state = self.state();
        let is_refused = matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        if !state.is_begun && (!is_refused || state.is_quiet) {
            return;
        }
        state.line.status = Some(status.as_u16());
        state.line.outcome = match status {
            _ if is_refused => Outcome::Refused,
            _ if status.is_client_error() || status.is_server_error() => Outcome::Failed,
            _ => Outcome::Done,
        };
        // The log says so itself.
        drop(self.log.write(&state.line));
    }
}

impl<S: Sync> FromRequestParts<S> for AuditEvent {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        parts.extensions.get().cloned().ok_or_else(|| ApiError::internal("this request has passed no guard"))
    }
}
