//! Keeps the logs of a service's containers after their removal, by age and within a disk budget.
//!
//! A retained log is the directory `logs/CONTAINER_ID`. It has hard links to the container's log files, and
//! `metadata.json`. The metadata is written last, so a directory without it is the leftover of a crash.

use super::Log;
use crate::config::EngineConfig;
use crate::dirs::{make_private, names, remove_small};
use crate::error::{Result, io};
use crate::record::{LogChoice, Record};
use gantry_linux::host::Disk;
use gantry_model::eviction::{Claim, fair_order};
use gantry_model::id::ContainerId;
use gantry_model::service_log::ServiceLog;
use gantry_runtime::monitor::rotation::{Form, name};
use jiff::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

const METADATA_FILE: &str = "metadata.json";
/// The name that the files of a retained log have before their number.
const LOG_FILE: &str = "json.log";
/// The default budget, in percent of the disk.
const DEFAULT_DISK_SHARE: u64 = 5;
const EXPIRY_INTERVAL: Duration = Duration::from_mins(10);
/// Limits the memory and the inodes that a crash loop takes.
const MAX_LOGS_PER_SERVICE: usize = 1000;

/// The log of a removed container.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RetainedLog {
    /// The ID of the container.
    pub id: ContainerId,
    /// What wrote the log.
    pub source: Arc<ServiceLog>,
    /// The disk space that it takes, in bytes.
    #[serde(skip)]
    pub size: u64,
    /// One more than the highest number of a file.
    max_file: u32,
    /// Whether the container's log options allow compression.
    compress: bool,
    /// Whether `size` is final, because nothing is left to compress.
    #[serde(skip)]
    is_settled: bool,
}

/// The retained logs of a node. Its methods perform blocking I/O.
#[derive(Debug)]
pub(crate) struct Retention {
    dir: PathBuf,
    max_age: Duration,
    max_size: Option<u64>,
    /// When [`Self::maintain`] has work to do next.
    due_at: Mutex<Instant>,
    /// Loaded at the first use, so that it does not delay the daemon's start.
    index: OnceLock<Mutex<BTreeMap<ContainerId, RetainedLog>>>,
}

/// Describes a container's log, if the container is a replica of a service.
pub(crate) fn describe(record: &Record) -> Option<ServiceLog> {
    ServiceLog::new(&record.id, &record.spec.program.labels, record.created)
}

impl Retention {
    pub fn new(config: &EngineConfig) -> Self {
        let (max_age, max_size) = (config.log_retention_age, config.log_retention_size);
        Self {
            dir: config.data_dir.join("logs"),
            max_age,
            max_size,
            due_at: Mutex::new(Instant::now()),
            index: OnceLock::new(),
        }
    }

    fn index(&self) -> &Mutex<BTreeMap<ContainerId, RetainedLog>> {
        let load = |name: String| {
            let dir = self.dir.join(name);
            let parsed = match fs::read(dir.join(METADATA_FILE)) {
                Ok(json) => serde_json::from_slice::<RetainedLog>(&json).ok(),
                Err(error) if error.kind() == ErrorKind::NotFound => None,
                Err(error) => {
                    tracing::warn!(dir = %dir.display(), %error, "failed to read a retained log");
                    return None;
                }
            };
            if parsed.is_none() {
                drop(remove_small(&dir));
            }
            parsed.map(|log| (log.id.clone(), RetainedLog { size: size(&dir), ..log }))
        };
        self.index
            .get_or_init(|| Mutex::new(names(&self.dir).into_iter().flatten().filter_map(load).collect()))
    }

    /// Retains the log at `path` of a stopped container, if it is a replica of a service and has output.
    pub fn keep(&self, record: &Record, path: &Path, now: Timestamp) -> Result<()> {
        let (Some(source), &LogChoice::JsonFile { max_file, compress, .. }) = (describe(record), &record.log)
        else {
            return Ok(());
        };
        if self.max_age.is_zero() || self.max_size == Some(0) {
            return Ok(());
        }
        let source = Arc::new(ServiceLog { removed: Some(now), ..source });
        self.add(
            RetainedLog {
                id: record.id.clone(),
                source,
                size: 0,
                max_file: max_file + 1,
                compress,
                is_settled: false,
            },
            path,
        )
    }

