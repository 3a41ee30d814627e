//! The hostnames for which the reverse proxy terminates TLS, and therefore needs a certificate.
//!
//! A name may be a wildcard such as `*.example.org`. A lone `*` stands for hostnames that cannot be listed.

use super::{EntryPoints, Route, ServiceRoutes, TcpRoute};
use crate::rule::Rule;
use gantry_model::http_ingress::HttpIngressService;

const UNKNOWN_HOSTS: &str = "*";

impl ServiceRoutes {
    /// Returns the hostnames that need a certificate for any of these routes of `service`.
    pub fn tls_hosts(&self, service: &HttpIngressService) -> Vec<String> {
        let http = self.routes.iter().flat_map(|route| route.tls_hosts(service));
        http.chain(self.tcp.iter().flat_map(|route| route.tls_hosts(service))).collect()
    }
}

impl Route {
    /// Returns the hostnames that need a certificate for this route of `service`.
    pub fn tls_hosts(&self, service: &HttpIngressService) -> Vec<String> {
        if self.entry_points == EntryPoints::Plain {
            return Vec::new();
        }
        if let Some(hosts) = self.rule.hosts() {
            return hosts.into_iter().map(str::to_owned).collect();
        }
        with_domains(hosts_of(&self.rule), service, &format!("traefik.http.routers.{}.", self.name))
    }
}

impl TcpRoute {
    /// Returns the hostnames that need a certificate for this route of `service`.
    pub fn tls_hosts(&self, service: &HttpIngressService) -> Vec<String> {
        if !self.ends_tls {
            Vec::new()
        } else if self.names.iter().any(|name| name == UNKNOWN_HOSTS) {
            with_domains(self.names.clone(), service, "traefik.tcp.routers.")
        } else {
            self.names.clone()
        }
    }
}

/// Replaces the patterns in `hosts` with the names in the `tls.domains` labels below `prefix`, if any.
///
/// These labels count only for rules that are not limited to fixed hostnames. Admission checks them only in
/// services that have such a rule.
fn with_domains(mut hosts: Vec<String>, service: &HttpIngressService, prefix: &str) -> Vec<String> {
    let labels = service.labels.iter().filter(|(key, _)| {
        let key = key.to_ascii_lowercase();
        key.starts_with(prefix) && key.contains(".tls.domains")
    });
    let domains = labels.flat_map(|(_, value)| value.split(',')).map(str::trim);
    let domains: Vec<String> = domains.filter(|name| !name.is_empty()).map(str::to_ascii_lowercase).collect();
    hosts.retain(|host| domains.is_empty() || !host.starts_with('*'));
    [hosts, domains].concat()
}

fn hosts_of(rule: &Rule) -> Vec<String> {
    match rule {
        Rule::Host(host) => vec![host.clone()],
        Rule::HostPattern(pattern) => {
            vec![host_of_pattern(pattern.as_str()).unwrap_or_else(|| UNKNOWN_HOSTS.to_owned())]
        }
        Rule::All(rules) | Rule::Any(rules) => rules.iter().flat_map(hosts_of).collect(),
        _ => Vec::new(),
    }
}

/// Converts a regular expression to a hostname if it is literal, or to a wildcard if only its first label
/// varies.
fn host_of_pattern(pattern: &str) -> Option<String> {
    let literal = |text: &str| {
        let name = text.replace(r"\.", ".").replace(r"\-", "-").to_ascii_lowercase();
        name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-')).then_some(name)
    };
    let pattern = pattern.trim_start_matches("(?i)").trim_start_matches('^').trim_end_matches('$');
    let (first, domain) = pattern.split_once(r"\.")?;
    let domain = literal(domain)?;
    match literal(first).filter(|label| !label.is_empty()) {
        Some(label) => Some(format!("{label}.{domain}")),
        None => Some(format!("*.{domain}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::labels::{NamedMiddlewares, read};

    #[test]
    fn every_route_that_terminates_tls_names_its_hosts() {
        let host = ("gantry.http.host", "a.org/shop, *.my-b.org");
        let rule = |text| ("traefik.http.routers.Web.rule", text);
        let domains = ("traefik.http.routers.Web.tls.domains[0].sans", "c.org, *.c.org");
        let sni = ("traefik.tcp.routers.db.rule", "HostSNI(`db.org`)");
        let port = ("traefik.tcp.services.db.loadbalancer.server.port", "5432");
        for (labels, expected) in [
            (vec![host], "a.org *.my-b.org"),
            (vec![host, ("gantry.http.tls", "only")], "a.org *.my-b.org"),
            (vec![host, ("gantry.http.tls", "both")], "a.org *.my-b.org"),
            (vec![host, ("gantry.http.tls", "off")], ""),
            (vec![rule("Host(`a.org`)")], "a.org"),
            (vec![rule("Host(`a.org`)"), domains], "a.org"),
            (vec![rule("Host(`a.org`)"), ("traefik.http.routers.Web.entrypoints", "web")], ""),
            (vec![rule("Host(`a.org`) || PathPrefix(`/a`)")], "a.org"),
            (vec![rule("!Host(`a.org`)")], ""),
            (vec![rule(r"Host(`a.org`) || HostRegexp(`^.+\.a\.org$`)")], "a.org *.a.org"),
            (vec![rule("HostRegexp(`{name:[a-z]+}.a.org`)")], "*.a.org"),
            (vec![rule(r"HostRegexp(`^www\.a\.org$`)")], "www.a.org"),
            (vec![rule(r"HostRegexp(`^(www\.)?c\.org$`)")], "*"),
            (vec![rule(r"HostRegexp(`^(www\.)?c\.org$`)"), domains], "c.org *.c.org"),
            (vec![sni, port, ("traefik.tcp.routers.db.tls", "true")], "db.org"),
            (vec![sni, port, ("traefik.tcp.routers.db.tls.passthrough", "true")], ""),
        ] {
            let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            let service = HttpIngressService { labels, ..HttpIngressService::default() };
            let hosts =
                read(&service, &NamedMiddlewares::from_services([&service].into_iter())).tls_hosts(&service);
            assert_eq!(hosts.join(" "), expected, "{:?}", service.labels);
        }
    }
}
