//! `GET /gantry/connections`: the TCP peers of this node's containers.
//!
//! The data comes from the kernel's socket tables, which keep closed connections for a minute.

use crate::daemon::Shared;
use crate::routing::Routes;
use gantry_endpoints::monitoring::{ConnectionCount, Connections, ContainerConnections, ListConnections};
use gantry_executor::tcp_sockets::parse_address;
use gantry_http_server::ApiError;
use gantry_model::container::ContainerStatus;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

pub(super) fn routes() -> Routes {
    Routes::default().endpoint(connections)
}

async fn connections(daemon: Shared, _: ListConnections) -> Result<Vec<ContainerConnections>, ApiError> {
    let running = daemon.engine.containers.list().into_iter();
    let running: Vec<_> = running.filter(|view| view.state.status == ContainerStatus::Running).collect();
    let read = gantry_task::spawn_blocking(move || {
        let caller = |view: gantry_engine::ContainerView| {
            let table = |name: &str| std::fs::read_to_string(format!("/proc/{}/net/{name}", view.state.pid));
            let tables = ["tcp", "tcp6"].map(|name| table(name).unwrap_or_default()).concat();
            ContainerConnections {
                service_id: view.spec.program.labels.get("com.docker.swarm.service.id").cloned(),
                container_id: view.id,
                name: view.name,
                connections: parse_connections(&tables),
            }
        };
        running
            .into_iter()
            .map(caller)
            .filter(|one| one.connections != Connections::default())
            .collect::<Vec<_>>()
    });
    let callers = read
        .await
        .map_err(|error| ApiError::internal(format!("failed to read the socket tables: {error}")))?;
    Ok(callers)
}

/// Parses the kernel's TCP socket tables. A connection is inbound if its local port has a listener.
fn parse_connections(tables: &str) -> Connections {
    const TCP_LISTEN: &str = "0A";
    let mut listening = BTreeSet::new();
    let mut open = Vec::new();
    for line in tables.lines() {
        let mut words = line.split_whitespace().skip(1);
        let (Some(local), Some(remote), Some(state)) = (words.next(), words.next(), words.next()) else {
            continue;
        };
        let (Some(local), Some(remote)) = (parse_address(local), parse_address(remote)) else { continue };
        let (local, address, port) = (local.port(), remote.ip(), remote.port());
        match state {
            TCP_LISTEN => drop(listening.insert(local)),
            _ if !address.is_loopback() => open.push((local, address, port)),
            _ => {}
        }
    }
    let (from_others, own): (Vec<_>, Vec<_>) =
        open.into_iter().partition(|(local, ..)| listening.contains(local));
    Connections {
        calls: count(own.into_iter().map(|(_, address, port)| (address, port))),
        called_by: count(from_others.into_iter().map(|(local, address, _)| (address, local))),
    }
}

fn count(ends: impl Iterator<Item = (IpAddr, u16)>) -> Vec<ConnectionCount> {
    let mut counts: BTreeMap<(IpAddr, u16), usize> = BTreeMap::new();
    for end in ends {
        *counts.entry(end).or_default() += 1;
    }
    counts.into_iter().map(|((address, port), count)| ConnectionCount { address, port, count }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    #[test]
    fn both_sides_of_a_connection_are_told() {
        let tables = "  sl  local_address rem_address   st tx_queue
   0: 00000000:1F90 00000000:0000 0A 0
   1: 0500000A:1F90 0600000A:D431 01 0
   2: 0500000A:D431 0700000A:1538 01 0
   3: 0500000A:D432 0700000A:1538 06 0
   4: 0100007F:D433 0100007F:1F90 01 0
  sl  local_address                         remote_address                        st
   0: 0000000000000000FFFF00000500000A:D434 0000000000000000FFFF00000800000A:0050 01 0
";
        let call = |last, port, count| ConnectionCount {
            address: Ipv4Addr::new(10, 0, 0, last).into(),
            port,
            count,
        };
        let wanted =
            Connections { calls: vec![call(7, 5432, 2), call(8, 80, 1)], called_by: vec![call(6, 8080, 1)] };
        assert_eq!(parse_connections(tables), wanted);
    }
}
