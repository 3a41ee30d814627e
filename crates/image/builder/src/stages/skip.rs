//! A cache outside this node saves stages whose layers it lacks.
//!
//! The key of `COPY --from=build` has the digest of the copied files, and those exist only after the stage `build` has run. But a
//! cache usually has only the layers of the image. So it also tells that digest, for the definition of the stage that gave it. Before
//! anything runs, a walk through the steps finds out for which of them that is enough.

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

/// So many steps of one build can do without their stages. The time to choose them grows with the square.
const MAX_SKIPPING_STEPS: usize = 128;

/// A step, by its stage and its place among the steps that make a layer.
type StepId = (StageId, usize);

/// What a cache saves of one build.
#[derive(Debug, Default)]
pub(super) struct SkipPlan {
    /// These do not run.
    pub stages: BTreeSet<StageId>,
    /// The steps that would read them.
    pub steps: BTreeMap<StepId, StageRead>,
}

/// What a step has read from stages.
#[derive(Debug, Clone, Copy)]
pub(super) struct StageRead {
    /// Its [`read_key`].
    pub key: Digest,
    /// The digest of the files.
    pub files: Digest,
}

impl SkipPlan {
    /// Finds out what the caches of a build save.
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

    /// An image must not have files of two runs of a stage, because they may not fit together. So if a stage has to run for one step,
    /// no step takes what came of it from the cache.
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
            // Each stage comes before those that it needs.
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

/// The target, the stage that it begins with, and so on: their layers are those of the image.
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

/// What is known of a stage that has not run.
#[derive(Clone)]
struct PredictedStage {
    definition: Definition,
    /// None: a step would have to run.
    layers: Option<Vec<LayerRef>>,
    /// Whether this node has the layers.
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

/// A walk through the steps that runs none and fetches no result. It ends at an error: the stage then runs, and the right step
/// tells the error.
struct Walk<'a> {
    work: &'a BuildState,
    entry: StepProgress,
    in_image: &'a BTreeSet<StageId>,
    /// The last step of the image that reads a stage.
    last: StepId,
    foreseen: BTreeMap<StageId, PredictedStage>,
    /// The stages whose results this node has. They count before what a cache tells.
    here: EarlierStages,
    /// The steps of the image that are found by what a cache tells, in their order.
    recalled: Vec<(StepId, StageRead)>,
}

impl Walk<'_> {
    /// Whether nothing more can be saved if a step of this stage has to run.
    async fn ends_at(&self, stage: &EvaluatedStage) -> bool {
        self.in_image.contains(&stage.stage)
            || self.work.caches().await.iter().all(|cache| cache.reads().is_empty())
    }

    /// False: the stage has no definition, or the walk ends in it.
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

    /// What is known after one more step, and what a cache has told of its files. None: the step has no definition.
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

    /// The result of a step on this node or, for the image, in a cache.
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
