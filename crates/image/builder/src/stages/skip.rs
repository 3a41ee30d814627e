//! Uses a remote cache to skip stages, even if the cache does not contain the layers of those stages.
//!
//! The cache key of `COPY --from=build` includes the digest of the copied files. Computing that digest
//! normally requires running the stage `build`, because most caches hold only the final image's layers. To
//! avoid running the stage, a cache also records the digest, keyed by the stage's definition. Before the
//! build, a dry run determines which steps can use a recorded digest.

use super::reads::{read_key, stages_read};
use super::{PreparedBuild, all_files, working};
use crate::build_state::{BuildState, EarlierStages, StageResult};
use crate::definition::Definition;
use crate::error::Result;
use crate::progress::StepProgress;
use crate::request::NoCache;
use crate::step::{self, Key, StepBase};
use futures_util::FutureExt;
use gantry_dockerfile::{EvaluatedStage, Source, StageId, Step};
use gantry_images::catalog::LayerRef;
use gantry_model::digest::Digest;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of steps per build that may use a cached input digest instead of running their source
/// stages. The limit exists because selecting these steps takes quadratic time.
const MAX_SKIPPING_STEPS: usize = 128;

/// A stage and an index into its layer-producing steps.
type StepId = (StageId, usize);

/// The work that remote caches allow a build to skip.
#[derive(Debug, Default)]
pub(super) struct SkipPlan {
    /// Stages that do not run.
    pub stages: BTreeSet<StageId>,
    /// Steps that read from skipped stages, with their cached input digests.
    pub steps: BTreeMap<StepId, StageRead>,
}

/// A cache's record of the files that a step read from other stages.
#[derive(Debug, Clone, Copy)]
pub(super) struct StageRead {
    /// The step's [`read_key`].
    pub key: Digest,
    /// Digest of the input files.
    pub files: Digest,
}

impl SkipPlan {
    /// Determines which stages the build's remote caches make unnecessary.
    pub async fn for_build(build: &PreparedBuild) -> SkipPlan {
        let (work, request) = (&*build.work, &build.work.request);
        if request.cache_from.is_empty() || request.exports_all_stages || request.no_cache == NoCache::All {
            return SkipPlan::default();
        }
        let in_image = in_image(&build.stages, build.target.stage);
        let steps = build.stages.iter().filter(|stage| in_image.contains(&stage.stage)).flat_map(numbered);
        let reading = steps.filter(|(_, step)| stages_read(&step.operation).next().is_some());
        let Some((last, _)) = reading.last() else { return SkipPlan::default() };
        let platform = request.options.target_platform.to_string();
        let entry = work.progress.begin("[internal] compare stages with the cache", &platform);
        let (foreseen, here, recalled) = Default::default();
        let mut walk = Walk { work, entry, in_image: &in_image, last, foreseen, here, recalled };
        for stage in &build.stages {
            let Ok(is_foreseen) = walk.through(stage).await else { break };
            if !is_foreseen && walk.ends_at(stage).await {
                break;
            }
        }
        let _told = walk.entry.done(Ok(()));
        SkipPlan::without_a_mix(&build.stages, &in_image, walk.recalled)
    }

    /// Chooses the stages to skip, making sure that the image never mixes files from two runs of the same
    /// stage. Two runs of a stage may produce different output.
    ///
    /// If a stage has to run for any step, no other step uses cached output from an earlier run of that
    /// stage.
    fn without_a_mix(
        stages: &[Arc<EvaluatedStage>],
        in_image: &BTreeSet<StageId>,
        mut recalled: Vec<(StepId, StageRead)>,
    ) -> SkipPlan {
        recalled.truncate(MAX_SKIPPING_STEPS);
        loop {
            let steps: BTreeMap<StepId, StageRead> = recalled.iter().copied().collect();
            let (mut saved, mut needed) = (BTreeSet::new(), BTreeSet::new());
            let mut is_mixed = false;
            // Visit dependents before their dependencies.
            for stage in stages.iter().rev() {
                let is_saved = saved.contains(&stage.stage) && !in_image.contains(&stage.stage);
                let runs = !is_saved || needed.contains(&stage.stage);
                is_mixed |= is_saved && runs && working(stage).next().is_some();
                if runs {
                    saved.remove(&stage.stage);
                    needed.extend(base(stage));
                }
                if is_saved {
                    saved.extend(base(stage));
                }
                for (id, step) in numbered(stage) {
                    let readers = if runs && !steps.contains_key(&id) { &mut needed } else { &mut saved };
                    readers.extend(stages_read(&step.operation));
                }
            }
            if !is_mixed || recalled.pop().is_none() {
                return SkipPlan { stages: saved, steps };
            }
        }
    }
}

fn base(stage: &EvaluatedStage) -> Option<StageId> {
    match stage.from {
        Source::Stage(id) => Some(id),
        _ => None,
    }
}

/// Returns the stages whose layers make up the image. These are the target stage and every stage that the
/// target is based on, directly or indirectly.
fn in_image(stages: &[Arc<EvaluatedStage>], target: StageId) -> BTreeSet<StageId> {
    let mut found = BTreeSet::from([target]);
    for stage in stages.iter().rev() {
        found.extend(base(stage).filter(|_| found.contains(&stage.stage)));
    }
    found
}

fn numbered(stage: &Arc<EvaluatedStage>) -> impl Iterator<Item = (StepId, &Step)> {
    working(stage).enumerate().map(|(at, step)| ((stage.stage, at), step))
}

