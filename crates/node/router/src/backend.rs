//! The tasks behind a service, and the choice of one for a request.

use crate::protocol::{Metrics, NodeConfig, RELAY_PORT};
use gantry_model::http_ingress::HttpIngressService;
use gantry_model::id::{ServiceId, TaskId};
use ring::digest::{SHA256, digest};
use std::borrow::Borrow;
use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// For how long a task that refused a connection gets requests only if there is no other.
const FAIL_TIMEOUT: Duration = Duration::from_secs(1);

/// How the tasks of a service are reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// The port of the containers; `None`: the first one that the service names, or else 80.
    pub port: Option<u16>,
    /// The protocol.
    pub scheme: Scheme,
    /// The cookie that keeps a client at one task.
    pub sticky: Option<String>,
    /// The share of the requests, among services that want the same ones.
    pub weight: u32,
    /// Whether the containers see the name of the host that was asked for.
    pub passes_host: bool,
}

impl Default for Target {
    fn default() -> Self {
        Self { port: None, scheme: Scheme::Http, sticky: None, weight: 100, passes_host: true }
    }
}

/// The protocol between a router and a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Scheme {
    /// HTTP/1.1.
    Http,
    /// HTTP/2 without TLS, as gRPC servers speak it.
    H2c,
}

/// Services by id.
pub type ServiceMap = BTreeMap<ServiceId, Arc<Service>>;

/// A service with its tasks.
#[derive(Debug)]
pub struct Service {
    /// Its id.
    pub id: ServiceId,
    /// Its name.
    pub name: String,
    /// Its tasks.
    pub tasks: Vec<Task>,
    /// What is counted.
    pub counts: Arc<Counts>,
    /// Whether it learns who has sent a connection that is passed on as it is.
    pub is_function: bool,
    port: u16,
}

/// A task that accepts requests.
#[derive(Debug)]
pub struct Task {
    id: TaskId,
    /// The value of the cookie that keeps a client here.
    pub seat: String,
    ip: IpAddr,
    relay: Option<SocketAddr>,
    /// What is known of it.
    pub load: Arc<Load>,
}

/// How busy a task is, and whether it answers.
#[derive(Debug)]
pub struct Load {
    at_once: AtomicU64,
    /// When a connection failed, in milliseconds after `begun`; 0: never.
    failed: AtomicU64,
    begun: Instant,
}

/// What is counted of a service. It outlives changes of its tasks.
#[derive(Debug, Default)]
pub struct Counts {
    /// Requests that are being answered.
    pub at_once: AtomicU64,
    /// Answers by the first digit of their status.
    pub answers: [AtomicU64; 5],
    /// Time until the heads of the answers, in microseconds.
    pub micros: AtomicU64,
    /// Requests that wait for a task.
    pub waiting: AtomicU64,
}

/// Where a connection leads. Equal ones can be used for each other's requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Address {
    /// The container.
    pub to: SocketAddr,
    /// The router of its node, if that is another one.
    pub relay: Option<SocketAddr>,
    /// The protocol.
    pub scheme: Scheme,
}

impl Service {
    /// A service as it is now. What was counted before goes on.
    pub fn new(service: &HttpIngressService, place: &NodeConfig, before: Option<&Self>) -> Self {
        let known: HashMap<&TaskId, &Arc<Load>> =
            before.iter().flat_map(|before| &before.tasks).map(|task| (&task.id, &task.load)).collect();
        let task = |task: &gantry_model::http_ingress::HttpIngressTask| {
            // Containers have an IPv4 address unless their network has none.
            let ip = *task.addresses.first()?;
            let relay = match task.node == place.node {
                true => None,
                false => Some(SocketAddr::new(*place.others.get(&task.node)?, RELAY_PORT)),
            };
            let load = known.get(&task.id).map_or_else(Arc::default, |load| Arc::clone(load));
            let hash = digest(&SHA256, task.id.as_str().as_bytes());
            let seat = hash.as_ref().iter().take(8).map(|byte| format!("{byte:02x}")).collect();
            Some(Task { id: task.id.clone(), seat, ip, relay, load })
        };
        Self {
            id: service.id.clone(),
            name: service.name.clone(),
            tasks: service.tasks.iter().filter_map(task).collect(),
            counts: before.map_or_else(Arc::default, |before| Arc::clone(&before.counts)),
            is_function: service.is_function,
            port: service.port(None),
        }
    }

