//! A build is one order of a client, from its first call until the client has its answer.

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

/// A context as one stream: an archive, or a Dockerfile alone.
pub type Archive = Box<dyn AsyncRead + Send + Unpin>;

/// One build, as its backend sees it.
#[derive(Clone)]
pub struct Build(Arc<Inner>);

struct Inner {
    id: String,
    session: String,
    sessions: Sessions,
    /// The context, if it comes in a request of its own and not through the session.
    archive: Mutex<Option<Archive>>,
    request: BuildRequest,
    progress: Progress,
    stopped: CancellationToken,
    backend_state: OnceLock<Arc<dyn Any + Send + Sync>>,
}

/// What the client ordered beside the Dockerfile's options. It is known before anything is solved.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BuildRequest {
    /// Where the result goes.
    pub exporters: Vec<Exporter>,
    /// `--cache-to`.
    pub cache_to: Vec<Cache>,
    /// What the client's user allows to this build (`--allow`): `network.host`, `security.insecure`, `device=…`.
    pub entitlements: BTreeSet<String>,
    /// Whether the client only asks something, so that the build stays out of the history.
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

    /// The id that the client chose.
    pub fn id(&self) -> &str {
        &self.0.id
    }

    /// What was ordered.
    pub fn request(&self) -> &BuildRequest {
        &self.0.request
    }

    /// Where to tell what happens.
    pub fn progress(&self) -> &Progress {
        &self.0.progress
    }

    /// Fires when the client stops the build or vanishes, and when the build is over: nothing of it should go on after that.
    pub fn stopped(&self) -> &CancellationToken {
        &self.0.stopped
    }

    /// A place for what the backend keeps about this build, from one call to the next.
    pub fn backend_state(&self) -> &OnceLock<Arc<dyn Any + Send + Sync>> {
        &self.0.backend_state
    }

    /// Whether the client has named a session. One of `POST /build` need not.
    pub fn has_session(&self) -> bool {
        !self.0.session.is_empty()
    }

    /// The client's session. It may come later than the build, so it is waited for.
    pub async fn session(&self) -> Result<Session, SessionError> {
        self.0.sessions.wait(&self.0.session).await
    }

    /// The archive with the id that [`crate::options::Context::Upload`] has. It can be read once.
    pub async fn upload(&self, id: &str) -> Result<Archive, SessionError> {
        match self.take_archive() {
            Some(archive) => Ok(archive),
            None => Ok(Box::new(self.session().await?.upload(id).await?)),
        }
    }

    pub(crate) fn take_archive(&self) -> Option<Archive> {
        self.0.archive.lock().take()
    }

    /// The session that has a directory: the one that the options name for it, or the build's own.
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
