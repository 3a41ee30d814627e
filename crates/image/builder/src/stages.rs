//! Runs stages concurrently, each as soon as its dependencies are ready.

mod reads;
mod skip;

use crate::build_state::{BuildState, EarlierStages, StageResult};
use crate::config::{BuiltImage, config, entry};
use crate::definition::Definition;
use crate::error::{Cause, Result};
use crate::step::{self, StepBase};
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{FuturesUnordered, TryStreamExt};
use gantry_dockerfile::ignore::Patterns;
use gantry_dockerfile::{Copy, EvaluatedStage, Item, Lines, Operation, Selection, Source, Step};
use gantry_images::oci::ImageConfig;
use gantry_model::platform::Platform;
use jiff::Timestamp;
use reads::read_key;
use skip::{SkipPlan, StageRead};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio_util::task::AbortOnDropHandle;

/// Maximum number of stages. Memory use is quadratic, because each stage references all earlier ones.
const MAX_STAGES: usize = 2048;

/// A build that has been planned but not yet run.
pub struct PreparedBuild {
    /// The target and the stages it requires, with dependencies first.
    pub(crate) stages: Vec<Arc<EvaluatedStage>>,
    /// The stage that produces the image.
    pub(crate) target: Arc<EvaluatedStage>,
    pub(crate) work: Arc<BuildState>,
}

impl std::fmt::Debug for PreparedBuild {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Prepared").field("target", &self.target.stage).finish_non_exhaustive()
    }
}

impl PreparedBuild {
    /// Returns the image configuration without layers or history, which are unknown until the steps run.
    pub fn config(&self) -> ImageConfig {
        config(&self.target, self.platform(), Vec::new(), &[], self.work.epoch)
    }

    /// Returns a handle that can run processes in the build's result or in a failed step.
    pub fn debugger(&self) -> crate::run::Debugger {
        crate::run::Debugger(Arc::clone(&self.work))
    }

    /// Returns the image's platform. It can differ from the target stage's platform if that stage uses
    /// `FROM --platform=$BUILDPLATFORM`.
    fn platform(&self) -> &Platform {
        self.work.request.platform.as_ref().unwrap_or(&self.target.platform)
    }

    /// Runs the build. If a step fails, all other steps are canceled. Dropping the future also cancels all
    /// steps.
    pub fn run(self) -> BoxFuture<'static, Result<BuiltImage>> {
        Box::pin(async move {
            if self.stages.len() > MAX_STAGES {
                return Err(Cause::TooManyStages { needed: self.stages.len(), most: MAX_STAGES }.into());
            }
            self.announce();
            crate::run::clear_bypassed_caches(&self.work, &self.stages).await?;
            let finished = match self.run_stages(SkipPlan::for_build(&self).await).await {
                Err(error) if matches!(error.cause(), Cause::NotInCache) => {
                    self.work.is_repeated.store(true, Ordering::Relaxed);
                    self.run_stages(SkipPlan::default()).await
                }
                other => other,
            }?;
            let steps = self.work.record_use().await?;
            let created = self.work.epoch.or(finished.created);
            let mut config =
                config(&self.target, self.platform(), finished.history.clone(), &finished.layers, created);
            if let Some(config) = config.config.as_mut().filter(|_| finished.args_escaped) {
                config.args_escaped = Some(true);
            }
            if self.work.request.has_cache {
                let mut cached = self.work.builder.inner.images.steps_in(&finished.layers, &finished.steps);
                for step in &mut cached {
                    step.key = self.work.tenant().mask_key(step.key);
                    step.created = self.work.epoch.unwrap_or(step.created);
                }
                (config.cache, config.reads) = (Some(cached), finished.reads.clone());
            }
            Ok(BuiltImage {
                platform: self.platform().clone(),
                config,
                layers: finished.layers.clone(),
                steps,
                own_steps: finished.steps.clone(),
                reads: finished.reads.clone(),
                materials: self.work.images.materials(),
                request: Arc::clone(&self.work.request),
                epoch: self.work.epoch,
                begun: self.work.images.begun,
                _hold: Arc::clone(&self.work.hold),
            })
        })
    }

    /// Runs the stages that `skip_plan` does not skip and returns the target's result.
    async fn run_stages(&self, skip_plan: SkipPlan) -> Result<Arc<StageResult>> {
        let (mut earlier, skip_plan) = (EarlierStages::new(), Arc::new(skip_plan));
        for stage in &self.stages {
            if skip_plan.stages.contains(&stage.stage) {
                for step in working(stage) {
                    self.work.progress.begin(&step.title, &step::identity(&self.work, stage, step)).cached();
                }
                continue;
            }
            // Spawn each stage as a task: polling a long chain of nested futures would overflow the stack.
            let work =
                work_on(Arc::clone(&self.work), Arc::clone(stage), earlier.clone(), Arc::clone(&skip_plan));
            let task = AbortOnDropHandle::new(gantry_task::spawn(work));
            let ended =
                task.map(|done| done.unwrap_or_else(|_| Err(Cause::Cancelled("running a stage").into())));
            earlier.insert(stage.stage, ended.boxed().shared());
        }
        // With more than 30 futures, `try_join_all` reports a failure only after all earlier ones complete.
        earlier.values().cloned().collect::<FuturesUnordered<_>>().try_collect::<Vec<_>>().await?;
        self.work.stage(self.target.stage, &earlier).await
    }

    /// Announces all steps up front so that clients can show how many remain.
    fn announce(&self) {
        for stage in &self.stages {
            working(stage).for_each(|step| {
                self.work.progress.announce(&step.title, &step::identity(&self.work, stage, step))
            });
        }
    }
}

