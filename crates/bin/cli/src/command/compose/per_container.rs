//! `gantry compose cp`, `top`, `stats`, `port`, `kill`, `pause` and `unpause`: container commands
//! applied to services on any node.

use super::containers::{self, Container, Nodes};
use super::{Files, project, resources};
use crate::client::{Call, Query};
use crate::command::container::{cp, kill, pause, stats, top};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::table;
use clap::Args;
use gantry_compose::application::LABEL_SERVICE;
use serde_json::Value;

/// Arguments of `cp`.
#[derive(Debug, Args)]
pub struct Copy {
    /// Copy all uid/gid information
    #[arg(short, long)]
    archive: bool,
    /// Always follow symlinks in SRC_PATH
    #[arg(short = 'L', long)]
    follow_link: bool,
    /// Index of the container if the service has multiple replicas [default: the first container when copying
    /// from the service, all containers when copying to it]
    #[arg(long)]
    index: Option<usize>,
    /// Include containers created by the run command
    #[arg(long, conflicts_with = "index")]
    all: bool,
    /// Source: SERVICE:PATH, a local PATH, or - for a tar archive on STDIN
    source: String,
    /// Destination: SERVICE:PATH, a local PATH, or - for a tar archive on STDOUT
    destination: String,
}

/// Arguments of `top`, `pause`, `unpause`.
#[derive(Debug, Args)]
pub struct Services {
    /// Service names [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Arguments of `stats`.
#[derive(Debug, Args)]
pub struct Stats {
    /// Show all containers (default shows just running)
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    view: stats::View,
    /// Services to show statistics for [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Arguments of `kill`.
#[derive(Debug, Args)]
pub struct Kill {
    /// Signal to send. If the signal is KILL or the container's stop signal, the container is not restarted
    #[arg(short, long, default_value = "KILL")]
    signal: String,
    /// Remove services not defined in the Compose file
    #[arg(long)]
    remove_orphans: bool,
    /// Services to signal [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Arguments of `port`.
#[derive(Debug, Args)]
pub struct Port {
    /// Port protocol: tcp, udp or sctp
    #[arg(long, default_value = "tcp")]
    protocol: String,
    /// Accepted for compatibility; all replicas share the service's ports
    #[arg(long, hide = true)]
    index: Option<usize>,
    /// Service name
    service: String,
    /// Container port
    #[arg(value_name = "PRIVATE_PORT")]
    port: i64,
}

/// Copies files between this machine and containers.
pub async fn copy(arguments: Copy, files: Files, context: &Context) -> Result<()> {
    let name = files.name(context).await?;
    let service = |text: &str| match text.split_once(':') {
        Some((service, path)) if !text.starts_with(['/', '.']) => Some((service.to_owned(), path.to_owned())),
        _ => None,
    };
    let (containers, ends): (Vec<Container>, _) =
        match (service(&arguments.source), service(&arguments.destination)) {
            (Some((service, path)), None) => {
                let one = {
                    let running = found(&name, &service, arguments.all, context).await?;
                    containers::chosen(&service, running, arguments.index)?
                };
                (vec![one], (Some(path), None))
            }
            (None, Some((service, path))) => {
                let running = found(&name, &service, arguments.all, context).await?;
                let all = match arguments.index {
                    Some(index) => vec![containers::chosen(&service, running, Some(index))?],
                    None => running,
                };
                if all.is_empty() {
                    return Err(Error::invalid(format!("service {service} has no running container")));
                }
                (all, (None, Some(path)))
            }
            _ => {
                return Err(Error::invalid(
                    "either the source or the destination must have the form SERVICE:PATH, but not both",
                ));
            }
        };
    for container in containers {
        let there = |path: &Option<String>, here: &String| {
            path.as_ref().map_or_else(|| here.clone(), |path| format!("{}:{path}", container.id))
        };
        let (source, destination) =
            (there(&ends.0, &arguments.source), there(&ends.1, &arguments.destination));
        let (archive, follow_link) = (arguments.archive, arguments.follow_link);
        cp::run(cp::Arguments { archive, follow_link, quiet: false, source, destination }, &container.node)
            .await?;
    }
    Ok(())
}

/// Returns a service's running containers. With `all`, also includes one-off containers in any state.
async fn found(name: &str, service: &str, all: bool, context: &Context) -> Result<Vec<Container>> {
    if !all {
        return containers::of_application(name, service, context).await;
    }
    let singles = containers::singles(name, service, context).await?;
    match containers::of_application(name, service, context).await {
        Err(_) if !singles.is_empty() => Ok(singles),
        running => Ok(running?.into_iter().chain(singles).collect()),
    }
}

/// Prints the processes of containers.
pub async fn top(arguments: Services, files: Files, context: &Context) -> Result<()> {
    for (name, container) in of_services(files, &arguments.services, context).await? {
        table::line(&name);
        top::run(top::Arguments { container_and_options: vec![container.id] }, &container.node).await?;
        table::line("");
    }
    Ok(())
}

/// Displays resource usage statistics for the services' containers.
pub async fn stats(arguments: Stats, files: Files, context: &Context) -> Result<()> {
    let name = files.name(context).await?;
    let query = Query::new().flag("all", arguments.all).filters(&containers::filters(&name))?;
    let mut found = Vec::new();
    for node in Nodes::all(context).await? {
        let own: Value = node.client.json(Call::get("/containers/json").query(query.clone())).await?;
        let is_meant = |container: &&Value| {
            let service = container.at("Labels").get(LABEL_SERVICE).and_then(Value::as_str);
            arguments.services.is_empty()
                || arguments.services.iter().any(|wanted| Some(wanted.as_str()) == service)
        };
        let own = own.list("").iter().filter(is_meant);
        found.extend(own.map(|container| (node.client.clone(), container.text("Id").to_owned())));
    }
    stats::show(&arguments.view, found, true, context).await
}

/// Pauses the services' containers.
pub async fn pause(arguments: Services, files: Files, context: &Context) -> Result<()> {
    for (_, container) in of_services(files, &arguments.services, context).await? {
        pause::run("/pause", pause::Arguments { containers: vec![container.id] }, &container.node).await?;
    }
    Ok(())
}

/// Unpauses the services' containers.
pub async fn unpause(arguments: Services, files: Files, context: &Context) -> Result<()> {
    for (_, container) in of_services(files, &arguments.services, context).await? {
        pause::run("/unpause", pause::Arguments { containers: vec![container.id] }, &container.node).await?;
    }
    Ok(())
}

/// Sends a signal to containers.
pub async fn kill(arguments: Kill, files: Files, context: &Context) -> Result<()> {
    if arguments.remove_orphans {
        resources::remove_orphans(&files.clone().load(Vec::new(), context).await?, context).await?;
    }
    for (_, container) in of_services(files, &arguments.services, context).await? {
        kill::run(
            kill::Arguments { signal: Some(arguments.signal.clone()), containers: vec![container.id] },
            &container.node,
        )
        .await?;
    }
    Ok(())
}

/// Prints the published address of a service port.
pub async fn port(arguments: Port, files: Files, context: &Context) -> Result<()> {
    let name = files.name(context).await?;
    let services = project::chosen(&name, std::slice::from_ref(&arguments.service), context).await?;
    let ports = services.iter().flat_map(|service| service.list("Endpoint.Ports"));
    let fits = |port: &&Value| {
        port.int("TargetPort") == arguments.port && port.text("Protocol") == arguments.protocol
    };
    let found = ports.filter(fits).collect::<Vec<_>>();
    for port in &found {
        let address =
            Some(port.text("GantryHostIP")).filter(|address| !address.is_empty()).unwrap_or("0.0.0.0");
        let address = if address.contains(':') { format!("[{address}]") } else { address.to_owned() };
        table::line(&format!("{address}:{}", port.int("PublishedPort")));
    }
    if found.is_empty() {
        let port = format!("{}/{}", arguments.port, arguments.protocol);
        return Err(Error::NoPort { port, container: arguments.service });
    }
    Ok(())
}

/// Returns the running containers of the services in `wanted`. If `wanted` is empty, includes all services.
/// Each container is paired with a display name such as `web-1`.
async fn of_services(
    files: Files,
    wanted: &[String],
    context: &Context,
) -> Result<Vec<(String, containers::Container)>> {
    let name = files.name(context).await?;
    let mut all = Vec::new();
    for service in project::chosen(&name, wanted, context).await? {
        let key = project::key(&service);
        let running = containers::of_application(&name, key, context).await?;
        all.extend(running.into_iter().map(|container| (format!("{key}-{}", container.number), container)));
    }
    Ok(all)
}
