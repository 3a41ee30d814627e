//! The audit record of a request in progress.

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

/// The maximum number of characters in a client-supplied audit field.
const MAX_FIELD_LEN: usize = 256;

/// An owned copy of an operation that was authorized.
#[derive(Debug, Clone)]
pub struct AllowedOperation(Verb, Kind, String, Labels);

impl AllowedOperation {
    /// Borrows the value as an [`Operation`].
    pub fn operation(&self) -> Operation<'_> {
        Operation::new(self.0, self.1, &self.2, &self.3)
    }
}

/// The audit record of one request. Clones share the same record.
#[derive(Clone)]
pub struct AuditEvent {
    /// The origin of the request.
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
    /// Creates an event. `request` is the method and path without the query string, which may contain
    /// secrets.
    pub fn new(log: &Arc<Log>, source: Source, request: &str) -> Self {
        let line = AuditEntry { from: source.to_string(), request: short(request), ..log.line() };
        Self { source, log: Arc::clone(log), state: Arc::new(Mutex::new(State { line, ..State::default() })) }
    }

    /// Creates a child event for one of the request's actions. The parent's own denial is then not logged,
    /// because the child entries cover it.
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

    /// Sets the client's actual or claimed user name, and the authentication method.
    pub fn is_of(&self, user: &str, by: &str) {
        let line = &mut self.state().line;
        (line.user, line.by) = (short(user), short(by));
    }

    /// Records the node that forwarded the request.
    pub fn is_through(&self, node: &str) {
        self.state().line.from = format!("{} at {node}", self.source);
    }

    /// Sets the request's verb and target resource.
    pub fn is_about(&self, verb: &str, kind: &str, name: &str) {
        let line = &mut self.state().line;
        (line.verb, line.kind, line.name) = (verb.to_owned(), kind.to_owned(), short(name));
    }

    /// Attaches a summary of the result, such as the new contents of an RBAC record.
    pub fn has_result(&self, detail: &str) {
        self.state().line.detail = detail.chars().take(8 * MAX_FIELD_LEN).collect();
    }

    /// Records an authorized operation, so that a streaming response can be rechecked against it.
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

    /// Suppresses logging of a denial. Used for throttled clients, for denials that another entry covers, and
    /// when auditing is off.
    pub fn keep_quiet(&self) {
        self.state().is_quiet = true;
    }

    /// Writes the entry before the request runs, so that it survives a daemon crash. Later calls do nothing.
    ///
    /// # Errors
    ///
    /// Returns 503 if the audit log cannot be written.
    pub fn begin(&self) -> Result<(), ApiError> {
        let mut state = self.state();
        if std::mem::replace(&mut state.is_begun, true) {
            return Ok(());
        }
        self.log.write(&state.line).map_err(|error| {
            ApiError::unavailable(format!(
                "request rejected because the audit log cannot be written: {error}. Ask an administrator \
                 to free disk space"
            ))
        })
    }

    /// Writes the final entry with the outcome, if [`Self::begin`] was called or the request was denied.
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
        // `Log::write` reports its own failures.
        drop(self.log.write(&state.line));
    }
}

impl<S: Sync> FromRequestParts<S> for AuditEvent {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        parts.extensions.get().cloned().ok_or_else(|| {
            ApiError::internal("the request did not pass through the authentication middleware")
        })
    }
}
