//! Backend services, their tasks, and load balancing between the tasks.

use crate::backend_tls::BackendTls;
use crate::protocol::{LATENCY_BOUNDS, LATENCY_BUCKETS, Metrics, NodeConfig, RELAY_PORT, RouteMetrics};
use gantry_model::http_ingress::{HttpIngressService, task_port};
use gantry_model::id::{ServiceId, TaskId};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use std::borrow::Borrow;
use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// How long a task is avoided after a connection failure. During this time, it is only used if no other task
/// is available.
const FAIL_TIMEOUT: Duration = Duration::from_secs(1);

/// The request header that selects the candidate of a blue-green or canary update.
const PREVIEW_HEADER: &str = "gantry-preview";
/// The session key that stands for any task of the candidate. Real keys are hexadecimal.
const PREVIEW_SESSION: &str = "preview";

/// Settings for forwarding requests to a service's tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// The container port to connect to. If `None`, the service's first port is used. If the service has no
    /// ports, port 80 is used.
    pub port: Option<u16>,
    /// The protocol used to reach the containers.
    pub scheme: Scheme,
    /// How certificates are verified if the scheme is HTTPS.
    pub tls: BackendTls,
    /// Name of the sticky session cookie, or `None` to disable sticky sessions.
    pub sticky: Option<String>,
    /// Relative share of traffic among services with the same route.
    pub weight: u32,
    /// Whether to forward the client's `Host` header. If not, the task's address is sent.
    pub passes_host: bool,
}

impl Default for Target {
    fn default() -> Self {
        Self {
            port: None,
            scheme: Scheme::Http,
            tls: BackendTls::default(),
            sticky: None,
            weight: 100,
            passes_host: true,
        }
    }
}

/// The protocol between the reverse proxy and a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Scheme {
    /// HTTP/1.1.
    Http,
    /// HTTP/2 without TLS, as used by gRPC servers.
    H2c,
    /// TLS, with HTTP/2 or HTTP/1.1 as negotiated by ALPN.
    Https,
}

/// Services, keyed by ID.
pub type ServiceMap = BTreeMap<ServiceId, Arc<Service>>;

/// A service with its tasks.
#[derive(Debug)]
pub struct Service {
    /// The service ID.
    pub id: ServiceId,
    /// The service name.
    pub name: String,
    /// The tasks that can receive requests.
    pub tasks: Vec<Task>,
    /// The tasks of a version that has not been promoted yet.
    candidates: Vec<Task>,
    /// Percentage of requests that go to `candidates`.
    candidate_weight: u8,
    allows_preview: bool,
    /// The service's request counters.
    pub counts: Arc<Counts>,
    /// Whether the service is a serverless function. When the proxy relays a TCP connection to a function, it
    /// also sends the client's address.
    pub is_function: bool,
    /// How long clients wait for a task, or `None` for the protocol's default.
    pub wait_timeout: Option<Duration>,
    port: u16,
}

/// A task that accepts requests.
#[derive(Debug)]
pub struct Task {
    id: TaskId,
    /// The sticky cookie value that selects this task.
    pub seat: String,
    /// The container's IP address.
    pub ip: IpAddr,
    ports: Vec<(u16, u16)>,
    relay: Option<SocketAddr>,
    /// The task's load and health.
    pub load: Arc<Load>,
}

/// A task's in-flight request count and most recent failure.
#[derive(Debug)]
pub struct Load {
    at_once: AtomicU64,
    /// How many of the in-flight requests have been upgraded to another protocol.
    upgraded: AtomicU64,
    /// Number of connections relayed from other nodes, except upgraded ones.
    relayed: AtomicU64,
    /// Time of the last connection failure in milliseconds since `begun`, or 0 if there was none.
    failed: AtomicU64,
    begun: Instant,
}

/// A service's request counters, which persist across task changes.
#[derive(Debug, Default)]
pub struct Counts {
    /// Number of in-flight requests.
    pub at_once: AtomicU64,
    /// Number of responses per status class, from 1xx to 5xx.
    pub answers: [AtomicU64; 5],
    /// Sum over all requests of the time spent waiting for response headers, in microseconds.
    pub micros: AtomicU64,
    /// Number of requests waiting for a task.
    pub waiting: AtomicU64,
    /// The counters of the service's routes, by rule. The routing table owns them.
    routes: Mutex<BTreeMap<String, Weak<RouteCounts>>>,
}

