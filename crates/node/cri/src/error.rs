//! Conversions to gRPC statuses. The kubelet acts on their codes.

use gantry_model::error::chain;
use std::path::Path;
use tonic::{Code, Status};

pub type Result<T> = std::result::Result<T, Status>;

pub fn engine(error: gantry_engine::Error) -> Status {
    use gantry_engine::ErrorKind as Kind;
    let code = match error.kind() {
        Kind::NotFound => Code::NotFound,
        Kind::Conflict | Kind::NotModified | Kind::Forbidden => Code::FailedPrecondition,
        Kind::InvalidParameter => Code::InvalidArgument,
        Kind::Unavailable => Code::Unavailable,
        Kind::NotImplemented => Code::Unimplemented,
        Kind::System => Code::Unknown,
    };
    Status::new(code, shortened(&error.full_message()))
}

pub fn unknown(error: impl std::error::Error + 'static) -> Status {
    Status::unknown(chain(&error))
}

/// Cuts the middle out of a long message. An image can make one of any length, and clients limit the size of
/// a status.
pub fn shortened(message: &str) -> String {
    const KEPT_BYTES: usize = 1000;
    if message.len() <= 2 * KEPT_BYTES {
        return message.to_owned();
    }
    let (end, start) =
        (message.floor_char_boundary(KEPT_BYTES), message.ceil_char_boundary(message.len() - KEPT_BYTES));
    format!("{} … {}", &message[..end], &message[start..])
}

/// Returns a conversion that names the failed operation and its file.
pub fn file<E: std::error::Error + 'static>(
    operation: &str,
    path: &Path,
) -> impl FnOnce(E) -> Status + use<E> {
    let context = format!("failed to {operation} {}", path.display());
    move |error| Status::unknown(format!("{context}: {}", chain(&error)))
}

/// Runs `work` on the blocking thread pool.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    gantry_task::spawn_blocking(work).await.map_err(unknown)?
}

/// Runs `work` to completion, even if the client disconnects.
pub async fn detached<T: Send + 'static>(
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    gantry_task::spawn(work).await.map_err(unknown)?
}
