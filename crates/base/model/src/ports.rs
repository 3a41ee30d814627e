//! Default network ports. [`ALL`] is the source of docs/reference/ports.md.

/// TCP port of the cluster control plane.
pub const CLUSTER: u16 = 2377;
/// UDP port of overlay networks (RFC 7348).
pub const VXLAN: u16 = 4789;
/// UDP port of connectivity probes between nodes.
pub const PROBE: u16 = 7946;
/// TCP port on which reverse proxies relay requests to each other.
pub const RELAY: u16 = 7946;
/// TCP port that receives redirected connections for services scaled to zero.
pub const WAKE: u16 = 4789;
/// Loopback TCP port of `gantry dashboard`.
pub const DASHBOARD: u16 = 9321;
/// Loopback TCP port that receives the OpenID Connect redirect during `gantry login`.
pub const OIDC_REDIRECT: u16 = 9322;

/// Each port's number, protocol, legitimate clients and purpose (in Markdown).
#[rustfmt::skip]
pub const ALL: &[(u16, &str, &str, &str)] = &[
    (80, "TCP", "Internet", "HTTP ingress and ACME HTTP-01 challenges. Set with `http-ingress-listen`"),
    (443, "TCP", "Internet", "HTTPS ingress and ACME TLS-ALPN-01 challenges. Set with `http-ingress-tls-listen`"),
    (CLUSTER, "TCP", "Other nodes", "Cluster management and Raft, over mutual TLS. Set with `--listen-addr` of `swarm init` and `swarm join`"),
    (VXLAN, "UDP", "Other nodes", "Overlay networks and the routing mesh (VXLAN, unencrypted). Set with `swarm init --data-path-port`"),
    (PROBE, "UDP", "Other nodes", "Connectivity probes"),
    (RELAY, "TCP", "Routing mesh", "HTTP requests that a reverse proxy relays to the node of a task. They travel inside VXLAN from 198.18.0.0/16, so only a firewall on the node itself sees this port"),
    (WAKE, "TCP", "Local redirects", "Holds connections to a service that is scaled to zero until a task starts"),
    (DASHBOARD, "TCP", "Loopback", "`gantry dashboard`, on the client machine. Set with `--port`"),
    (OIDC_REDIRECT, "TCP", "Loopback", "OpenID Connect redirect of `gantry login`, on the client machine"),
];