impl Counts {
    /// Returns the counters of a route, which last as long as any routing table has the route.
    pub fn of_route(&self, rule: &str) -> Arc<RouteCounts> {
        let mut routes = self.routes.lock();
        routes.retain(|_, counts| counts.strong_count() > 0);
        let counts = routes.get(rule).and_then(Weak::upgrade).unwrap_or_default();
        routes.insert(rule.to_owned(), Arc::downgrade(&counts));
        counts
    }
}

/// The request counters of one route to one service.
#[derive(Debug, Default)]
pub struct RouteCounts {
    answers: [AtomicU64; 5],
    latencies: [AtomicU64; LATENCY_BUCKETS],
}

impl RouteCounts {
    /// Counts a response. `class` is 0 for 1xx and 4 for 5xx, and `micros` is the time to its headers.
    pub fn add(&self, class: usize, micros: u64) {
        self.answers[class].fetch_add(1, Ordering::Relaxed);
        let bucket = LATENCY_BOUNDS.partition_point(|bound| u64::from(*bound) * 1000 < micros);
        self.latencies[bucket].fetch_add(1, Ordering::Relaxed);
    }

    fn metrics(&self) -> RouteMetrics {
        RouteMetrics {
            answers: std::array::from_fn(|class| self.answers[class].load(Ordering::Relaxed)),
            latencies: self.latencies.each_ref().map(|count| count.load(Ordering::Relaxed)),
        }
    }
}

/// The destination of a backend connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Address {
    /// The container's IP address and port.
    pub to: SocketAddr,
    /// If the container runs on another node, the address of that node's reverse proxy, which relays the
    /// connection. `None` for a local container.
    pub relay: Option<SocketAddr>,
    /// The protocol used on the connection.
    pub scheme: Scheme,
}

impl Service {
    /// Builds a service from its current state, carrying over counters from `before`.
    pub fn new(service: &HttpIngressService, place: &NodeConfig, before: Option<&Self>) -> Self {
        let known: HashMap<&TaskId, &Arc<Load>> =
            before.iter().flat_map(|before| before.all_tasks()).map(|task| (&task.id, &task.load)).collect();
        let task = |task: &gantry_model::http_ingress::HttpIngressTask| {
            // Containers have an IPv4 address unless their network is IPv6-only.
            let ip = *task.addresses.first()?;
            let relay = match task.node == place.node {
                true => None,
                false => Some(SocketAddr::new(*place.others.get(&task.node)?, RELAY_PORT)),
            };
            let load = known.get(&task.id).map_or_else(Arc::default, |load| Arc::clone(load));
            let hash = digest(&SHA256, task.id.as_str().as_bytes());
            let seat = hash.as_ref().iter().take(8).map(|byte| format!("{byte:02x}")).collect();
            Some(Task { id: task.id.clone(), seat, ip, ports: task.ports.clone(), relay, load })
        };
        let candidate = service.candidate.as_ref();
        Self {
            id: service.id.clone(),
            name: service.name.clone(),
            tasks: service.tasks.iter().filter_map(task).collect(),
            candidates: candidate.iter().flat_map(|it| &it.tasks).filter_map(task).collect(),
            candidate_weight: candidate.map_or(0, |it| it.weight),
            allows_preview: candidate.is_some_and(|it| it.preview),
            counts: before.map_or_else(Arc::default, |before| Arc::clone(&before.counts)),
            is_function: service.is_function,
            wait_timeout: crate::wait::timeout(service),
            port: service.port(None),
        }
    }

    /// Returns the tasks of both the stable version and the candidate.
    pub fn all_tasks(&self) -> impl Iterator<Item = &Task> {
        self.tasks.iter().chain(&self.candidates)
    }

    /// If a request asks for the candidate and may do so, returns the `seat` to pass to [`Self::choose`].
    pub fn preview(&self, headers: &http::HeaderMap) -> Option<String> {
        (self.allows_preview && headers.get(PREVIEW_HEADER)? == "true").then(|| PREVIEW_SESSION.to_owned())
    }

    /// Returns the tasks that run on this node.
    pub fn local_tasks(&self) -> impl Iterator<Item = &Task> {
        self.all_tasks().filter(|task| task.relay.is_none())
    }

    /// Removes the tasks that run on this node.
    pub fn remove_local_tasks(&mut self) {
        self.tasks.retain(|task| task.relay.is_some());
        self.candidates.retain(|task| task.relay.is_some());
    }

