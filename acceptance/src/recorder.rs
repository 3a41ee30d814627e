//! Records job runs independently of the managers. Each container logs its start in a directory shared by all
//! playground nodes.

use jiff::Timestamp;
use serde_json::{Value, json};
use tempfile::TempDir;

/// The shared directory in which containers record their starts.
pub struct Recorder(TempDir);

/// One recorded container start.
#[derive(Debug, Clone)]
pub struct StartRecord {
    /// The job name, or `-` for a service.
    pub job: String,
    /// The run's scheduled time.
    pub due: Option<Timestamp>,
    /// The actual start time, according to the host clock.
    pub at: Timestamp,
    /// Whether another container of the same shard was already running.
    pub is_twice: bool,
}

impl Default for Recorder {
    fn default() -> Self {
        Self(tempfile::tempdir().unwrap_or_else(|e| panic!("make a folder: {e}")))
    }
}

impl Recorder {
    /// Returns the host path of the directory, which containers mount at /witness.
    pub fn dir(&self) -> String {
        self.0.path().display().to_string()
    }

    /// Returns a service spec whose containers record their start and then run for `millis` milliseconds.
    pub fn service(&self, name: &str, image: &str, millis: u64, labels: &Value) -> Value {
        let container = json!({
            "Image": image,
            "Args": ["/sample-server", "work", "/witness", millis.to_string()],
            "Mounts": [{"Type": "bind", "Source": self.dir(), "Target": "/witness"}],
        });
        json!({"Name": name, "Labels": labels, "TaskTemplate": {"ContainerSpec": container}})
    }

    /// Returns all starts recorded so far.
    pub fn starts(&self) -> Vec<StartRecord> {
        let start = |line: &str| {
            let [job, _, due, micros, company] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
            let at = Timestamp::from_microsecond(micros.parse().ok()?).ok()?;
            Some(StartRecord { job: job.to_owned(), due: due.parse().ok(), at, is_twice: company == "twice" })
        };
        std::fs::read_to_string(self.0.path().join("starts"))
            .unwrap_or_default()
            .lines()
            .filter_map(start)
            .collect()
    }
}
