//! Default network ports. [`ALL`] is the source of docs/reference/ports.md.

/// TCP port of the cluster control plane.
pub const CLUSTER: u16 = 2377;
/// TCP port on which machines with a shared secret form a cluster.
pub const FORMATION: u16 = 2378;
/// UDP port of overlay networks (RFC 7348).
pub const VXLAN: u16 = 4789;
/// UDP port of connectivity probes between nodes.
pub const PROBE: u16 = 7946;
/// UDP port of WireGuard. It differs from the usual 51820, which the host may use for its own VPN.
pub const WIREGUARD: u16 = 7947;
/// TCP port on which reverse proxies relay requests to each other.
pub const RELAY: u16 = 7946;
/// TCP port that receives redirected connections for services scaled to zero.
pub const WAKE: u16 = 4789;
/// TCP port of the temporary listener of `gantry setup`.
pub const SETUP: u16 = 9320;
/// Loopback TCP port of `gantry dashboard`.
pub const DASHBOARD: u16 = 9321;
/// Loopback TCP port that receives the OpenID Connect redirect during `gantry login`.
pub const OIDC_REDIRECT: u16 = 9322;

/// Table of all default ports. Each row holds the port number, the protocol, the clients that need access,
/// and the purpose (in Markdown).
#[rustfmt::skip]
pub const ALL: &[(u16, &str, &str, &str)] = &[
    (80, "TCP", "Internet", "HTTP ingress and ACME HTTP-01 challenges. Set with `http-ingress-listen`"),
    (443, "TCP", "Internet", "HTTPS ingress, the dashboard's hostnames and ACME TLS-ALPN-01 challenges. Set with `http-ingress-tls-listen`"),
    (CLUSTER, "TCP", "Other nodes", "Cluster management and Raft, over mutual TLS. To change the port, pass `--listen-addr` to `swarm init` or `swarm join`"),
    (FORMATION, "TCP", "Other nodes", "Forming and joining a self-forming cluster. Open only with `cluster-secret-file`"),
    (VXLAN, "UDP", "Other nodes", "Overlay networks and the routing mesh (VXLAN, unencrypted). Set with `swarm init --data-path-port`"),
    (PROBE, "UDP", "Other nodes", "Connectivity probes"),
    (WIREGUARD, "UDP", "Other nodes", "Encrypted overlay networks (WireGuard). After `swarm init --encrypt`, UDP 4789 and 7946 can stay closed"),
    (RELAY, "TCP", "Routing mesh", "HTTP requests that a reverse proxy relays to the node that runs the task. The requests travel inside the mesh tunnel, so this port needs no firewall rule"),
    (WAKE, "TCP", "Local redirects", "Holds incoming connections while a scaled-to-zero service starts its first task. Needs no firewall rule"),
    (SETUP, "TCP", "Administrators", "Web dashboard with a self-signed certificate, for at most an hour after `gantry setup`. To change the port, pass `--port`"),
    (DASHBOARD, "TCP", "Loopback", "Web dashboard that `gantry dashboard` serves on the client machine. To change the port, pass `--port`"),
    (OIDC_REDIRECT, "TCP", "Loopback", "Receives the OpenID Connect redirect on the client machine during `gantry login`"),
];