/// Returns the steps of a stage that produce a layer.
fn working(stage: &EvaluatedStage) -> impl Iterator<Item = &Step> {
    stage.steps.iter().filter(|step| step.operation != Operation::Configure)
}

/// Runs the steps of one stage.
async fn work_on(
    work: Arc<BuildState>,
    stage: Arc<EvaluatedStage>,
    earlier: EarlierStages,
    skip_plan: Arc<SkipPlan>,
) -> Result<Arc<StageResult>> {
    let mut so_far = begin(&work, &stage, &earlier).await?;
    let mut recalled = (0..).map(|at| skip_plan.steps.get(&(stage.stage, at)).copied());
    for step in &stage.steps {
        if step.operation != Operation::Configure {
            let added = so_far.add(&work, &stage, step, &earlier, recalled.next().flatten());
            added.await.map_err(|error| error.at(step.lines))?;
        }
        if let Some(history) = &step.history {
            let time = work.epoch.or(so_far.created).unwrap_or(Timestamp::UNIX_EPOCH);
            so_far.history.push(entry(history, time));
        }
    }
    Ok(Arc::new(so_far))
}

impl StageResult {
    /// Runs a step and appends its result to the stage. If the step's input stages were skipped, `recalled`
    /// holds the cached digest of those inputs.
    async fn add(
        &mut self,
        work: &BuildState,
        stage: &EvaluatedStage,
        step: &Step,
        earlier: &EarlierStages,
        recalled: Option<StageRead>,
    ) -> Result<()> {
        let below = StepBase { stage, layers: &self.layers, earlier };
        let (made, key) = match recalled {
            Some(read) => step::take(work, below, step, read.files).await?,
            None => step::perform(work, below, step).await?,
        };
        // `peek` is sufficient because the step has already awaited its source stages.
        let definition = |id| Some(earlier.get(&id)?.peek()?.as_ref().ok()?.definition);
        self.definition =
            match recalled.map(|read| read.key).or_else(|| read_key(work, &step.operation, definition)) {
                Some(read) => {
                    self.reads.insert(read, key.files());
                    self.definition.then_reading(work, below, &step.operation, read)
                }
                None => self.definition.then(&key.own),
            };
        self.steps.push(key.digest);
        self.created = Some(made.created);
        self.layers = made.layers;
        Ok(())
    }
}

/// Returns the state of a stage before its first step.
async fn begin(work: &BuildState, stage: &EvaluatedStage, earlier: &EarlierStages) -> Result<StageResult> {
    match &stage.from {
        Source::Scratch => return Ok(StageResult::default()),
        Source::Stage(id) => return Ok((*work.stage(*id, earlier).await?).clone()),
        Source::Context | Source::Image(..) | Source::Named(_) => {}
    }
    let Some(base) = work.images.get(&stage.from, &stage.platform).await? else {
        let mut finished = StageResult::default();
        finished.add(work, stage, &all_files(stage), earlier, None).await?;
        return Ok(finished);
    };
    work.progress.begin(&stage.from_title, &stage.platform.to_string()).cached();
    let args_escaped = base.config.config.as_ref().and_then(|config| config.args_escaped);
    Ok(StageResult {
        args_escaped: args_escaped.unwrap_or_default(),
        layers: base.layers.clone(),
        history: base.config.history.clone().unwrap_or_default(),
        created: base.config.created.as_deref().and_then(|time| time.parse().ok()),
        definition: Definition::from_layers(&base.layers),
        ..StageResult::default()
    })
}

/// Returns the implicit first step of a stage whose `FROM` names a file context. The step copies all of the
/// context's files into the first layer.
fn all_files(stage: &EvaluatedStage) -> Step {
    let selection = Selection::Path("/".to_owned());
    let operation = Operation::Copy(Copy {
        items: vec![Item::Files { from: stage.from.clone(), selection, unpack: false }],
        target: "/".to_owned(),
        owner: None,
        mode: None,
        link: false,
        exclude: Patterns::default(),
    });
    Step { operation, history: None, title: stage.from_title.clone(), lines: Lines { first: 1, last: 1 } }
}
