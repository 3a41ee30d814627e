//! Pins service images to their current registry digests for reproducible deployments.

use crate::context::Context;
use crate::error::{Error, Result};
use gantry_compose::{Project, Service};
use gantry_endpoints::docker::InspectDistribution;
use gantry_model::reference::Reference;
use std::collections::BTreeMap;

/// Resolves each service's image tag and appends the digest.
pub async fn pin(project: &mut Project, context: &Context) -> Result<()> {
    let mut known: BTreeMap<String, String> = BTreeMap::new();
    let images = project.services.iter_mut().flat_map(|(key, service)| {
        let init_images = service.pre_start.iter_mut().map(|init| &mut init.image);
        std::iter::once(&mut service.image).chain(init_images).map(move |image| (key, image))
    });
    for (key, field) in images.filter(|(_, image)| !image.is_empty()) {
        let image = &*field;
        let reference =
            Reference::parse(image).map_err(|e| Error::invalid(format!("services.{key}.image: {e}")))?;
        if reference.digest().is_some() {
            continue;
        }
        if !known.contains_key(image) {
            let auth = context.config()?.header_for(image)?;
            let found =
                context.client.call_with_auth(InspectDistribution { name: image.clone() }, auth).await;
            let found =
                found.map_err(|error| error.about(&format!("services.{key}: failed to resolve {image}")))?;
            let whole = format!("{}@{}", reference.with_default_tag(), found.descriptor.digest);
            known.insert(image.clone(), whole);
        }
        *field = known.get(image).cloned().unwrap_or_default();
    }
    Ok(())
}

/// Returns a copy of `project` that contains only the services. Each service keeps only its `image` field.
pub fn alone(project: &Project) -> Project {
    let only = |service: &Service| Service { image: service.image.clone(), ..Service::default() };
    let services = project.services.iter().map(|(key, service)| (key.clone(), only(service)));
    Project { services: services.collect(), ..Project::default() }
}