    /// Where a task is reached.
    pub fn address(&self, task: &Task, target: &Target) -> Address {
        let to = SocketAddr::new(task.ip, target.port.unwrap_or(self.port));
        Address { to, relay: task.relay, scheme: target.scheme }
    }

    /// The task for a request: the one where the client was before, or the less busy one of two. `draw` is random.
    pub fn choose(&self, seat: Option<&str>, tried: &[TaskId], draw: u64) -> Option<&Task> {
        let is_new = |task: &&Task| !tried.contains(&task.id);
        if let Some(seat) = seat
            && let Some(task) =
                self.tasks.iter().find(|task| task.seat == seat && is_new(task) && task.load.is_available())
        {
            return Some(task);
        }
        let is_good = |task: &&Task| is_new(task) && task.load.is_available();
        // Nearly always all are good. Then the time does not grow with the number of tasks.
        if let Some(task) = better_of_two(&self.tasks, draw).filter(is_good) {
            return Some(task);
        }
        let good: Vec<&Task> = self.tasks.iter().filter(is_good).collect();
        let some = if good.is_empty() { self.tasks.iter().filter(is_new).collect() } else { good };
        better_of_two(&some, draw).copied()
    }

    /// What was counted.
    pub fn metrics(&self) -> Metrics {
        let counts = &self.counts;
        Metrics {
            service: self.id.clone(),
            at_once: counts.at_once.load(Ordering::Relaxed),
            answers: std::array::from_fn(|digit| counts.answers[digit].load(Ordering::Relaxed)),
            seconds: Duration::from_micros(counts.micros.load(Ordering::Relaxed)).as_secs_f64(),
            waiting: counts.waiting.load(Ordering::Relaxed),
        }
    }
}

/// The less busy one of two tasks that `draw` chooses.
fn better_of_two<T: Borrow<Task>>(tasks: &[T], draw: u64) -> Option<&T> {
    let count = tasks.len() as u64;
    let at = |place: u64| tasks.get(usize::try_from(place.checked_rem(count)?).ok()?);
    let first = at(draw)?;
    let other = at(draw % count + 1 + (draw >> 32).checked_rem(count - 1).unwrap_or_default())?;
    let busy = |task: &T| task.borrow().load.at_once.load(Ordering::Relaxed);
    Some(if busy(other) < busy(first) { other } else { first })
}

impl Task {
    /// Its id.
    pub fn id(&self) -> &TaskId {
        &self.id
    }
}

impl Default for Load {
    fn default() -> Self {
        Self { at_once: AtomicU64::new(0), failed: AtomicU64::new(0), begun: Instant::now() }
    }
}

impl Load {
    fn now(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_millis()).unwrap_or(u64::MAX).max(1)
    }

    /// Notes that a connection failed.
    pub fn mark_failed(&self) {
        self.failed.store(self.now(), Ordering::Relaxed);
    }

    fn is_available(&self) -> bool {
        let failed = self.failed.load(Ordering::Relaxed);
        failed == 0 || u128::from(self.now().saturating_sub(failed)) > FAIL_TIMEOUT.as_millis()
    }
}

/// A request that waits for a task, or for one that takes it. Dropping it ends the count, also when the client has gone.
#[derive(Debug)]
pub struct WaitingGuard(Arc<Counts>);

impl WaitingGuard {
    /// Counts one.
    pub fn new(counts: &Arc<Counts>) -> Self {
        counts.waiting.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(counts))
    }
}

