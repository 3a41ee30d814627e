//! Parser for the short port syntax: `8080:80`, `127.0.0.1:53:53/udp`, `3000-3005`.

use crate::error::{Cause, InvalidPort};
use crate::position::Mark;
use crate::tree::{Map, Node, Value};

/// Exclusive upper bound of port numbers.
const PORT_COUNT: u32 = 65_536;

/// Expands a port from short to long syntax, with one entry per container port.
pub fn long(text: &str, at: Mark) -> Result<Vec<Node>, Cause> {
    read(text, at).map_err(|reason| Cause::Port { port: text.to_owned(), reason })
}

fn read(text: &str, at: Mark) -> Result<Vec<Node>, InvalidPort> {
    let (rest, protocol) = text.rsplit_once('/').unwrap_or((text, "tcp"));
    let (host, published, target) = split(rest);
    let protocol = protocol.to_ascii_lowercase();
    if !matches!(protocol.as_str(), "tcp" | "udp" | "sctp") {
        return Err(InvalidPort::Protocol);
    }
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    if !bare.is_empty() && bare.parse::<std::net::IpAddr>().is_err() {
        return Err(InvalidPort::Address);
    }
    let target = range(target).ok_or(InvalidPort::Target)?;
    let bind = match published {
        "" => None,
        text => Some(range(text).ok_or(InvalidPort::Published)?),
    };
    let same = |(first, last): (u32, u32)| last - first == target.1 - target.0;
    if bind.is_some_and(|bind| !same(bind) && target.0 != target.1) {
        return Err(InvalidPort::Lengths);
    }
    let ports = (target.0..=target.1).map(|port| {
        let published = bind.map(|(first, last)| match target.0 == target.1 && first != last {
            // A single container port can be published on any port of a host range.
            true => format!("{first}-{last}"),
            false => (first + port - target.0).to_string(),
        });
        entry(bare, published, port, &protocol, at)
    });
    Ok(ports.collect())
}

/// Splits `[host:][published:]target` into its three parts. The host may be an IPv6 address that contains
/// colons.
fn split(text: &str) -> (&str, &str, &str) {
    let (rest, target) = text.rsplit_once(':').unwrap_or(("", text));
    let (host, published) = rest.rsplit_once(':').unwrap_or(("", rest));
    (host, published, target)
}

fn range(text: &str) -> Option<(u32, u32)> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (first.parse().ok()?, last.parse().ok()?);
    (first <= last && last < PORT_COUNT).then_some((first, last))
}

fn entry(host: &str, published: Option<String>, target: u32, protocol: &str, at: Mark) -> Node {
    let mut map = Map::new();
    let mut set = |key: &str, value: Value| map.insert(key.into(), Node::new(value, at));
    set("mode", Value::text("ingress"));
    set("target", Value::Int(target.into()));
    set("protocol", Value::text(protocol));
    if !host.is_empty() {
        set("host_ip", Value::text(host));
    }
    if let Some(published) = published {
        set("published", Value::text(published));
    }
    Node::new(Value::Map(map), at)
}
