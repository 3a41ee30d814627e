//! A witness of jobs: a folder that all nodes of a playground share, in which each container notes its start. So a test need not
//! believe the managers.

use jiff::Timestamp;
use serde_json::{Value, json};
use tempfile::TempDir;

/// The folder.
pub struct Recorder(TempDir);

/// The start of one container.
#[derive(Debug, Clone)]
pub struct StartRecord {
    /// Its job; `-` for a service.
    pub job: String,
    /// The time of its run.
    pub due: Option<Timestamp>,
    /// When its program began, by the machine's clock.
    pub at: Timestamp,
    /// Whether another container of the same shard ran at that moment.
    pub is_twice: bool,
}

impl Default for Recorder {
    fn default() -> Self {
        Self(tempfile::tempdir().unwrap_or_else(|e| panic!("make a folder: {e}")))
    }
}

impl Recorder {
    /// The path of the folder. Containers have it as /witness.
    pub fn dir(&self) -> String {
        self.0.path().display().to_string()
    }

    /// The specification of a service whose containers note their start, and then work for a while.
    pub fn service(&self, name: &str, image: &str, millis: u64, labels: &Value) -> Value {
        let container = json!({
            "Image": image,
            "Args": ["/sample-server", "work", "/witness", millis.to_string()],
            "Mounts": [{"Type": "bind", "Source": self.dir(), "Target": "/witness"}],
        });
        json!({"Name": name, "Labels": labels, "TaskTemplate": {"ContainerSpec": container}})
    }

    /// All starts so far.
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
