//! Cache keys: digests of all inputs that determine a step's result.

use super::{StepBase, sources};
use crate::Builder;
use crate::build_state::{BuildState, Trees};
use crate::error::{Result, blocking};
use crate::fetch::Fetched;
use crate::files::digest;
use crate::files::times::Rewrite;
use crate::files::tree::Origin;
use crate::request::RunOptions;
use crate::run;
use gantry_dockerfile::Operation;
use gantry_model::digest::Digest;
use jiff::Timestamp;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// Cache key version. Increment it whenever a builder change alters the output of an existing step.
const VERSION: u32 = 5;
/// Maximum number of memoized digests, which occupy a few megabytes.
const MAX_CACHED_DIGESTS: usize = 20_000;

/// A cache of the digests of immutable file trees. Without this cache, a build whose steps are all cached
/// would spend most of its time hashing the files of large stages again.
#[derive(Debug, Default)]
pub(crate) struct DigestCache(Mutex<HashMap<Digest, String>>);

impl DigestCache {
    /// Returns the digest of the files selected from `trees`. `text` describes which files are selected. If
    /// the digest is not cached, calls `compute`.
    fn get_or_compute(
        &self,
        text: &str,
        trees: &Trees,
        compute: impl FnOnce() -> Result<String>,
    ) -> Result<String> {
        let identities: Option<Vec<String>> =
            trees.iter().map(|(source, tree)| Some(format!("{source:?} {}", tree.identity()?))).collect();
        // Host directories can change at any time, so their digests are not memoized.
        let Some(identities) = identities else { return compute() };
        let key = Digest::from_content(format!("{text}\n{}", identities.join("\n")).as_bytes());
        let known = || self.0.lock();
        if let Some(found) = known().get(&key) {
            return Ok(found.clone());
        }
        let computed = compute()?;
        let mut known = known();
        if known.len() >= MAX_CACHED_DIGESTS {
            known.clear();
        }
        known.insert(key, computed.clone());
        Ok(computed)
    }
}

/// A step's cache key.
pub(crate) struct Key {
    pub digest: Digest,
    /// The digest of the step alone, without the layers below it.
    pub own: Digest,
    files: FilesSnapshot,
}

/// The digest and stat fingerprints of a step's input files at one point in time.
struct FilesSnapshot {
    digest: Digest,
    trails: Vec<u64>,
}

/// How a step's input files have changed since its key was computed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FileChange {
    Nothing,
    /// The files have the same content, but their metadata has changed. The files may therefore have been
    /// modified and then restored.
    Touched,
    Changed,
}

impl Key {
    /// Computes a step's key by hashing its input files.
    pub(super) async fn compute(
        work: &BuildState,
        below: StepBase<'_>,
        operation: &Operation,
        trees: &Trees,
        fetched: &[Fetched],
    ) -> Result<Key> {
        Ok(Key::new(work, below, operation, read(&work.builder, operation, trees).await?, fetched))
    }

    /// Computes the cache key of a step whose input files all come from other stages. `digest` is the digest
    /// of those files.
    pub fn with_files(work: &BuildState, below: StepBase<'_>, operation: &Operation, digest: Digest) -> Key {
        Key::new(work, below, operation, FilesSnapshot { digest, trails: Vec::new() }, &[])
    }

    /// Returns the digest of the step's input files.
    pub fn files(&self) -> Digest {
        self.files.digest
    }

    fn new(
        work: &BuildState,
        below: StepBase<'_>,
        operation: &Operation,
        files: FilesSnapshot,
        fetched: &[Fetched],
    ) -> Key {
        let fetched: Vec<String> =
            fetched.iter().map(Fetched::identity).filter(|id| !id.is_empty()).collect();
        let around = match operation {
            Operation::Run(_) => run_options_key(&work.request.run_options),
            _ => String::new(),
        };
        let times = match work.rewrite(operation) {
            Rewrite::Nothing => String::new(),
            Rewrite::MadeDirs => "directories".to_owned(),
            Rewrite::Later(time) => time.to_string(),
        };
        let text = format!(
            "{VERSION}\n{}\n{}\n{around}\n{}\n{}\n{times}",
            below.stage.platform,
            operation.key().unwrap_or_default(),
            fetched.join("\n"),
            files.digest
        );
        let own = Digest::from_content(text.as_bytes());
        let layers: Vec<String> = below.layers.iter().map(|layer| layer.diff_id.to_string()).collect();
        let digest = Digest::from_content(format!("{}\n{own}", layers.join(" ")).as_bytes());
        Key { digest: work.tenant().mask_key(digest), own, files }
    }

    /// Rescans the input files for changes. Only host directories can change.
    pub(super) async fn since(&self, work: &BuildState, operation: &Operation, trees: &Trees) -> FileChange {
        if trees.values().all(|tree| tree.origin() != Origin::Foreign) {
            return FileChange::Nothing;
        }
        match read(&work.builder, operation, trees).await {
            Ok(now) if now.digest != self.files.digest => FileChange::Changed,
            Ok(now) if now.trails != self.files.trails => FileChange::Touched,
            Ok(_) => FileChange::Nothing,
            // A source that has disappeared also counts as a change.
            Err(_) => FileChange::Changed,
        }
    }

    /// Returns the cache key under which to store the step's result.
    ///
    /// If the input files may have changed while the step ran, returns a unique key. Later builds then reuse
    /// neither this result nor the results of the steps that depend on it.
    pub(super) fn after(self, since: FileChange) -> Key {
        if since == FileChange::Nothing {
            return self;
        }
        let unique = Digest::from_content(format!("{} {}", self.digest, Timestamp::now()).as_bytes());
        Key { digest: unique, own: unique, ..self }
    }
}

/// Hashes all files that an operation reads.
async fn read(builder: &Builder, operation: &Operation, trees: &Trees) -> Result<FilesSnapshot> {
    let trees: Trees =
        trees.iter().map(|(source, tree)| (source.clone(), Arc::new(tree.watched()))).collect();
    let (builder, operation) = (builder.clone(), operation.clone());
    let read = move || {
        let known = &builder.inner.digest_cache;
        let selected = format!("{} {:?}", operation.selection_key(), sources(&operation).collect::<Vec<_>>());
        let digests = match &operation {
            Operation::Copy(copy) => {
                known.get_or_compute(&selected, &trees, || Ok(digest::of_copy(copy, &trees)?.to_string()))
            }
            Operation::Run(run) => {
                known.get_or_compute(&selected, &trees, || run::digest_of_mounts(run, &trees))
            }
            Operation::Configure | Operation::MakeDir { .. } => Ok(String::new()),
        }?;
        let trails = trees.values().filter_map(|tree| tree.trail()).collect();
        Ok(FilesSnapshot { digest: Digest::from_content(digests.as_bytes()), trails })
    };
    blocking("hashing source files", read).await
}

/// Returns the run options' contribution to the cache key. As in BuildKit, `--add-host` addresses are
/// excluded because they vary between machines.
fn run_options_key(with: &RunOptions) -> String {
    let hosts: Vec<&str> = with.hosts.iter().map(|(name, _)| name.as_str()).collect();
    serde_json::json!([hosts, with.hostname, with.network.to_string(), with.shm_size, with.resources.ulimits])
        .to_string()
}
