//! The bucket's write lease. Only one registry may write to a bucket, because a second registry would not
//! know which blobs the first one needs for its in-progress pushes.
//!
//! The lease is an object that its holder rewrites periodically. Other registries are rejected until the
//! lease expires, as measured by the S3 server's clock. The holder starts writes only within a short time
//! after a renewal, as measured by its own clock. The two clocks are therefore never compared. A registry
//! that loses the lease has stale state and cannot reacquire the lease without a restart.

use parking_lot::{Mutex, MutexGuard};
use std::path::Path;
use std::time::{Duration, Instant};

use gantry_s3::{Bucket, Condition, Document};
use serde::{Deserialize, Serialize};

use super::{Result, random_name};
use crate::problem::Problem;

/// How long the lease holder may start new writes, counted from the start of the last renewal.
const LEASE_VALIDITY: Duration = Duration::from_secs(30);
/// Number of seconds after the last renewal at which the lease expires and another registry may take it. This
/// time is longer than [`LEASE_VALIDITY`], so that the previous holder's writes can finish first.
const LEASE_EXPIRY_SECS: u64 = 90;

/// The JSON content of the lease object.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Holder {
    /// Hostname and data directory, for error messages.
    name: String,
    /// Persistent ID of the lease holder's data directory. Only one process at a time can use a data
    /// directory. If a restarted registry finds its own directory ID in the lease, the previous holder must
    /// have exited, so the registry can take the lease immediately.
    dir: String,
    process: String,
    seconds: u64,
    /// A nonce that gives each renewal a distinct object version.
    renewal: String,
}

#[derive(Clone, Debug)]
enum State {
    Wanted,
    /// This registry holds the lease. Contains the start time of the last renewal.
    Held(Instant),
    /// The lease was lost or released. Contains the reason.
    Ended(String),
}

/// A registry's handle to the write lease.
#[derive(Debug)]
pub(super) struct Lease {
    bucket: Bucket,
    key: String,
    own: Holder,
    state: Mutex<State>,
    /// Ensures that only one renewal runs at a time. If the last renewal failed, the mutex contains the time
    /// of the failure and the error message.
    renewing: tokio::sync::Mutex<Option<(Instant, String)>>,
}

impl Lease {
    pub fn new(bucket: Bucket, key: String, data: &Path) -> Result<Lease> {
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let own = Holder {
            name: format!("{}:{}", host.trim(), data.display()),
            dir: identity(&data.join("identity"))?,
            process: random_name()?,
            seconds: LEASE_EXPIRY_SECS,
            renewal: String::new(),
        };
        Ok(Lease { bucket, key, own, state: Mutex::new(State::Wanted), renewing: Default::default() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns this process's random ID.
    pub fn process(&self) -> &str {
        &self.own.process
    }

    fn is_valid(&self) -> bool {
        matches!(*self.state(), State::Held(since) if since.elapsed() < LEASE_VALIDITY)
    }

    /// Checks that a write may start now, renewing the lease if necessary.
    pub async fn check(&self) -> Result<()> {
        if self.is_valid() { Ok(()) } else { self.renew().await }
    }

    /// Acquires or renews the lease. Concurrent callers share the result.
    pub async fn renew(&self) -> Result<()> {
        let came = Instant::now();
        let mut failure = self.renewing.lock().await;
        if let Some((_, reason)) = failure.as_ref().filter(|(ended, _)| *ended > came) {
            return Err(Problem::Waiting(reason.clone()));
        }
        if matches!(*self.state(), State::Held(since) if since >= came) {
            return Ok(());
        }
        self.write().await.inspect_err(|problem| *failure = Some((Instant::now(), problem.to_string())))
    }

    async fn write(&self) -> Result<()> {
        let began = Instant::now();
        let seen = self.bucket.get(&self.key).await?;
        self.admit(seen.as_ref())?;
        let own = Holder { renewal: random_name()?, ..self.own.clone() };
        let text = bytes::Bytes::from(serde_json::to_vec(&own).unwrap_or_default());
        let condition =
            seen.as_ref().map_or(Condition::Absent, |seen| Condition::Version(&seen.object.version));
        if let Err(error) = self.bucket.put(&self.key, text.clone(), condition).await {
            match error.status().map(|status| status.as_u16()) {
                // Either another registry won the race, or our own earlier attempt succeeded and its response
                // was lost.
                Some(409 | 412) => {}
                Some(501) => self.bucket.put(&self.key, text, Condition::Always).await?,
                _ => return Err(error.into()),
            }
        }
        let now = self.bucket.get(&self.key).await?;
        if now.as_ref().is_some_and(|now| holder(now).renewal == own.renewal) {
            *self.state() = State::Held(began);
            return Ok(());
        }
        self.admit(now.as_ref())?;
        Err(Problem::Waiting(format!(
            "the registry wrote its lease to {}, but the lease is not visible in the bucket yet",
            self.key
        )))
    }

    /// Checks that this registry may acquire or renew the lease. `seen` is the lease object currently in the
    /// bucket, if any.
    fn admit(&self, seen: Option<&Document>) -> Result<()> {
        let seen = seen.map(|seen| (holder(seen), seen.age.as_secs()));
        let mut state = self.state();
        match (&*state, seen) {
            (State::Ended(reason), _) => Err(Problem::Taken(reason.clone())),
            (_, Some((other, _))) if other.process == self.own.process => Ok(()),
            (State::Held(_), seen) => {
                let name = seen.map_or("no longer running".to_owned(), |(other, _)| other.name);
                let reason = format!(
                    "another registry ({name}) has taken over the storage. Until you restart this \
                     registry, it only serves pulls"
                );
                *state = State::Ended(reason.clone());
                Err(Problem::Taken(reason))
            }
            (State::Wanted, Some((other, age))) if other.dir != self.own.dir && age < other.seconds => {
                Err(Problem::Taken(format!(
                    "another registry ({}) writes to this storage. Stop the other registry, or start this \
                     registry with --read-only. If the other registry has crashed, wait {}s for its lease \
                     to expire",
                    other.name,
                    other.seconds - age
                )))
            }
            (State::Wanted, _) => Ok(()),
        }
    }

    /// Stops further writes and deletes the lease, so that another registry can take over immediately.
    pub async fn release(&self) -> Result<()> {
        let _alone = self.renewing.lock().await;
        let was_valid = self.is_valid();
        *self.state() = State::Ended("the registry is stopping".to_owned());
        if was_valid
            && self.bucket.get(&self.key).await?.is_some_and(|it| holder(&it).process == self.own.process)
        {
            self.bucket.delete(&self.key).await?;
        }
        Ok(())
    }
}

/// Parses a lease object. A malformed one is treated as expired.
fn holder(document: &Document) -> Holder {
    serde_json::from_slice(&document.content).unwrap_or_default()
}

/// Reads the ID stored at `path`, generating it if necessary.
fn identity(path: &Path) -> Result<String> {
    if let Some(known) = std::fs::read_to_string(path).ok().filter(|text| !text.is_empty()) {
        return Ok(known);
    }
    let name = random_name()?;
    let failed = |source| gantry_images::content::ContentError::Io {
        operation: "write",
        path: path.to_owned(),
        source,
    };
    std::fs::write(path, &name).map_err(failed)?;
    Ok(name)
}
