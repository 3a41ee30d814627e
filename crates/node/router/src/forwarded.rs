//! The `X-Forwarded-*` headers of a trusted proxy, such as a CDN or a load balancer.

use crate::client::Client;
use crate::protocol::EntryPoint;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue};
use std::net::{IpAddr, SocketAddr};

const FOR: &str = "x-forwarded-for";
/// The header with the host that the client requested.
pub const HOST: &str = "x-forwarded-host";
const PORT: &str = "x-forwarded-port";
const PROTO: &str = "x-forwarded-proto";
/// The headers that are validated here, and those that describe a request to a forward auth server. A load
/// balancer passes the latter on from any client.
const RESERVED: [&str; 6] = [FOR, HOST, PORT, PROTO, "x-forwarded-method", "x-forwarded-uri"];

/// What a trusted proxy reports about a request.
#[derive(Debug)]
pub struct Forwarded {
    /// The original client. Its entry point is HTTPS if the proxy terminated TLS.
    pub client: Client,
    headers: Vec<(&'static str, HeaderValue)>,
    /// The other `X-Forwarded-*` headers, such as the user's name from a login proxy.
    others: Vec<(HeaderName, HeaderValue)>,
}

/// A request extension with the host that selected the route, if a proxy has replaced `X-Forwarded-Host`.
#[derive(Debug, Clone)]
pub struct RoutedHost(pub HeaderValue);

impl Forwarded {
    /// Reads the headers of a request from `peer`. Returns `None` unless the peer is trusted.
    pub fn read(peer: Client, headers: &HeaderMap, is_trusted: impl Fn(IpAddr) -> bool) -> Option<Box<Self>> {
        let mut address = peer.address.ip();
        if !is_trusted(address) {
            return None;
        }
        // Each proxy appends its peer. Whatever precedes the last untrusted address may be forged.
        let mut hops = vec![address.to_string()];
        for hop in from_right(headers, FOR).map_while(parse_address) {
            address = hop;
            hops.push(hop.to_string());
            if !is_trusted(hop) {
                break;
            }
        }
        hops.reverse();
        let last = |name| from_right(headers, name).next().filter(|value| !value.is_empty());
        let mut entry_point = peer.entry_point;
        let (proto, default_port) = match last(PROTO).map(str::to_ascii_lowercase).as_deref() {
            Some("https" | "wss") => {
                entry_point = EntryPoint::Secure;
                (Some("https"), Some("443"))
            }
            Some("http" | "ws") => (Some("http"), Some("80")),
            _ => (None, None),
        };
        let is_port = |text: &&str| text.parse::<u16>().is_ok();
        let host_port = last(HOST).or_else(|| last("host")).and_then(|host| Some(host.rsplit_once(':')?.1));
        let port = last(PORT).filter(is_port).or(host_port.filter(is_port)).or(default_port);
        let chain = hops.join(", ");
        let real_ip = hops.first().map(String::as_str);
        let values = [
            (FOR, Some(chain.as_str())),
            ("x-real-ip", real_ip),
            (PROTO, proto),
            (HOST, last(HOST)),
            (PORT, port),
        ];
        let values =
            values.into_iter().filter_map(|(name, value)| Some((name, HeaderValue::from_str(value?).ok()?)));
        let client = Client { address: SocketAddr::new(address, 0), entry_point };
        let is_other = |name: &str| {
            name.starts_with("x-forwarded-")
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
                && !RESERVED.contains(&name)
        };
        let others = headers.iter().filter(|(name, _)| is_other(name.as_str()));
        let others = others.map(|(name, value)| (name.clone(), value.clone())).collect();
        Some(Box::new(Self { client, headers: values.collect(), others }))
    }

    /// Overwrites the forwarding headers that were derived from the proxy's connection.
    pub fn apply(&self, head: &mut Parts) {
        if let Some(host) = head.headers.get(HOST) {
            head.extensions.insert(RoutedHost(host.clone()));
        }
        for (name, value) in &self.headers {
            head.headers.insert(*name, value.clone());
        }
        head.headers.extend(self.others.iter().cloned());
    }
}

/// Iterates over the elements of a list header in reverse. They are decoded one by one, so that a client
/// cannot hide the proxy's element behind invalid bytes.
fn from_right<'h>(headers: &'h HeaderMap, name: &'static str) -> impl Iterator<Item = &'h str> {
    let elements = headers
        .get_all(name)
        .into_iter()
        .rev()
        .flat_map(|value| value.as_bytes().rsplit(|byte| *byte == b','));
    elements.map(|element| std::str::from_utf8(element).unwrap_or_default().trim())
}

/// Parses an IP address. Some load balancers append the client's port.
fn parse_address(text: &str) -> Option<IpAddr> {
    let address = text.parse::<IpAddr>().or_else(|_| text.parse::<SocketAddr>().map(|address| address.ip()));
    Some(address.ok()?.to_canonical())
}
