//! Recent builds, for `docker buildx history`.
//!
//! A history backed by a directory survives daemon restarts. Each finished build has two files named after
//! the digest of its ID: `NAME.json` holds the record, and `NAME.news` the steps and output. They are written
//! in the background and not synced. Entries that cannot be written stay in memory, and unreadable records
//! are deleted.

use gantry_buildkit::{Change, Failure, Query, Record};
use gantry_linux::file::replace;
use gantry_model::build::Event;
use gantry_model::digest::Digest;
use gantry_model::url::{without_logins, without_secrets};
use parking_lot::{Mutex, MutexGuard};
use std::cmp::Reverse;
use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

/// Maximum number of records, excluding running and pinned builds.
const MAX_RECORDS: usize = 50;
const RECORD_EXTENSION: &str = "json";
const EVENTS_EXTENSION: &str = "news";

/// One tenant's build history. Clones share the same state.
#[derive(Clone, Default)]
pub(crate) struct History(Arc<Inner>);

#[derive(Default)]
struct Inner {
    /// Entries, most recently started or finished first.
    builds: Mutex<Vec<HistoryEntry>>,
    dir: Option<PathBuf>,
    /// Serializes writes to the directory.
    writing: Mutex<()>,
}

#[derive(Clone)]
struct HistoryEntry {
    record: Record,
    /// Progress events, or `None` once they are on disk.
    events: Option<Arc<Vec<Event>>>,
}

impl History {
    /// Loads the history from `dir`. Performs blocking I/O.
    pub fn open(dir: PathBuf) -> History {
        let files: Vec<_> = fs::read_dir(&dir).into_iter().flatten().flatten().map(|e| e.path()).collect();
        let records = files.iter().filter(|path| path.extension().is_some_and(|end| end == RECORD_EXTENSION));
        let records = records.filter_map(|path| serde_json::from_slice(&fs::read(path).ok()?).ok());
        let mut builds: Vec<_> = records.map(|record| HistoryEntry { record, events: None }).collect();
        builds.sort_by_key(|build| Reverse(build.record.ended));
        let of = |build: &HistoryEntry| {
            [RECORD_EXTENSION, EVENTS_EXTENSION].map(|end| file(&dir, &build.record.build, end))
        };
        let needed: HashSet<_> = builds.iter().flat_map(of).collect();
        for path in files.iter().filter(|path| !needed.contains(*path)) {
            // A failed removal is retried on the next start.
            let _ = fs::remove_file(path);
        }
        History(Arc::new(Inner { builds: Mutex::new(builds), dir: Some(dir), ..Inner::default() }))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<HistoryEntry>> {
        self.0.builds.lock()
    }

    /// Adds or replaces a build's record and evicts the oldest records beyond the limit.
    pub fn add(&self, mut record: Record, news: Vec<Event>) {
        forget_logins(&mut record);
        let mut changed: Vec<_> = record.ended.map(|_| record.build.clone()).into_iter().collect();
        let mut builds = self.lock();
        if let Some(at) = builds.iter().position(|build| build.record.build == record.build) {
            record.pinned = builds.remove(at).record.pinned;
        }
        builds.insert(0, HistoryEntry { record, events: Some(Arc::new(news)) });
        let mut count = 0;
        let too_old = builds.extract_if(.., |HistoryEntry { record, .. }| {
            let may_go = record.ended.is_some() && !record.pinned;
            count += usize::from(may_go);
            may_go && count > MAX_RECORDS
        });
        changed.extend(too_old.map(|build| build.record.build));
        drop(builds);
        if !changed.is_empty() {
            let this = self.clone();
            gantry_task::spawn_blocking(move || {
                for error in changed.iter().filter_map(|id| this.save(id).err()) {
                    tracing::warn!(%error, "failed to save the build history");
                }
            });
        }
    }

    /// Returns the matching records, most recently started first.
    pub fn find(&self, query: &Query) -> Vec<Record> {
        let is_wanted = |record: &&Record| {
            query.build.as_ref().is_none_or(|id| *id == record.build)
                && !(query.only_running && record.ended.is_some())
        };
        let builds = self.lock();
        let mut found: Vec<_> = builds.iter().map(|build| &build.record).filter(is_wanted).collect();
        found.sort_by_key(|record| Reverse(record.started));
        // The limit applies only to finished builds.
        let mut places = 0..query.limit.unwrap_or(u32::MAX);
        found
            .into_iter()
            .filter(|record| record.ended.is_none() || places.next().is_some())
            .cloned()
            .collect()
    }

    /// Returns the progress events of a finished build.
    pub async fn events(&self, id: &str) -> Option<Vec<Event>> {
        if let Some(news) = self.ended(id)?.events {
            return Some(news.to_vec());
        }
        let text = tokio::fs::read(file(self.0.dir.as_ref()?, id, EVENTS_EXTENSION)).await;
        // The events file may be missing or corrupt after a host crash.
        Some(text.ok().and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default())
    }

    /// Pins, unpins or removes a record.
    pub async fn change(&self, id: &str, change: Change) -> Result<(), Failure> {
        {
            let mut builds = self.lock();
            let found = builds.iter().position(|build| build.record.build == id);
            let at =
                found.ok_or_else(|| Failure::not_found(format!("there is no record of build {id:?}")))?;
            match change {
                Change::Remove if builds[at].record.ended.is_none() => {
                    return Err(Failure::new(format!(
                        "cannot remove the record of build {id:?}: the build is still running"
                    )));
                }
                Change::Remove => drop(builds.remove(at)),
                Change::Pin | Change::Unpin => builds[at].record.pinned = change == Change::Pin,
            }
        }
        let (this, own) = (self.clone(), id.to_owned());
        let saved = gantry_task::spawn_blocking(move || this.save(&own)).await;
        let saved = saved.unwrap_or_else(|error| Err(error.into()));
        saved.map_err(|error| Failure::new(format!("failed to write the record of build {id:?}: {error}")))
    }

    fn ended(&self, id: &str) -> Option<HistoryEntry> {
        self.lock().iter().find(|build| build.record.build == id && build.record.ended.is_some()).cloned()
    }

    /// Updates a build's files on disk to match the in-memory state. Each call writes the latest state, so
    /// calls may run in any order. Performs blocking I/O.
    fn save(&self, id: &str) -> io::Result<()> {
        let Some(dir) = &self.0.dir else { return Ok(()) };
        let _turn = self.0.writing.lock();
        let Some(HistoryEntry { record, events }) = self.ended(id) else {
            return [RECORD_EXTENSION, EVENTS_EXTENSION].iter().try_for_each(|end| {
                match fs::remove_file(file(dir, id, end)) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                    other => other,
                }
            });
        };
        fs::create_dir_all(dir)?;
        if let Some(events) = &events {
            fs::write(file(dir, id, EVENTS_EXTENSION), serde_json::to_vec(&**events)?)?;
        }
        replace(&file(dir, id, RECORD_EXTENSION), &serde_json::to_vec(&record)?)?;
        self.lock().iter_mut().filter(|build| build.record == record).for_each(|build| build.events = None);
        Ok(())
    }
}

