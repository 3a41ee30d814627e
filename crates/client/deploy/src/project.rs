//! Collects the facts that the conversion of a project needs, and looks up its deployed services.

use crate::client::{Call, Query, frames};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use gantry_compose::Project;
use gantry_compose::application::{Facts, HostFile, LABEL_STACK, filter_files};
use gantry_compose::model::{FileMount, MountKind, Secret, Service, Unprinted};
use gantry_endpoints::applications::WaitUntilSettled;
use gantry_model::node::{Node, NodeRole};
use gantry_model::platform::Platform;
use gantry_model::service::ServiceSpec;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;

/// Maximum number of entries in a directory used as a secret or config.
const MAX_FILES: usize = 500;

/// Reads the project's secret files, config files and seccomp profiles. A directory used as a secret or
/// config is read recursively.
///
/// If a file cannot be read, it is skipped here. A later step reports the error, because that step can name
/// the Compose key that refers to the file.
pub(crate) fn contents(project: &Project) -> Result<BTreeMap<String, HostFile>> {
    let secrets = project.secrets.values().filter(|secret| !secret.external).map(|secret| &secret.file);
    let configs = project.configs.values().filter(|config| !config.external).map(|config| &config.file);
    let filters = filter_files(project);
    let files = secrets.chain(configs).chain(&filters).filter(|file| !file.is_empty());
    let mut found = BTreeMap::new();
    for file in files {
        let (mut waiting, mut seen) = (vec![file.clone()], 0);
        while let Some(path) = waiting.pop() {
            let Ok(metadata) = std::fs::metadata(&path) else { continue };
            if metadata.is_dir() {
                let Ok(entries) = std::fs::read_dir(&path) else { continue };
                let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
                let before = waiting.len();
                waiting.extend(names.map(|name| format!("{path}/{name}")));
                if waiting.len() == before {
                    found.insert(format!("{path}/."), host_file(Vec::new(), &metadata));
                }
            } else if metadata.is_file()
                && let Ok(content) = std::fs::read(&path)
            {
                found.insert(path, host_file(content, &metadata));
            }
            seen += 1;
            if seen + waiting.len() > MAX_FILES {
                return Err(Error::invalid(format!(
                    "{file} has more than {MAX_FILES} files. Mount the directory as a volume instead"
                )));
            }
        }
    }
    Ok(found)
}

/// Returns the bind mount sources that do not exist on this machine. A missing source usually means that the
/// path contains a typo.
fn missing(project: &Project) -> BTreeSet<String> {
    bind_sources(project).into_iter().filter(|path| !std::path::Path::new(path).exists()).cloned().collect()
}

fn bind_sources(project: &Project) -> BTreeSet<&String> {
    let mounts = project.services.values().flat_map(|service| &service.volumes);
    mounts.filter(|mount| mount.kind == MountKind::Bind).map(|mount| &mount.source).collect()
}

fn host_file(content: Vec<u8>, of: &Metadata) -> HostFile {
    HostFile { content, uid: of.uid(), gid: of.gid(), mode: of.mode() & 0o7777 }
}

/// Identifies the secret that holds the user's registry credentials. The first value is the secret's key in
/// the project. The second value is the directory in which the secret is mounted.
const CREDENTIALS: (&str, &str) = ("docker-config", "/run/secrets/docker");

/// Mounts the user's registry credentials as a secret in each service that sets `use_api_socket`, so that the
/// service can pull images.
pub fn add_credentials(project: &mut Project, context: &Context) -> Result<()> {
    let (key, dir) = CREDENTIALS;
    let users: Vec<&mut Service> =
        project.services.values_mut().filter(|service| service.use_api_socket).collect();
    if users.is_empty() {
        return Ok(());
    }
    for service in users {
        let target = format!("{dir}/config.json");
        service.secrets.push(FileMount { source: key.to_owned(), target, ..FileMount::default() });
        service.environment.entry("DOCKER_CONFIG".to_owned()).or_insert_with(|| Some(dir.to_owned()));
    }
    let value = Unprinted(Some(context.config()?.whole()?.to_string()));
    let name = format!("{}_{key}", project.name);
    project.secrets.insert(key.to_owned(), Secret { name, value, ..Secret::default() });
    Ok(())
}

/// Returns the daemon's `/info`, and negotiates the API version in the same round trip.
pub async fn info(context: &Context) -> Result<Value> {
    Ok(tokio::try_join!(context.client.json(Call::get("/info").unversioned()), context.client.version())?.0)
}

