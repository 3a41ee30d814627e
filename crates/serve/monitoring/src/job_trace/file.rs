//! Writes the job trace as JSON lines. The file is reopened for each write, so it can be rotated at any time.

use super::new_events;
use gantry_model::id::ClusterId;
use gantry_model::job::Run;
use gantry_planner::{Changed, State};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// A sink that appends events to a file.
pub(super) struct FileSink {
    path: PathBuf,
    /// The path of the file that stores `mark` across daemon restarts. If this file is lost, some events are
    /// written a second time, but no events are lost.
    mark_path: PathBuf,
    /// The cluster ID, and the store index up to which events have been written.
    mark: (ClusterId, u64),
}

impl FileSink {
    pub fn new(path: PathBuf, data_root: &Path) -> Self {
        let mark_path = data_root.join("job-trace.json");
        let mark = std::fs::read(&mark_path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self { path, mark_path, mark: mark.unwrap_or_default() }
    }

    fn index_in(&self, state: &State) -> u64 {
        if cluster(state) == self.mark.0 { self.mark.1 } else { 0 }
    }

    pub async fn write(&self, state: &State, changes: &[Changed<'_, Run>]) -> io::Result<()> {
        let known = self.index_in(state);
        let mut text = Vec::new();
        for event in changes
            .iter()
            .filter(|change| change.now.is_some_and(|run| run.version.index > known))
            .flat_map(new_events)
        {
            serde_json::to_writer(&mut text, &event)?;
            text.push(b'\n');
        }
        let path = self.path.clone();
        let written = gantry_task::spawn_blocking(move || append(&path, &text)).await?;
        written.map_err(|error| io::Error::other(format!("failed to write {}: {error}", self.path.display())))
    }

    /// Records that all events in `state` have been written.
    pub async fn reached(&mut self, state: &State) -> io::Result<()> {
        self.mark = (cluster(state), self.index_in(state).max(state.index()));
        tokio::fs::write(&self.mark_path, serde_json::to_vec(&self.mark)?).await
    }
}

fn cluster(state: &State) -> ClusterId {
    state.cluster().map(|record| record.cluster.id.clone()).unwrap_or_default()
}

/// Appends `text` to the file. If the write fails, for example because the disk is full, truncates the file
/// to its previous length so that no incomplete line remains.
fn append(path: &Path, text: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new().append(true).create(true).mode(0o640).open(path)?;
    let length = file.metadata()?.len();
    file.write_all(text).inspect_err(|_| drop(file.set_len(length)))
}
