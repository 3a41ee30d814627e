//! Pins a service's image to its current registry digest so that every node runs the same image.

use crate::context::Context;
use crate::error::Result;
use gantry_api::image::DistributionInspect;
use gantry_endpoints::docker::{InspectDistribution, InspectImage};
use gantry_model::digest::Digest;
use gantry_model::job::is_job;
use gantry_model::node::NodePlatform;
use gantry_model::reference::Reference;
use gantry_model::service::ServiceSpec;

/// Pins the service's image by recording its registry digest and platforms in the task template. The daemon
/// performs the registry lookup.
///
/// If the daemon cannot reach the registry, the function still succeeds. The nodes may already have the
/// image, or they may be able to reach the registry themselves.
///
/// A job may not run until much later, so a job's image is pinned even if the registry is unreachable. The
/// job is then pinned to the manager's local image, which nodes can fetch from the manager.
pub async fn pin(spec: &mut ServiceSpec, context: &Context) -> Result<()> {
    let (is_job, template) = (is_job(spec), &mut spec.task_template);
    let Some(container) = template.container_spec.as_mut() else { return Ok(()) };
    let Ok(reference) = Reference::parse(&container.image) else { return Ok(()) };
    let request = InspectDistribution { name: container.image.clone() };
    let auth = context.config()?.header_for(&container.image)?;
    let Ok(answer) = context.client.call_with_auth(request, auth).await else {
        if reference.digest().is_some() {
            return Ok(());
        }
        if is_job
            && let Ok(image) =
                context.client.call(InspectImage { name: container.image.clone(), indexes: false }).await
        {
            container.image_id = image.id;
            template.placement.platforms =
                vec![NodePlatform { architecture: image.architecture, os: image.os }];
            return Ok(());
        }
        eprintln!(
            "image {0} could not be accessed on a registry to record its digest. Each node will access {0} \
             independently, possibly leading to different nodes running different versions of the image.",
            container.image
        );
        return Ok(());
    };
    template.placement.platforms = platforms(&answer);
    if let Some(pinned) = pinned(&reference, &answer).filter(|_| reference.digest().is_none()) {
        container.image = pinned;
        container.image_id.clear();
    }
    Ok(())
}

fn pinned(reference: &Reference, answer: &DistributionInspect) -> Option<String> {
    let digest = Digest::parse(&answer.descriptor.digest).ok()?;
    Some(format!("{}@{digest}", reference.clone().with_default_tag().familiar()))
}

fn platforms(answer: &DistributionInspect) -> Vec<NodePlatform> {
    let known = answer.platforms.iter().filter(|it| !it.os.is_empty());
    known.map(|it| NodePlatform { architecture: it.architecture.clone(), os: it.os.clone() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_digest_of_the_registry_is_added_to_the_tag() {
        let digest = format!("sha256:{}", "a".repeat(64));
        let answer = json!({"Descriptor": {"digest": digest}, "Platforms": [{"architecture": "amd64", "os": "linux"}]});
        let parse = |json| serde_json::from_value(json).unwrap();
        let answer = parse(answer);
        let reference = Reference::parse("10.0.0.1:5000/sample:1").unwrap();
        assert_eq!(pinned(&reference, &answer), Some(format!("10.0.0.1:5000/sample:1@{digest}")));
        assert_eq!(platforms(&answer)[0].architecture, "amd64");
        assert_eq!(pinned(&reference, &parse(json!({"Descriptor": {"digest": "sha256:short"}}))), None);
    }
}