/// Collects the host and cluster information needed to convert the project, except for images.
pub async fn facts(project: &Project, info: &Value, context: &Context) -> Result<Facts> {
    let has_other_nodes = info.int("Swarm.Nodes") > 1;
    let node_networks = if project.networks.values().any(|network| network.external) {
        let known: Value = context.client.get("/networks").await?;
        let own = known.list("").iter().filter(|network| network.text("Scope") == "local");
        own.map(|network| network.text("Name").to_owned()).collect()
    } else {
        BTreeSet::new()
    };
    let (devices, resource_kinds) = offers(info, has_other_nodes, context).await?;
    let is_local = context.client.is_local();
    bind_sources(project).iter().for_each(|source| context.check_bind_source(source));
    let missing = if is_local { missing(project) } else { BTreeSet::new() };
    let has_constraints = project.services.values().any(|service| {
        service.deploy.as_ref().is_some_and(|deploy| !deploy.placement.constraints.is_empty())
    });
    let only_node = if has_constraints && !has_other_nodes { only_node(info, context).await? } else { None };
    Ok(Facts {
        only_node,
        resource_kinds,
        files: contents(project)?,
        missing,
        node_networks,
        devices,
        has_other_nodes,
        is_local,
        platform: Some(Platform::new(info.text("OSType"), info.text("Architecture"), None)),
        this_node: texts([info.at("Name"), info.at("Swarm.NodeID")].into_iter()),
        ..Facts::default()
    })
}

/// Returns the node of a single-node cluster. If no cluster exists yet, describes the node that
/// [`ensure_cluster`] will create.
///
/// Returns `None` if the cluster has several nodes or the nodes cannot be listed.
async fn only_node(info: &Value, context: &Context) -> Result<Option<Node>> {
    if info.text("Swarm.LocalNodeState") != "inactive" {
        return match context.client.get::<Vec<Node>>("/nodes").await {
            Ok(mut nodes) => Ok(nodes.pop().filter(|_| nodes.is_empty())),
            // The user lacks permission to list nodes, or the daemon is a worker or locked, which a later
            // request reports.
            Err(Error::Daemon { .. }) => Ok(None),
            Err(error) => Err(error),
        };
    }
    let mut node = Node::default();
    node.spec.role = NodeRole::Manager;
    let description = &mut node.description;
    info.text("Name").clone_into(&mut description.hostname);
    info.text("OSType").clone_into(&mut description.platform.os);
    info.text("Architecture").clone_into(&mut description.platform.architecture);
    let labels = info.list("Labels").iter().filter_map(|label| label.as_str()?.split_once('='));
    description.engine.labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    Ok(Some(node))
}

/// Returns two things: the list of devices on each node, and the kinds of generic resource that exist
/// anywhere in the cluster.
async fn offers(
    info: &Value,
    has_other_nodes: bool,
    context: &Context,
) -> Result<(Vec<Vec<String>>, BTreeSet<String>)> {
    let kind =
        |one: &Value| [one.text("NamedResourceSpec.Kind"), one.text("DiscreteResourceSpec.Kind")].concat();
    if !has_other_nodes {
        let devices = texts(info.list("DiscoveredDevices").iter().map(|device| device.at("ID")));
        return Ok((vec![devices], info.list("GenericResources").iter().map(kind).collect()));
    }
    let nodes: Value = context.client.get("/nodes").await?;
    let devices = |node: &Value| texts(node.list("Description.Engine.GantryDevices").iter());
    let resources =
        nodes.list("").iter().flat_map(|node| node.list("Description.Resources.GenericResources"));
    Ok((nodes.list("").iter().map(devices).collect(), resources.map(kind).collect()))
}

