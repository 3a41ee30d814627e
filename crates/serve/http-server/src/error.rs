//! API errors. This is the only module that maps the errors of lower crates to HTTP status codes.

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use gantry_api::error::{ErrorBody, ErrorKind, ObjectKind, RefusedObject};
use gantry_api::filters::FilterError;
use gantry_api::query::QueryError;
use gantry_api::time::InvalidTime;
use gantry_model::error::chain;
use gantry_rbac::policy::AuthnError;
use http::{HeaderValue, StatusCode, header};

/// The result of a handler.
pub type Reply = Result<Response, ApiError>;

/// An error that is returned to the client as a JSON response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiError {
    /// The HTTP status.
    pub status: StatusCode,
    /// The complete message.
    pub message: String,
    /// The machine-readable error kind, set only for errors that clients handle specifically.
    pub kind: Option<ErrorKind>,
    object: Option<Box<(ObjectKind, String)>>,
    /// The length in bytes of the prefix that [`Self::reason`] strips from `message`, or 0 if there is no
    /// prefix.
    prefix_len: usize,
}

impl ApiError {
    /// Creates an error with the given status.
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self {
            status,
            message: gantry_model::error::plain(message.into()),
            kind: None,
            object: None,
            prefix_len: 0,
        }
    }

    fn with_prefix(self, prefix: &str) -> Self {
        let prefix = format!("{prefix}: ");
        Self { message: format!("{prefix}{}", self.message), prefix_len: prefix.len(), ..self }
    }

    /// Returns the message without the prefix from [`Self::unauthorized`], [`Self::denied`] or
    /// [`Self::about`].
    pub fn reason(&self) -> &str {
        self.message.get(self.prefix_len..).unwrap_or(&self.message)
    }

    /// Records which object in the request caused the error, and prefixes the message with that object's kind
    /// and name.
    pub fn about(self, kind: ObjectKind, name: String) -> Self {
        let error = self.with_prefix(&format!("{} {name}", kind.as_str()));
        Self { object: Some(Box::new((kind, name))), ..error }
    }

    /// Returns 401 for a login that has the right password, and also needs a one-time code.
    pub fn code_required() -> Self {
        Self::unauthorized("enter the one-time code from your authenticator, or a recovery code")
            .of_kind(Some(ErrorKind::CodeRequired))
    }

    /// Sets the machine-readable error kind.
    pub fn of_kind(self, kind: Option<ErrorKind>) -> Self {
        Self { kind, ..self }
    }

    /// Creates a `400 Bad Request` error.
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// Creates a `401 Unauthorized` error with the prefix "authentication required".
    pub fn unauthorized(reason: impl std::fmt::Display) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, reason.to_string()).with_prefix("authentication required")
    }

    /// Creates a `403 Forbidden` error with the prefix "permission denied".
    pub fn denied(reason: impl Into<String>) -> Self {
        Self::forbidden(reason).with_prefix("permission denied")
    }

    /// Creates a `404 Not Found` error.
    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    /// Creates a `403 Forbidden` error.
    pub fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }

    /// Creates a `409 Conflict` error.
    pub fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, message)
    }

    /// Creates a `500 Internal Server Error`.
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }

    /// Creates a `501 Not Implemented` error.
    pub fn not_implemented(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, message)
    }

    /// Creates a `503 Service Unavailable` error.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }
}

impl std::error::Error for ApiError {}

impl std::fmt::Display for ApiError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        // A 304 response cannot have a body.
        if self.status == StatusCode::NOT_MODIFIED {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = self.status;
            return response;
        }
        tracing::debug!(status = self.status.as_u16(), message = %self.message, "refused");
        let object = self.object.as_deref().map(|(kind, name)| {
            Box::new(RefusedObject { kind: *kind, name: name.clone(), reason: self.reason().to_owned() })
        });
        let text = serde_json::to_vec(&ErrorBody { message: self.message, kind: self.kind, object })
            .unwrap_or_default();
        let mut response = Response::new(Body::from(text));
        *response.status_mut() = self.status;
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response
    }
}

