//! The `/networks` endpoints. They serve node-local networks and, on managers, cluster networks.

mod status;

use super::volumes::{shown_user, unknown_users};
use crate::daemon::{Daemon, Shared};
use crate::routing::Routes;
use gantry_api::container::ConnectBody;
use gantry_api::filters::Filters;
use gantry_api::network::{
    EndpointResource, NetworkCreateBody, NetworkCreateResponse, NetworkInspect, NetworksPruned,
};
use gantry_api::time::parse_bound;
use gantry_auth::admission::Admission;
use gantry_auth::resource::Resource;
use gantry_auth::{PinnedId, Principal, admission};
use gantry_endpoints::docker;
use gantry_engine::filter::NameFilter;
use gantry_engine::{ContainerView, Event};
use gantry_executor::LABEL_TASK_ID;
use gantry_http_server::{ApiError, Json, JsonWithWarnings, Reply, RequestContext, stream};
use gantry_linux::netlink::link::Mac;
use gantry_model::network::{Network, NetworkSpec, is_predefined};
use gantry_model::overlay::IpFamily;
use gantry_model::service::NetworkAttachmentConfig;
use gantry_network::Networks;
use gantry_rbac::Verb;
use http::StatusCode;
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) fn routes() -> Routes {
    Routes::default()
        .raw_endpoint::<docker::ListNetworks, _>(list)
        .raw_endpoint::<docker::CreateNetwork, _>(create)
        .raw_endpoint::<docker::PruneNetworks, _>(prune)
        .raw_endpoint::<docker::InspectNetwork, _>(inspect)
        .raw_endpoint::<docker::RemoveNetwork, _>(remove)
        .raw_endpoint::<docker::ConnectNetwork, _>(connect)
        .raw_endpoint::<docker::DisconnectNetwork, _>(disconnect)
}

/// The filters that `GET /networks` accepts.
const FILTERS: [&str; 7] = ["dangling", "driver", "id", "label", "name", "scope", "type"];

async fn list(daemon: Shared, principal: Principal, call: RequestContext) -> Reply {
    let filters = call.query.filters()?.only(&FILTERS)?;
    let dangling = filters.flag("dangling")?;
    if let Some(kind) = filters.one("type")
        && !matches!(kind, "builtin" | "custom")
    {
        return Err(ApiError::bad_request(format!("invalid filter: 'type'='{kind}'")));
    }
    let names = NameFilter::new(filters.values("name"))?;
    let mut found: Vec<Network> = all(&daemon).await;
    found.retain(|network| {
        matches(&filters, &names, network) && admission::network::is_seen(&principal, &network.spec)
    });
    if let Some(wanted) = dangling {
        let unused = |network: &Network| !predefined(network) && !used(&daemon, network);
        found.retain(|network| unused(network) == wanted);
    }
    let answer: Vec<NetworkInspect> =
        found.iter().map(|network| view(&daemon, network, Members::Without)).collect();
    stream::json(&answer)
}

/// Returns the local and cluster networks, without duplicates.
async fn all(daemon: &Daemon) -> Vec<Network> {
    let mut found = daemon.networks.list();
    for network in daemon.cluster_networks().await {
        if !found.iter().any(|known| known.id == network.id) {
            found.push(network);
        }
    }
    found
}

fn predefined(network: &Network) -> bool {
    is_predefined(&network.spec.name)
}

/// Returns whether any container is connected to the network or configured to use it.
fn used(daemon: &Daemon, network: &Network) -> bool {
    let is = |reference: &str| reference == network.spec.name || reference == network.id.as_str();
    !daemon.networks.members(&network.id).is_empty()
        || daemon.engine.containers.each().any(|view| {
            view.network.networks.iter().any(|(name, endpoint)| is(name) || endpoint.network_id == network.id)
                || is(&view.spec.network.to_string())
        })
}

