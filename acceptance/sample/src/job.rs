//! A sample job that records its runs in a directory shared by all nodes.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::time::{Duration, SystemTime};

/// Appends `JOB SHARD DUE MICROSECONDS alone|twice` to the file `starts` and holds the shard's lock for
/// `millis` milliseconds. The kernel releases the lock even if the process is killed.
pub fn work(dir: &str, millis: u64) -> io::Result<()> {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros();
    let [job, shard, due] = ["GANTRY_JOB", "GANTRY_SHARD", "GANTRY_DUE"]
        .map(|name| std::env::var(name).unwrap_or("-".to_owned()));
    let lock = File::create(format!("{dir}/{job}.{shard}"))?;
    let company = if lock.try_lock().is_ok() { "alone" } else { "twice" };
    let mut starts = OpenOptions::new().append(true).create(true).open(format!("{dir}/starts"))?;
    starts.write_all(format!("{job} {shard} {due} {now} {company}\n").as_bytes())?;
    std::thread::sleep(Duration::from_millis(millis));
    Ok(())
}
