//! The lease makes one registry the writer of a bucket, because only the writer knows what pushes under way rely on.
//!
//! It is an object that its holder rewrites again and again. Another registry is refused while that object is young, by the
//! server's clock. The holder begins no write long after its last renewal, by its own clock. So no two clocks are compared.
//! A registry that has lost the lease stays without it until it is started again: what it knows is out of date.

use parking_lot::{Mutex, MutexGuard};
use std::path::Path;
use std::time::{Duration, Instant};

use gantry_s3::{Bucket, Condition, Document};
use serde::{Deserialize, Serialize};

use super::{Result, random_name};
use crate::problem::Problem;

/// So long after a renewal has begun, writes may begin.
const LEASE_VALIDITY: Duration = Duration::from_secs(30);
/// So many seconds after a renewal, others may take the lease. The difference leaves time for writes under way.
const LEASE_EXPIRY_SECS: u64 = 90;

/// The content of the object.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Holder {
    /// For people: the machine and the data folder.
    name: String,
    /// Stays with the data folder. Only one process has that, so its next one need not wait.
    #[serde(rename = "folder")]
    dir: String,
    process: String,
    seconds: u64,
    /// Makes each renewal another version.
    renewal: String,
}

#[derive(Clone, Debug)]
enum State {
    Wanted,
    /// With the beginning of the last renewal.
    Held(Instant),
    /// With the reason.
    Ended(String),
}

/// The lease of one registry.
#[derive(Debug)]
pub(super) struct Lease {
    bucket: Bucket,
    key: String,
    own: Holder,
    state: Mutex<State>,
    /// Held during a renewal. It has the end and the reason of the last one that failed.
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

    /// The name of this process.
    pub fn process(&self) -> &str {
        &self.own.process
    }

    fn is_valid(&self) -> bool {
        matches!(*self.state(), State::Held(since) if since.elapsed() < LEASE_VALIDITY)
    }

    /// Succeeds if a write may begin now.
    pub async fn check(&self) -> Result<()> {
        if self.is_valid() { Ok(()) } else { self.renew().await }
    }

    /// Takes or renews the lease. Those who come during a renewal share its result.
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
                // Somebody was faster, or an attempt of our own whose answer was lost.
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
        Err(Problem::Waiting(format!("the registry waits for the bucket to show its lease {}", self.key)))
    }

    /// Decides whether this registry may write the object that it has seen.
    fn admit(&self, seen: Option<&Document>) -> Result<()> {
        let seen = seen.map(|seen| (holder(seen), seen.age.as_secs()));
        let mut state = self.state();
        match (&*state, seen) {
            (State::Ended(reason), _) => Err(Problem::Taken(reason.clone())),
            (_, Some((other, _))) if other.process == self.own.process => Ok(()),
            (State::Held(_), seen) => {
                let name = seen.map_or("that has ended since".to_owned(), |(other, _)| other.name);
                let reason = format!(
                    "another registry ({name}) has taken the storage over: this one only serves pulls until it is restarted"
                );
                *state = State::Ended(reason.clone());
                Err(Problem::Taken(reason))
            }
            (State::Wanted, Some((other, age))) if other.dir != self.own.dir && age < other.seconds => {
                Err(Problem::Taken(format!(
                    "another registry ({}) writes to this storage: stop it, or start this one with --read-only; \
                     if it has died, its lease ends in {} s",
                    other.name,
                    other.seconds - age
                )))
            }
            (State::Wanted, _) => Ok(()),
        }
    }

    /// Ends all writing, and lets the next registry begin at once.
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

/// An object that is no lease has lapsed.
fn holder(document: &Document) -> Holder {
    serde_json::from_slice(&document.content).unwrap_or_default()
}

/// The name in a file, which is made if it is missing.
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
