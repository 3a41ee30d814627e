//! A step's key is the digest of everything that decides its result. The results of earlier builds are found by it.

use super::{Below, Trees};
use crate::Builder;
use crate::bases::blocking;
use crate::error::Result;
use crate::fetch::Fetched;
use crate::files::digest;
use crate::files::times::Rewrite;
use crate::files::tree::Origin;
use crate::request::Surroundings;
use crate::run;
use crate::work::Work;
use gantry_dockerfile::{Copy, Item, Operation};
use gantry_model::digest::Digest;
use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

/// Changes whenever the same step gives another result than before.
const VERSION: u32 = 2;
/// So many digests are remembered. They are a few megabytes.
const MOST: usize = 20_000;

/// Digests of files that were read before. To read a large result of a stage again would take longer than all else in a build
/// whose steps are all known.
#[derive(Debug, Default)]
pub(crate) struct Known(Mutex<HashMap<Digest, String>>);

impl Known {
    /// The digest of what a text and trees decide. It is computed unless it is known.
    fn of(&self, text: &str, trees: &Trees, compute: impl FnOnce() -> Result<String>) -> Result<String> {
        let identities: Option<Vec<String>> =
            trees.iter().map(|(source, tree)| Some(format!("{source:?} {}", tree.identity()?))).collect();
        // Somebody may change a folder of the host at any time.
        let Some(identities) = identities else { return compute() };
        let key = Digest::of(format!("{text}\n{}", identities.join("\n")).as_bytes());
        let known = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(found) = known().get(&key) {
            return Ok(found.clone());
        }
        let computed = compute()?;
        let mut known = known();
        if known.len() >= MOST {
            known.clear();
        }
        known.insert(key, computed.clone());
        Ok(computed)
    }
}

/// The key of a step.
pub(super) struct Key {
    pub digest: Digest,
    /// What the files say that it reads.
    files: String,
}

impl Key {
    pub async fn of(
        work: &Work,
        below: Below<'_>,
        operation: &Operation,
        trees: &Trees,
        fetched: &[Fetched],
    ) -> Result<Key> {
        let layers: Vec<String> = below.layers.iter().map(|layer| layer.diff_id.to_string()).collect();
        let fetched: Vec<String> = fetched.iter().map(Fetched::identity).collect();
        let around = match operation {
            Operation::Run(_) => around(&work.request.surroundings),
            _ => String::new(),
        };
        let files = read(&work.builder, operation, trees).await?;
        let rewrite = match work.rewrite(operation) {
            Rewrite::Nothing => String::new(),
            rewrite => format!("\n{rewrite:?}"),
        };
        let text = format!(
            "{VERSION}\n{}\n{}\n{}\n{around}\n{}\n{files}{rewrite}",
            below.stage.platform,
            layers.join(" "),
            operation.key().unwrap_or_default(),
            fetched.join("\n")
        );
        Ok(Key { digest: work.tenant().turn(Digest::of(text.as_bytes())), files })
    }

    /// Whether the files are still those that the key was made of. Only folders of the host can change.
    pub async fn is_still_right(&self, work: &Work, operation: &Operation, trees: &Trees) -> Result<bool> {
        let may_change = trees.values().any(|tree| tree.origin() == Origin::Foreign);
        // What was there and has gone has changed, too.
        Ok(!may_change || read(&work.builder, operation, trees).await.is_ok_and(|now| now == self.files))
    }
}

/// The digests of all files that an operation reads.
async fn read(builder: &Builder, operation: &Operation, trees: &Trees) -> Result<String> {
    let (builder, operation, trees) = (builder.clone(), operation.clone(), trees.clone());
    let read = move || {
        let known = &builder.inner.known;
        match &operation {
            Operation::Copy(copy) => {
                known.of(&selected(copy), &trees, || Ok(digest::of_copy(copy, &trees)?.to_string()))
            }
            Operation::Run(run) => {
                known.of(&format!("{:?}", run.mounts), &trees, || run::digest_of_mounts(run, &trees))
            }
            Operation::Configure | Operation::MakeFolder { .. } => Ok(String::new()),
        }
    };
    blocking("comparing files with earlier builds", read).await
}

/// Which files a copy takes.
fn selected(copy: &Copy) -> String {
    let files = copy.items.iter().filter(|item| matches!(item, Item::Files { .. }));
    format!("{:?} {:?}", files.collect::<Vec<_>>(), copy.exclude)
}

/// What decides how a command runs besides the Dockerfile. The addresses of further hosts do not, as in BuildKit: they change with
/// the machine.
fn around(with: &Surroundings) -> String {
    let hosts: Vec<&str> = with.hosts.iter().map(|(name, _)| name.as_str()).collect();
    format!("{hosts:?} {:?} {} {:?} {:?}", with.hostname, with.network, with.shm_size, with.resources.ulimits)
}
