//! The daemon's side of HTTP ingress. Starts the reverse proxy when a service needs ingress, and keeps the
//! proxy's configuration up to date.
//!
//! The daemon also holds the listening sockets open. If the proxy crashes, new connections therefore wait in
//! the accept queue until a new proxy starts. If the daemon restarts, it recovers the sockets from the
//! running proxy.

mod published_ports;

use crate::labels::{self, NamedMiddlewares};
use crate::protocol::{
    Challenge, EntryPoint, IDENTITY, Metrics, NodeConfig, RELAY_PORT, Reply, Request, Update,
};
use gantry_helper::Supervisor;
use gantry_model::http_ingress::HttpIngressService;
use gantry_model::id::{ServiceId, TaskId};
use gantry_model::ingress_config::IngressConfig;
use gantry_model::load::ServiceLoad;
use gantry_model::overlay::WAKE_PORT;
use gantry_model::shared::Shared;
use parking_lot::Mutex;
use rustix::fd::{AsFd, OwnedFd};
use rustix::net::{self, AddressFamily, SocketFlags, SocketType, sockopt};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Interval between liveness checks of the reverse proxy.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between attempts to bind a port that is in use.
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The listen(2) backlog.
const BACKLOG: i32 = 4096;
/// glibc allocator settings for the proxy process. glibc reads these settings only at process startup. By
/// default, glibc caches only seven free blocks per size and returns memory to the kernel between bursts.
/// Those defaults slow down workers that serve many requests at once.
const MALLOC_TUNABLES: &str = "glibc.malloc.tcache_count=512:glibc.malloc.trim_threshold=4194304";

/// An error from starting or updating the reverse proxy.
#[derive(Debug, thiserror::Error)]
pub enum HttpIngressError {
    /// The process could not be started.
    #[error("failed to start the reverse proxy")]
    Start(#[source] gantry_helper::Error),
    /// The process did not respond.
    #[error("failed to send an update to the reverse proxy")]
    Ask(#[source] io::Error),
    /// The process rejected the request.
    #[error("the reverse proxy rejected an update: {0}")]
    Refused(String),
}

/// Settings for a node's reverse proxy.
#[derive(Debug, Clone)]
pub struct HttpIngressConfig {
    /// The command that starts the reverse proxy.
    pub command: Vec<OsString>,
    /// Directory for the control socket and log file.
    pub dir: PathBuf,
    /// The HTTP listen address, or `None` to disable HTTP.
    pub plain: Option<SocketAddr>,
    /// The HTTPS listen address, or `None` to disable HTTPS.
    pub secure: Option<SocketAddr>,
    /// Path of the access log, or `None` to disable it.
    pub access_log: Option<PathBuf>,
}

/// The desired configuration of the reverse proxy.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct DesiredRouterState {
    /// The services that use HTTP ingress, keyed by ID.
    pub services: BTreeMap<ServiceId, Shared<HttpIngressService>>,
    /// The cluster's ingress configuration.
    pub config: Shared<IngressConfig>,
    /// The TCP ports that the routing mesh publishes on all addresses.
    pub mesh_ports: BTreeSet<u16>,
    /// The TCP host ports of this node's tasks, each with the task's application.
    pub host_ports: Vec<(u16, String)>,
    /// Certificates with their keys, in PEM form.
    pub certificates: Vec<String>,
    /// Pending ACME challenges.
    pub challenges: Vec<Challenge>,
    /// The configuration of this node and its peers.
    pub place: NodeConfig,
    /// The address on which to accept relayed connections from other nodes, if any.
    pub relay: Option<IpAddr>,
    /// Whether the daemon has received the list of services. While this is `false`, the daemon does not
    /// reconfigure or stop a proxy that is already running.
    pub is_known: bool,
}

/// The supervisor of this node's reverse proxy.
#[derive(Debug)]
pub struct HttpIngress {
    config: HttpIngressConfig,
    supervisor: Supervisor,
    wanted: Mutex<DesiredRouterState>,
    /// The applied state. The lock is held while sending updates, so that they cannot be reordered.
    state: Mutex<State>,
    /// A counter that signals when requests start waiting for a task. The counter is incremented each time a
    /// service's number of waiting requests rises from zero.
    waiting: watch::Sender<u64>,
    port_changes: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct State {
    /// The configuration last sent to the proxy, or `None` if the proxy's current configuration is unknown.
    told: Option<DesiredRouterState>,
    sockets: BTreeMap<EntryPoint, OwnedFd>,
    /// The error for each entry point that could not be opened.
    closed: BTreeMap<EntryPoint, String>,
    tried: Option<Instant>,
    has_looked: bool,
}

impl DesiredRouterState {
    /// Returns whether the HTTP and HTTPS entry points have anything to serve.
    fn has_routes(&self) -> bool {
        self.config.dashboard.has_names() || self.services.values().any(|it| it.has_routes())
    }

