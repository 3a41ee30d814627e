//! Generates a container's `/etc/hosts` and `/etc/resolv.conf`. Performs no I/O.

use crate::sandbox::{DnsSettings, SandboxSpec};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr};

/// The embedded DNS resolver's address inside a sandbox.
pub const RESOLVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

/// The parts of a resolv.conf that we use.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResolvConf {
    /// The `nameserver` addresses.
    pub servers: Vec<IpAddr>,
    /// The zone ID of each link-local server: an interface name or index (RFC 4007, section 11).
    pub zones: BTreeMap<IpAddr, String>,
    /// Search domains.
    pub search: Vec<String>,
    /// Resolver options, such as `ndots:0`.
    pub options: Vec<String>,
}

impl ResolvConf {
    /// Parses resolv.conf(5). Unknown lines are ignored.
    pub fn parse(text: &str) -> Self {
        let mut conf = Self::default();
        for line in text.lines() {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") => {
                    let word = words.next().unwrap_or_default();
                    let (address, zone) = word.split_once('%').map_or((word, None), |(a, b)| (a, Some(b)));
                    let Ok(address) = address.parse() else { continue };
                    conf.servers.push(address);
                    conf.zones.extend(zone.map(|zone| (address, zone.to_owned())));
                }
                Some("search" | "domain") => conf.search = words.map(str::to_owned).collect(),
                Some("options") => conf.options.extend(words.map(str::to_owned)),
                _ => {}
            }
        }
        conf
    }

    fn print(&self) -> String {
        let mut text = String::from("# Written by Gantry for this container.\n");
        for server in &self.servers {
            let _ = writeln!(text, "nameserver {server}");
        }
        if !self.search.is_empty() {
            let _ = writeln!(text, "search {}", self.search.join(" "));
        }
        if !self.options.is_empty() {
            let _ = writeln!(text, "options {}", self.options.join(" "));
        }
        text
    }

    /// Overrides the node's DNS settings with the settings that the container specifies.
    fn with(mut self, settings: &DnsSettings) -> Self {
        if !settings.servers.is_empty() {
            self.servers.clone_from(&settings.servers);
        }
        if !settings.search.is_empty() {
            self.search = settings.search.iter().filter(|domain| *domain != ".").cloned().collect();
        }
        if !settings.options.is_empty() {
            self.options.clone_from(&settings.options);
        }
        self
    }
}

/// Generates `resolv.conf` for a container that queries the node's DNS servers directly. Loopback and
/// link-local servers are omitted because the container cannot reach them. If none remain, public servers are
/// used, as in Docker.
pub fn direct_resolv_conf(node: &ResolvConf, settings: &DnsSettings) -> String {
    let mut conf = node.clone();
    conf.servers.retain(|server| !server.is_loopback() && !node.zones.contains_key(server));
    let mut conf = conf.with(settings);
    if conf.servers.is_empty() {
        conf.servers = vec![IpAddr::from([8, 8, 8, 8]), IpAddr::from([8, 8, 4, 4])];
    }
    conf.print()
}

/// Generates `resolv.conf` for a container that uses the embedded resolver.
pub fn own_resolv_conf(node: &ResolvConf, settings: &DnsSettings) -> String {
    let mut conf = node.clone().with(settings);
    conf.servers = vec![IpAddr::V4(RESOLVER)];
    if !conf.options.iter().any(|option| option.starts_with("ndots:")) {
        // Container names contain no dots and must be looked up verbatim before search domains are tried.
        conf.options.push("ndots:0".to_owned());
    }
    conf.print()
}

/// Generates a container's `/etc/hosts`.
pub fn hosts(spec: &SandboxSpec, addresses: &[IpAddr], host_gateways: &[IpAddr]) -> String {
    let mut text = String::from("127.0.0.1\tlocalhost\n");
    if !crate::options::turns_ipv6_off(spec.sysctls.iter().map(|(name, value)| (name.clone(), value)), "lo") {
        text += "::1\tlocalhost ip6-localhost ip6-loopback\nfe00::\tip6-localnet\nff00::\tip6-mcastprefix\nff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n";
    }
    let hostname = if spec.hostname.is_empty() { spec.id.short() } else { &spec.hostname };
    let whole = match spec.domainname.as_str() {
        "" => hostname.to_owned(),
        domain => format!("{hostname}.{domain}"),
    };
    // The hostname may include the domain.
    let names = match whole.split_once('.') {
        Some((short, _)) if !short.is_empty() => format!("{whole} {short}"),
        _ => whole,
    };
    for (name, address) in &spec.extra_hosts {
        if address != "host-gateway" {
            let _ = writeln!(text, "{address}\t{name}");
            continue;
        }
        for gateway in host_gateways {
            let _ = writeln!(text, "{gateway}\t{name}");
        }
    }
    for address in addresses {
        let _ = writeln!(text, "{address}\t{names}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_servers_are_left_out_unless_the_resolver_is_ours() {
        let node = ResolvConf::parse(
            "# x\nnameserver 127.0.0.53\nnameserver 10.0.0.2\nsearch a.example b.example\noptions edns0\n",
        );
        let settings = DnsSettings::default();
        let direct = direct_resolv_conf(&node, &settings);
        assert!(
            direct.contains("nameserver 10.0.0.2\nsearch a.example b.example\noptions edns0\n"),
            "{direct}"
        );
        assert!(!direct.contains("127.0.0.53"));
        let own = own_resolv_conf(&node, &settings);
        assert!(
            own.contains("nameserver 127.0.0.11\nsearch a.example b.example\noptions edns0 ndots:0\n"),
            "{own}"
        );
    }

    #[test]
    fn settings_of_the_container_replace_those_of_the_node() {
        let node = ResolvConf::parse("nameserver 10.0.0.2\nsearch a.example\n");
        let settings = DnsSettings {
            servers: vec![IpAddr::from([1, 1, 1, 1])],
            search: vec![".".into()],
            options: vec![],
        };
        let text = direct_resolv_conf(&node, &settings);
        assert!(text.contains("nameserver 1.1.1.1\n") && !text.contains("search"), "{text}");
        assert!(direct_resolv_conf(&ResolvConf::default(), &DnsSettings::default()).contains("8.8.8.8"));
    }

    #[test]
    fn a_hostname_with_a_domain_has_its_short_name_too() {
        let line = |hostname: &str, domainname: &str| {
            let spec = SandboxSpec {
                hostname: hostname.into(),
                domainname: domainname.into(),
                ..SandboxSpec::default()
            };
            hosts(&spec, &[IpAddr::from([10, 0, 0, 2])], &[]).lines().last().unwrap_or_default().to_owned()
        };
        assert_eq!(line("a.b.c", ""), "10.0.0.2\ta.b.c a");
        assert_eq!(line("a", "b.c"), "10.0.0.2\ta.b.c a");
        assert_eq!(line("a", ""), "10.0.0.2\ta");
    }

    #[test]
    fn a_hosts_file_names_the_container_and_the_host() {
        let spec = SandboxSpec {
            hostname: "web".into(),
            domainname: "example".into(),
            extra_hosts: vec![("host.docker.internal".into(), "host-gateway".into())],
            ..SandboxSpec::default()
        };
        let addresses = ["10.0.0.2", "fd00::2"].map(|text| text.parse().expect(text));
        let text = hosts(&spec, &addresses, &[IpAddr::from([172, 17, 0, 1])]);
        assert!(text.contains("10.0.0.2\tweb.example web\nfd00::2\tweb.example web\n"), "{text}");
        assert!(text.contains("172.17.0.1\thost.docker.internal\n"), "{text}");
    }
}
