//! Migration errors and helpers that add context to them.

/// Error returned by a migration operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A precondition is not met and nothing was changed. The message includes the remedy.
    #[error("{0}")]
    Refused(String),
    /// A step failed.
    #[error("failed to {operation}")]
    Failed {
        /// The attempted operation, such as `stop container web`.
        operation: String,
        /// The underlying error.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A background task was aborted, usually because the daemon is shutting down.
    #[error("the migration was interrupted")]
    Interrupted(#[source] tokio::task::JoinError),
}

/// Result type of migration operations.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Returns a `map_err` adapter that produces "failed to `operation`".
pub(crate) fn failed<E>(operation: impl Into<String>) -> impl FnOnce(E) -> Error
where
    E: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    move |source| Error::Failed { operation: operation.into(), source: source.into() }
}

/// Returns a `map_err` adapter for an operation on `path`.
pub(crate) fn on<E>(operation: &str, path: &std::path::Path) -> impl FnOnce(E) -> Error + use<E>
where
    E: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    failed(format!("{operation} {}", path.display()))
}

/// Runs `work` on the blocking thread pool.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    gantry_task::spawn_blocking(work).await.map_err(Error::Interrupted)?
}