    /// Returns whether there are routes, or a service gets requests through other nodes or scales up from
    /// zero on demand.
    fn needs_router(&self) -> bool {
        self.has_routes() || self.services.values().any(|it| !it.relayed_ports.is_empty() || it.wakes)
    }
}

impl HttpIngress {
    /// Creates the supervisor without starting the reverse proxy.
    pub fn new(config: HttpIngressConfig) -> Self {
        let supervisor = Supervisor::new(IDENTITY, config.command.clone(), &config.dir);
        Self {
            config,
            supervisor,
            wanted: Mutex::default(),
            state: Mutex::default(),
            waiting: watch::Sender::default(),
            port_changes: watch::Sender::default(),
        }
    }

    /// Returns the listen address for HTTP and the one for HTTPS, each if it is enabled.
    pub fn listeners(&self) -> [Option<SocketAddr>; 2] {
        [self.config.plain, self.config.secure]
    }

    /// Returns the configured HTTP and HTTPS listen addresses.
    pub fn addresses(&self) -> impl Iterator<Item = SocketAddr> + use<> {
        self.listeners().into_iter().flatten()
    }

    /// Returns the path of [`NodeConfig::dashboard_socket`].
    pub fn dashboard_socket(&self) -> PathBuf {
        self.config.dir.join("dashboard.sock")
    }

    /// Returns the reverse proxy's process ID, or `None` if it is not running.
    pub fn pid(&self) -> Option<u32> {
        self.supervisor.find()
    }

    /// Modifies the desired state. Call [`HttpIngress::follow`] to apply it.
    pub fn learn(&self, change: impl FnOnce(&mut DesiredRouterState)) {
        change(&mut self.wanted.lock());
    }

    /// Replaces the services of the desired state. `change` modifies the rest under the same lock.
    pub fn learn_services(
        &self,
        services: Vec<Shared<HttpIngressService>>,
        change: impl FnOnce(&mut DesiredRouterState),
    ) {
        let mut wanted = self.wanted.lock();
        let has_new_ports = services.iter().any(|service| {
            let old = wanted.services.get(&service.id);
            old.is_none_or(|old| !old.is_same(service) && old.routed_ports() != service.routed_ports())
        });
        wanted.services = services.into_iter().map(|service| (service.id.clone(), service)).collect();
        change(&mut wanted);
        drop(wanted);
        if has_new_ports {
            self.port_changes.send_replace(());
        }
    }

    /// Returns a receiver that is notified when the routes of a service name other container ports.
    pub fn port_changes(&self) -> watch::Receiver<()> {
        self.port_changes.subscribe()
    }

