//! Pull and push progress, using the statuses of Docker's JSON stream.

use std::time::{Duration, Instant};

/// The transfer status of a layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LayerStatus {
    /// The layer is queued for download.
    PullingFsLayer,
    /// The layer is waiting for other transfers.
    Waiting,
    /// The layer is being downloaded.
    Downloading,
    /// The downloaded data is being verified.
    VerifyingChecksum,
    /// The download has been verified.
    DownloadComplete,
    /// The layer is being unpacked.
    Extracting,
    /// The layer is ready to use.
    PullComplete,
    /// The layer was already in the local store.
    AlreadyExists,
    /// The layer is queued for upload.
    Preparing,
    /// The layer is being uploaded.
    Pushing,
    /// The upload is complete.
    Pushed,
    /// The registry already had the layer.
    LayerAlreadyExists,
    /// The registry mounted the layer from another repository.
    Mounted,
    /// The upload was skipped because the layer is non-distributable.
    Foreign,
    /// The transfer is being retried after a failure.
    Retrying,
}

impl LayerStatus {
    /// Returns the status text that Docker clients display.
    pub fn as_str(self) -> &'static str {
        match self {
            LayerStatus::PullingFsLayer => "Pulling fs layer",
            LayerStatus::Waiting => "Waiting",
            LayerStatus::Downloading => "Downloading",
            LayerStatus::VerifyingChecksum => "Verifying Checksum",
            LayerStatus::DownloadComplete => "Download complete",
            LayerStatus::Extracting => "Extracting",
            LayerStatus::PullComplete => "Pull complete",
            LayerStatus::AlreadyExists => "Already exists",
            LayerStatus::Preparing => "Preparing",
            LayerStatus::Pushing => "Pushing",
            LayerStatus::Pushed => "Pushed",
            LayerStatus::LayerAlreadyExists => "Layer already exists",
            LayerStatus::Mounted => "Mounted from another repository",
            LayerStatus::Foreign => "Skipped foreign layer",
            LayerStatus::Retrying => "Retrying",
        }
    }
}

/// A progress event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// A standalone status line, optionally prefixed with an ID.
    Message {
        /// Docker's `id` field, such as the tag.
        id: Option<String>,
        /// Docker's `status` field.
        text: String,
    },
    /// A status update for one layer.
    Layer {
        /// The first 12 hex digits of the layer's digest.
        id: String,
        /// The layer's current status.
        status: LayerStatus,
        /// Bytes transferred so far; 0 if not applicable.
        current: u64,
        /// Total bytes; 0 if not applicable.
        total: u64,
    },
}

/// A receiver of progress events. Implementations are called from async tasks and must not block.
pub trait ProgressSink: Send + Sync {
    /// Handles one progress event.
    fn report(&self, progress: Progress);
}

/// Discards all events.
impl ProgressSink for () {
    fn report(&self, _: Progress) {}
}

/// Sends events to the channel, ignoring a closed receiver.
impl ProgressSink for tokio::sync::mpsc::UnboundedSender<Progress> {
    fn report(&self, progress: Progress) {
        let _ = self.send(progress);
    }
}

/// Limits progress events to one per 100 ms.
#[derive(Debug)]
pub(crate) struct Throttle {
    last: Option<Instant>,
}

impl Throttle {
    pub fn new() -> Throttle {
        Throttle { last: None }
    }

    pub fn due(&mut self) -> bool {
        let now = Instant::now();
        let due = self.last.is_none_or(|last| now - last >= Duration::from_millis(100));
        if due {
            self.last = Some(now);
        }
        due
    }
}
