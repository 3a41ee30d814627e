//! The `/nodes` endpoints.

use super::swarm::version;
use crate::daemon::Shared;
use crate::routing::Routes;
use axum::extract::Path;
use gantry_api::filters::Filters;
use gantry_api::swarm::{NodeDetails, NodeUsage, ResourceHolder};
use gantry_auth::resource::sees_task;
use gantry_auth::{Principal, forwarded_identity};
use gantry_endpoints::cluster::ConnectToNode;
use gantry_endpoints::docker;
use gantry_http_server::{ApiError, Hijack, Json, Reply, RequestContext, stream};
use gantry_model::node::{Availability, MANAGER_ELIGIBLE_LABEL, Node, NodeSpec};
use gantry_model::task::Task;
use gantry_rbac::{Kind, Operation, Verb};
use http::StatusCode;
use std::sync::Arc;

pub(super) fn routes() -> Routes {
    Routes::default()
        .raw_endpoint::<docker::ListNodes, _>(list)
        .raw_endpoint::<docker::InspectNode, _>(inspect)
        .raw_endpoint::<docker::RemoveNode, _>(remove)
        .raw_endpoint::<docker::UpdateNode, _>(update)
        .raw_endpoint::<ConnectToNode, _>(connect)
}

/// The filters that `GET /nodes` accepts.
const FILTERS: [&str; 6] = ["id", "label", "membership", "name", "node.label", "role"];

async fn list(daemon: Shared, call: RequestContext) -> Reply {
    let filters = call.query.filters()?.only(&FILTERS)?;
    for (name, words) in [("role", ["manager", "worker"]), ("membership", ["accepted", "pending"])] {
        if let Some(other) = filters.values(name).find(|value| !words.contains(value)) {
            return Err(ApiError::bad_request(format!("Invalid {name} filter: '{other}'")));
        }
    }
    let found = daemon.cluster.nodes().await?;
    let wanted: Vec<Node> = found.into_iter().filter(|node| matches(&filters, node)).map(shown).collect();
    stream::json(&wanted)
}

fn matches(filters: &Filters, node: &Node) -> bool {
    let labels = |name: &str, labels: &std::collections::BTreeMap<String, String>| {
        filters.values(name).all(|wanted| match wanted.split_once('=') {
            Some((key, value)) => labels.get(key).is_some_and(|have| have == value),
            None => labels.contains_key(wanted),
        })
    };
    filters.prefix("id", node.id.as_str())
        && (filters.prefix("name", &node.description.hostname) || (!node.spec.name.is_empty() && filters.prefix("name", &node.spec.name)))
        && filters.exact("role", node.spec.role.as_str())
        // Nodes are accepted immediately, so membership is never pending.
        && filters.exact("membership", "accepted")
        && labels("label", &node.description.engine.labels)
        && labels("node.label", &node.spec.labels)
}

/// Prepares a node for an API response. If the node's status message is empty, fills it with the maintenance
/// state and any broken network paths. The Docker CLI displays the status message but not Gantry's additional
/// fields.
fn shown(mut node: Node) -> Node {
    // Hide volume IDs, because knowing an ID is enough to claim possession of the volume.
    (node.volumes, node.volume_sizes) = (None, None);
    // Members of all teams can read nodes.
    node.claims.clear();
    if node.status.message.is_empty() {
        let paths = node.paths.iter().map(|path| path.detail.clone());
        let down = node.data_path_down.then(|| "gets no new tasks because its data path is down".to_owned());
        let details: Vec<String> =
            node.maintenance.iter().map(ToString::to_string).chain(down).chain(paths).collect();
        node.status.message = details.join("; ");
    }
    node
}

async fn inspect(daemon: Shared, principal: Principal, Path(id): Path<String>) -> Reply {
    let (node, state) = (daemon.cluster.node(&id).await?, daemon.cluster.state().await?);
    let holds = |task: &&Arc<Task>| {
        task.node_id == node.id && !task.status.state.is_terminal() && sees_task(&principal, &state, task)
    };
    let holders = || {
        state.tasks().sorted().into_iter().filter(holds).flat_map(|task| {
            task.assigned_generic_resources.iter().map(|one| ResourceHolder {
                kind: one.kind().to_owned(),
                value: one.value(),
                task_id: task.id.clone(),
                task: task.container_name(),
            })
        })
    };
    let has_resources = !node.description.resources.generic_resources.is_empty();
    let usage = NodeUsage {
        reserved: gantry_planner::reservation::reserved(&state, &node),
        disk_capacity: node.disk_bytes().unwrap_or(0),
        holders: has_resources.then(|| holders().collect()),
    };
    stream::json(&NodeDetails { node: shown(node.clone()), usage })
}

async fn update(
    daemon: Shared,
    principal: Principal,
    Path(id): Path<String>,
    call: RequestContext,
    Json(spec): Json<NodeSpec>,
) -> Reply {
    principal.audit_event.is_about(Verb::Update.as_str(), Kind::Node.as_str(), &id);
    if !principal.is_unlimited() {
        let old = daemon.cluster.node(&id).await?;
        let is_operated = NodeSpec { availability: old.spec.availability, ..spec.clone() } == old.spec;
        let update = Operation::on_all(Verb::Update, Kind::Node);
        principal.require(&if is_operated && !principal.may(&update) {
            Operation { verb: Verb::Operate, ..update }
        } else {
            update
        })?;
        // A role change needs more permissions, because managers can read all secrets.
        let eligibility = |spec: &NodeSpec| spec.labels.get(MANAGER_ELIGIBLE_LABEL).cloned();
        if spec.role != old.spec.role || eligibility(&spec) != eligibility(&old.spec) {
            principal.require(&Operation::on_all(Verb::Update, Kind::Swarm))?;
        }
        if old.version != version(&call)? {
            return Err(gantry_cluster::Error::out_of_sequence().into());
        }
    }
    let drained = spec.availability == Availability::Drain;
    daemon.cluster.update_node(&id, version(&call)?, spec).await?;
    tracing::debug!(node = id, drained, "node was updated");
    stream::empty(StatusCode::OK)
}

/// Handles `POST /gantry/nodes/NODE/connect`, which tunnels the connection to that node's API.
async fn connect(daemon: Shared, principal: Principal, Path(id): Path<String>, hijack: Hijack) -> Reply {
    let mut node = daemon.cluster.connect(&id).await?;
    forwarded_identity::forward_identity(&daemon.authorizer, &principal, &mut node).await?;
    hijack.upgrade("tcp", async move |mut client| {
        // Either side may disconnect at any time.
        drop(tokio::io::copy_bidirectional(&mut client, &mut node).await);
    })
}

async fn remove(daemon: Shared, Path(id): Path<String>, call: RequestContext) -> Reply {
    daemon.cluster.remove_node(&id, call.query.flag("force")).await?;
    stream::empty(StatusCode::OK)
}
