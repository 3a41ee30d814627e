//! Registry errors and their mapping to the distribution specification's error codes.

use std::io;

use axum::Json;
use axum::response::{IntoResponse, Response};
use gantry_images::content::ContentError;
use http::header::WWW_AUTHENTICATE;
use http::{HeaderValue, StatusCode};
use serde_json::json;

/// The `WWW-Authenticate` challenge for basic authentication.
pub(crate) const BASIC_CHALLENGE: &str = "Basic realm=\"Gantry registry\"";

/// A registry error. The message is sent to the client.
#[derive(Debug, thiserror::Error)]
pub enum Problem {
    /// A blob is not in the repository.
    #[error("blob {0} unknown to registry")]
    BlobUnknown(String),
    /// The upload request is invalid.
    #[error("blob upload invalid: {0}")]
    UploadInvalid(String),
    /// There is no such upload.
    #[error("blob upload unknown to registry")]
    UploadUnknown,
    /// An uploaded chunk does not start at the offset where the previous chunk ended.
    #[error(
        "blob upload: the chunk starts at offset {start}, but the registry expected the next chunk to \
         start at offset {offset}"
    )]
    OutOfOrder {
        /// Byte offset at which the chunk starts.
        start: u64,
        /// Number of bytes received so far.
        offset: u64,
    },
    /// The digest is malformed, or the content does not match it.
    #[error("{0}")]
    DigestInvalid(String),
    /// A manifest references content that is not in the repository.
    #[error("manifest references a manifest or blob that is unknown to the registry: {0}")]
    ManifestBlobUnknown(String),
    /// A manifest is malformed.
    #[error("manifest invalid: {0}")]
    ManifestInvalid(String),
    /// A manifest is not in the repository.
    #[error("manifest unknown: {0}")]
    ManifestUnknown(String),
    /// A manifest exceeds the size limit. Contains the limit in bytes.
    #[error("manifest is larger than {0} bytes")]
    ManifestTooLarge(u64),
    /// The repository name is invalid.
    #[error("invalid repository name")]
    NameInvalid,
    /// There is no such repository.
    #[error("repository name {0} not known to registry")]
    NameUnknown(String),
    /// The requested page size is not a number.
    #[error("invalid number of results requested: n={0:?}")]
    PageSize(String),
    /// The resource does not support the HTTP method.
    #[error("the operation is unsupported")]
    Unsupported,
    /// The request path does not match any registry endpoint.
    #[error("not found")]
    NotFound,
    /// The requested range is outside the blob. Contains the blob's size in bytes.
    #[error("requested range is outside of the blob, which is {0} bytes long")]
    Range(u64),
    /// The credentials are missing or insufficient. Contains the `WWW-Authenticate` challenge.
    #[error("authentication required")]
    Unauthorized(String),
    /// The external authorizer could not authenticate the client. Contains the reason.
    #[error("{0}")]
    Stranger(String),
    /// The client is rate-limited after too many failed logins.
    #[error("{0}")]
    TooMany(String),
    /// The client disconnected or sent a malformed body.
    #[error("failed to read the request body")]
    Body(#[source] io::Error),
    /// The registry does not accept writes. Contains the reason.
    #[error("this registry does not accept writes: {0}")]
    ReadOnly(&'static str),
    /// The external authorizer or a remote registry denied the request.
    #[error("{0}")]
    Denied(String),
    /// A dependency is temporarily unavailable, so a retry may succeed.
    #[error("{0}")]
    Waiting(String),
    /// Another registry holds the write lease on the storage.
    #[error("{0}")]
    Taken(String),
    /// The bucket rejected a request or lost data.
    #[error("bucket operation failed: {0}")]
    Bucket(String),
    /// An internal storage error. The cause is logged but not sent to the client.
    #[error("storage failed")]
    Storage(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl Problem {
    /// Returns whether the error is transient, so that a retry may succeed.
    pub fn may_pass(&self) -> bool {
        matches!(self, Problem::Waiting(_))
    }

    /// Returns the HTTP status code for this error.
    pub fn status(&self) -> StatusCode {
        match self {
            Problem::BlobUnknown(_)
            | Problem::UploadUnknown
            | Problem::ManifestUnknown(_)
            | Problem::NameUnknown(_)
            | Problem::NotFound => StatusCode::NOT_FOUND,
            Problem::UploadInvalid(_)
            | Problem::DigestInvalid(_)
            | Problem::ManifestBlobUnknown(_)
            | Problem::ManifestInvalid(_)
            | Problem::NameInvalid
            | Problem::PageSize(_)
            | Problem::Body(_) => StatusCode::BAD_REQUEST,
            Problem::OutOfOrder { .. } | Problem::Range(_) => StatusCode::RANGE_NOT_SATISFIABLE,
            Problem::ManifestTooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Problem::Unauthorized(_) | Problem::Stranger(_) => StatusCode::UNAUTHORIZED,
            Problem::TooMany(_) => StatusCode::TOO_MANY_REQUESTS,
            Problem::Denied(_) => StatusCode::FORBIDDEN,
            Problem::Unsupported | Problem::ReadOnly(_) => StatusCode::METHOD_NOT_ALLOWED,
            Problem::Waiting(_) | Problem::Taken(_) => StatusCode::SERVICE_UNAVAILABLE,
            Problem::Storage(_) | Problem::Bucket(_) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    fn code(&self) -> &'static str {
        match self {
            Problem::BlobUnknown(_) => "BLOB_UNKNOWN",
            Problem::UploadInvalid(_) | Problem::OutOfOrder { .. } | Problem::Body(_) => {
                "BLOB_UPLOAD_INVALID"
            }
            Problem::UploadUnknown => "BLOB_UPLOAD_UNKNOWN",
            Problem::DigestInvalid(_) => "DIGEST_INVALID",
            Problem::ManifestBlobUnknown(_) => "MANIFEST_BLOB_UNKNOWN",
            Problem::ManifestInvalid(_) => "MANIFEST_INVALID",
            Problem::ManifestUnknown(_) => "MANIFEST_UNKNOWN",
            Problem::ManifestTooLarge(_) => "SIZE_INVALID",
            Problem::NameInvalid => "NAME_INVALID",
            Problem::NameUnknown(_) => "NAME_UNKNOWN",
            Problem::Unauthorized(_) | Problem::Stranger(_) => "UNAUTHORIZED",
            Problem::TooMany(_) => "TOOMANYREQUESTS",
            // The OCI specification defines no error code for this case, so use the distribution project's.
            Problem::PageSize(_) => "PAGINATION_NUMBER_INVALID",
            Problem::Waiting(_) | Problem::Taken(_) => "UNAVAILABLE",
            Problem::Denied(_) => "DENIED",
            Problem::Unsupported | Problem::ReadOnly(_) => "UNSUPPORTED",
            Problem::NotFound => "NOT_FOUND",
            Problem::Range(_) => "RANGE_INVALID",
            Problem::Storage(_) | Problem::Bucket(_) => "UNKNOWN",
        }
    }
}

impl From<ContentError> for Problem {
    fn from(error: ContentError) -> Problem {
        match error {
            ContentError::Missing(digest) => Problem::BlobUnknown(digest.to_string()),
            ContentError::WrongDigest { .. } => Problem::DigestInvalid(error.to_string()),
            ContentError::WrongLength { .. } => Problem::UploadInvalid(error.to_string()),
            other => Problem::Storage(Box::new(other)),
        }
    }
}

impl From<gantry_s3::Error> for Problem {
    fn from(error: gantry_s3::Error) -> Problem {
        let text = gantry_model::error::chain(&error);
        match error.cause {
            gantry_s3::Cause::Spool(_) => Problem::Storage(Box::new(error)),
            cause if cause.is_transient() => {
                Problem::Waiting(format!("the registry's bucket is unavailable: {text}"))
            }
            _ => Problem::Bucket(text),
        }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        if let Problem::Storage(source) = &self {
            // Log the paths and causes, but return only a generic error to the client.
            tracing::error!(cause = gantry_model::error::chain(source.as_ref()), "registry storage failed");
        } else if self.status().is_server_error() {
            tracing::warn!(cause = %self, "registry request failed");
        }
        let body = json!({"errors": [{"code": self.code(), "message": self.to_string(), "detail": null}]});
        let mut response = (self.status(), Json(body)).into_response();
        let challenge = match &self {
            Problem::Unauthorized(challenge) => Some(challenge.as_str()),
            Problem::Stranger(_) => Some(BASIC_CHALLENGE),
            _ => None,
        };
        if let Some(Ok(value)) = challenge.map(|text| HeaderValue::from_bytes(text.as_bytes())) {
            response.headers_mut().insert(WWW_AUTHENTICATE, value);
        }
        response
    }
}
