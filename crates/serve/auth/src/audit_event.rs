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
pub struct AllowedOperation(Verb, Kind, String, Labels, bool);

impl AllowedOperation {
    /// Borrows the value as an [`Operation`].
    pub fn operation(&self) -> Operation<'_> {
        Operation { is_object: self.4, ..Operation::new(self.0, self.1, &self.2, &self.3) }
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
    is_target_kept: bool,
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

    /// Creates a separate audit event for one action within this request. A denial is then logged on that
    /// event rather than on the request's event.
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

    /// Records the client's user name, which may not be verified yet, and the authentication method.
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
        let State { line, is_target_kept: false, .. } = &mut *self.state() else { return };
        (line.verb, line.kind, line.name) = (verb.to_owned(), kind.to_owned(), short(name));
    }

    /// Keeps the target of a refusal, although the request goes on to find further ones.
    pub fn keep_target(&self) {
        self.state().is_target_kept = true;
    }

    /// Attaches a summary of the result, such as the new contents of an RBAC record.
    pub fn has_result(&self, detail: &str) {
        self.state().line.detail = detail.chars().take(8 * MAX_FIELD_LEN).collect();
    }

    /// Records an operation that was authorized for this request. While a response is streaming, the daemon
    /// uses these records to check that the client still has the required permissions.
    pub(crate) fn has_allowed(&self, operation: &Operation<'_>) {
        self.state().allowed.push(AllowedOperation(
            operation.verb,
            operation.kind,
            operation.name.to_owned(),
            operation.labels.clone(),
            operation.is_object,
        ));
    }

    pub(crate) fn allowed(&self) -> Vec<AllowedOperation> {
        self.state().allowed.clone()
    }

    /// Omits this denial from the audit log. Used when the client is throttled, another audit entry records
    /// the denial, or auditing is off.
    pub fn keep_quiet(&self) {
        self.state().is_quiet = true;
    }

    /// Writes the initial audit entry before the request is handled, so that the request is on record even if
    /// the daemon crashes. Only the first call writes an entry.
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

    /// If [`Self::begin`] was called or the request was denied, writes the final audit entry, which records
    /// the outcome.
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