    /// Applies the desired state, starting or stopping the reverse proxy as needed. Blocks until no new
    /// request can be routed to a removed task.
    ///
    /// # Errors
    ///
    /// Fails if the proxy cannot be started, does not respond or rejects an update. Ports that cannot be
    /// bound are reported by [`HttpIngress::problems`] instead.
    pub fn follow(&self) -> Result<(), HttpIngressError> {
        let mut state = self.state.lock();
        let mut wanted = self.wanted.lock().clone();
        wanted.place.access_log.clone_from(&self.config.access_log);
        wanted.place.dashboard_socket = self.dashboard_socket();
        if !wanted.is_known {
            return Ok(());
        }
        if !wanted.needs_router() {
            // A previous daemon may have left a proxy running.
            let is_first = !std::mem::replace(&mut state.has_looked, true);
            if state.told.take().is_some() || is_first && self.supervisor.find().is_some() {
                self.supervisor.end();
            }
            (state.sockets, state.closed) = (BTreeMap::new(), BTreeMap::new());
            return Ok(());
        }
        if state.told.as_ref() == Some(&wanted) && state.closed.is_empty() {
            return Ok(());
        }
        if state.told.is_none() {
            self.take_over(&mut state);
            let spawn = |command: &mut Command| command.env("GLIBC_TUNABLES", MALLOC_TUNABLES).spawn();
            self.supervisor.start(spawn).map_err(HttpIngressError::Start)?;
        }
        let told = state.told.take();
        let had = told.as_ref().map(|told| self.entry_points(told)).unwrap_or_default();
        let entry_points = self.entry_points(&wanted);
        // A proxy started by a previous daemon may have entry points that are no longer needed.
        let unneeded: Vec<EntryPoint> = state
            .sockets
            .keys()
            .filter(|entry_point| !entry_points.contains_key(entry_point))
            .copied()
            .collect();
        let new = self.open(&mut state, &entry_points, &had);
        let update = difference(told.as_ref(), &wanted);
        self.ask(&Request::Follow(Box::new(update)), &[])?;
        for entry_point in unneeded {
            self.ask(&Request::Close(entry_point), &[])?;
        }
        // Pass the sockets last, so that a new process has its routes before it accepts connections.
        for (entry_point, socket) in
            state.sockets.iter().filter(|(entry_point, _)| told.is_none() || new.contains(entry_point))
        {
            self.ask(&Request::Listen(*entry_point), &[socket.as_fd()])?;
        }
        state.told = Some(wanted);
        Ok(())
    }

    /// Tells a proxy that a previous daemon started that the swarm is locked, so that it rejects requests
    /// that depend on the daemon. The next update reverts this.
    pub fn report_locked(&self) {
        let update = Update { is_locked: true, ..Update::default() };
        if self.supervisor.find().is_some()
            && let Err(error) = self.ask(&Request::Follow(Box::new(update)), &[])
        {
            let error = gantry_model::error::chain(&error);
            tracing::warn!(error, "failed to tell the reverse proxy that the swarm is locked");
        }
    }

    fn ask(&self, request: &Request, fds: &[rustix::fd::BorrowedFd<'_>]) -> Result<Reply, HttpIngressError> {
        match self.supervisor.ask(request, fds).map_err(HttpIngressError::Ask)? {
            Reply::Failed(reason) => Err(HttpIngressError::Refused(reason)),
            reply => Ok(reply),
        }
    }

    /// Duplicates the listening sockets of a proxy that a previous daemon started. That proxy may be from a
    /// different release.
    fn take_over(&self, state: &mut State) {
        let Some(pid) = self.supervisor.find() else { return };
        let Ok(Reply::Sockets(numbers)) = self.supervisor.ask(&Request::Sockets, &[]) else { return };
        let process = i32::try_from(pid).ok().and_then(Pid::from_raw);
        let Some(Ok(process)) = process.map(|pid| pidfd_open(pid, PidfdFlags::empty())) else { return };
        for (entry_point, number) in numbers {
            // If this fails, the port is bound again once the old process releases it.
            if let Ok(socket) = pidfd_getfd(&process, number, PidfdGetfdFlags::empty()) {
                state.sockets.entry(entry_point).or_insert(socket);
            }
        }
    }

    /// Returns the required entry points and their listen addresses.
    fn entry_points(&self, wanted: &DesiredRouterState) -> BTreeMap<EntryPoint, SocketAddr> {
        let (has_routes, wakes) = (wanted.has_routes(), wanted.services.values().any(|it| it.wakes));
        let is_needed = |address: &SocketAddr| has_routes && !wanted.yields(address.port());
        let all = [
            (EntryPoint::Plain, self.config.plain.filter(is_needed)),
            (EntryPoint::Secure, self.config.secure.filter(is_needed)),
            (EntryPoint::Relay, wanted.relay.map(|ip| SocketAddr::new(ip, RELAY_PORT))),
            (
                EntryPoint::Wake,
                wakes.then_some(SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), WAKE_PORT)),
            ),
        ];
        all.into_iter().filter_map(|(entry_point, address)| Some((entry_point, address?))).collect()
    }