    fn add(&self, log: RetainedLog, path: &Path) -> Result<()> {
        let id = log.id.clone();
        // An earlier attempt to remove the container may have failed after this step.
        self.remove(&id)?;
        let is_empty = path.metadata().map_or(true, |it| it.len() == 0);
        if is_empty && [Form::Plain, Form::Packed].iter().all(|form| !name(path, 1, *form).exists()) {
            return Ok(());
        }
        let dir = self.dir.join(id.as_str());
        make_private(&dir)?;
        if let Err(error) = write(&log, path, &dir) {
            drop(remove_small(&dir));
            return Err(io("retain the log in", &dir)(error));
        }
        self.index().lock().insert(id, RetainedLog { size: size(&dir), ..log });
        *self.due_at.lock() = Instant::now();
        Ok(())
    }

    /// Returns whether a log has been added since the last [`Self::maintain`], or one may have expired. Does
    /// not block.
    pub fn is_due(&self) -> bool {
        *self.due_at.lock() <= Instant::now()
    }

    /// Returns the files of a retained log.
    pub fn log(&self, id: &ContainerId) -> Option<Log> {
        let max_file = self.index().lock().get(id)?.max_file;
        Some(Log { path: self.dir.join(id.as_str()).join(LOG_FILE), max_file, monitor: None })
    }

    /// Returns all retained logs, in no particular order.
    pub fn list(&self) -> Vec<RetainedLog> {
        self.index().lock().values().cloned().collect()
    }

    /// Deletes a log if it exists. Searches that have opened it are not affected.
    pub fn remove(&self, id: &ContainerId) -> Result<()> {
        self.index().lock().remove(id);
        remove_small(&self.dir.join(id.as_str()))
    }

    /// Compresses the new logs while `goes_on` holds, and then deletes what exceeds the limits.
    pub fn maintain(&self, now: Timestamp, goes_on: impl Fn() -> bool) -> Result<()> {
        *self.due_at.lock() = Instant::now() + self.max_age.min(EXPIRY_INTERVAL);
        for new in self.list().into_iter().filter(|log| !log.is_settled).take_while(|_| goes_on()) {
            let id = &new.id;
            let Some(log) = self.log(id) else { continue };
            // If the disk is full, the log stays uncompressed, and is charged for that.
            if let Some(error) = new.compress.then(|| log.compress().err()).flatten() {
                tracing::warn!(error = error.full_message(), "failed to compress a retained log");
            }
            let size = size(&self.dir.join(id.as_str()));
            self.index().lock().entry(id.clone()).and_modify(|it| (it.size, it.is_settled) = (size, true));
        }
        let of_disk = || Some(Disk::usable(&self.dir)?.share(DEFAULT_DISK_SHARE));
        let Some(budget) = self.max_size.or_else(of_disk) else { return Ok(()) };
        let oldest = now.checked_sub(self.max_age).unwrap_or(Timestamp::MIN);
        // A log that has arrived meanwhile would count with its uncompressed size.
        let settled = self.list().into_iter().filter(|log| log.is_settled).collect();
        excess(settled, oldest, budget).iter().try_for_each(|log| self.remove(&log.id))
    }
}

