//! Docker's legacy links on the default bridge network, which has no DNS resolver. The target's names are
//! added to /etc/hosts, and its ports and environment variables are added to the linking container's
//! environment.
//!
//! Links are stored as `ID:ALIAS` so that they survive renames. On other networks a link is a DNS alias (see
//! `containers::endpoints::place_links`).

use crate::container::Container;
use crate::error::{Conflict, Result};
use crate::index::ContainerIndex;
use crate::record::Record;
use gantry_model::container::{Link, NetworkMode, Port};
use gantry_model::overlay::{IpFamily, Transport};
use std::fmt::Write;
use std::net::IpAddr;
use std::sync::Arc;

/// Returns a container's links on the default bridge network.
pub(crate) fn for_record(record: &Record) -> impl Iterator<Item = &Link> + '_ {
    let here = record.spec.network.is_bridge();
    record.spec.links.iter().filter(move |_| here)
}

/// Returns a running container's addresses on the default bridge network, IPv4 first.
fn addresses(record: &Record) -> Vec<IpAddr> {
    let endpoint = record.networks.get(NetworkMode::BRIDGE).and_then(|member| member.endpoint.as_ref());
    let of = |family| Some(endpoint?.address(family)?.ip.address());
    [IpFamily::V4, IpFamily::V6].into_iter().filter_map(of).collect()
}

impl ContainerIndex {
    /// Returns the link targets that still exist, with their aliases.
    fn linked(&self, record: &Record) -> Vec<(Arc<Container>, String)> {
        for_record(record)
            .filter_map(|link| Some((self.find(&link.container).ok()?, link.alias.clone())))
            .collect()
    }

    /// Fails if a link target is not running, since it then has no address.
    pub fn check_links(&self, record: &Record) -> Result<()> {
        match self.linked(record).into_iter().find(|(child, _)| child.run().is_none()) {
            None => Ok(()),
            Some((child, alias)) => Err(Conflict::LinkStopped {
                child: child.name(),
                parent: record.name.clone(),
                alias: alias.to_string(),
            }
            .into()),
        }
    }

    /// Returns the /etc/hosts lines for a container's links.
    pub fn link_hosts(&self, record: &Record) -> String {
        let mut lines = String::new();
        for (child, alias) in self.linked(record) {
            let child = child.record().clone();
            let mut names = vec![alias, child.hostname()];
            if !names.contains(&child.name) {
                names.push(child.name.clone());
            }
            for address in addresses(&child) {
                // Writing to a string cannot fail.
                let _ = writeln!(lines, "{address}\t{}", names.join(" "));
            }
        }
        lines
    }

    /// Returns the environment variables for a container's links.
    pub fn link_environment(&self, record: &Record) -> Vec<String> {
        let linked = self.linked(record);
        linked
            .into_iter()
            .flat_map(|(child, alias)| environment(&child.record(), &record.name, &alias))
            .collect()
    }

    /// Returns the links in the format used by inspect.
    pub fn shown_links(&self, record: &Record) -> Vec<Link> {
        if !record.spec.network.is_bridge() {
            return record.spec.links.clone();
        }
        let shown = |(child, alias): (Arc<Container>, String)| Link {
            container: format!("/{}", child.name()),
            alias: format!("/{}/{alias}", record.name),
        };
        self.linked(record).into_iter().map(shown).collect()
    }
}

/// Returns Docker's link variables, such as `DB_PORT_5432_TCP_ADDR`, plus the target's own environment.
fn environment(child: &Record, parent: &str, alias: &str) -> Vec<String> {
    let Some(address) = addresses(child).first().copied() else { return Vec::new() };
    let prefix = alias.to_uppercase().replace('-', "_");
    let mut ports: Vec<_> = child.spec.program.exposed_ports.iter().collect();
    // List TCP ports first, since most applications use them.
    ports.sort_unstable_by_key(|port| (port.protocol != Transport::Tcp, port.number));
    let mut all = Vec::new();
    if let Some(Port { number, protocol }) = ports.first() {
        all.push(format!("{prefix}_PORT={protocol}://{address}:{number}"));
    }
    for Port { number: port, protocol } in ports {
        let name = format!("{prefix}_PORT_{port}_{}", protocol.to_string().to_uppercase());
        all.extend([
            format!("{name}={protocol}://{address}:{port}"),
            format!("{name}_ADDR={address}"),
            format!("{name}_PORT={port}"),
            format!("{name}_PROTO={protocol}"),
        ]);
    }
    all.push(format!("{prefix}_NAME=/{parent}/{alias}"));
    let own = child.spec.program.env.iter().filter_map(|variable| variable.split_once('='));
    let own = own.filter(|(name, _)| !matches!(*name, "HOME" | "PATH"));
    all.extend(own.map(|(name, value)| format!("{prefix}_ENV_{name}={value}")));
    all
}
