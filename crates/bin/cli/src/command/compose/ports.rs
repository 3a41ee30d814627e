//! The published ports of an application: those that go from one service to another, and where they answer.

use super::project::{self, key};
use crate::client::{Call, Query, segment};
use crate::command::service::update::{self, read_spec};
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use gantry_compose::application::LABEL_HASH;
use gantry_model::service::{EndpointMode, PortConfig, PublishMode, ServiceSpec};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// So long ports may take to become free: a container that has one of its node must end first. Then the managers say what is wrong.
const PORT_RELEASE_TIMEOUT: Duration = Duration::from_secs(60);
/// How often they are asked meanwhile.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Whether two ports can't both be published. One of a range meets none: any other would do.
fn meet(one: &PortConfig, other: &PortConfig) -> bool {
    (one.protocol, one.published_port, one.last_port)
        == (other.protocol, other.published_port, other.last_port)
        && one.published_port != 0
        && (one.host_ip.is_none() || other.host_ip.is_none() || one.host_ip == other.host_ip)
}

fn is_of_host(port: &PortConfig) -> bool {
    port.publish_mode == PublishMode::Host
}

/// The ports that go from one service to another. They move before anything else changes, and among the old containers. So no
/// order of services is in their way, and a service that fails and goes back has its ports.
#[derive(Debug, Default, PartialEq)]
pub struct Moves {
    /// Services as they are, without the ports that they give up.
    gives: Vec<ServiceSpec>,
    /// Services as they are, with their new ports. One with a port of its node waits for its turn, because it needs new containers.
    takes: Vec<ServiceSpec>,
    /// The ports that are given up.
    ports: Vec<PortConfig>,
}

impl Moves {
    /// What has to move, from the services that there are to the wanted ones. Those in `removed` go afterwards.
    pub fn new(known: &[Value], wanted: &BTreeMap<String, ServiceSpec>, removed: &[String]) -> Result<Moves> {
        let (mut pairs, nothing) = (Vec::new(), ServiceSpec::default());
        for service in known {
            let is_removed = removed.iter().any(|name| name == service.text("Spec.Name"));
            let next = wanted.get(key(service)).or(is_removed.then_some(&nothing));
            // Most have no port.
            let has_ports = |next: &&ServiceSpec| {
                !next.ports().is_empty() || !service.list("Spec.EndpointSpec.Ports").is_empty()
            };
            if let Some(next) = next.filter(has_ports) {
                pairs.push((read_spec(service)?, next));
            }
        }
        Ok(Moves::between(&pairs, wanted.values().flat_map(ServiceSpec::ports)))
    }

    /// `pairs` are services as they are and as they shall be. `asked` are the ports of all that shall be.
    fn between<'a>(
        pairs: &[(ServiceSpec, &ServiceSpec)],
        asked: impl Iterator<Item = &'a PortConfig> + Clone,
    ) -> Moves {
        let mut moves = Moves::default();
        let goes = |port: &PortConfig, next: &ServiceSpec| {
            // The mesh gets a port only when no container has it, even one of the same service.
            let stays = |own: &PortConfig| meet(own, port) && (is_of_host(own) || !is_of_host(port));
            !next.ports().iter().any(stays) && asked.clone().any(|other| meet(other, port))
        };
        for (now, next) in pairs {
            let (gone, kept): (Vec<_>, Vec<_>) =
                now.ports().iter().cloned().partition(|port| goes(port, next));
            if !gone.is_empty() {
                moves.gives.push(with_ports(now, kept));
                moves.ports.extend(gone);
            }
        }
        for (now, next) in pairs {
            let mut all = now.ports().iter().chain(next.ports());
            let is_part = all.clone().any(|port| moves.ports.iter().any(|moved| meet(moved, port)));
            let is_alike =
                now.mode.as_str() == next.mode.as_str() && endpoint_mode(now) == endpoint_mode(next);
            if is_part
                && is_alike
                && !now.ports().is_empty()
                && !next.ports().is_empty()
                && !all.any(is_of_host)
            {
                moves.takes.push(with_ports(now, for_old_program(now.ports(), next.ports())));
            }
        }
        moves
    }

    /// The writes, in their order.
    pub fn writes(&self) -> impl Iterator<Item = &ServiceSpec> {
        self.gives.iter().chain(&self.takes)
    }

    /// Makes the writes. `name` is that of the application.
    pub async fn make(&self, name: &str, context: &Context) -> Result<()> {
        for spec in &self.gives {
            write(spec, context).await?;
        }
        let begun = Instant::now();
        while !self.gives.is_empty()
            && self.are_held(name, context).await?
            && begun.elapsed() < PORT_RELEASE_TIMEOUT
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        for spec in &self.takes {
            write(spec, context).await?;
        }
        Ok(())
    }

    /// Whether the managers or a container still have one of the ports.
    async fn are_held(&self, name: &str, context: &Context) -> Result<bool> {
        let has_one =
            |ports: &[Value]| read_all(ports).any(|port| self.ports.iter().any(|moved| meet(moved, &port)));
        let gives = |service: &&Value| self.gives.iter().any(|spec| spec.name == service.text("Spec.Name"));
        let services = project::services(name, context).await?;
        if services.iter().filter(gives).any(|service| has_one(service.list("Endpoint.Ports"))) {
            return Ok(true);
        }
        if !self.ports.iter().any(is_of_host) {
            return Ok(false);
        }
        let tasks: Value =
            context.client.json(Call::get("/tasks").query(project::of_application(name)?)).await?;
        let runs = |task: &&Value| matches!(task.text("Status.State"), "starting" | "running");
        let is_of_giver = |task: &&Value| {
            services.iter().filter(gives).any(|service| service.text("ID") == task.text("ServiceID"))
        };
        Ok(tasks
            .list("")
            .iter()
            .filter(runs)
            .filter(is_of_giver)
            .any(|task| has_one(task.list("GantryHostPorts"))))
    }
}