/// Links the files of the log at `path` into `dir`, and writes the metadata. Each file gets the next higher
/// number, as in a rotation, so that the newest one is compressed too.
fn write(log: &RetainedLog, path: &Path, dir: &Path) -> std::io::Result<()> {
    for number in 0..log.max_file {
        // In this order, a file that is being compressed is found in one of its forms.
        for form in [Form::Plain, Form::Packed] {
            match fs::hard_link(name(path, number, form), name(&dir.join(LOG_FILE), number + 1, form)) {
                Ok(()) => break,
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
    }
    File::create(dir.join(LOG_FILE))?;
    let mut file = File::create(dir.join(METADATA_FILE))?;
    file.write_all(&serde_json::to_vec(log)?)?;
    file.sync_all()
}

fn size(dir: &Path) -> u64 {
    let files = fs::read_dir(dir).into_iter().flatten().flatten().flat_map(|entry| entry.metadata());
    files.chain(dir.metadata()).map(|data| data.blocks() * 512).sum()
}

/// Returns the logs to delete: those removed before `oldest`, the oldest ones of a service that has too many,
/// and then as many as exceed `budget` bytes.
fn excess(mut logs: Vec<RetainedLog>, oldest: Timestamp, budget: u64) -> Vec<RetainedLog> {
    logs.sort_by_key(|log| std::cmp::Reverse(log.source.removed));
    let mut counts: BTreeMap<(String, String), usize> = BTreeMap::new();
    let (mut excess, rest): (Vec<_>, Vec<_>) = logs.into_iter().partition(|log| {
        let count = counts.entry((log.source.team.clone(), log.source.service_name.clone())).or_default();
        *count += 1;
        *count > MAX_LOGS_PER_SERVICE || log.source.removed < Some(oldest)
    });
    let mut total: u64 = rest.iter().map(|log| log.size).sum();
    excess.extend(eviction_order(rest).take_while(|log| {
        let is_over = total > budget;
        total -= log.size;
        is_over
    }));
    excess
}

/// Yields logs in the order in which they give way.
pub(crate) fn eviction_order(mut logs: Vec<RetainedLog>) -> impl Iterator<Item = RetainedLog> {
    logs.sort_by_key(|log| log.source.removed);
    fair_order(logs, |log| Claim { team: &log.source.team, group: &log.source.service_name, size: log.size })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn log(team: &str, service: &str, removed: i64, size: u64) -> RetainedLog {
        let source = ServiceLog {
            team: team.into(),
            service_name: service.into(),
            removed: Some(time(removed)),
            ..ServiceLog::default()
        };
        let id = ContainerId::parse(&format!("a{removed:063}")).unwrap();
        RetainedLog { id, source: Arc::new(source), size, max_file: 3, compress: true, is_settled: false }
    }

    fn deleted(logs: impl IntoIterator<Item = RetainedLog>, oldest: i64, budget: u64) -> Vec<i64> {
        let excess = excess(logs.into_iter().collect(), time(oldest), budget);
        excess.iter().filter_map(|log| log.source.removed).map(Timestamp::as_second).collect()
    }

    #[test]
    fn a_noisy_service_loses_its_own_logs_first() {
        let logs = || [log("a", "quiet", 1, 10), log("a", "noisy", 2, 50), log("a", "noisy", 3, 50)];
        assert_eq!(deleted(logs(), 0, 110), [0; 0]);
        assert_eq!(deleted(logs(), 0, 109), [2]);
        assert_eq!(deleted(logs(), 0, 10), [2, 3]);
        assert_eq!(deleted(logs(), 2, 110), [1]);
    }

    #[test]
    fn many_small_services_do_not_push_out_another_team() {
        let many = (10..20).map(|number| log("b", &number.to_string(), number, 10));
        assert!(!deleted(many.chain([log("a", "web", 1, 40)]), 0, 90).contains(&1));
    }

    #[test]
    fn a_crash_loop_keeps_its_newest_logs() {
        assert_eq!(deleted((1..=1002).map(|number| log("a", "web", number, 1)), 0, u64::MAX), [2, 1]);
    }

    #[test]
    fn a_retained_log_survives_its_container_and_a_restart_until_it_expires() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = EngineConfig::new(dir.path(), "/r", "/m");
        config.log_retention_age = Duration::from_secs(100);
        let (path, new) = (dir.path().join("live.log"), log("a", "web", 1000, 0));
        let id = new.id.clone();
        fs::write(name(&path, 1, Form::Plain), "old\n").unwrap();
        fs::write(&path, "new\n").unwrap();
        Retention::new(&config).add(new, &path).unwrap();
        fs::remove_file(&path).unwrap();
        let leftover = dir.path().join("logs/leftover");
        fs::create_dir(&leftover).unwrap();

        let retention = Retention::new(&config);
        retention.maintain(time(1100), || true).unwrap();
        let mut text = String::new();
        for mut file in retention.log(&id).unwrap().files().unwrap() {
            assert_eq!(file.form == Form::Packed, file.length().unwrap() > 0);
            std::io::Read::read_to_string(&mut file, &mut text).unwrap();
        }
        assert_eq!((text.as_str(), leftover.exists()), ("old\nnew\n", false));
        retention.maintain(time(1101), || true).unwrap();
        assert_eq!(names(&dir.path().join("logs")).unwrap(), [""; 0]);
    }
}
