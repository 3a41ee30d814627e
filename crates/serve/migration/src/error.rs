//! Why a migration was refused or has failed.

/// Why a migration was refused or has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The state of Docker or Gantry does not allow it. Nothing was changed. The text says what to do.
    #[error("{0}")]
    Refused(String),
    /// A step failed.
    #[error("{operation}")]
    Failed {
        /// What was tried, on what.
        operation: String,
        /// The cause.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The daemon is ending.
    #[error("the migration was interrupted")]
    Interrupted(#[source] tokio::task::JoinError),
}

/// Shorthand of the crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Returns a closure that adds what was tried to a cause.
pub(crate) fn failed<E>(operation: impl Into<String>) -> impl FnOnce(E) -> Error
where
    E: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    move |source| Error::Failed { operation: operation.into(), source: source.into() }
}

/// The same for an act on a file.
pub(crate) fn on<E>(operation: &str, path: &std::path::Path) -> impl FnOnce(E) -> Error + use<E>
where
    E: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    failed(format!("{operation} {}", path.display()))
}

/// Runs work that waits for disks or programs, in a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    gantry_task::spawn_blocking(work).await.map_err(Error::Interrupted)?
}