    /// Opens missing listeners and closes unneeded ones. Returns the newly opened entry points.
    fn open(
        &self,
        state: &mut State,
        entry_points: &BTreeMap<EntryPoint, SocketAddr>,
        had: &BTreeMap<EntryPoint, SocketAddr>,
    ) -> Vec<EntryPoint> {
        let is_same = |entry_point: &EntryPoint| {
            had.get(entry_point).is_none_or(|before| entry_points.get(entry_point) == Some(before))
        };
        state.sockets.retain(|entry_point, _| entry_points.contains_key(entry_point) && is_same(entry_point));
        state.closed.retain(|entry_point, _| entry_points.contains_key(entry_point));
        state.tried = Some(Instant::now());
        let mut new = Vec::new();
        for (entry_point, address) in
            entry_points.iter().map(|(entry_point, address)| (*entry_point, *address))
        {
            if state.sockets.contains_key(&entry_point) {
                continue;
            }
            match listen(address) {
                Ok(socket) => {
                    state.closed.remove(&entry_point);
                    state.sockets.insert(entry_point, socket);
                    new.push(entry_point);
                }
                Err(error) => {
                    let reason = format!("failed to listen on {address}: {error}");
                    if state.closed.insert(entry_point, reason.clone()).as_ref() != Some(&reason) {
                        tracing::error!(reason, "an HTTP ingress entry point is unavailable");
                    }
                }
            }
        }
        new
    }

    /// Returns an error message for each required entry point that could not be opened.
    pub fn problems(&self) -> Vec<String> {
        let displaced = self.displaced();
        self.state.lock().closed.values().cloned().chain(displaced).collect()
    }

    /// Returns a service that uses HTTP ingress.
    pub fn service(&self, id: &ServiceId) -> Option<Shared<HttpIngressService>> {
        self.wanted.lock().services.get(id).cloned()
    }

    /// Returns all services that use HTTP ingress.
    pub fn services(&self) -> Vec<Shared<HttpIngressService>> {
        self.wanted.lock().services.values().cloned().collect()
    }

    /// Returns the container ports on which a service's routes are being served. The list is empty if the
    /// service has no task that accepts requests.
    pub fn served_ports(&self, id: &ServiceId) -> Vec<u16> {
        let wanted = self.wanted.lock();
        let Some(service) = wanted.services.get(id).filter(|it| !it.tasks.is_empty()).cloned() else {
            return Vec::new();
        };
        if !service.has_routes() {
            return service.relayed_ports.clone();
        }
        let (config, services) = (wanted.config.clone(), Vec::from_iter(wanted.services.values().cloned()));
        drop(wanted);
        let parsed = labels::read(&service, &NamedMiddlewares::new(&config, services.iter().map(|it| &**it)));
        let own = parsed.routes.iter().filter(|route| route.closed.is_none() && route.backend.is_none());
        let http = own.map(|route| route.target.port);
        http.chain(parsed.tcp.iter().map(|route| route.target.port)).map(|port| service.port(port)).collect()
    }

    /// Returns whether a local task has yet to finish requests from any node's reverse proxy. Returns `false`
    /// if this node's proxy is unavailable.
    pub fn has_open_requests(&self, task: TaskId) -> bool {
        matches!(self.ask(&Request::OpenRequests(task), &[]), Ok(Reply::OpenRequests(1..)))
    }

