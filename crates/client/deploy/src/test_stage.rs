//! Runs a project's tests by building the stage `test` of its Dockerfiles.

use super::images;
use crate::context::Context;
use crate::error::Result;
use gantry_client::build::{self, BuildOutcome, Options};
use gantry_compose::Project;
use gantry_compose::model::Build;
use gantry_endpoints::docker::RemoveImage;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const STAGE: &str = "test";
/// The temporary tag of an image that other builds use.
const BASE_TAG: &str = "gantry-test";

/// Builds each test stage, without changing the project's tags. Fails at the first one that fails.
pub async fn run(project: &Project, log: &mut String, context: &Context) -> Result<()> {
    if !project.services.values().filter_map(|it| it.build.as_ref()).any(has_stage) {
        return Ok(());
    }
    // The tag of a service that others build on still names the previous commit's image.
    let used = BTreeSet::from_iter(project.services.values().flat_map(images::bases));
    let (mut renamed, mut bases) = (project.clone(), BTreeMap::new());
    for (key, service) in renamed.services.iter_mut().filter(|(key, _)| used.contains(key.as_str())) {
        let Some(build) = &mut service.build else { continue };
        (build.tags, build.cache_to) = Default::default();
        service.image = format!("{}-{}:{BASE_TAG}", project.name, key.to_lowercase());
        bases.insert(key.clone(), service.image.clone());
    }
    let tested = test(&renamed, &bases, log, context).await;
    for image in bases.values() {
        // It may not have been built, and the next run replaces it.
        drop(context.client.call(RemoveImage { name: image.clone(), ..Default::default() }).await);
    }
    tested
}

/// Builds the services that are keys of `bases`, and the test stages.
async fn test(
    project: &Project,
    bases: &BTreeMap<String, String>,
    log: &mut String,
    context: &Context,
) -> Result<()> {
    for key in images::order(project) {
        if bases.contains_key(&key) {
            images::build::run(project, &key, |_| {}, log, context).await?;
        }
        if !project.services.get(&key).and_then(|it| it.build.as_ref()).is_some_and(has_stage) {
            continue;
        }
        context.progress(format!("{key}: running tests"));
        let only_test = |it: &mut Options| {
            (it.target, it.names, it.cache_to) = (Some(STAGE.to_owned()), Vec::new(), Vec::new())
        };
        let known = build::known(context).await?;
        match images::build::run(project, &key, only_test, log, context).await {
            Ok(BuildOutcome::Image(image)) => build::forget(&image, &known, context).await,
            Ok(BuildOutcome::Report(_)) => {}
            Err(error) => {
                let failed = match failed_stage(log) {
                    Some(stage) if stage.eq_ignore_ascii_case(STAGE) => "the tests".to_owned(),
                    Some(stage) => format!("the stage {stage}"),
                    None => "the build".to_owned(),
                };
                context.notice(format!("{failed} of service {key} failed, so nothing was deployed"));
                return Err(error);
            }
        }
    }
    Ok(())
}

/// Returns the stage of the step that has failed, from the lines `#7 [build 2/3] RUN make` and `#7 ERROR: …`.
fn failed_stage(log: &str) -> Option<&str> {
    let (step, _) =
        log.lines().rev().find_map(|line| line.split_once(" ERROR: ").filter(|it| !it.0.contains(' ')))?;
    let title = log.lines().rev().find_map(|line| line.strip_prefix(step)?.strip_prefix(" ["))?;
    title.split_once(']')?.0.split_whitespace().rev().nth(1)
}

/// A Dockerfile that cannot be read has no stages here. The build that follows reports the problem.
fn has_stage(build: &Build) -> bool {
    let read = |name: &str| std::fs::read(Path::new(&build.context).join(name));
    let text = match (build.dockerfile_inline.as_str(), build.dockerfile.as_str()) {
        ("", "" | "Dockerfile") => read("Dockerfile").or_else(|_| read("dockerfile")).unwrap_or_default(),
        ("", name) => read(name).unwrap_or_default(),
        (inline, _) => inline.into(),
    };
    let stages = gantry_dockerfile::parse(&text).map(|file| file.stages).unwrap_or_default();
    stages
        .iter()
        .any(|stage| stage.from.name.as_ref().is_some_and(|(_, name)| name.eq_ignore_ascii_case(STAGE)))
}
