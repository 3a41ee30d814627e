//! Build preparation: resolves base images and evaluates the Dockerfile's stages.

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

/// The evaluated part of a Dockerfile that the target depends on.
#[derive(Debug, Clone)]
pub struct Analysis {
    /// Required stages, with dependencies first.
    pub stages: Vec<Arc<EvaluatedStage>>,
    /// The stage that produces the image.
    pub target: StageId,
}

impl Builder {
    /// Resolves base images and computes the image configuration, without running any steps.
    ///
    /// # Errors
    ///
    /// Fails if the Dockerfile cannot be evaluated, a base image is unavailable or denied by the policy, or
    /// lint warnings are configured to be errors.
    pub async fn prepare(
        &self,
        request: Request,
        inputs: Arc<dyn Inputs>,
        progress: ProgressWriter,
    ) -> Result<PreparedBuild> {
        let images = Images::new(self.clone(), Arc::new(request), inputs, progress);
        // Protect the base image layers from garbage collection until the build uses them.
        let hold = self.inner.images.hold();
        let mut plan = Plan::new(Arc::clone(&images.request.file), images.request.options.clone())?;
        let stages = evaluate(&mut plan, &images).await?;
        report_warnings(&plan, &images.request, &images.progress);
        plan.check()?;
        let target = plan.evaluate(plan.target())?;
        let names = stages.iter().map(|stage| (stage.stage, plan.name(stage.stage))).collect();
        let work = BuildState::new(images, plan.epoch(), names, required_paths(&stages), hold);
        Ok(PreparedBuild { stages, target, work: Arc::new(work) })
    }

    /// Evaluates and lints a Dockerfile without building it. Warnings are never treated as errors, and are
    /// returned even if the evaluation fails.
    ///
    /// # Errors
    ///
    /// Fails if the Dockerfile cannot be evaluated, or if a base image is unavailable or denied by the
    /// policy.
    pub async fn examine(
        &self,
        request: Request,
        inputs: Arc<dyn Inputs>,
        progress: ProgressWriter,
    ) -> (Result<Analysis>, Vec<gantry_dockerfile::Warning>) {
        let images = Images::new(self.clone(), Arc::new(request), inputs, progress);
        let (request, mut warnings) = (&images.request, Vec::new());
        let mut plan =
            match Plan::new_or_warnings(Arc::clone(&request.file), request.options.clone(), &mut warnings) {
                Ok(plan) => plan,
                Err(error) => return (Err(error.into()), warnings),
            };
        let stages = evaluate(&mut plan, &images).await;
        (stages.map(|stages| Analysis { stages, target: plan.target() }), plan.warnings().to_vec())
    }
}

/// Resolves the base images and evaluates the stages. Resolution repeats until no image is missing, because a
/// base image's `ONBUILD` triggers can refer to further images.
async fn evaluate(plan: &mut Plan, images: &Images) -> Result<Vec<Arc<EvaluatedStage>>> {
    let options = &images.request.options;
    loop {
        let missing: Vec<(StageId, Source)> =
            plan.missing().into_iter().map(|(stage, source)| (stage, source.clone())).collect();
        if missing.is_empty() {
            break;
        }
        let found = missing.iter().map(|(_, source)| images.get(source, &options.target_platform));
        for ((stage, _), image) in missing.iter().zip(try_join_all(found).await?) {
            // A file context has no image configuration.
            plan.provide(*stage, image.map(|image| image.base()).unwrap_or_default())?;
        }
    }
    let order = plan.order();
    let stages = order.iter().map(|stage| plan.evaluate(*stage)).collect::<std::result::Result<_, _>>()?;
    Ok(stages)
}

/// Collects the paths that the stages read from each context.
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