/// The new ports, for a program that listens where the old ones lead.
fn for_old_program(old: &[PortConfig], new: &[PortConfig]) -> Vec<PortConfig> {
    let adapt = |(index, port): (usize, &PortConfig)| {
        let is_known =
            old.iter().any(|old| (old.protocol, old.target_port) == (port.protocol, port.target_port));
        let before = old.get(index).filter(|old| !is_known && old.protocol == port.protocol);
        PortConfig { target_port: before.unwrap_or(port).target_port, ..port.clone() }
    };
    new.iter().enumerate().map(adapt).collect()
}

fn endpoint_mode(spec: &ServiceSpec) -> EndpointMode {
    spec.endpoint_spec.as_ref().and_then(|endpoint| endpoint.mode).unwrap_or_default()
}

fn with_ports(spec: &ServiceSpec, ports: Vec<PortConfig>) -> ServiceSpec {
    let mut spec = spec.clone();
    spec.endpoint_spec.get_or_insert_default().ports = ports;
    // It is no longer what any file says, so each later deployment changes it.
    spec.labels.insert(LABEL_HASH.to_owned(), String::new());
    spec
}

async fn write(spec: &ServiceSpec, context: &Context) -> Result<()> {
    let service: Value = context.client.get(format!("/services/{}", segment(&spec.name))).await?;
    let query = Query::new().set("version", service.int("Version.Index"));
    update::send(service.text("ID"), spec, query, None, context).await.map(drop)
}

fn read_all(ports: &[Value]) -> impl Iterator<Item = PortConfig> {
    ports.iter().filter_map(|port| serde_json::from_value(port.clone()).ok())
}

/// The name by which the user reaches this node, as it stands in a URL.
pub async fn host(context: &Context) -> Result<String> {
    let info: Value = context.client.get("/info").await?;
    // Who pushes by SSH is on another machine, which knows this one by the address that it called.
    let called = std::env::var("SSH_CONNECTION").unwrap_or_default();
    let called = called.split(' ').nth(2).filter(|address| !address.is_empty());
    let known = Some(info.text("Swarm.NodeAddr")).filter(|address| !address.is_empty());
    Ok(bracketed(known.or(called).unwrap_or("localhost")))
}

fn bracketed(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}

/// Says where the services of an application answer.
pub async fn report_addresses(name: &str, context: &Context) -> Result<()> {
    let (services, host) = tokio::try_join!(project::services(name, context), host(context))?;
    for service in &services {
        if let Some(text) = addresses(&read_all(service.list("Endpoint.Ports")).collect::<Vec<_>>(), &host) {
            eprintln!("{} answers at {text}", key(service));
        }
    }
    Ok(())
}