/// Returns the path of a build's history file. The build ID is untrusted input, so the file is named after a
/// hash of the ID.
fn file(dir: &Path, id: &str, end: &str) -> PathBuf {
    dir.join(format!("{}.{end}", Digest::from_content(id.as_bytes()).hex()))
}

/// Removes credentials from all URLs in the record, and also removes the query string from context URLs.
///
/// Drops proxy settings and cache imports entirely, because they can contain credentials in many forms.
fn forget_logins(record: &mut Record) {
    record
        .options
        .retain(|name, _| name != "cache-imports" && !name.to_ascii_lowercase().ends_with("_proxy"));
    for (name, value) in &mut record.options {
        let is_context = name == "context" || name.starts_with("context:");
        *value = if is_context { without_secrets(value) } else { without_logins(value) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::build::Output;
    use jiff::Timestamp;

    fn record(number: i64) -> Record {
        let time = Timestamp::from_second(number).unwrap();
        Record {
            build: format!("../{number}"),
            options: [
                ("context", "https://me:hush@example.org/r.git"),
                ("context:signed", "https://example.org/a.tar?token=hush"),
                ("context:ssh", "ssh://me:hush@example.org/r.git"),
                ("build-arg:ALL_PROXY", "me:hush@p"),
            ]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
            exporters: Vec::new(),
            started: time,
            ended: Some(time),
            failure: Some(Failure::new("no").with_exit_code(7)),
            response: Default::default(),
            steps: Default::default(),
            pinned: false,
        }
    }

    fn events() -> Vec<Event> {
        let (step, time) = (Digest::from_content(b"a"), Timestamp::UNIX_EPOCH);
        vec![Event::Output(Output { step, is_error: false, data: b"said".to_vec(), time })]
    }

    /// Runs `work` and waits for its background writes.
    fn finish<T>(work: impl Future<Output = T>) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
        let result = runtime.block_on(work);
        runtime.block_on(runtime.spawn_blocking(|| ())).unwrap();
        result
    }

    #[test]
    fn the_newest_and_the_pinned_outlive_the_daemon_and_damaged_files_do_not() {
        let dir = tempfile::tempdir().unwrap();
        let history = History::open(dir.path().to_owned());
        finish(async {
            history.add(record(1), events());
            history.change("../1", Change::Pin).await.unwrap();
            history.add(Record { ended: None, ..record(2) }, Vec::new());
            (3..=60).for_each(|number| history.add(record(number), events()));
            history.change("../60", Change::Remove).await.unwrap();
            history.change("../2", Change::Remove).await.unwrap_err();
        });
        assert_eq!(history.find(&Query { only_running: true, ..Query::default() }).len(), 1);
        let found = history.find(&Query { limit: Some(1), ..Query::default() });
        assert!(found.iter().map(|record| record.started.as_second()).eq([59, 2]));
        fs::write(file(dir.path(), "../59", RECORD_EXTENSION), "{").unwrap();
        let history = History::open(dir.path().to_owned());
        let found = history.find(&Query::default());
        assert!(found.iter().map(|record| record.started.as_second()).eq((11..=58).rev().chain([1])));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2 * found.len());
        let kept = ["https://example.org/r.git", "https://example.org/a.tar", "ssh://example.org/r.git"];
        assert!(found[0].options.values().eq(kept));
        assert_eq!(found[0].failure, record(0).failure);
        assert_eq!(finish(history.events("../1")), Some(events()));
    }

    #[test]
    fn a_long_build_is_remembered_after_many_short_ones() {
        let history = History::default();
        finish(async { (2..=60).chain([1, 61]).for_each(|number| history.add(record(number), events())) });
        let found = history.find(&Query::default());
        assert!(found.iter().map(|record| record.started.as_second()).eq((13..=61).rev().chain([1])));
    }

    #[test]
    fn what_cannot_be_written_stays_in_memory() {
        let history = History::open("/dev/null/history".into());
        finish(async { history.add(record(1), events()) });
        assert_eq!(finish(history.events("../1")), Some(events()));
    }
}
