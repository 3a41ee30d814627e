//! Forwards a hijacked connection to a TCP port of a container.

use crate::daemon::Shared;
use crate::routing::Routes;
use gantry_auth::PinnedId;
use gantry_endpoints::internal::ForwardPort;
use gantry_engine::port_forward::{Destination, connect, connect_to};
use gantry_http_server::{ApiError, Hijack, Reply, RequestContext};
use gantry_model::container::ContainerStatus;
use std::path::PathBuf;

pub(super) fn routes() -> Routes {
    Routes::default().raw_endpoint::<ForwardPort, _>(forward)
}

async fn forward(daemon: Shared, PinnedId(id): PinnedId, call: RequestContext, hijack: Hijack) -> Reply {
    let port = call.query.text("port").and_then(|it| it.parse::<u16>().ok()).filter(|it| *it > 0);
    let port =
        port.ok_or_else(|| ApiError::bad_request("parameter port must be a number from 1 to 65535"))?;
    let container = daemon.engine.containers.get(&id)?;
    if container.state.status != ContainerStatus::Running {
        return Err(ApiError::conflict(format!("container {} is not running", container.name)));
    }
    if daemon.engine.containers.is_sandboxed(&id) {
        let name = &container.name;
        return Err(ApiError::conflict(format!(
            "cannot forward a port to container {name}, because its sandbox has its own network stack. Publish the port"
        )));
    }
    let netns = Some(PathBuf::from(format!("/proc/{}/ns/net", container.state.pid)));
    let mut connected = connect(Destination::Loopback(netns.clone()), port).await;
    // Some servers listen only on their own address.
    let endpoints = container.network.networks.values().filter_map(|it| it.endpoint.as_ref());
    for address in endpoints.flat_map(|it| &it.addresses) {
        if connected.is_err() {
            connected = connect_to(netns.clone(), address.ip.address(), port).await.or(connected);
        }
    }
    let mut server = connected.map_err(|error| {
        ApiError::conflict(format!(
            "failed to connect to port {port} of container {}: {error}",
            container.name
        ))
    })?;
    hijack.upgrade("tcp", async move |mut client| {
        drop(tokio::io::copy_bidirectional(&mut client, &mut server).await)
    })
}
