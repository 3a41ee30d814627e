//! The state of one build, from the client's first call to the final response.

use crate::exporter::Exporter;
use crate::options::Cache;
use crate::progress::Progress;
use crate::session::{Session, SessionError, Sessions};
use parking_lot::Mutex;
use std::any::Any;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};
use tokio::io::AsyncRead;
use tokio_util::sync::CancellationToken;

/// A context sent as a single stream: an archive or a bare Dockerfile.
pub type Archive = Box<dyn AsyncRead + Send + Unpin>;

/// The backend's handle to a build.
#[derive(Clone)]
pub struct Build(Arc<Inner>);

struct Inner {
    id: String,
    session: String,
    sessions: Sessions,
    /// The context, if it was uploaded in an HTTP request instead of through the session.
    archive: Mutex<Option<Archive>>,
    request: BuildRequest,
    progress: Progress,
    stopped: CancellationToken,
    backend_state: OnceLock<Arc<dyn Any + Send + Sync>>,
}

/// Build-level settings, which are known before the first solve. Excludes the frontend options.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BuildRequest {
    /// Output destinations (`--output`).
    pub exporters: Vec<Exporter>,
    /// Cache export destinations (`--cache-to`).
    pub cache_to: Vec<Cache>,
    /// Entitlements granted with `--allow`: `network.host`, `security.insecure` or `device=…`.
    pub entitlements: BTreeSet<String>,
    /// Whether the client started this build for its own internal use. Such builds are excluded from the
    /// build history.
    pub internal: bool,
}

impl Build {
    pub(crate) fn new(
        id: String,
        session: String,
        sessions: Sessions,
        archive: Option<Archive>,
        request: BuildRequest,
        stopped: CancellationToken,
    ) -> Build {
        let (archive, progress, backend_state) = (Mutex::new(archive), Progress::default(), OnceLock::new());
        Build(Arc::new(Inner { id, session, sessions, archive, request, progress, stopped, backend_state }))
    }

    /// Returns the client-assigned build ID.
    pub fn id(&self) -> &str {
        &self.0.id
    }

    /// Returns the build-level settings.
    pub fn request(&self) -> &BuildRequest {
        &self.0.request
    }

    /// Returns the sink for progress events.
    pub fn progress(&self) -> &Progress {
        &self.0.progress
    }

    /// Returns a token that fires when the client cancels or disconnects, or the build finishes. All work
    /// must then stop.
    pub fn stopped(&self) -> &CancellationToken {
        &self.0.stopped
    }

    /// Returns a slot in which the backend can keep state between calls.
    pub fn backend_state(&self) -> &OnceLock<Arc<dyn Any + Send + Sync>> {
        &self.0.backend_state
    }

    /// Returns whether the client specified a session, which is optional for `POST /build`.
    pub fn has_session(&self) -> bool {
        !self.0.session.is_empty()
    }

    /// Returns the client's session, waiting for it to connect if necessary.
    ///
    /// # Errors
    ///
    /// Fails if the session does not connect before the timeout.
    pub async fn session(&self) -> Result<Session, SessionError> {
        self.0.sessions.wait(&self.0.session).await
    }

    /// Opens the archive identified by [`crate::options::Context::Upload`]. It can be read only once.
    ///
    /// # Errors
    ///
    /// Fails if the session does not connect in time or the client does not provide the upload.
    pub async fn upload(&self, id: &str) -> Result<Archive, SessionError> {
        match self.take_archive() {
            Some(archive) => Ok(archive),
            None => Ok(Box::new(self.session().await?.upload(id).await?)),
        }
    }

    pub(crate) fn take_archive(&self) -> Option<Archive> {
        self.0.archive.lock().take()
    }

    /// Returns the client session that provides `directory`. If `options` names no session for the directory,
    /// returns the build's own session.
    ///
    /// # Errors
    ///
    /// Fails if the session does not connect before the timeout.
    pub async fn session_with(
        &self,
        directory: &str,
        options: &crate::options::Options,
    ) -> Result<Session, SessionError> {
        let id = options.sessions.get(directory).unwrap_or(&self.0.session);
        self.0.sessions.wait(id).await
    }
}

impl fmt::Debug for Build {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Build")
            .field("id", &self.0.id)
            .field("order", &self.0.request)
            .finish_non_exhaustive()
    }
}