impl Drop for WaitingGuard {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A request that is being answered. Dropping it ends the count.
#[derive(Debug)]
pub struct InFlightGuard {
    load: Arc<Load>,
    counts: Arc<Counts>,
}

impl InFlightGuard {
    /// Counts a request.
    pub fn new(service: &Service, task: &Task) -> Self {
        task.load.at_once.fetch_add(1, Ordering::Relaxed);
        service.counts.at_once.fetch_add(1, Ordering::Relaxed);
        Self { load: Arc::clone(&task.load), counts: Arc::clone(&service.counts) }
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.load.at_once.fetch_sub(1, Ordering::Relaxed);
        self.counts.at_once.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::http_ingress::HttpIngressTask;
    use gantry_model::id::NodeId;

    fn id<T>(parse: fn(&str) -> Result<T, gantry_model::id::InvalidId>, text: &str) -> T {
        parse(text).unwrap_or_else(|_| panic!("{text} is no id"))
    }

    fn service(tasks: &[(&str, &str)]) -> HttpIngressService {
        let task = |(n, (task, node)): (usize, &(&str, &str))| HttpIngressTask {
            id: id(TaskId::parse, task),
            node: id(NodeId::parse, node),
            addresses: vec![IpAddr::from([10, 0, 1, u8::try_from(n).expect("few tasks") + 2])],
        };
        let tasks = tasks.iter().enumerate().map(task).collect();
        HttpIngressService { name: "web".into(), ports: vec![8080], tasks, ..HttpIngressService::default() }
    }

    fn place() -> NodeConfig {
        let relay = IpAddr::from([198, 18, 2, 2]);
        NodeConfig {
            node: id(NodeId::parse, "n1"),
            others: [(id(NodeId::parse, "n2"), relay)].into(),
            access_log: None,
        }
    }

    #[test]
    fn tasks_of_other_nodes_are_reached_through_their_routers() {
        let service = Service::new(&service(&[("t1", "n1"), ("t2", "n2"), ("t3", "n9")]), &place(), None);
        let ways: Vec<String> = service
            .tasks
            .iter()
            .map(|task| service.address(task, &Target::default()))
            .map(|address| format!("{} {:?}", address.to, address.relay.map(|relay| relay.to_string())))
            .collect();
        // Nothing is known of the third node.
        assert_eq!(ways, ["10.0.1.2:8080 None", "10.0.1.3:8080 Some(\"198.18.2.2:7946\")"]);
    }

    #[test]
    fn the_less_busy_task_gets_the_request_and_a_client_returns_to_its_own() {
        let wanted = service(&[("t1", "n1"), ("t2", "n1")]);
        let service = Service::new(&wanted, &place(), None);
        let _busy = InFlightGuard::new(&service, &service.tasks[0]);
        for draw in 0..8 {
            assert_eq!(service.choose(None, &[], draw).map(|task| task.id().as_str()), Some("t2"));
        }
        let seat = service.tasks[0].seat.clone();
        assert_eq!(service.choose(Some(&seat), &[], 0).map(|task| task.id().as_str()), Some("t1"));
        // What was counted stays when the service changes.
        let next = Service::new(&wanted, &place(), Some(&service));
        assert_eq!(next.metrics().at_once, 1);
        let tried = [id(TaskId::parse, "t1"), id(TaskId::parse, "t2")];
        assert!(next.choose(None, &tried, 5).is_none());
        assert_eq!(next.choose(None, &tried[1..], 5).map(|task| task.id().as_str()), Some("t1"));
    }

    #[test]
    fn a_task_that_refused_a_connection_is_the_last_choice() {
        let service = Service::new(&service(&[("t1", "n1"), ("t2", "n1")]), &place(), None);
        service.tasks[0].load.mark_failed();
        for draw in 0..8 {
            assert_eq!(service.choose(None, &[], draw).map(|task| task.id().as_str()), Some("t2"));
        }
        service.tasks[1].load.mark_failed();
        assert!(service.choose(None, &[], 0).is_some(), "there is no other");
    }
}