fn texts<'a>(values: impl Iterator<Item = &'a Value>) -> Vec<String> {
    values.filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Rejects writable bind mounts whose source is in a `temporary` directory, because data written there would
/// be lost.
pub fn check_data_is_durable(project: &Project, temporary: &std::path::Path) -> Result<()> {
    for (key, service) in &project.services {
        let is_lost = |mount: &gantry_compose::model::Mount| {
            mount.kind == MountKind::Bind
                && !mount.read_only
                && std::path::Path::new(&mount.source).starts_with(temporary)
        };
        if let Some((index, mount)) = service.volumes.iter().enumerate().find(|(_, mount)| is_lost(mount)) {
            let key = format!("services.{key}.volumes[{index}]");
            return Err(Error::invalid(format!(
                "{}{key}: data written to {} would be lost because the mount source {} is in a temporary \
                 copy of the project. To keep the data, use a named volume or an absolute path. If the \
                 service only reads the data, add `:ro`",
                project.locations.prefix(&key),
                mount.target,
                mount.source
            )));
        }
    }
    Ok(())
}

/// Fails if `docker compose` has created containers for this project, because those containers would keep
/// running alongside the new services.
pub async fn check_free(name: &str, context: &Context) -> Result<()> {
    let query = Query::new().flag("all", true).filters(&super::containers::filters(name))?;
    let containers: Value = context.client.json(Call::get("/containers/json").query(query)).await?;
    let is_ours = |container: &Value| {
        container.pairs("Labels").iter().any(|(label, _)| *label == "com.docker.swarm.service.id")
    };
    match containers.list("").iter().find(|container| !is_ours(container)) {
        None => Ok(()),
        Some(other) => Err(Error::invalid(format!(
            "application {name} is managed by docker compose on this machine (container {}), so run \
             `docker compose down` first. That command keeps the volumes, and Gantry will reuse them",
            other.list("Names").first().and_then(Value::as_str).unwrap_or_default().trim_start_matches('/')
        ))),
    }
}

/// Initializes a single-node cluster if this node is not in a cluster yet. No ports are opened.
pub async fn ensure_cluster(context: &Context) -> Result<()> {
    let call = Call::post("/swarm/init").json(&json!({"GantryAlone": true}));
    match context.client.execute(call).await {
        // On a worker or locked manager, the next service request reports the actual problem.
        Err(Error::Daemon { status: 503, .. }) => Ok(()),
        other => other,
    }
}

/// Returns a query that filters for an application's objects.
pub fn of_application(name: &str) -> Result<Query> {
    Query::new().filters(&[format!("label={LABEL_STACK}={name}")])
}

/// Returns an application's deployed services.
pub async fn services(name: &str, context: &Context) -> Result<Vec<Value>> {
    let answer: Value = context.client.json(Call::get("/services").query(of_application(name)?)).await?;
    Ok(answer.list("").to_vec())
}

/// Returns a service's key in the Compose file.
pub fn key(service: &Value) -> &str {
    let named = service.at("Spec.Labels").get(gantry_compose::application::LABEL_SERVICE);
    named.and_then(Value::as_str).unwrap_or_else(|| service.text("Spec.Name"))
}

/// Turns the response to a request for the cluster's state into `None` if the node has no cluster.
///
/// Docker's `LocalNodeState` cannot tell that alone: it is also `inactive` on a single server with
/// applications.
pub async fn if_in_cluster<T>(response: Result<T>, context: &Context) -> Result<Option<T>> {
    match response {
        Err(Error::Daemon { status: 503, .. })
            if info(context).await?.text("Swarm.LocalNodeState") == "inactive" =>
        {
            Ok(None)
        }
        other => other.map(Some),
    }
}

/// Returns the `wanted` services of an application, or all of them if `wanted` is empty.
pub async fn chosen(name: &str, wanted: &[String], context: &Context) -> Result<Vec<Value>> {
    let mut services = if_in_cluster(services(name, context).await, context).await?.unwrap_or_default();
    if let Some(unknown) = wanted.iter().find(|wanted| !services.iter().any(|known| key(known) == **wanted)) {
        return Err(Error::invalid(format!("application {name} has no service {unknown}")));
    }
    services.retain(|service| wanted.is_empty() || wanted.iter().any(|name| name == key(service)));
    Ok(services)
}

/// Returns the last 20 lines of a task's logs.
pub async fn log_tail(task: &str, context: &Context) -> Result<String> {
    let query = Query::new().set("stdout", 1).set("stderr", 1).set("tail", 20);
    let call = Call::get(format!("/tasks/{}/logs", crate::client::segment(task))).query(query);
    let reader = frames::reader(context.client.send(call).await?);
    let mut said = std::io::Cursor::new(Vec::new());
    let mut also = std::io::Cursor::new(Vec::new());
    let copied = frames::copy_framed(reader, &mut said, &mut also).await.map_err(std::io::Error::from);
    copied.map_err(Error::io("read the output of a container"))?;
    let bytes = [said.into_inner(), also.into_inner()].concat();
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Deserializes the spec from a service inspect response.
pub fn read_spec(service: &serde_json::Value) -> Result<ServiceSpec> {
    serde_json::from_value(service.at("Spec").clone())
        .map_err(|source| Error::Answer { operation: "read the service spec".into(), source })
}

/// Returns whether the service is a job that has no containers between runs, and so does not need to
/// converge.
pub fn is_transient(service: &Value) -> bool {
    read_spec(service).is_ok_and(|spec| gantry_model::job::is_transient(&spec))
}

/// Returns whether a service's blue-green or canary update is ready to be promoted.
pub fn awaits_promotion(service: &Value) -> bool {
    service.at("GantryStagedUpdate.AwaitsPromotion").as_bool() == Some(true)
}

/// Waits until routing is up to date, so that published ports and service names lead to the tasks that are
/// currently running.
pub async fn settled(context: &Context) -> Result<()> {
    match context.client.call(WaitUntilSettled {}).await {
        // Other engines do not have this endpoint.
        Err(error) if error.is_not_found() => Ok(()),
        other => other,
    }
}
