//! State shared between the stages of a build.

use crate::Builder;
use crate::definition::Definition;
use crate::error::{Cause, Error, Result, blocking};
use crate::fetch::Fetched;
use crate::files::contexts::Context;
use crate::files::times::Rewrite;
use crate::files::tree::Tree;
use crate::inputs::Inputs;
use crate::policy::Tenant;
use crate::progress::ProgressWriter;
use crate::request::Request;
use crate::sources::{Images, OnceMap};
use futures_util::future::{BoxFuture, Shared};
use gantry_dockerfile::{Lines, Operation, RequiredPaths, Run, Source, StageId};
use gantry_images::catalog::LayerRef;
use gantry_images::oci::{History, StageReads};
use gantry_images::{BuildLease, Draft, RemoteCache};
use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use jiff::Timestamp;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::sync::OnceCell;

/// State shared by all stages of a single-platform build.
pub(crate) struct BuildState {
    pub builder: Builder,
    pub request: Arc<Request>,
    pub inputs: Arc<dyn Inputs>,
    pub progress: ProgressWriter,
    pub images: Images,
    /// `SOURCE_DATE_EPOCH`: replaces the current time in the image configuration and history.
    pub epoch: Option<Timestamp>,
    names: HashMap<StageId, String>,
    /// Paths that the build reads from each context.
    required_paths: BTreeMap<Source, RequiredPaths>,
    contexts: OnceMap<Source, Context>,
    /// Remote `ADD` sources fetched so far.
    pub fetched: OnceMap<String, Fetched>,
    /// Remote caches, opened on the first local cache miss.
    pub caches: OnceCell<Vec<RemoteCache>>,
    /// Whether the build has restarted. After a restart, steps are reported under new IDs, because clients
    /// ignore updates for a step ID that has already completed.
    pub is_repeated: AtomicBool,
    /// Cache keys of the completed steps.
    done: Mutex<Vec<Digest>>,
    /// The `RUN` steps that exited with an error, kept for debugging.
    pub failed: Mutex<Vec<Arc<FailedStep>>>,
    /// Lease that prevents garbage collection of layers that nothing references yet.
    pub hold: Arc<BuildLease>,
}

/// A `RUN` step that exited with an error.
pub(crate) struct FailedStep {
    pub lines: Lines,
    pub run: Run,
    /// The sources of the step's mounts.
    pub trees: Trees,
    /// The directories of the layers below the step, topmost first.
    pub dirs: Vec<PathBuf>,
    /// The files that the step wrote.
    pub draft: Draft,
}

/// The intermediate or final result of a stage.
#[derive(Debug, Clone, Default)]
pub(crate) struct StageResult {
    /// The `ArgsEscaped` flag, which Docker sets for `CMD`. It stays set even if the command is later reset.
    pub args_escaped: bool,
    pub layers: Vec<LayerRef>,
    pub history: Vec<History>,
    pub created: Option<Timestamp>,
    pub definition: Definition,
    /// Cache keys of the steps that produced `layers`.
    pub steps: Vec<Digest>,
    /// Inputs from other stages that were read by `steps`.
    pub reads: StageReads,
}

/// The file trees that a step reads. Each tree is keyed by its source, which is a stage, an image or a build
/// context.
pub(crate) type Trees = BTreeMap<Source, Arc<Tree>>;

/// Futures for the results of the preceding Dockerfile stages. Stages that the build does not need are
/// omitted.
pub(crate) type EarlierStages = BTreeMap<StageId, Shared<BoxFuture<'static, Result<Arc<StageResult>>>>>;

impl BuildState {
    pub fn new(
        images: Images,
        epoch: Option<Timestamp>,
        names: HashMap<StageId, String>,
        required_paths: BTreeMap<Source, RequiredPaths>,
        hold: BuildLease,
    ) -> BuildState {
        BuildState {
            builder: images.builder.clone(),
            request: Arc::clone(&images.request),
            inputs: Arc::clone(&images.inputs),
            progress: images.progress.clone(),
            images,
            epoch,
            names,
            required_paths,
            contexts: OnceMap::new(),
            fetched: OnceMap::new(),
            caches: OnceCell::new(),
            is_repeated: AtomicBool::new(false),
            done: Mutex::default(),
            failed: Mutex::default(),
            hold: Arc::new(hold),
        }
    }

    /// Returns the tenant that owns this build's cache entries.
    pub fn tenant(&self) -> &Tenant {
        self.inputs.policy().tenant()
    }

    /// Returns the name of a stage, or an empty string if it is unnamed.
    pub fn name(&self, stage: StageId) -> &str {
        self.names.get(&stage).map_or("", String::as_str)
    }

    /// Waits for an earlier stage and returns its result.
    pub async fn stage(&self, id: StageId, earlier: &EarlierStages) -> Result<Arc<StageResult>> {
        let missing = || Error::from(Cause::Cancelled("waiting for a stage"));
        earlier.get(&id).cloned().ok_or_else(missing)?.await
    }

    /// Returns the file tree of a stage, image or context.
    pub async fn tree(
        &self,
        source: &Source,
        platform: &Platform,
        earlier: &EarlierStages,
    ) -> Result<Arc<Tree>> {
        match source {
            Source::Scratch => self.join(&[]),
            Source::Stage(id) => self.join(&self.stage(*id, earlier).await?.layers),
            source => match self.images.get(source, platform).await? {
                Some(image) => self.join(&image.layers),
                None => Ok(self.context(source).await?.tree()),
            },
        }
    }

    fn join(&self, layers: &[LayerRef]) -> Result<Arc<Tree>> {
        let names: Vec<String> = layers.iter().map(|layer| layer.diff_id.to_string()).collect();
        let tree = Tree::of_layers(&self.builder.inner.images.dirs_of(layers))?;
        Ok(Arc::new(tree.identified(&names.join(" "))))
    }

    async fn context(&self, source: &Source) -> Result<Arc<Context>> {
        let name = match source {
            Source::Named(name) => Some(name.as_str()),
            _ => None,
        };
        let demand = self.required_paths.get(source).cloned().unwrap_or_default();
        let files = async { self.inputs.files(name, demand, &self.progress).await };
        let context = self.contexts.get_or_init(source.clone(), files).await?;
        if let Some(material) = context.material() {
            self.images.record_material(material.clone());
        }
        Ok(context)
    }

    /// Returns how timestamps are rewritten in the layer that `operation` produces.
    pub fn rewrite(&self, operation: &Operation) -> Rewrite {
        match (self.epoch, operation) {
            (Some(epoch), _) if self.request.rewrites_times => Rewrite::Later(epoch),
            (Some(_), Operation::Copy(_) | Operation::MakeDir { .. }) => Rewrite::MadeDirs,
            _ => Rewrite::Nothing,
        }
    }

    /// Records that the step with this cache key has completed.
    pub fn done(&self, key: Digest) {
        self.done.lock().push(key);
    }

    /// Marks the results of all completed steps as used and returns their cache keys. Pruning removes the
    /// least recently used results first.
    pub async fn record_use(&self) -> Result<Vec<Digest>> {
        let keys = self.done.lock().clone();
        let images = Arc::clone(&self.builder.inner.images);
        let note = move || {
            images.record_use(&keys)?;
            Ok(keys)
        };
        blocking("recording build cache usage", note).await
    }
}
