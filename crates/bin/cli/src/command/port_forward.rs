//! `gantry port-forward`: forwards local TCP ports to a service, through the API.

use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::Args;
use futures_util::StreamExt;
use futures_util::stream::{FuturesUnordered, select_all, unfold};
use gantry_deploy::{addon, containers};
use gantry_endpoints::internal::ForwardPort;
use std::net::IpAddr;
use tokio::net::{TcpListener, TcpStream};

/// Arguments of `gantry port-forward`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Local address to listen on
    #[arg(long, default_value = "127.0.0.1")]
    address: IpAddr,
    /// Index of the container [default: the primary, or else the first running one]
    #[arg(long)]
    index: Option<usize>,
    /// Name of a service or an add-on
    service: String,
    /// Port of the container, after an optional local port. With an empty local port, a free one is used
    #[arg(required = true, value_name = "[LOCAL:]PORT", value_parser = parse_ports)]
    ports: Vec<(u16, u16)>,
}

fn parse_ports(text: &str) -> Result<(u16, u16)> {
    let (local, remote) = text.split_once(':').unwrap_or((text, text));
    let local = if local.is_empty() { Some(0) } else { local.parse().ok() };
    let ports = local.zip(remote.parse().ok().filter(|port| *port > 0));
    ports.ok_or_else(|| Error::invalid("expected PORT or LOCAL:PORT, with numbers from 1 to 65535"))
}

/// Forwards connections until it is interrupted.
pub async fn run(
    Arguments { address, index, mut service, ports }: Arguments,
    context: &Context,
) -> Result<()> {
    if let Err(error) = container(&service, index, context).await {
        let found = if error.is_not_found() { addon::inspect(&service, context).await.ok() } else { None };
        if found.is_none() && error.is_not_found() {
            context.notice(format!("The service of an application has the name APPLICATION_{service}."));
        }
        service = found.ok_or(error)?.service;
    }
    let mut listeners = Vec::new();
    for (local, remote) in ports {
        let failed = || Error::io(format!("listen on port {local} of {address}"));
        let listener = TcpListener::bind((address, local)).await.map_err(failed())?;
        let bound = listener.local_addr().map_err(failed())?;
        table::line(&format!("Forwarding {bound} to port {remote} of service {service}"));
        listeners
            .push(unfold(listener, move |it| async move { Some(((it.accept().await, remote), it)) }).boxed());
    }
    let (mut accepted, mut connections) = (select_all(listeners), FuturesUnordered::new());
    loop {
        tokio::select! {
            Some((client, port)) = accepted.next() => {
                let (client, _) = client.map_err(Error::io("accept a connection"))?;
                connections.push(forward(client, &service, index, port, context));
            }
            Some(ended) = connections.next() => match ended {
                Err(error @ Error::Daemon { status: 401 | 403, .. }) => return Err(error),
                Err(error) => context.warn(error.sentence()),
                Ok(()) => {}
            },
        }
    }
}

async fn container(service: &str, index: Option<usize>, context: &Context) -> Result<containers::Container> {
    match index {
        Some(_) => containers::chosen(service, containers::running(service, context).await?, index),
        None => containers::preferred(service, context).await,
    }
}

/// Finds the container for each connection, so that a client that reconnects follows a failover or an update.
async fn forward(
    mut client: TcpStream,
    service: &str,
    index: Option<usize>,
    port: u16,
    context: &Context,
) -> Result<()> {
    let container = container(service, index, context).await?;
    let request = ForwardPort { id: container.id, port: Some(port.into()) };
    let mut server = container.node.client.hijack(request).await?;
    drop(client.set_nodelay(true));
    // Either side may reset its connection.
    drop(tokio::io::copy_bidirectional(&mut client, &mut server.io).await);
    Ok(())
}
