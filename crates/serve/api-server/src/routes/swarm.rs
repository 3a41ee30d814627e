//! The `/swarm` endpoints, which create, join, leave, inspect and update the cluster.

use crate::daemon::{Daemon, Shared};
use crate::routing::Routes;
use gantry_api::swarm::{InitBody, JoinBody, SwarmView, UnlockBody};
use gantry_auth::Principal;
use gantry_cluster::{ClusterMode, InitRequest, JoinRequest, Rotate};
use gantry_endpoints::docker;
use gantry_http_server::{ApiError, Json, Reply, RequestContext, stream};
use gantry_model::node::Availability;
use gantry_model::service::Version;
use gantry_model::swarm::SwarmSpec;
use gantry_rbac::{Kind, Operation, Verb};
use http::StatusCode;
use std::net::{IpAddr, SocketAddr};

pub(super) fn routes() -> Routes {
    Routes::default()
        .raw_endpoint::<docker::InspectSwarm, _>(inspect)
        .raw_endpoint::<docker::InitSwarm, _>(init)
        .raw_endpoint::<docker::JoinSwarm, _>(join)
        .raw_endpoint::<docker::LeaveSwarm, _>(leave)
        .raw_endpoint::<docker::UpdateSwarm, _>(update)
        .raw_endpoint::<docker::GetUnlockKey, _>(unlock_key)
        .raw_endpoint::<docker::UnlockSwarm, _>(unlock)
}

fn availability(word: &str) -> Result<Availability, ApiError> {
    match word {
        "" | "active" => Ok(Availability::Active),
        "pause" => Ok(Availability::Pause),
        "drain" => Ok(Availability::Drain),
        other => Err(ApiError::bad_request(format!("invalid Availability: {other:?}"))),
    }
}

/// Resolves an interface name, as in `eth0` or `eth0:2377`, to its address.
pub(super) fn resolve(text: &str) -> Result<String, ApiError> {
    let (name, port) = match text.rsplit_once(':') {
        Some((name, port))
            if !name.contains(':')
                && let Ok(port) = port.parse() =>
        {
            (name, Some(port))
        }
        _ => (text, None),
    };
    if name.is_empty() || name.parse::<IpAddr>().is_ok() || text.starts_with('[') {
        return Ok(text.to_owned());
    }
    let address = gantry_linux::host::interface_address(name).ok_or_else(|| {
        ApiError::bad_request(format!(
            "{text:?} is neither an IP address nor an interface with an IP address"
        ))
    })?;
    Ok(port.map_or_else(|| address.to_string(), |port| SocketAddr::new(address, port).to_string()))
}

/// Resolves the requested advertise address, falling back to the daemon's default.
pub(super) fn advertised(daemon: &Daemon, text: &str) -> Result<String, ApiError> {
    match daemon.settings.default_addr {
        Some(address) if text.is_empty() => Ok(address.to_string()),
        _ => resolve(text),
    }
}

/// Rejects multi-node operations on a rootless daemon, which cannot receive overlay traffic. `operation` is
/// the prefix for the error message.
pub(super) fn need_root(daemon: &Daemon, operation: &str) -> Result<(), ApiError> {
    let reason = "overlay networks between nodes need root, but this daemon is rootless. You can still use `gantry up` on a single node";
    if daemon.settings.is_rootless {
        Err(ApiError::bad_request(format!("{operation}: {reason}")))
    } else {
        Ok(())
    }
}

async fn init(daemon: Shared, principal: Principal, Json(body): Json<InitBody>) -> Reply {
    let operation = Operation::on_all(Verb::Update, Kind::Swarm);
    // The Gantry CLI sends this request before every deployment. Restricted users exist only in a cluster, so
    // one must already exist.
    if body.alone && !principal.may(&operation) {
        return Err(gantry_cluster::Error::already_in_swarm().into());
    }
    principal.require(&operation)?;
    if !body.alone {
        principal.audit_event.is_about(operation.verb.as_str(), operation.kind.as_str(), "");
        principal.record()?;
        need_root(&daemon, "cannot initialize a swarm")?;
    }
    let request = InitRequest {
        listen_addr: resolve(&body.listen_addr)?,
        advertise_addr: advertised(&daemon, &body.advertise_addr)?,
        data_path_addr: resolve(&body.data_path_addr)?,
        default_addr_pool: body.default_addr_pool,
        subnet_size: match body.subnet_size {
            // A single machine may run hundreds of services on one network, but has capacity for only a few
            // networks.
            0 if body.alone => 20,
            0 => 24,
            size => size,
        },
        data_path_port: body.data_path_port,
        encrypt: body.encrypt,
        force_new_cluster: body.force_new_cluster,
        auto_lock_managers: body.auto_lock_managers || body.spec.encryption_config.auto_lock_managers,
        spec: body.spec.with_defaults(),
        availability: availability(&body.availability)?,
        reach: if body.alone { ClusterMode::SingleNode } else { ClusterMode::MultiNode },
        store: body.store,
    };
    let node = daemon.cluster.init(request).await?;
    stream::json(&node)
}

async fn join(daemon: Shared, Json(body): Json<JoinBody>) -> Reply {
    need_root(&daemon, "cannot join a swarm")?;
    let request = JoinRequest {
        remote_addrs: body.remote_addrs,
        token: body.join_token,
        listen_addr: resolve(&body.listen_addr)?,
        advertise_addr: advertised(&daemon, &body.advertise_addr)?,
        data_path_addr: resolve(&body.data_path_addr)?,
        availability: availability(&body.availability)?,
    };
    daemon.cluster.join(request).await?;
    stream::empty(StatusCode::OK)
}

async fn leave(daemon: Shared, call: RequestContext) -> Reply {
    daemon.cluster.leave(call.query.flag("force")).await?;
    stream::empty(StatusCode::OK)
}

async fn inspect(daemon: Shared) -> Reply {
    let info = daemon.cluster.swarm().await?;
    stream::json(&SwarmView { cluster: info.cluster, join_tokens: info.join_tokens })
}

async fn update(daemon: Shared, call: RequestContext, Json(spec): Json<SwarmSpec>) -> Reply {
    let version = version(&call)?;
    let rotate = Rotate {
        worker_token: call.query.strict_flag("rotateWorkerToken")?,
        manager_token: call.query.strict_flag("rotateManagerToken")?,
        manager_unlock_key: call.query.strict_flag("rotateManagerUnlockKey")?,
    };
    daemon.cluster.update_swarm(version, spec, rotate).await?;
    stream::empty(StatusCode::OK)
}

/// Parses the `version` parameter, the object version that the client last read.
pub(super) fn version(call: &RequestContext) -> Result<Version, ApiError> {
    let text = call.query.get("version").unwrap_or("");
    let index =
        text.parse().map_err(|_| ApiError::bad_request(format!("invalid swarm object version '{text}'")))?;
    Ok(Version { index })
}

async fn unlock_key(daemon: Shared) -> Reply {
    let key = daemon.cluster.unlock_key().await?;
    stream::json(&UnlockBody { unlock_key: key })
}

async fn unlock(daemon: Shared, Json(body): Json<UnlockBody>) -> Reply {
    daemon.cluster.unlock(&body.unlock_key).await?;
    stream::empty(StatusCode::OK)
}