fn matches(filters: &Filters, names: &NameFilter, network: &Network) -> bool {
    let spec = &network.spec;
    let scope = if spec.scope.is_empty() { "local" } else { &spec.scope };
    let kind = filters.one("type").is_none_or(|kind| (kind == "builtin") == predefined(network));
    kind && filters.exact("driver", &spec.driver)
        && filters.exact("scope", scope)
        && filters.prefix("id", network.id.as_str())
        && names.matches(&spec.name)
        && filters.labels(&spec.labels)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Members {
    With,
    Without,
}

fn view(daemon: &Daemon, network: &Network, members: Members) -> NetworkInspect {
    let mut view = NetworkInspect::from_spec(network.id.as_str(), &network.created, &network.spec);
    if members == Members::Without {
        return view;
    }
    for member in daemon.networks.members(&network.id) {
        let endpoint = member.endpoint;
        let address = |family| endpoint.address(family).map(|a| a.ip.to_string()).unwrap_or_default();
        let (ipv4_address, ipv6_address) = (address(IpFamily::V4), address(IpFamily::V6));
        let resource = EndpointResource {
            name: member.container_name,
            endpoint_id: endpoint.id.to_string(),
            mac_address: endpoint.mac,
            ipv4_address,
            ipv6_address,
        };
        view.containers.insert(member.sandbox_id.to_string(), resource);
    }
    view
}

async fn inspect(
    daemon: Shared,
    principal: Principal,
    PinnedId(id): PinnedId,
    call: RequestContext,
) -> Reply {
    let verbose = call.query.strict_flag("verbose")?;
    let network = gantry_auth::lookup::network(&daemon.authorizer, &id, call.query.text("scope")).await?;
    let mut answer = view(&daemon, &network, Members::With);
    if !principal.is_unlimited() {
        // Predefined networks also contain other teams' containers.
        let is_seen = |view: ContainerView| principal.may(&Resource::container(&view).operation(Verb::Read));
        answer.containers.retain(|id, _| daemon.engine.containers.get(id).is_ok_and(is_seen));
    }
    if call.since(52) {
        answer.status = status::status(&daemon, &network);
    }
    if answer.scope == "swarm" {
        (answer.peers, answer.services) = daemon.overlay_details(&principal, &network.id, verbose).await;
    }
    stream::json(&answer)
}

async fn create(
    daemon: Shared,
    principal: Principal,
    call: RequestContext,
    JsonWithWarnings(body, mut ignored): JsonWithWarnings<NetworkCreateBody>,
) -> Reply {
    let mut spec = body.spec;
    if !call.since(48) && spec.enable_ipv4.take() == Some(false) {
        ignored.push("EnableIPv4 has no effect before API 1.48".to_owned());
    }
    admission::network::create(&daemon.authorizer, &principal, &mut spec)?;
    add_default_options(&mut spec, &daemon.settings.network_options);
    if spec.name.is_empty() {
        return Err(ApiError::bad_request("network name is missing"));
    }
    let mut warnings: Vec<String> =
        gantry_network::drivers::ignored(&spec).into_iter().chain(ignored).collect();
    for warning in &warnings {
        // Log the warning, because the Docker CLI does not display it.
        tracing::warn!(
            network = spec.name,
            warning,
            "ignoring an unsupported setting while creating the network"
        );
    }
    let (id, of_subnets) = if spec.driver == "overlay" || spec.scope == "swarm" {
        if daemon.networks.inspect(&spec.name).is_ok_and(|network| network.spec.name == spec.name) {
            return Err(ApiError::conflict(format!("network with name {} already exists", spec.name)));
        }
        let state = daemon.cluster.known_state().unwrap_or_default();
        let of_subnets = gantry_planner::validate::network_warnings(&state, &spec);
        (daemon.create_cluster_network(spec).await?, of_subnets)
    } else {
        if gantry_auth::lookup::cluster_network(&daemon.authorizer, &spec.name)
            .await?
            .is_some_and(|network| network.spec.name == spec.name)
        {
            return Err(ApiError::conflict(format!("network with name {} already exists", spec.name)));
        }
        let (of_subnets, network) = blocking(&daemon, move |networks| {
            networks.create(spec).map(|network| (networks.subnet_warnings(&network.id), network))
        })
        .await?;
        publish(&daemon, "create", &network);
        (network.id.to_string(), of_subnets)
    };
    warnings.extend(of_subnets.into_iter().inspect(|warning| tracing::warn!("{warning}")));
    stream::with_status(StatusCode::CREATED, &NetworkCreateResponse { id, warning: warnings.join("; ") })
}

/// Applies the daemon's default driver options to a new network.
pub(super) fn add_default_options(
    spec: &mut NetworkSpec,
    defaults: &BTreeMap<String, BTreeMap<String, String>>,
) {
    let driver = if spec.driver.is_empty() { "bridge" } else { &spec.driver };
    if spec.config_from.is_none()
        && let Some(options) = defaults.get(driver)
    {
        for (name, value) in options {
            spec.options.entry(name.clone()).or_insert_with(|| value.clone());
        }
    }
}

/// Returns the value that a service spec uses to reference a node-local network: the network's name with the
/// node-local prefix.
fn service_target(network: &Network) -> String {
    format!("{}{}", NetworkAttachmentConfig::NODE_LOCAL_PREFIX, network.spec.name)
}

async fn remove(daemon: Shared, principal: Principal, PinnedId(id): PinnedId) -> Reply {
    let network = gantry_auth::lookup::network(&daemon.authorizer, &id, None).await?;
    if network.spec.scope == "swarm" {
        // As in Docker, service containers that are stopping do not block the removal, because
        // `docker stack rm` removes services and networks together. The managers check for running ones.
        let outside_services = |id: &str| {
            daemon
                .engine
                .containers
                .get(id)
                .is_ok_and(|view| !view.spec.program.labels.contains_key(LABEL_TASK_ID))
        };
        let members = daemon.networks.members(&network.id);
        if let Some(user) = members.iter().find(|member| outside_services(member.sandbox_id.as_str())) {
            return Err(ApiError::forbidden(format!(
                "error while removing network: network {} has active endpoints (name:{:?} id:{:?})",
                network.spec.name,
                user.container_name,
                user.sandbox_id.short()
            )));
        }
        daemon.cluster.remove_network(network.id.as_str()).await?;
    } else {
        // This removal cannot be forced and loses no data, so it must work even if no manager is reachable.
        let names = BTreeSet::from([service_target(&network)]);
        if let Some(user) = daemon.cluster.users_of(&names).await.unwrap_or_default().into_values().next() {
            return Err(ApiError::forbidden(format!(
                "error while removing network: network {} is in use by {}, which must be removed first",
                network.spec.name,
                shown_user(&principal, user)
            )));
        }
        let id = network.id.clone();
        let removed = blocking(&daemon, move |networks| networks.remove(id.as_str())).await?;
        publish(&daemon, "destroy", &removed);
    }
    stream::empty(StatusCode::NO_CONTENT)
}

async fn connect(
    daemon: Shared,
    principal: Principal,
    PinnedId(id): PinnedId,
    Json(body): Json<ConnectBody>,
) -> Reply {
    let network = network_name(&daemon, &id).await?;
    let container = changed(&daemon, &principal, body.container)?;
    let network = match principal.is_alone() {
        true => network,
        false => {
            let labels = daemon.engine.containers.get(&container)?.spec.program.labels;
            admission::network::join(
                &daemon.authorizer,
                Admission::new(&daemon.authorizer, &principal, &labels),
                &network,
            )
            .await?
        }
    };
    let mut settings = body.endpoint_config.unwrap_or_default();
    // Clients echo inspect data back, so a MAC address derived from the IP address is not an explicit
    // request.
    let ip = settings.ip_address.parse();
    if ip.is_ok_and(|ip| Mac::parse(&settings.mac_address) == Some(Mac::of_ip(ip))) {
        settings.mac_address.clear();
    }
    let wanted = gantry_api::config::endpoint(settings)?;
    daemon.engine.containers.connect(&network, &container, wanted).await?;
    stream::empty(StatusCode::OK)
}

async fn disconnect(
    daemon: Shared,
    principal: Principal,
    PinnedId(id): PinnedId,
    Json(body): Json<ConnectBody>,
) -> Reply {
    let network = network_name(&daemon, &id).await?;
    daemon
        .engine
        .containers
        .disconnect(&network, &changed(&daemon, &principal, body.container)?, body.force)
        .await?;
    stream::empty(StatusCode::OK)
}

/// Checks that the caller may update the container, and returns the container's ID. If the caller is
/// unrestricted, skips the check and returns `container` unchanged.
fn changed(daemon: &Daemon, principal: &Principal, container: String) -> Result<String, ApiError> {
    if principal.is_unlimited() {
        return Ok(container);
    }
    let resource = Resource::container(&daemon.engine.containers.get(&container)?);
    principal.require(&resource.operation(Verb::Update)).map(|()| resource.id)
}

/// Resolves a network reference to the name under which the engine stores container endpoints.
async fn network_name(daemon: &Daemon, reference: &str) -> Result<String, ApiError> {
    Ok(gantry_auth::lookup::network(&daemon.authorizer, reference, None).await?.spec.name)
}

async fn prune(daemon: Shared, principal: Principal, call: RequestContext) -> Reply {
    let filters = call.query.filters()?.only(&["until", "label", "label!"])?;
    let until = parse_bound(filters.one("until").unwrap_or(""), Timestamp::now())?;
    let mut unused = Vec::new();
    for network in daemon.networks.list() {
        let made: Option<Timestamp> = network.created.parse().ok();
        let old = until.is_none_or(|until| made.is_some_and(|made| made < until));
        let local = network.spec.scope != "swarm"
            && !predefined(&network)
            && principal.may(&Resource::network(&network).operation(Verb::Delete));
        if local && old && filters.labels(&network.spec.labels) && !used(&daemon, &network) {
            unused.push(network);
        }
    }
    let names: BTreeSet<String> = unused.iter().map(service_target).collect();
    let users =
        daemon.cluster.users_of(&names).await.map_err(|error| unknown_users("prune networks", &error))?;
    unused.retain(|network| !users.contains_key(&service_target(network)));
    let mut deleted = Vec::new();
    for network in unused {
        let id = network.id.clone();
        // Skip networks that have come into use since the check.
        if let Ok(removed) = blocking(&daemon, move |networks| networks.remove(id.as_str())).await {
            publish(&daemon, "destroy", &removed);
            deleted.push(removed.spec.name);
        }
    }
    stream::json(&NetworksPruned { networks_deleted: (!deleted.is_empty()).then_some(deleted) })
}

/// Runs a network operation on a blocking thread.
async fn blocking<T: Send + 'static>(
    daemon: &Daemon,
    operation: impl FnOnce(&Networks) -> Result<T, gantry_network::NetworkError> + Send + 'static,
) -> Result<T, ApiError> {
    let networks = Arc::clone(&daemon.networks);
    match gantry_task::spawn_blocking(move || operation(&networks)).await {
        Ok(result) => Ok(result?),
        Err(error) => Err(ApiError::internal(format!("failed to update this node's networks: {error}"))),
    }
}

fn publish(daemon: &Daemon, action: &str, network: &Network) {
    let event = Event::local("network", action, network.id.as_str())
        .with("name", &network.spec.name)
        .with("type", &network.spec.driver);
    daemon.engine.publish(event);
}
