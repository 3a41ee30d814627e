//! To prepare a build is to read its base images, until it is known what all its steps will do.

use crate::Builder;
use crate::build_state::BuildState;
use crate::error::Result;
use crate::inputs::Inputs;
use crate::progress::ProgressWriter;
use crate::request::Request;
use crate::sources::Images;
use crate::stages::PreparedBuild;
use crate::step;
use futures_util::future::try_join_all;
use gantry_dockerfile::{EvaluatedStage, Plan, RequiredPaths, Source, StageId};
use gantry_model::build::{Event, Warning};
use gantry_model::digest::Digest;
use std::collections::BTreeMap;
use std::sync::Arc;

/// What a Dockerfile says, as far as the target needs it.
#[derive(Debug, Clone)]
pub struct Analysis {
    /// The stages, each behind those that it needs.
    pub stages: Vec<Arc<EvaluatedStage>>,
    /// The stage whose result is the build's.
    pub target: StageId,
    /// What is weak in it.
    pub warnings: Vec<gantry_dockerfile::Warning>,
}

impl Builder {
    /// Reads base images, and decides the configuration of the image that the request asks for.
    pub async fn prepare(
        &self,
        request: Request,
        inputs: Arc<dyn Inputs>,
        progress: ProgressWriter,
    ) -> Result<PreparedBuild> {
        let images = Images::new(self.clone(), Arc::new(request), inputs, progress);
        // Layers of the base images must not go before the build uses them.
        let hold = self.inner.images.hold();
        let (mut plan, stages) = evaluate(&images).await?;
        report_warnings(&plan, &images.request, &images.progress);
        plan.check()?;
        let target = plan.evaluate(plan.target())?;
        let names = stages.iter().map(|stage| (stage.stage, plan.name(stage.stage))).collect();
        let work = BuildState::new(images, plan.epoch(), names, required_paths(&stages), hold);
        Ok(PreparedBuild { stages, target, work: Arc::new(work) })
    }

    /// Looks at a Dockerfile without building anything. Weaknesses are no errors here.
    pub async fn examine(
        &self,
        request: Request,
        inputs: Arc<dyn Inputs>,
        progress: ProgressWriter,
    ) -> Result<Analysis> {
        let images = Images::new(self.clone(), Arc::new(request), inputs, progress);
        let (plan, stages) = evaluate(&images).await?;
        Ok(Analysis { stages, target: plan.target(), warnings: plan.warnings().to_vec() })
    }
}

/// Reads base images until all stages can be evaluated: triggers of an image may need others.
async fn evaluate(images: &Images) -> Result<(Plan, Vec<Arc<EvaluatedStage>>)> {
    let options = &images.request.options;
    let mut plan = Plan::new(Arc::clone(&images.request.file), options.clone())?;
    loop {
        let missing: Vec<(StageId, Source)> =
            plan.missing().into_iter().map(|(stage, source)| (stage, source.clone())).collect();
        if missing.is_empty() {
            break;
        }
        let found = missing.iter().map(|(_, source)| images.get(source, &options.target_platform));
        for ((stage, _), image) in missing.iter().zip(try_join_all(found).await?) {
            // A context of files has no configuration.
            plan.provide(*stage, image.map(|image| image.base()).unwrap_or_default())?;
        }
    }
    let order = plan.order();
    let stages = order.iter().map(|stage| plan.evaluate(*stage)).collect::<std::result::Result<_, _>>()?;
    Ok((plan, stages))
}

/// What the stages need of each context.
fn required_paths(stages: &[Arc<EvaluatedStage>]) -> BTreeMap<Source, RequiredPaths> {
    let mut sources = vec![Source::Context];
    for step in stages.iter().flat_map(|stage| &stage.steps) {
        sources.extend(step::sources(&step.operation).cloned());
    }
    sources.extend(stages.iter().map(|stage| stage.from.clone()));
    let contexts = sources.into_iter().filter(|source| matches!(source, Source::Context | Source::Named(_)));
    contexts
        .map(|source| {
            (source.clone(), RequiredPaths::for_source(&source, stages.iter().map(|stage| &**stage)))
        })
        .collect()
}

fn report_warnings(plan: &Plan, request: &Request, progress: &ProgressWriter) {
    let source: Arc<str> = request.text.as_str().into();
    for warning in plan.warnings() {
        progress.report(Event::Warning(Warning {
            step: Digest::from_content(b"check"),
            short: warning.short(),
            detail: warning.rule.description().to_owned(),
            url: warning.rule.url().to_owned(),
            file: request.name.clone(),
            source: Arc::clone(&source),
            lines: Some((warning.lines.first, warning.lines.last)),
        }));
    }
}
