//! Finds the published ports that a deployment moves from one service to another.

use crate::state::State;
use gantry_model::id::ServiceId;
use gantry_model::service::{EndpointMode, PortConfig, PublishMode, Service, ServiceSpec};
use gantry_model::task::TaskState;
use gantry_resources::application::{LABEL_HASH, PortMoves};

/// Determines which published ports a deployment moves between services. `changes` pairs each existing
/// service with its new spec. For a service that is being removed, the new spec has no ports. `wanted` lists
/// every port that will be published after the deployment.
pub fn moves(changes: &[(&Service, &ServiceSpec)], wanted: &[&PortConfig]) -> PortMoves {
    let mut moves = PortMoves::default();
    let leaves = |port: &PortConfig, next: &ServiceSpec| {
        // The routing mesh cannot bind a port while any container holds it, even one of the same service.
        let stays = |own: &PortConfig| conflict(own, port) && (is_host_port(own) || !is_host_port(port));
        !next.ports().iter().any(stays) && wanted.iter().any(|other| conflict(other, port))
    };
    for (service, next) in changes {
        let (gone, kept): (Vec<_>, Vec<_>) =
            service.spec.ports().iter().cloned().partition(|port| leaves(port, next));
        if !gone.is_empty() {
            moves.release.insert(service.id.clone(), kept);
            moves.ports.extend(gone);
        }
    }
    for (service, next) in changes {
        let (old, new) = (service.spec.ports(), next.ports());
        let is_involved =
            old.iter().chain(new).any(|port| moves.ports.iter().any(|moved| conflict(moved, port)));
        let is_alike = service.spec.mode.as_str() == next.mode.as_str()
            && endpoint_mode(&service.spec) == endpoint_mode(next);
        // Changing a host port requires new containers, so it is deferred to the service's own update.
        if is_involved
            && is_alike
            && !old.is_empty()
            && !new.is_empty()
            && !old.iter().chain(new).any(is_host_port)
        {
            moves.acquire.insert(service.id.clone(), for_old_program(old, new));
        }
    }
    moves
}

/// Returns a copy of `spec` that publishes `ports`.
pub fn with_ports(spec: &ServiceSpec, ports: &[PortConfig]) -> ServiceSpec {
    let mut spec = spec.clone();
    spec.endpoint_spec.get_or_insert_default().ports = ports.to_vec();
    // Clear the hash: the spec no longer matches any Compose file, so the next deployment must update it.
    spec.labels.insert(LABEL_HASH.to_owned(), String::new());
    spec
}

/// Returns whether any port in `moves` is still in use by its previous service or by a container of that
/// service.
pub(super) fn are_held(state: &State, moves: &PortMoves) -> bool {
    let has_one =
        |ports: &[PortConfig]| ports.iter().any(|port| moves.ports.iter().any(|moved| conflict(moved, port)));
    let holds = |id: &ServiceId| {
        let mut running = state
            .tasks_of_service(id)
            .filter(|task| matches!(task.status.state, TaskState::Starting | TaskState::Running));
        state.service(id).is_some_and(|service| has_one(&service.endpoint.ports))
            || running.any(|task| has_one(&task.host_ports))
    };
    moves.release.keys().any(holds)
}

/// Returns whether two published ports conflict. A port range does not conflict with a single port inside
/// that range, because the range can be satisfied with a different port.
fn conflict(one: &PortConfig, other: &PortConfig) -> bool {
    (one.protocol, one.published_port, one.last_port)
        == (other.protocol, other.published_port, other.last_port)
        && one.published_port != 0
        && one.competes_with(other)
}

fn is_host_port(port: &PortConfig) -> bool {
    port.publish_mode == PublishMode::Host
}

/// Returns a copy of the `new` port list that works with the old containers. The old containers listen only
/// on the target ports in `old`. If a new entry has a different target port, the entry takes the target port
/// of the `old` entry at the same position. Both entries must use the same protocol for this to apply.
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

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::overlay::Transport;

    fn port(published_port: u16) -> PortConfig {
        PortConfig { published_port, target_port: 80, ..PortConfig::default() }
    }

    /// Returns the ports of each write, for services `a` and `b`.
    fn writes(now: [&[PortConfig]; 2], next: [&[PortConfig]; 2]) -> Vec<String> {
        let service = |name, ports| Service {
            id: ServiceId::parse(name).unwrap(),
            spec: spec(name, ports),
            ..Service::default()
        };
        let (old, new) =
            ([service("a", now[0]), service("b", now[1])], [spec("a", next[0]), spec("b", next[1])]);
        let wanted: Vec<&PortConfig> = new.iter().flat_map(ServiceSpec::ports).collect();
        let moves = moves(&[(&old[0], &new[0]), (&old[1], &new[1])], &wanted);
        let numbers = |ports: &[PortConfig]| ports.iter().map(|port| port.published_port).collect::<Vec<_>>();
        moves
            .release
            .iter()
            .chain(&moves.acquire)
            .map(|(id, ports)| format!("{id}{:?}", numbers(ports)))
            .collect()
    }

    fn spec(name: &str, ports: &[PortConfig]) -> ServiceSpec {
        let mut spec = ServiceSpec { name: name.to_owned(), ..ServiceSpec::default() };
        spec.endpoint_spec.get_or_insert_default().ports = ports.to_vec();
        spec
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
}