impl From<gantry_engine::Error> for ApiError {
    fn from(error: gantry_engine::Error) -> Self {
        use gantry_engine::ErrorKind as Kind;
        let status = match error.kind() {
            Kind::NotFound => StatusCode::NOT_FOUND,
            Kind::Conflict => StatusCode::CONFLICT,
            Kind::InvalidParameter => StatusCode::BAD_REQUEST,
            Kind::Forbidden => StatusCode::FORBIDDEN,
            Kind::NotModified => StatusCode::NOT_MODIFIED,
            Kind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Kind::NotImplemented => StatusCode::NOT_IMPLEMENTED,
            Kind::System => StatusCode::INTERNAL_SERVER_ERROR,
        };
        use gantry_engine::Error;
        let kind = match &error {
            Error::NoSuchContainer(_) => Some(ErrorKind::NoSuchContainer),
            Error::NoSuchImage(_) => Some(ErrorKind::NoSuchImage),
            _ if error.is_port_allocated() => Some(ErrorKind::PortAllocated),
            _ if error.exit_code() == Some(127) => Some(ErrorKind::ProgramNotFound),
            _ if error.exit_code() == Some(126) => Some(ErrorKind::ProgramNotExecutable),
            _ if status == StatusCode::NOT_FOUND => Some(ErrorKind::NotFound),
            _ => None,
        };
        Self::new(status, error.full_message()).of_kind(kind)
    }
}

impl From<gantry_images::Error> for ApiError {
    fn from(error: gantry_images::Error) -> Self {
        use gantry_images::ErrorKind as Kind;
        let status = match error.kind() {
            Kind::NotFound => StatusCode::NOT_FOUND,
            Kind::Conflict => StatusCode::CONFLICT,
            Kind::Invalid => StatusCode::BAD_REQUEST,
            // A 401 from a registry must not be mistaken for a 401 from this API.
            Kind::Unauthorized | Kind::Unavailable | Kind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, chain(&error))
    }
}

impl From<gantry_network::NetworkError> for ApiError {
    fn from(error: gantry_network::NetworkError) -> Self {
        use gantry_network::ErrorKind as Kind;
        let status = match error.kind() {
            Kind::NotFound => StatusCode::NOT_FOUND,
            Kind::Invalid => StatusCode::BAD_REQUEST,
            Kind::Conflict => StatusCode::CONFLICT,
            Kind::Forbidden => StatusCode::FORBIDDEN,
            Kind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, chain(&error))
    }
}

impl From<gantry_cluster::Error> for ApiError {
    fn from(error: gantry_cluster::Error) -> Self {
        use gantry_cluster::ErrorKind as Kind;
        let status = match error.kind {
            Kind::NotFound => StatusCode::NOT_FOUND,
            Kind::InvalidArgument | Kind::FailedPrecondition => StatusCode::BAD_REQUEST,
            Kind::AlreadyExists => StatusCode::CONFLICT,
            Kind::PermissionDenied => StatusCode::FORBIDDEN,
            Kind::Unavailable | Kind::NotManager | Kind::NotInSwarm | Kind::AlreadyInSwarm => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Kind::Unsupported => StatusCode::NOT_IMPLEMENTED,
            Kind::OutOfSequence | Kind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let kind = match error.kind {
            Kind::NotManager | Kind::NotInSwarm => Some(ErrorKind::NotManager),
            _ if error.is_no_leader => Some(ErrorKind::NoLeader),
            _ => None,
        };
        Self::new(status, error.message).of_kind(kind)
    }
}

impl From<gantry_api::config::Invalid> for ApiError {
    fn from(error: gantry_api::config::Invalid) -> Self {
        Self::bad_request(error.to_string())
    }
}

impl From<QueryError> for ApiError {
    fn from(error: QueryError) -> Self {
        Self::bad_request(error.to_string())
    }
}

impl From<FilterError> for ApiError {
    fn from(error: FilterError) -> Self {
        Self::bad_request(error.to_string())
    }
}

impl From<InvalidTime> for ApiError {
    fn from(error: InvalidTime) -> Self {
        Self::bad_request(error.to_string())
    }
}

impl From<AuthnError> for ApiError {
    fn from(error: AuthnError) -> Self {
        let is_token = matches!(error, AuthnError::NoToken | AuthnError::Expired(_));
        Self::unauthorized(error).of_kind(is_token.then_some(ErrorKind::InvalidToken))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_body_names_the_refused_object_and_its_reason() {
        let mut error = ApiError::denied("no");
        error.message += ", really";
        assert_eq!(error.reason(), "no, really");
        let response = error.about(ObjectKind::Service, "shop_web".to_owned()).into_response();
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        assert_eq!(
            serde_json::from_slice::<serde_json::Value>(&body).unwrap(),
            serde_json::json!({
                "message": "service shop_web: permission denied: no, really",
                "object": {"kind": "service", "name": "shop_web", "reason": "permission denied: no, really"},
            })
        );
    }
}