/// The predicted result of a stage that has not run.
#[derive(Clone)]
struct PredictedStage {
    definition: Definition,
    /// Resulting layers, or `None` after a cache miss.
    layers: Option<Vec<LayerRef>>,
    /// Whether the layers are available locally.
    is_here: bool,
}

impl PredictedStage {
    fn from_layers(layers: &[LayerRef]) -> PredictedStage {
        PredictedStage {
            definition: Definition::from_layers(layers),
            layers: Some(layers.to_vec()),
            is_here: true,
        }
    }
}

/// A dry run that neither executes steps nor downloads their results.
///
/// It stops at the first error. The stage then runs normally, so the error is reported by the step that
/// causes it.
struct Walk<'a> {
    work: &'a BuildState,
    entry: StepProgress,
    in_image: &'a BTreeSet<StageId>,
    /// The last step of the final image that reads from another stage.
    last: StepId,
    foreseen: BTreeMap<StageId, PredictedStage>,
    /// Stages whose results are available locally. These take precedence over remote caches.
    here: EarlierStages,
    /// The final image's steps for which a cache has recorded the digest of the input files. The steps are in
    /// build order.
    recalled: Vec<(StepId, StageRead)>,
}

impl Walk<'_> {
    /// Returns whether the dry run should stop at a cache miss in `stage`. It stops if the stage is part of
    /// the final image, or if no remote cache has recorded input digests.
    async fn ends_at(&self, stage: &EvaluatedStage) -> bool {
        self.in_image.contains(&stage.stage)
            || self.work.caches().await.iter().all(|cache| cache.reads().is_empty())
    }

    /// Predicts a stage's result. Returns `false` if the stage's definition cannot be determined, or if the
    /// dry run ends within this stage.
    async fn through(&mut self, stage: &Arc<EvaluatedStage>) -> Result<bool> {
        if self.work.request.no_cache.has(self.work.name(stage.stage)) {
            return Ok(false);
        }
        let begun = match &stage.from {
            Source::Scratch => Some(PredictedStage::from_layers(&[])),
            Source::Stage(id) => self.foreseen.get(id).cloned(),
            from => match self.work.images.get(from, &stage.platform).await? {
                Some(base) => Some(PredictedStage::from_layers(&base.layers)),
                None => self
                    .step(stage, &all_files(stage), PredictedStage::from_layers(&[]))
                    .await?
                    .map(|(next, _)| next),
            },
        };
        let Some(mut so_far) = begun else { return Ok(false) };
        for (id, step) in numbered(stage) {
            let Some((next, read)) = self.step(stage, step, so_far).await? else { return Ok(false) };
            self.recalled.extend(read.map(|read| (id, read)));
            if id == self.last || next.layers.is_none() && self.ends_at(stage).await {
                return Ok(false);
            }
            so_far = next;
        }
        if let Some(layers) = so_far.layers.clone().filter(|_| so_far.is_here) {
            let finished = Arc::new(StageResult { layers, ..StageResult::default() });
            self.here.insert(stage.stage, std::future::ready(Ok(finished)).boxed().shared());
        }
        self.foreseen.insert(stage.stage, so_far);
        Ok(true)
    }

    /// Predicts the stage's state after `step`. If the prediction used a cached digest of the step's input
    /// files, also returns that digest. If the step's definition cannot be determined, returns `None`.
    async fn step(
        &self,
        stage: &EvaluatedStage,
        step: &Step,
        so_far: PredictedStage,
    ) -> Result<Option<(PredictedStage, Option<StageRead>)>> {
        let (work, operation) = (self.work, &step.operation);
        step::check(work, step)?;
        let layers = so_far.layers.as_deref();
        let below = StepBase { stage, layers: layers.unwrap_or_default(), earlier: &self.here };
        let key = match stages_read(operation).all(|id| self.here.contains_key(&id)) {
            true => Some(step::key(work, below, step, &self.entry).await?),
            false => None,
        };
        let read = read_key(work, operation, |id| Some(self.foreseen.get(&id)?.definition));
        let definition = match (read, &key) {
            (Some(read), _) => so_far.definition.then_reading(work, below, operation, read),
            (None, Some(key)) => so_far.definition.then(&key.own),
            (None, None) => return Ok(None),
        };
        let unknown = PredictedStage { definition, layers: None, is_here: false };
        Ok(match (layers, key, read) {
            (Some(_), Some(key), _) => {
                Some((self.find(below, &key, definition).await.unwrap_or(unknown), None))
            }
            (Some(_), None, Some(read)) if self.in_image.contains(&stage.stage) => {
                for files in work.caches().await.iter().filter_map(|cache| cache.reads().get(&read)) {
                    let key = Key::with_files(work, below, operation, *files);
                    if let Some(found) = self.find(below, &key, definition).await {
                        return Ok(Some((found, Some(StageRead { key: read, files: *files }))));
                    }
                }
                Some((unknown, None))
            }
            _ => Some((unknown, None)),
        })
    }

    /// Looks up a step's result in the local cache. If the result is not there and the step's stage is part
    /// of the final image, also searches the remote caches.
    async fn find(&self, below: StepBase<'_>, key: &Key, definition: Definition) -> Option<PredictedStage> {
        if let Some(record) = self.work.builder.inner.images.step(&key.digest) {
            return Some(PredictedStage { definition, layers: Some(record.layers), is_here: true });
        }
        if !self.in_image.contains(&below.stage.stage) {
            return None;
        }
        let layer = self.work.caches().await.iter().find_map(|cache| cache.layer(&key.digest))?;
        let layers = below.layers.iter().chain([layer]).cloned().collect();
        Some(PredictedStage { definition, layers: Some(layers), is_here: false })
    }
}
