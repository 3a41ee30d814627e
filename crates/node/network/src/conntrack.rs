//! Deletes conntrack entries that would misdirect UDP traffic.

use crate::error::{Result, kernel};
use crate::firewall::{PortRule, UDP};
use crate::host::Host;
use gantry_linux::conntrack::Entry;
use gantry_linux::netlink::Socket;
use std::net::IpAddr;

/// Deletes UDP conntrack entries for released addresses, so that their next owner does not receive the
/// traffic. Runs in the background because the conntrack table can be very large.
pub fn forget_addresses(host: &Host, gone: Vec<IpAddr>) {
    let is_stale = move |e: &Entry| {
        [e.original.source, e.original.destination, e.reply.source].iter().any(|ip| gone.contains(ip))
    };
    let socket = host.netfilter_socket();
    std::thread::spawn(move || forget_connections(socket, is_stale));
}

/// Deletes the UDP conntrack entries that would keep traffic from reaching newly published ports.
///
/// If a flow started before its port was published, the flow's conntrack entry has no address translation.
/// Every datagram refreshes the entry, so an active flow would never reach the container. The deletion is
/// synchronous, because a delayed deletion could remove the flows of the next container that publishes the
/// port.
pub fn forget_untranslated(host: &Host, published: &[PortRule]) {
    let published: Vec<&PortRule> = published.iter().filter(|port| port.protocol == UDP).collect();
    if published.is_empty() {
        return;
    }
    let own = host.route("addresses", |socket| socket.addresses()).unwrap_or_default();
    forget_connections(host.netfilter_socket(), |e| {
        let (to, port) = (e.original.destination, e.original.destination_port);
        published.iter().any(|rule| {
            rule.host_port == port
                && (rule.host_ip == to || rule.host_ip.is_unspecified() && own.iter().any(|own| own.ip == to))
                && rule.target.0 != e.reply.source
        })
    });
}

/// Deletes stale UDP conntrack entries. TCP needs no cleanup, because stale connections are reset.
fn forget_connections(socket: Result<Socket>, is_stale: impl Fn(&Entry) -> bool) {
    let deleted = socket.and_then(|mut socket| {
        socket
            .delete_connections(|e| e.original.protocol == UDP && is_stale(e))
            .map_err(kernel("connections"))
    });
    if let Err(error) = deleted {
        tracing::debug!(cause = crate::chain(&error), "failed to delete stale conntrack entries");
    }
}
