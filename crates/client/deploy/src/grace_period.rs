//! Overrides a service's `stop_grace_period` with the value of `--timeout`.

use super::{containers, project};
use crate::context::Context;
use crate::error::{Error, Result};
use gantry_api::container::UpdateBody;
use gantry_endpoints::docker::UpdateContainer;

/// Sets the stop timeout on the running containers of an application's services that `is_meant` selects by
/// key. The timeout is stored on the containers, so every operation that later stops them uses it.
pub async fn give(
    name: &str,
    is_meant: impl Fn(&str) -> bool,
    seconds: Option<i64>,
    context: &Context,
) -> Result<()> {
    let Some(seconds) = seconds else { return Ok(()) };
    let mut services = project::chosen(name, &[], context).await?;
    services.retain(|service| is_meant(project::key(service)));
    let requests = services.iter().map(|service| of_service(service.id.as_str(), seconds, context));
    context.client.all(requests.collect()).await.map(drop)
}

async fn of_service(service: &str, seconds: i64, context: &Context) -> Result<()> {
    for container in containers::running(service, context).await? {
        let body = UpdateBody { stop_timeout: Some(seconds), ..UpdateBody::default() };
        match container.node.client.call(UpdateContainer { id: container.id.clone(), body }).await {
            // The container has already been removed.
            Err(error) if error.is_not_found() => {}
            // A node that is down must not keep the other containers from stopping.
            Err(error @ Error::Daemon { status: 500.., .. }) => {
                context.warn(format!(
                    "failed to set the stop timeout of container {:.12}: {}",
                    container.id,
                    error.sentence()
                ));
            }
            given => drop(given?),
        }
    }
    Ok(())
}