    /// Returns the IDs of the autoscaled services.
    pub fn scaled(&self) -> Vec<ServiceId> {
        let wanted = self.wanted.lock();
        wanted
            .services
            .values()
            .filter(|service| service.is_scaled)
            .map(|service| service.id.clone())
            .collect()
    }

    /// Returns the request load of each of `services`.
    pub fn loads(&self, services: Vec<ServiceId>) -> Vec<ServiceLoad> {
        let mut metrics = if services.is_empty() { Vec::new() } else { self.metrics() };
        let load = |service| {
            let place = metrics.iter().position(|metrics| metrics.service == service);
            let metrics = place.map(|place| metrics.swap_remove(place)).unwrap_or_default();
            ServiceLoad {
                waiting: metrics.waiting,
                at_once: metrics.at_once,
                answers: metrics.answers.iter().sum(),
                seconds: metrics.seconds,
                service,
                tasks: Vec::new(),
            }
        };
        services.into_iter().map(load).collect()
    }

    /// Returns a receiver that is notified when requests start waiting for a service's tasks.
    pub fn waiting(&self) -> watch::Receiver<u64> {
        self.waiting.subscribe()
    }

    /// Starts a thread that long-polls the proxy to learn which services have requests waiting for a task.
    /// The thread uses a separate control connection, so that the long poll does not block the daemon's other
    /// calls to the proxy.
    fn watch_waiting(this: &Arc<Self>) {
        let this: Weak<Self> = Arc::downgrade(this);
        std::thread::spawn(move || {
            let mut known = BTreeSet::new();
            let mut connection: Option<Supervisor> = None;
            loop {
                let Some(this) = this.upgrade() else { return };
                let is_needed = this.wanted.lock().services.values().any(|service| service.is_scaled);
                let is_there = is_needed && this.state.lock().told.is_some();
                if !is_there {
                    connection = None;
                    drop(this);
                    std::thread::sleep(POLL_INTERVAL);
                    continue;
                }
                let own = connection.get_or_insert_with(|| {
                    let own = Supervisor::new(IDENTITY, this.config.command.clone(), &this.config.dir);
                    own.find();
                    own
                });
                match own.ask(&Request::Waiting(known.clone()), &[]) {
                    Ok(Reply::Waiting(now)) => {
                        if now.difference(&known).next().is_some() {
                            this.waiting.send_modify(|count| *count += 1);
                        }
                        known = now;
                    }
                    _ => {
                        connection = None;
                        drop(this);
                        std::thread::sleep(POLL_INTERVAL);
                    }
                }
            }
        });
    }

    /// Returns the proxy's per-service metrics, or an empty list if it is unavailable.
    pub fn metrics(&self) -> Vec<Metrics> {
        if !self.wanted.lock().needs_router() {
            return Vec::new();
        }
        match self.supervisor.ask(&Request::Metrics, &[]) {
            Ok(Reply::Metrics(metrics)) => metrics,
            _ => Vec::new(),
        }
    }

    /// Starts the background threads that supervise the proxy. The threads restart the proxy if it stops
    /// responding, and retry any listeners that failed to open. The threads exit when the `HttpIngress` is
    /// dropped.
    pub fn watch(this: &Arc<Self>) {
        Self::watch_waiting(this);
        let this: Weak<Self> = Arc::downgrade(this);
        std::thread::spawn(move || {
            loop {
                std::thread::sleep(POLL_INTERVAL);
                let Some(this) = this.upgrade() else { return };
                if let Err(error) = this.poll() {
                    tracing::warn!(
                        error = gantry_model::error::chain(&error),
                        "failed to reconcile the reverse proxy"
                    );
                }
            }
        });
    }

