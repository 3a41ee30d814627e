//! Deletes conntrack entries that would misdirect UDP traffic, and keeps those of idle TCP connections.

use crate::error::{Result, kernel};
use crate::firewall::{PortRule, UDP};
use crate::host::Host;
use gantry_linux::conntrack::Entry;
use gantry_linux::netlink::Socket;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The longest timeout that every kernel accepts, in seconds: 24 days.
const MAX_TIMEOUT: &str = "2073600";

/// Makes the current namespace remember idle and half-closed TCP connections for as long as possible, unless
/// the container's own `sysctls` say otherwise.
///
/// A virtual IP is translated in the client's namespace. Once the entry has expired, by default a minute
/// after one side has closed, replies are no longer translated and the client waits forever. If the table
/// fills up, the kernel evicts half-closed entries early.
pub fn keep_idle_connections(sysctls: &BTreeMap<String, String>) {
    for state in ["established", "fin_wait", "close_wait"] {
        let name = format!("nf_conntrack_tcp_timeout_{state}");
        if !sysctls.keys().any(|own| own.ends_with(&name))
            && let Err(error) = gantry_linux::sysctl::write(&format!("net/netfilter/{name}"), MAX_TIMEOUT)
        {
            tracing::debug!(cause = crate::chain(&error), "failed to extend a conntrack timeout");
        }
    }
}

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
