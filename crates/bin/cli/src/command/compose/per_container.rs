//! `gantry compose cp`, `top`, `stats`, `port`, `kill`, `pause` and `unpause`: container commands
//! applied to services on any node.

use super::containers::{self, Container};
use super::{Files, project, resources};

use crate::command::container::{cp, stats, top};
use crate::command::each::call_each;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::Args;

use gantry_compose::application::LABEL_SERVICE;
use gantry_endpoints::docker::{KillContainer, PauseContainer, UnpauseContainer};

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
    port: u16,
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
    let mut found = containers::on_all_nodes(&containers::filters(&name), arguments.all, context).await?;
    let services = &arguments.services;
    found.retain(|(it, _)| {
        services.is_empty() || it.labels.get(LABEL_SERVICE).is_some_and(|key| services.contains(key))
    });
    let found = found.into_iter().map(|(container, node)| (node.client, container.id)).collect();
    stats::show(&arguments.view, found, true, context).await
}

/// Pauses the services' containers.
pub async fn pause(arguments: Services, files: Files, context: &Context) -> Result<()> {
    for (_, container) in of_services(files, &arguments.services, context).await? {
        call_each(&[container.id], |id| PauseContainer { id }, &container.node).await?;
    }
    Ok(())
}

/// Unpauses the services' containers.
pub async fn unpause(arguments: Services, files: Files, context: &Context) -> Result<()> {
    for (_, container) in of_services(files, &arguments.services, context).await? {
        call_each(&[container.id], |id| UnpauseContainer { id }, &container.node).await?;
    }
    Ok(())
}

/// Sends a signal to containers.
pub async fn kill(arguments: Kill, files: Files, context: &Context) -> Result<()> {
    if arguments.remove_orphans {
        resources::remove_orphans(&files.clone().load(Vec::new(), context).await?, context).await?;
    }
    for (_, container) in of_services(files, &arguments.services, context).await? {
        call_each(
            &[container.id],
            |id| KillContainer { id, signal: Some(arguments.signal.clone()) },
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
    let ports = services.iter().flat_map(|service| &service.endpoint.ports);
    let found = Vec::from_iter(
        ports.filter(|it| it.target_port == arguments.port && it.protocol.to_string() == arguments.protocol),
    );
    for port in &found {
        table::line(
            &std::net::SocketAddr::new(port.host_ip.unwrap_or([0, 0, 0, 0].into()), port.published_port)
                .to_string(),
        );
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
