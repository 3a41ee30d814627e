//! A step's key is the digest of everything that decides its result. The results of earlier builds are found by it.

use super::{StepBase, sources};
use crate::Builder;
use crate::build_state::{BuildState, Trees};
use crate::error::{Result, blocking};
use crate::fetch::Fetched;
use crate::files::digest;
use crate::files::tree::Origin;
use crate::request::RunOptions;
use crate::run;
use gantry_dockerfile::{Item, MountKind, Operation};
use gantry_model::digest::Digest;
use jiff::Timestamp;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// Changes whenever the same step gives another result than before.
const VERSION: u32 = 4;
/// So many digests are remembered. They are a few megabytes.
const MAX_CACHED_DIGESTS: usize = 20_000;

/// Digests of files that were read before. To read a large result of a stage again would take longer than all else in a build
/// whose steps are all known.
#[derive(Debug, Default)]
pub(crate) struct DigestCache(Mutex<HashMap<Digest, String>>);

impl DigestCache {
    /// The digest of what a text and trees decide. It is computed unless it is known.
    fn get_or_compute(
        &self,
        text: &str,
        trees: &Trees,
        compute: impl FnOnce() -> Result<String>,
    ) -> Result<String> {
        let identities: Option<Vec<String>> =
            trees.iter().map(|(source, tree)| Some(format!("{source:?} {}", tree.identity()?))).collect();
        // Somebody may change a folder of the host at any time.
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

/// The key of a step.
pub(crate) struct Key {
    pub digest: Digest,
    /// The digest of the step alone, without the layers below it.
    pub own: Digest,
    files: FilesSnapshot,
}

/// One look at the files that a step reads.
struct FilesSnapshot {
    digest: Digest,
    trails: Vec<u64>,
}

/// What happened to the files of a step after its key was made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FileChange {
    Nothing,
    /// They are as before, but may have been otherwise meanwhile.
    Touched,
    Changed,
}

impl Key {
    /// Reads the files of a step for its key.
    pub(super) async fn compute(
        work: &BuildState,
        below: StepBase<'_>,
        operation: &Operation,
        trees: &Trees,
        fetched: &[Fetched],
    ) -> Result<Key> {
        Ok(Key::new(work, below, operation, read(&work.builder, operation, trees).await?, fetched))
    }

    /// The key of a step that reads only stages, by the digest of their files.
    pub fn with_files(work: &BuildState, below: StepBase<'_>, operation: &Operation, digest: Digest) -> Key {
        Key::new(work, below, operation, FilesSnapshot { digest, trails: Vec::new() }, &[])
    }

    /// The digest of the files that the step reads.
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
        let text = format!(
            "{VERSION}\n{}\n{}\n{around}\n{}\n{}\n{:?}",
            below.stage.platform,
            operation.key().unwrap_or_default(),
            fetched.join("\n"),
            files.digest,
            work.rewrite(operation)
        );
        let own = Digest::from_content(text.as_bytes());
        let layers: Vec<String> = below.layers.iter().map(|layer| layer.diff_id.to_string()).collect();
        let digest = Digest::from_content(format!("{}\n{own}", layers.join(" ")).as_bytes());
        Key { digest: work.tenant().mask_key(digest), own, files }
    }

    /// Looks at the files again. Only folders of the host can change.
    pub(super) async fn since(&self, work: &BuildState, operation: &Operation, trees: &Trees) -> FileChange {
        if trees.values().all(|tree| tree.origin() != Origin::Foreign) {
            return FileChange::Nothing;
        }
        match read(&work.builder, operation, trees).await {
            Ok(now) if now.digest != self.files.digest => FileChange::Changed,
            Ok(now) if now.trails != self.files.trails => FileChange::Touched,
            Ok(_) => FileChange::Nothing,
            // What was there and has gone has changed, too.
            Err(_) => FileChange::Changed,
        }
    }

    /// The key under which the result is kept. If nobody can say to which files it belongs, nobody may find it, nor what is made of it.
    pub(super) fn after(self, since: FileChange) -> Key {
        if since == FileChange::Nothing {
            return self;
        }
        let unique = Digest::from_content(format!("{} {}", self.digest, Timestamp::now()).as_bytes());
        Key { digest: unique, own: unique, ..self }
    }
}

/// Looks at all files that an operation reads.
async fn read(builder: &Builder, operation: &Operation, trees: &Trees) -> Result<FilesSnapshot> {
    let trees: Trees =
        trees.iter().map(|(source, tree)| (source.clone(), Arc::new(tree.watched()))).collect();
    let (builder, operation) = (builder.clone(), operation.clone());
    let read = move || {
        let known = &builder.inner.digest_cache;
        let selected = format!("{} {:?}", selected(&operation), sources(&operation).collect::<Vec<_>>());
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
    blocking("comparing files with earlier builds", read).await
}

/// Which files an operation reads of each of its sources. The sources themselves are not named.
pub(crate) fn selected(operation: &Operation) -> String {
    match operation {
        Operation::Copy(copy) => {
            let files = copy.items.iter().map(|item| match item {
                Item::Files { selection, unpack, .. } => Some((selection, unpack)),
                _ => None,
            });
            format!("{:?} {:?}", files.collect::<Vec<_>>(), copy.exclude)
        }
        Operation::Run(run) => {
            let mounts = run.mounts.iter().filter_map(|mount| match &mount.kind {
                MountKind::Bind { path, .. } | MountKind::Cache { path, .. } => Some((&mount.target, path)),
                _ => None,
            });
            format!("{:?}", mounts.collect::<Vec<_>>())
        }
        Operation::Configure | Operation::MakeDir { .. } => String::new(),
    }
}

/// What decides how a command runs besides the Dockerfile. The addresses of further hosts do not, as in BuildKit: they change with
/// the machine.
fn run_options_key(with: &RunOptions) -> String {
    let hosts: Vec<&str> = with.hosts.iter().map(|(name, _)| name.as_str()).collect();
    format!("{hosts:?} {:?} {} {:?} {:?}", with.hostname, with.network, with.shm_size, with.resources.ulimits)
}