/// The addresses of some ports in a few words.
fn addresses(ports: &[PortConfig], host: &str) -> Option<String> {
    /// A file may publish thousands.
    const MAX_LISTED_PORTS: usize = 4;
    let address = |port: &PortConfig| {
        let own = port.host_ip.filter(|address| !address.is_unspecified());
        let host = own.map_or_else(|| host.to_owned(), |address| bracketed(&address.to_string()));
        let number = format!("{}/{}", port.published_port, port.protocol);
        match (number.trim_end_matches("/tcp"), own) {
            (number, None) if is_of_host(port) => format!("port {number} of its node"),
            (number, _) => format!("{host}:{number}"),
        }
    };
    let all: Vec<String> = ports.iter().filter(|port| port.published_port != 0).map(address).collect();
    match all.len() {
        0 => None,
        1..=MAX_LISTED_PORTS => Some(all.join(", ")),
        count => {
            Some(format!("{} and {} more", all[..MAX_LISTED_PORTS].join(", "), count - MAX_LISTED_PORTS))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::overlay::Transport;

    fn port(published_port: u16) -> PortConfig {
        PortConfig { published_port, target_port: 80, ..PortConfig::default() }
    }

    fn spec(name: &str, ports: &[PortConfig]) -> ServiceSpec {
        let mut spec = ServiceSpec { name: name.to_owned(), ..ServiceSpec::default() };
        spec.endpoint_spec.get_or_insert_default().ports = ports.to_vec();
        spec
    }

    /// The ports of each write, for services `a` and `b`.
    fn writes(now: [&[PortConfig]; 2], next: [&[PortConfig]; 2]) -> Vec<String> {
        let wanted = [spec("a", next[0]), spec("b", next[1])];
        let pairs = [(spec("a", now[0]), &wanted[0]), (spec("b", now[1]), &wanted[1])];
        let numbers =
            |spec: &ServiceSpec| spec.ports().iter().map(|port| port.published_port).collect::<Vec<_>>();
        let moves = Moves::between(&pairs, wanted.iter().flat_map(ServiceSpec::ports));
        moves.writes().map(|spec| format!("{}{:?}", spec.name, numbers(spec))).collect()
    }

    #[test]
    fn only_what_another_service_asks_for_moves() {
        let (one, two) = (&[port(1)][..], &[port(2)][..]);
        assert_eq!(writes([one, two], [two, one]), ["a[]", "b[]", "a[2]", "b[1]"]);
        assert_eq!(writes([&[port(1), port(3)], two], [&[port(4)], one]), ["a[3]", "a[4]", "b[1]"]);
        assert!(writes([one, two], [&[port(3)], two]).is_empty());
        for other in
            [PortConfig { protocol: Transport::Udp, ..port(1) }, PortConfig { last_port: Some(9), ..port(1) }]
        {
            assert!(writes([one, two], [&[], &[other]]).is_empty());
        }
    }

    #[test]
    fn a_port_that_moves_leads_to_where_the_old_program_listens() {
        let to = |target_port, published| PortConfig { target_port, ..port(published) };
        assert_eq!(for_old_program(&[to(80, 1)], &[to(3000, 2), to(443, 3)]), [to(80, 2), to(443, 3)]);
        assert_eq!(for_old_program(&[to(80, 1), to(443, 2)], &[to(443, 3)]), [to(443, 3)]);
    }

    #[test]
    fn ports_of_nodes_are_only_given_up() {
        let [one, two] =
            [1, 2].map(|number| [PortConfig { publish_mode: PublishMode::Host, ..port(number) }]);
        assert_eq!(writes([&one, &two], [&two, &one]), ["a[]", "b[]"]);
        assert_eq!(writes([&one, &two], [&[port(1)], &two]), ["a[]"]);
        assert!(writes([&[port(1)], &two], [&one, &two]).is_empty());
    }

    #[test]
    fn many_addresses_are_counted() {
        let local = PortConfig { host_ip: "::1".parse().ok(), protocol: Transport::Udp, ..port(53) };
        assert_eq!(addresses(&[port(80), port(0), local], "here").unwrap(), "here:80, [::1]:53/udp");
        let many: Vec<PortConfig> = (1..=6).map(port).collect();
        assert_eq!(addresses(&many, "h").unwrap(), "h:1, h:2, h:3, h:4 and 2 more");
    }
}