    fn poll(&self) -> Result<(), HttpIngressError> {
        let (is_told, is_closed) = {
            let state = self.state.lock();
            let is_due = state.tried.is_none_or(|tried| tried.elapsed() > BIND_RETRY_INTERVAL);
            (state.told.is_some(), !state.closed.is_empty() && is_due)
        };
        let is_dead = is_told && !self.supervisor.is_alive();
        if is_dead {
            tracing::warn!("the reverse proxy is not responding; restarting it");
            self.state.lock().told = None;
        }
        // After a failed update, the proxy's state is unknown and must be resent.
        let is_behind = !is_told && self.wanted.lock().needs_router();
        if is_dead || is_closed || is_behind { self.follow() } else { Ok(()) }
    }
}

/// Computes the update that changes the configuration last sent to the proxy (`told`) into `wanted`.
fn difference(told: Option<&DesiredRouterState>, wanted: &DesiredRouterState) -> Update {
    let known = told.map(|told| &told.services);
    let is_new = |(id, service): &(&ServiceId, &Shared<HttpIngressService>)| {
        known.and_then(|known| known.get(*id)) != Some(*service)
    };
    let gone = known.into_iter().flatten().map(|(id, _)| id).filter(|id| !wanted.services.contains_key(*id));
    Update {
        afresh: told.is_none(),
        is_locked: false,
        services: wanted
            .services
            .iter()
            .filter(is_new)
            .map(|(_, service)| HttpIngressService::clone(service))
            .collect(),
        gone: gone.cloned().collect(),
        place: (told.map(|told| &told.place) != Some(&wanted.place)).then(|| wanted.place.clone()),
        config: (told.map(|told| &told.config) != Some(&wanted.config))
            .then(|| IngressConfig::clone(&wanted.config)),
        certificates: (told.map(|told| &told.certificates) != Some(&wanted.certificates))
            .then(|| wanted.certificates.clone()),
        challenges: (told.map(|told| &told.challenges) != Some(&wanted.challenges))
            .then(|| wanted.challenges.clone()),
    }
}

/// Opens a listening socket on `address`, even if no interface has that IP yet. A socket on `::` also accepts
/// IPv4 connections.
fn listen(address: SocketAddr) -> io::Result<OwnedFd> {
    let open = |address: SocketAddr| -> io::Result<OwnedFd> {
        let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
        let socket = net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        sockopt::set_socket_reuseaddr(&socket, true)?;
        if address.is_ipv4() {
            sockopt::set_ip_freebind(&socket, true)?;
        } else {
            sockopt::set_ipv6_v6only(&socket, false)?;
        }
        net::bind(&socket, &address)?;
        net::listen(&socket, BACKLOG)?;
        Ok(socket)
    };
    match open(address) {
        // Fall back to IPv4 on kernels without IPv6.
        Err(error)
            if address.ip().is_unspecified()
                && address.is_ipv6()
                && error.kind() != io::ErrorKind::AddrInUse =>
        {
            open(SocketAddr::new(IpAddr::from([0, 0, 0, 0]), address.port()))
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(names: &[&str]) -> DesiredRouterState {
        let service = |name: &&str| {
            let id = ServiceId::parse(name).unwrap_or_else(|_| panic!("{name} is no id"));
            (
                id.clone(),
                Shared::from(HttpIngressService {
                    id,
                    name: (*name).to_owned(),
                    ..HttpIngressService::default()
                }),
            )
        };
        DesiredRouterState {
            services: names.iter().map(service).collect(),
            is_known: true,
            ..DesiredRouterState::default()
        }
    }

    #[test]
    fn only_what_has_changed_is_told() {
        let first = difference(None, &wanted(&["a", "b"]));
        assert!(first.afresh && first.services.len() == 2 && first.place.is_some());
        let next = difference(Some(&wanted(&["a", "b"])), &wanted(&["b", "c"]));
        let names: Vec<&str> = next.services.iter().map(|service| service.name.as_str()).collect();
        assert_eq!((names, next.gone.len()), (vec!["c"], 1));
        assert!(
            !next.afresh && next.place.is_none() && next.certificates.is_none() && next.challenges.is_none()
        );
    }
}
