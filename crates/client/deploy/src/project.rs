//! Collects the facts that the conversion of a project needs, and looks up its deployed services.

use crate::client::{Call, frames, parse_filters};
use crate::context::Context;
use crate::error::{Error, Result};
use gantry_api::swarm::InitBody;
use gantry_api::system::InfoResponse;
use gantry_compose::Project;
use gantry_compose::application::{Facts, HostFile, LABEL_STACK, filter_files};
use gantry_compose::model::{FileMount, MountKind, Secret, Unprinted};
use gantry_endpoints::applications::WaitUntilSettled;
use gantry_endpoints::docker::{
    GetInfo, InitSwarm, ListContainers, ListNetworks, ListNodes, ListServices, ListTasks, TaskLogs,
};
use gantry_model::node::{Node, NodeRole};
use gantry_model::platform::Platform;
use gantry_model::service::{GenericResource, Service};
use gantry_model::task::Task;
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
    let users: Vec<_> = project.services.values_mut().filter(|service| service.use_api_socket).collect();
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
pub async fn info(context: &Context) -> Result<InfoResponse> {
    Ok(tokio::try_join!(
        context.client.parse(Call::from(GetInfo {}).unversioned()),
        context.client.version()
    )?
    .0)
}

/// Collects the host and cluster information needed to convert the project, except for images.
pub async fn facts(project: &Project, info: &InfoResponse, context: &Context) -> Result<Facts> {
    let has_other_nodes = info.swarm.nodes > Some(1);
    let node_networks = if project.networks.values().any(|network| network.external) {
        let known = context.client.call(ListNetworks::default()).await?;
        known.into_iter().filter(|network| network.scope == "local").map(|network| network.name).collect()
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
        platform: Some(Platform::new(&info.os_type, &info.architecture, None)),
        this_node: vec![info.name.clone(), info.swarm.node_id.clone()],
        ..Facts::default()
    })
}

/// Returns the node of a single-node cluster. If no cluster exists yet, describes the node that
/// [`ensure_cluster`] will create.
///
/// Returns `None` if the cluster has several nodes or the nodes cannot be listed.
async fn only_node(info: &InfoResponse, context: &Context) -> Result<Option<Node>> {
    if !info.swarm.is_inactive() {
        return match context.client.call(ListNodes::default()).await {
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
    info.name.clone_into(&mut description.hostname);
    info.os_type.clone_into(&mut description.platform.os);
    info.architecture.clone_into(&mut description.platform.architecture);
    let labels = info.labels.iter().filter_map(|label| label.split_once('='));
    description.engine.labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    Ok(Some(node))
}

/// Returns two things: the list of devices on each node, and the kinds of generic resource that exist
/// anywhere in the cluster.
async fn offers(
    info: &InfoResponse,
    has_other_nodes: bool,
    context: &Context,
) -> Result<(Vec<Vec<String>>, BTreeSet<String>)> {
    let kind = |one: &GenericResource| one.kind().to_owned();
    if !has_other_nodes {
        let devices = info.discovered_devices.iter().map(|device| device.id.clone()).collect();
        return Ok((vec![devices], info.generic_resources.iter().flatten().map(kind).collect()));
    }
    let nodes = context.client.call(ListNodes::default()).await?;
    let kinds =
        nodes.iter().flat_map(|node| &node.description.resources.generic_resources).map(kind).collect();
    Ok((nodes.into_iter().map(|node| node.description.engine.devices).collect(), kinds))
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
    let filters = parse_filters(&super::containers::filters(name))?;
    let containers = context.client.call(ListContainers { all: true, filters, ..Default::default() }).await?;
    match containers.iter().find(|it| !it.labels.contains_key("com.docker.swarm.service.id")) {
        None => Ok(()),
        Some(other) => Err(Error::invalid(format!(
            "application {name} is managed by docker compose on this machine (container {}), so run \
             `docker compose down` first. That command keeps the volumes, and Gantry will reuse them",
            other.names.first().map_or("", |name| name.trim_start_matches('/'))
        ))),
    }
}

/// Initializes a single-node cluster if this node is not in a cluster yet. No ports are opened.
pub async fn ensure_cluster(context: &Context) -> Result<()> {
    match context.client.call(InitSwarm { body: InitBody { alone: true, ..InitBody::default() } }).await {
        // On a worker or locked manager, the next service request reports the actual problem.
        Err(Error::Daemon { status: 503, .. }) => Ok(()),
        other => other.map(drop),
    }
}

/// Returns the tasks of an application.
pub async fn tasks(name: &str, context: &Context) -> Result<Vec<Task>> {
    context.client.call(ListTasks { filters: parse_filters(&[format!("label={LABEL_STACK}={name}")])? }).await
}

/// Returns an application's deployed services.
pub async fn services(name: &str, context: &Context) -> Result<Vec<Service>> {
    let filters = parse_filters(&[format!("label={LABEL_STACK}={name}")])?;
    context.client.call(ListServices { filters, status: false }).await
}

/// Returns a service's key in the Compose file.
pub fn key(service: &Service) -> &str {
    gantry_resources::application::service_key(&service.spec)
}

/// Turns the response to a request for the cluster's state into `None` if the node has no cluster.
///
/// Docker's `LocalNodeState` cannot tell that alone: it is also `inactive` on a single server with
/// applications.
pub async fn if_in_cluster<T>(response: Result<T>, context: &Context) -> Result<Option<T>> {
    match response {
        Err(Error::Daemon { status: 503, .. }) if info(context).await?.swarm.is_inactive() => Ok(None),
        other => other.map(Some),
    }
}

/// Returns the `wanted` services of an application, or all of them if `wanted` is empty.
pub async fn chosen(name: &str, wanted: &[String], context: &Context) -> Result<Vec<Service>> {
    let mut services = if_in_cluster(services(name, context).await, context).await?.unwrap_or_default();
    if let Some(unknown) = wanted.iter().find(|wanted| !services.iter().any(|known| key(known) == **wanted)) {
        return Err(Error::invalid(format!("application {name} has no service {unknown}")));
    }
    services.retain(|service| wanted.is_empty() || wanted.iter().any(|name| name == key(service)));
    Ok(services)
}

/// Returns the last 20 lines of a task's logs.
pub async fn log_tail(task: &str, context: &Context) -> Result<String> {
    let request = TaskLogs {
        id: task.into(),
        stdout: true,
        stderr: true,
        tail: Some("20".into()),
        ..Default::default()
    };
    let reader = frames::reader(context.client.send(request).await?);
    let mut said = std::io::Cursor::new(Vec::new());
    let mut also = std::io::Cursor::new(Vec::new());
    let copied = frames::copy_framed(reader, &mut said, &mut also).await.map_err(std::io::Error::from);
    copied.map_err(Error::io("read the output of a container"))?;
    let bytes = [said.into_inner(), also.into_inner()].concat();
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Waits until routing is up to date, so that published ports and service names lead to the tasks that are
/// currently running.
pub async fn settled(context: &Context) -> Result<()> {
    match context.client.call(WaitUntilSettled {}).await {
        // Other engines do not have this endpoint.
        Err(error) if error.is_not_found() => Ok(()),
        other => other.map(drop),
    }
}