    /// Returns the address used to connect to `task`.
    pub fn address(&self, task: &Task, target: &Target) -> Address {
        let to = SocketAddr::new(task.ip, task_port(&task.ports, target.port.unwrap_or(self.port)));
        Address { to, relay: task.relay, scheme: target.scheme }
    }

    /// Selects a version of the service for a request, and then one of that version's tasks.
    pub fn choose(&self, seat: Option<&str>, tried: &[TaskId], draw: u64) -> Option<&Task> {
        if self.allows_preview && seat == Some(PREVIEW_SESSION) && !self.candidates.is_empty() {
            return Self::choose_from(&self.candidates, None, tried, draw);
        }
        if self.candidate_weight == 0 {
            return Self::choose_from(&self.tasks, seat, tried, draw);
        }
        let has_session = |tasks: &[Task]| tasks.iter().any(|task| Some(task.seat.as_str()) == seat);
        let is_canary = has_session(&self.candidates)
            || !has_session(&self.tasks) && draw % 100 < u64::from(self.candidate_weight);
        let versions =
            if is_canary { [&self.candidates, &self.tasks] } else { [&self.tasks, &self.candidates] };
        versions.into_iter().find_map(|tasks| Self::choose_from(tasks, seat, tried, draw / 100))
    }

    /// Selects a task for a request, skipping the tasks in `tried`. If the request has a sticky session
    /// (`seat`) and the session's task is available, returns that task. In all other cases, picks two tasks
    /// using the random number `draw` and returns the less busy task.
    fn choose_from<'t>(
        tasks: &'t [Task],
        seat: Option<&str>,
        tried: &[TaskId],
        draw: u64,
    ) -> Option<&'t Task> {
        let is_new = |task: &&Task| !tried.contains(&task.id);
        if let Some(seat) = seat
            && let Some(task) =
                tasks.iter().find(|task| task.seat == seat && is_new(task) && task.load.is_available())
        {
            return Some(task);
        }
        let is_good = |task: &&Task| is_new(task) && task.load.is_available();
        // Constant-time fast path for the common case in which all tasks are healthy.
        if let Some(task) = better_of_two(tasks, draw).filter(is_good) {
            return Some(task);
        }
        let good: Vec<&Task> = tasks.iter().filter(is_good).collect();
        let some = if good.is_empty() { tasks.iter().filter(is_new).collect() } else { good };
        better_of_two(&some, draw).copied()
    }

    /// Returns a snapshot of the service's counters.
    pub fn metrics(&self) -> Metrics {
        let counts = &self.counts;
        let routes = counts.routes.lock();
        Metrics {
            routes: routes
                .iter()
                .filter_map(|(rule, it)| Some((rule.clone(), it.upgrade()?.metrics())))
                .collect(),
            service: self.id.clone(),
            at_once: counts.at_once.load(Ordering::Relaxed),
            answers: std::array::from_fn(|digit| counts.answers[digit].load(Ordering::Relaxed)),
            seconds: Duration::from_micros(counts.micros.load(Ordering::Relaxed)).as_secs_f64(),
            waiting: counts.waiting.load(Ordering::Relaxed),
        }
    }
}

/// Returns the less busy of two tasks selected by `draw` (power of two choices).
fn better_of_two<T: Borrow<Task>>(tasks: &[T], draw: u64) -> Option<&T> {
    let count = tasks.len() as u64;
    let at = |place: u64| tasks.get(usize::try_from(place.checked_rem(count)?).ok()?);
    let first = at(draw)?;
    let other = at(draw % count + 1 + (draw >> 32).checked_rem(count - 1).unwrap_or_default())?;
    let busy = |task: &T| task.borrow().load.at_once.load(Ordering::Relaxed);
    Some(if busy(other) < busy(first) { other } else { first })
}

impl Task {
    /// Returns the task ID.
    pub fn id(&self) -> &TaskId {
        &self.id
    }
}

impl Default for Load {
    fn default() -> Self {
        let (at_once, upgraded, relayed, failed) = Default::default();
        Self { at_once, upgraded, relayed, failed, begun: Instant::now() }
    }
}

