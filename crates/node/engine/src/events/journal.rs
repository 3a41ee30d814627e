//! Persists events across daemon restarts and reboots.
//!
//! A background thread appends events to `events.log`. When that file is full, the thread renames it to
//! `events.log.1`. Publishers never wait for the write, and the files are never synced to disk. If the power
//! fails or the disk is full, the newest events are therefore lost.

use super::Event;
use super::history::MAX_EVENTS;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

const CURRENT_FILE: &str = "events.log";
const ROTATED_FILE: &str = "events.log.1";
/// Rotation threshold in bytes. An event with Compose labels takes about 1 KB.
const MAX_FILE_SIZE: u64 = 1 << 20;

/// Writes events in the background.
#[derive(Debug)]
pub(super) struct Journal {
    queue: mpsc::SyncSender<Arc<Event>>,
    writer: JoinHandle<()>,
}

impl Journal {
    /// Starts the thread that writes to the files in `dir`.
    pub(super) fn start(dir: &Path) -> io::Result<Self> {
        let (queue, events) = mpsc::sync_channel(MAX_EVENTS);
        let dir = dir.to_owned();
        let writer =
            std::thread::Builder::new().name("events".to_owned()).spawn(move || write(&dir, events))?;
        Ok(Self { queue, writer })
    }

    /// Queues an event, or drops it if the queue is full.
    pub(super) fn append(&self, event: Arc<Event>) {
        let _ = self.queue.try_send(event);
    }

    /// Blocks until all queued events are written.
    pub(super) fn close(self) {
        drop(self.queue);
        let _ = self.writer.join();
    }
}

/// Returns the most recent stored events in chronological order, skipping corrupt records.
pub(super) fn read(dir: &Path) -> Vec<Event> {
    let files = [CURRENT_FILE, ROTATED_FILE].map(|name| fs::read(dir.join(name)).unwrap_or_default());
    let lines = files.iter().flat_map(|bytes| bytes.rsplit(|byte| *byte == b'\n'));
    let mut events: Vec<Event> =
        lines.filter_map(|line| serde_json::from_slice(line).ok()).take(MAX_EVENTS).collect();
    events.reverse();
    events
}

fn write(dir: &Path, events: mpsc::Receiver<Arc<Event>>) {
    let (mut file, mut is_failing) = (None, false);
    for event in events {
        let result = append(dir, &mut file, Arc::unwrap_or_clone(event));
        if let Err(error) = &result
            && !is_failing
        {
            tracing::warn!(%error, "failed to write {}; new events are kept only in memory", dir.join(CURRENT_FILE).display());
        }
        is_failing = result.is_err();
    }
}

/// Appends an event to the journal. `open` caches the open journal file and its size between calls. The cache
/// is cleared after a write error or a rotation.
fn append(dir: &Path, open: &mut Option<(File, u64)>, mut event: Event) -> io::Result<()> {
    // Command lines often contain passwords, which must not reach the disk or backups.
    if event.action.starts_with("exec_")
        && let Some(end) = event.action.find(':')
    {
        event.action.truncate(end);
    }
    // The newline comes first, so that a torn record does not damage the next one.
    let mut record = vec![b'\n'];
    serde_json::to_writer(&mut record, &event)?;
    let (mut file, size) = match open.take() {
        Some(open) => open,
        None => {
            let file =
                OpenOptions::new().append(true).create(true).mode(0o600).open(dir.join(CURRENT_FILE))?;
            let size = file.metadata()?.len();
            (file, size)
        }
    };
    file.write_all(&record)?;
    let size = size + record.len() as u64;
    if size >= MAX_FILE_SIZE {
        return fs::rename(dir.join(CURRENT_FILE), dir.join(ROTATED_FILE));
    }
    *open = Some((file, size));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn store(dir: &Path, action: &str) {
        let journal = Journal::start(dir).unwrap();
        journal.append(Arc::new(Event::local("container", action, "1")));
        journal.close();
    }

    fn actions(dir: &Path) -> Vec<String> {
        read(dir).into_iter().map(|event| event.action).collect()
    }

    #[test]
    fn a_torn_event_loses_no_other_one() {
        let dir = tempfile::tempdir().unwrap();
        store(dir.path(), "create");
        let mut file = OpenOptions::new().append(true).open(dir.path().join(CURRENT_FILE)).unwrap();
        file.write_all(b"\n{\"type\":\"cont\0\0\0").unwrap();
        store(dir.path(), "start");
        assert_eq!(actions(dir.path()), ["create", "start"]);
    }

    #[test]
    fn stored_events_are_private_and_have_no_command_lines() {
        let dir = tempfile::tempdir().unwrap();
        store(dir.path(), "exec_create: mysql -psecret");
        store(dir.path(), "health_status: healthy");
        assert_eq!(actions(dir.path()), ["exec_create", "health_status: healthy"]);
        assert_eq!(fs::metadata(dir.path().join(CURRENT_FILE)).unwrap().permissions().mode() & 0o077, 0);
    }

    #[test]
    fn stored_events_are_bounded_and_the_newest_stay() {
        let (dir, mut open) = (tempfile::tempdir().unwrap(), None);
        for number in 0..4000 {
            let event = Event::local("container", number.to_string(), "1").with("label", "x".repeat(800));
            append(dir.path(), &mut open, event).unwrap();
        }
        let size: u64 =
            fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().metadata().unwrap().len()).sum();
        assert!(size < 2 * MAX_FILE_SIZE + 1000, "{size}");
        assert_eq!(actions(dir.path()), Vec::from_iter((3000..4000).map(|number: u32| number.to_string())));
    }

    #[test]
    fn events_are_stored_again_once_the_disk_has_room() {
        let dir = tempfile::tempdir().unwrap();
        let mut open = Some((OpenOptions::new().write(true).open("/dev/full").unwrap(), 0));
        assert!(append(dir.path(), &mut open, Event::local("container", "create", "1")).is_err());
        append(dir.path(), &mut open, Event::local("container", "start", "1")).unwrap();
        assert_eq!(actions(dir.path()), ["start"]);
    }
}
