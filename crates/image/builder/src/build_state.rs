//! What all stages of a build for one platform share.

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
use gantry_dockerfile::{Operation, RequiredPaths, Source, StageId};
use gantry_images::catalog::LayerRef;
use gantry_images::oci::{History, StageReads};
use gantry_images::{BuildLease, RemoteCache};
use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use jiff::Timestamp;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::sync::OnceCell;

/// What all stages of a build for one platform share.
pub(crate) struct BuildState {
    pub builder: Builder,
    pub request: Arc<Request>,
    pub inputs: Arc<dyn Inputs>,
    pub progress: ProgressWriter,
    pub images: Images,
    /// The time that the image and its history get instead of the real one.
    pub epoch: Option<Timestamp>,
    names: HashMap<StageId, String>,
    /// What is needed of each context.
    required_paths: BTreeMap<Source, RequiredPaths>,
    contexts: OnceMap<Source, Context>,
    /// What the items of `ADD` have brought from elsewhere.
    pub fetched: OnceMap<String, Fetched>,
    /// Caches outside this node, opened when a step is not known here.
    pub caches: OnceCell<Vec<RemoteCache>>,
    /// Whether the build has begun again. Its steps are then new ones for clients, who show nothing more of a step that has ended.
    pub is_repeated: AtomicBool,
    /// Keys of the steps that are done.
    done: Mutex<Vec<Digest>>,
    /// Layers that no record names yet must stay.
    pub hold: Arc<BuildLease>,
}

/// What a stage has so far, or in the end.
#[derive(Debug, Clone, Default)]
pub(crate) struct StageResult {
    /// What Docker writes into configurations that have a `CMD`. It stays whatever becomes of that.
    pub args_escaped: bool,
    pub layers: Vec<LayerRef>,
    pub history: Vec<History>,
    pub created: Option<Timestamp>,
    pub definition: Definition,
    /// The keys of the steps that have made its layers.
    pub steps: Vec<Digest>,
    /// What they have read from other stages.
    pub reads: StageReads,
}

/// The trees that a step reads.
pub(crate) type Trees = BTreeMap<Source, Arc<Tree>>;

/// Stages that come earlier in the file, as far as they are needed.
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
            hold: Arc::new(hold),
        }
    }

    /// For whom the results are kept.
    pub fn tenant(&self) -> &Tenant {
        self.inputs.policy().tenant()
    }

    /// The name of a stage; empty if it has none.
    pub fn name(&self, stage: StageId) -> &str {
        self.names.get(&stage).map_or("", String::as_str)
    }

    /// Waits for a stage.
    pub async fn stage(&self, id: StageId, earlier: &EarlierStages) -> Result<Arc<StageResult>> {
        let missing = || Error::from(Cause::Cancelled("waiting for a stage"));
        earlier.get(&id).cloned().ok_or_else(missing)?.await
    }

    /// The files of a source.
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

    /// Which times an operation's result gets.
    pub fn rewrite(&self, operation: &Operation) -> Rewrite {
        match (self.epoch, operation) {
            (Some(epoch), _) if self.request.rewrites_times => Rewrite::Later(epoch),
            (Some(_), Operation::Copy(_) | Operation::MakeDir { .. }) => Rewrite::MadeDirs,
            _ => Rewrite::Nothing,
        }
    }

    /// Takes note that the result of a step is there.
    pub fn done(&self, key: Digest) {
        self.done.lock().push(key);
    }

    /// The keys of all steps that are done. Records that their results were used, because the age decides what is
    /// removed first.
    pub async fn record_use(&self) -> Result<Vec<Digest>> {
        let keys = self.done.lock().clone();
        let images = Arc::clone(&self.builder.inner.images);
        let note = move || {
            images.record_use(&keys)?;
            Ok(keys)
        };
        blocking("recording the use of earlier results", note).await
    }
}