impl Load {
    fn now(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_millis()).unwrap_or(u64::MAX).max(1)
    }

    /// Returns the number of requests that should finish before the task is stopped.
    pub fn open_requests(&self) -> u64 {
        let [all, upgraded, relayed] =
            [&self.at_once, &self.upgraded, &self.relayed].map(|count| count.load(Ordering::Relaxed));
        all.saturating_sub(upgraded) + relayed
    }

    /// Records a connection failure.
    pub fn mark_failed(&self) {
        self.failed.store(self.now(), Ordering::Relaxed);
    }

    fn is_available(&self) -> bool {
        let failed = self.failed.load(Ordering::Relaxed);
        failed == 0 || u128::from(self.now().saturating_sub(failed)) > FAIL_TIMEOUT.as_millis()
    }
}

/// A guard that counts a request as waiting for a task. Dropping the guard decrements the count, so the count
/// stays correct if the client disconnects.
#[derive(Debug)]
pub struct WaitingGuard(Arc<Counts>);

impl WaitingGuard {
    /// Increments the waiting count.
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

/// A guard that counts a connection from another node until it is dropped.
#[derive(Debug)]
pub struct RelayGuard(Arc<Load>);

impl RelayGuard {
    /// Increments the task's count of relayed connections.
    pub fn new(load: &Arc<Load>) -> Self {
        load.relayed.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(load))
    }
}

impl Drop for RelayGuard {
    fn drop(&mut self) {
        self.0.relayed.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A guard that counts a request as in flight until it is dropped.
#[derive(Debug)]
pub struct InFlightGuard {
    load: Arc<Load>,
    counts: Arc<Counts>,
    is_upgraded: bool,
}

impl InFlightGuard {
    /// Increments the in-flight counts of the service and task.
    pub fn new(service: &Service, task: &Task) -> Self {
        task.load.at_once.fetch_add(1, Ordering::Relaxed);
        service.counts.at_once.fetch_add(1, Ordering::Relaxed);
        Self { load: Arc::clone(&task.load), counts: Arc::clone(&service.counts), is_upgraded: false }
    }

    /// Marks the request as upgraded. It still counts as load, but no longer delays the task's stop signal.
    pub fn upgraded(mut self) -> Self {
        self.load.upgraded.fetch_add(1, Ordering::Relaxed);
        self.is_upgraded = true;
        self
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        if self.is_upgraded {
            self.load.upgraded.fetch_sub(1, Ordering::Relaxed);
        }
        self.load.at_once.fetch_sub(1, Ordering::Relaxed);
        self.counts.at_once.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::http_ingress::{Candidate, HttpIngressTask};
    use gantry_model::id::NodeId;

    fn id<T>(parse: fn(&str) -> Result<T, gantry_model::id::InvalidId>, text: &str) -> T {
        parse(text).unwrap_or_else(|_| panic!("{text} is no id"))
    }

    fn service(tasks: &[(&str, &str)]) -> HttpIngressService {
        let task = |(n, (task, node)): (usize, &(&str, &str))| HttpIngressTask {
            ports: Vec::new(),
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
            ..NodeConfig::default()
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
        // The third node's address is unknown, so its task is skipped.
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
        // Counters survive service updates.
        let next = Service::new(&wanted, &place(), Some(&service));
        assert_eq!(next.metrics().at_once, 1);
        let tried = [id(TaskId::parse, "t1"), id(TaskId::parse, "t2")];
        assert!(next.choose(None, &tried, 5).is_none());
        assert_eq!(next.choose(None, &tried[1..], 5).map(|task| task.id().as_str()), Some("t1"));
    }

    #[test]
    fn a_candidate_gets_its_weight_its_sessions_and_permitted_previews() {
        let percent = |weight, preview, seat: fn(&Service) -> Option<&str>| {
            let mut wanted = service(&[("old", "n1"), ("new", "n1")]);
            wanted.candidate = Some(Candidate { tasks: wanted.tasks.split_off(1), weight, preview });
            let service = Service::new(&wanted, &place(), None);
            let chosen = (0..100).filter_map(|draw| service.choose(seat(&service), &[], draw));
            chosen.filter(|task| task.id().as_str() == "new").count()
        };
        assert_eq!(percent(7, true, |_| None), 7);
        assert_eq!(percent(7, false, |service| Some(&service.tasks[0].seat)), 0);
        assert_eq!(percent(7, false, |service| Some(&service.candidates[0].seat)), 100);
        assert_eq!(percent(7, false, |_| Some(PREVIEW_SESSION)), 7);
        assert_eq!(percent(0, true, |_| Some(PREVIEW_SESSION)), 100);
        assert_eq!(percent(0, true, |service| Some(&service.candidates[0].seat)), 0);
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
