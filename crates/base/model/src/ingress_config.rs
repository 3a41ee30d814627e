//! The cluster-wide configuration of HTTP ingress: defaults for all routes, shared middlewares, the ACME
//! account and the dashboard's hostnames.

use crate::subnet::Subnet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The name of the cluster's only `ingress-config` resource, and of the default servers transport.
pub const DEFAULT_NAME: &str = "default";

/// Returns whether `name` consists of DNS labels with letters, digits and inner hyphens (RFC 1123, section
/// 2.1).
pub fn is_dns_name(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    name.len() <= 253 && name.split('.').all(is_label)
}

/// The options of a middleware. The keys are those of the labels below `traefik.http.middlewares.NAME`.
pub type MiddlewareOptions = BTreeMap<String, String>;

/// Settings that apply to the reverse proxy of every ingress node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct IngressConfig {
    /// The HTTP entry point.
    #[serde(rename = "HTTP")]
    pub http: EntryPointConfig,
    /// The HTTPS entry point.
    #[serde(rename = "HTTPS")]
    pub https: EntryPointConfig,
    /// Whether every HTTP request is redirected to HTTPS.
    #[serde(rename = "HTTPSRedirect")]
    pub https_redirect: HttpsRedirect,
    /// Whether Traefik labels take effect without `traefik.enable=true`.
    pub exposed_by_default: bool,
    /// Placement constraints that select the nodes that serve routes. Only those get the certificates, their
    /// private keys and the routing labels. Empty selects all nodes.
    pub constraints: Vec<String>,
    /// Middlewares that any route can use, by lowercase name. Options are written as in Traefik's labels,
    /// such as `{"ipallowlist.sourcerange": "10.0.0.0/8"}`.
    pub middlewares: BTreeMap<String, MiddlewareOptions>,
    /// TLS settings for HTTPS backends, by lowercase name. `default` applies to Traefik services that name
    /// no transport.
    pub servers_transports: BTreeMap<String, ServersTransport>,
    /// The account with which the leader orders certificates.
    #[serde(rename = "ACME")]
    pub acme: AcmeConfig,
    /// Where and to whom the dashboard is served.
    pub dashboard: DashboardConfig,
}

impl Default for IngressConfig {
    fn default() -> Self {
        Self {
            http: EntryPointConfig::default(),
            https: EntryPointConfig::default(),
            https_redirect: HttpsRedirect::Off,
            exposed_by_default: true,
            constraints: Vec::new(),
            middlewares: BTreeMap::new(),
            servers_transports: BTreeMap::new(),
            acme: AcmeConfig::default(),
            dashboard: DashboardConfig::default(),
        }
    }
}

/// An account at an ACME server (RFC 8555).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct AcmeConfig {
    /// The contact address. Setting it accepts the server's terms of service. While it is empty, no
    /// certificate is ordered or renewed.
    pub email: String,
    /// The URL of the server's directory. Empty stands for Let's Encrypt.
    pub server: String,
}

impl AcmeConfig {
    /// Returns the URL of the server's directory, or `None` if ACME is turned off.
    pub fn directory(&self) -> Option<&str> {
        const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
        (!self.email.is_empty()).then_some(if self.server.is_empty() { LETS_ENCRYPT } else { &self.server })
    }
}

/// The dashboard on the HTTPS entry point. The reverse proxies pass its connections on to a manager without
/// decrypting them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct DashboardConfig {
    /// The lowercase hostnames of the dashboard and of Git webhooks. Links use the first one.
    pub hostnames: Vec<String>,
    /// The networks that may open the dashboard. The default is all of them. Webhooks are accepted from any
    /// address, so with an empty list the hostnames serve only those.
    pub allow: Vec<Subnet>,
    /// Former hostnames, which no service may have, because browsers keep sessions by hostname. Their private
    /// keys stay on the managers too. A write that removes a hostname adds it here.
    pub reserved: Vec<String>,
}

impl Default for DashboardConfig {
    fn default() -> Self {
        let allow = vec![Subnet::new(Ipv4Addr::UNSPECIFIED, 0), Subnet::new(Ipv6Addr::UNSPECIFIED, 0)];
        Self { hostnames: Vec::new(), allow, reserved: Vec::new() }
    }
}

impl DashboardConfig {
    /// Returns whether `host` is one of the hostnames.
    pub fn has(&self, host: &str) -> bool {
        self.hostnames.iter().any(|own| own.eq_ignore_ascii_case(host.trim_end_matches('.')))
    }

    /// Returns whether there is a current or a reserved hostname, for which the ingress must keep its ports.
    pub fn has_names(&self) -> bool {
        !self.hostnames.is_empty() || !self.reserved.is_empty()
    }

    /// Returns whether `host` is a current or a reserved hostname.
    pub fn owns(&self, host: &str) -> bool {
        self.has(host) || self.reserved.iter().any(|own| own.eq_ignore_ascii_case(host.trim_end_matches('.')))
    }

    /// Returns whether `client` may open the dashboard at its hostnames.
    pub fn allows(&self, client: IpAddr) -> bool {
        !self.hostnames.is_empty() && self.allow.iter().any(|network| network.contains(client))
    }

    /// Returns the URL for links, without a trailing slash, unless nobody may open it.
    pub fn url(&self) -> Option<String> {
        self.hostnames.first().filter(|_| !self.allow.is_empty()).map(|host| format!("https://{host}"))
    }
}

/// The settings of the HTTP or the HTTPS entry point.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct EntryPointConfig {
    /// The lowercase names by which Traefik labels select the entry point. If neither entry point has a
    /// name, conventional names such as `web` and `websecure` apply.
    pub names: Vec<String>,
    /// Whether the entry point serves the Traefik routers that name no entry point.
    pub as_default: bool,
    /// The shared middlewares that run before the middlewares of every route.
    pub middlewares: Vec<String>,
    /// The networks whose `X-Forwarded-*` headers are trusted.
    pub trusted_proxies: Vec<Subnet>,
    /// The networks that may send a PROXY protocol header.
    pub proxy_protocol: Vec<Subnet>,
}

impl Default for EntryPointConfig {
    fn default() -> Self {
        Self {
            names: Vec::new(),
            as_default: true,
            middlewares: Vec::new(),
            trusted_proxies: Vec::new(),
            proxy_protocol: Vec::new(),
        }
    }
}

/// The cluster-wide redirect from HTTP to HTTPS.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum HttpsRedirect {
    /// Each route decides.
    #[default]
    Off,
    /// Redirects with status 307.
    Temporary,
    /// Redirects with status 308.
    Permanent,
}

/// How the reverse proxy verifies an HTTPS backend.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct ServersTransport {
    /// The name to send (SNI) and to expect in the certificate. Empty keeps the default.
    pub server_name: String,
    /// Whether to accept any certificate.
    pub insecure_skip_verify: bool,
    /// The CA certificates to trust, in PEM format. Empty keeps the default.
    #[serde(rename = "RootCAs")]
    pub root_cas: Vec<String>,
}
