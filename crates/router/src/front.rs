//! The daemon's side of the front door: it starts the router when a service wants requests, and tells it what changes.
//!
//! The daemon keeps the sockets. So while a router that died is replaced, clients wait a moment and are not refused.
//! After a restart, the daemon takes the sockets from the router that runs.

use crate::protocol::{Challenge, Door, Figures, IDENTITY, Place, RELAY_PORT, Reply, Request, Update};
use gantry_helper::Supervisor;
use gantry_model::front::FrontService;
use gantry_model::id::ServiceId;
use gantry_model::load::ServiceLoad;
use gantry_model::overlay::WAKE_PORT;
use gantry_model::shared::Shared;
use rustix::fd::{AsFd, OwnedFd};
use rustix::net::{self, AddressFamily, SocketFlags, SocketType, sockopt};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How often the daemon looks whether the router answers.
const WATCH: Duration = Duration::from_millis(250);
/// How often it tries to get a port that somebody else has.
const AGAIN: Duration = Duration::from_secs(5);
/// How many connections wait until the router accepts them.
const BACKLOG: i32 = 4096;
/// Settings of glibc's allocator, which it reads only at the start. A worker serves many requests at once, but by default it
/// keeps only seven free blocks of each size, and gives memory back to the kernel between two bursts.
const ALLOCATOR: &str = "glibc.malloc.tcache_count=512:glibc.malloc.trim_threshold=4194304";

/// Why the router does not follow.
#[derive(Debug, thiserror::Error)]
pub enum FrontError {
    /// The process could not be started.
    #[error("start the router")]
    Start(#[source] gantry_helper::Error),
    /// The process did not answer.
    #[error("tell the router what has changed")]
    Ask(#[source] io::Error),
    /// The process could not do what it was asked for.
    #[error("the router can't follow: {0}")]
    Refused(String),
}

/// The settings of a node's router.
#[derive(Debug, Clone)]
pub struct FrontConfig {
    /// The command that runs the router.
    pub command: Vec<OsString>,
    /// Folder for its socket and its log.
    pub dir: PathBuf,
    /// Where it takes requests without TLS; `None`: nowhere.
    pub plain: Option<SocketAddr>,
    /// Where it takes requests with TLS.
    pub secure: Option<SocketAddr>,
    /// The file for a line about each request.
    pub access_log: Option<PathBuf>,
}

/// What the router has to know.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Wanted {
    /// The services that want requests, by id.
    pub services: BTreeMap<ServiceId, Shared<FrontService>>,
    /// Certificates with their keys, in PEM form.
    pub certificates: Vec<String>,
    /// Proofs for ACME servers.
    pub challenges: Vec<Challenge>,
    /// The node and its neighbours.
    pub place: Place,
    /// The address at which other nodes' routers reach this one.
    pub relay: Option<IpAddr>,
    /// Whether the services are known. Until then, a router that runs is left alone.
    pub is_known: bool,
}

/// The router of this node.
#[derive(Debug)]
pub struct Front {
    config: FrontConfig,
    supervisor: Supervisor,
    wanted: Mutex<Wanted>,
    /// Held while the router is told, so that older news never overwrite newer ones.
    state: Mutex<State>,
    /// Changes when requests begin to wait for other services than before.
    waiting: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct State {
    /// What the router knows; `None`: nothing, or nobody knows.
    told: Option<Wanted>,
    sockets: BTreeMap<Door, OwnedFd>,
    /// Why a door is closed.
    closed: BTreeMap<Door, String>,
    tried: Option<Instant>,
    has_looked: bool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Wanted {
    /// Whether a service has something for a router to do.
    fn needs_router(&self) -> bool {
        self.services.values().any(|service| service.has_routes() || service.wakes)
    }
}

impl Front {
    /// A router that is not started yet.
    pub fn new(config: FrontConfig) -> Self {
        let supervisor = Supervisor::new(IDENTITY, config.command.clone(), &config.dir);
        Self {
            config,
            supervisor,
            wanted: Mutex::default(),
            state: Mutex::default(),
            waiting: watch::Sender::default(),
        }
    }

    /// Changes what is wanted. [`Front::follow`] does the rest.
    pub fn learn(&self, change: impl FnOnce(&mut Wanted)) {
        change(&mut lock(&self.wanted));
    }

    /// Makes the router follow. When this returns, no new request goes to a task that is gone. Blocks.
    pub fn follow(&self) -> Result<(), FrontError> {
        let mut state = lock(&self.state);
        let mut wanted = lock(&self.wanted).clone();
        wanted.place.access_log.clone_from(&self.config.access_log);
        if !wanted.is_known {
            return Ok(());
        }
        if !wanted.needs_router() {
            // An earlier daemon may have left one.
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
            let spawn = |command: &mut Command| command.env("GLIBC_TUNABLES", ALLOCATOR).spawn();
            self.supervisor.start(spawn).map_err(FrontError::Start)?;
        }
        let told = state.told.take();
        let had = told.as_ref().map(|told| self.doors(told)).unwrap_or_default();
        let doors = self.doors(&wanted);
        // A router of an earlier daemon may have more doors than are needed now.
        let unneeded: Vec<Door> =
            state.sockets.keys().filter(|door| !doors.contains_key(door)).copied().collect();
        let new = self.open(&mut state, &doors, &had);
        let update = difference(told.as_ref(), &wanted);
        self.ask(&Request::Follow(Box::new(update)), &[])?;
        for door in unneeded {
            self.ask(&Request::Close(door), &[])?;
        }
        // A new process answers only when it knows for whom.
        for (door, socket) in state.sockets.iter().filter(|(door, _)| told.is_none() || new.contains(door)) {
            self.ask(&Request::Listen(*door), &[socket.as_fd()])?;
        }
        state.told = Some(wanted);
        Ok(())
    }

    fn ask(&self, request: &Request, fds: &[rustix::fd::BorrowedFd<'_>]) -> Result<Reply, FrontError> {
        match self.supervisor.ask(request, fds).map_err(FrontError::Ask)? {
            Reply::Failed(why) => Err(FrontError::Refused(why)),
            reply => Ok(reply),
        }
    }

    /// Takes the sockets of the router that an earlier daemon has started. It may be of another version.
    fn take_over(&self, state: &mut State) {
        let Some(pid) = self.supervisor.find() else { return };
        let Ok(Reply::Sockets(numbers)) = self.supervisor.ask(&Request::Sockets, &[]) else { return };
        let process = i32::try_from(pid).ok().and_then(Pid::from_raw);
        let Some(Ok(process)) = process.map(|pid| pidfd_open(pid, PidfdFlags::empty())) else { return };
        for (door, number) in numbers {
            // Without it, the port is free when the old process has left it.
            if let Ok(socket) = pidfd_getfd(&process, number, PidfdGetfdFlags::empty()) {
                state.sockets.entry(door).or_insert(socket);
            }
        }
    }

    /// The doors that somebody needs, and their addresses.
    fn doors(&self, wanted: &Wanted) -> BTreeMap<Door, SocketAddr> {
        let services = || wanted.services.values();
        let has_routes = services().any(|service| service.has_routes());
        let wakes = services().any(|service| service.wakes);
        let all = [
            (Door::Plain, self.config.plain.filter(|_| has_routes)),
            (Door::Secure, self.config.secure.filter(|_| has_routes)),
            (Door::Relay, wanted.relay.map(|ip| SocketAddr::new(ip, RELAY_PORT))),
            (Door::Wake, wakes.then_some(SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), WAKE_PORT))),
        ];
        all.into_iter().filter_map(|(door, address)| Some((door, address?))).collect()
    }

    /// Opens the doors that are not open, and closes those that nobody needs. Returns those that now are open.
    fn open(
        &self,
        state: &mut State,
        doors: &BTreeMap<Door, SocketAddr>,
        had: &BTreeMap<Door, SocketAddr>,
    ) -> Vec<Door> {
        let is_same = |door: &Door| had.get(door).is_none_or(|before| doors.get(door) == Some(before));
        state.sockets.retain(|door, _| doors.contains_key(door) && is_same(door));
        state.closed.retain(|door, _| doors.contains_key(door));
        state.tried = Some(Instant::now());
        let mut new = Vec::new();
        for (door, address) in doors.iter().map(|(door, address)| (*door, *address)) {
            if state.sockets.contains_key(&door) {
                continue;
            }
            match listen(address) {
                Ok(socket) => {
                    state.closed.remove(&door);
                    state.sockets.insert(door, socket);
                    new.push(door);
                }
                Err(error) => {
                    let why = format!("listen on {address}: {error}");
                    if state.closed.insert(door, why.clone()).as_ref() != Some(&why) {
                        tracing::error!(why, "the front door is closed there");
                    }
                }
            }
        }
        new
    }

    /// Why doors are closed that services need.
    pub fn trouble(&self) -> Vec<String> {
        lock(&self.state).closed.values().cloned().collect()
    }

    /// The name of a service that wants requests.
    pub fn name_of(&self, id: &ServiceId) -> Option<String> {
        lock(&self.wanted).services.get(id).map(|service| service.name.clone())
    }

    /// The services whose number of tasks follows what is asked of them.
    pub fn scaled(&self) -> Vec<ServiceId> {
        let wanted = lock(&self.wanted);
        wanted
            .services
            .values()
            .filter(|service| service.is_scaled)
            .map(|service| service.id.clone())
            .collect()
    }

    /// The requests for these services.
    pub fn loads(&self, services: Vec<ServiceId>) -> Vec<ServiceLoad> {
        let mut figures = if services.is_empty() { Vec::new() } else { self.figures() };
        let load = |service| {
            let place = figures.iter().position(|figures| figures.service == service);
            let figures = place.map(|place| figures.swap_remove(place)).unwrap_or_default();
            ServiceLoad {
                waiting: figures.waiting,
                at_once: figures.at_once,
                answers: figures.answers.iter().sum(),
                seconds: figures.seconds,
                service,
                tasks: Vec::new(),
            }
        };
        services.into_iter().map(load).collect()
    }

    /// Follows news of requests that wait for a task.
    pub fn waiting(&self) -> watch::Receiver<u64> {
        self.waiting.subscribe()
    }

    /// Asks the router again and again for which services requests wait. It has a connection of its own, because answers
    /// take long.
    fn watch_waiting(this: &Arc<Self>) {
        let this: Weak<Self> = Arc::downgrade(this);
        std::thread::spawn(move || {
            let mut known = BTreeSet::new();
            let mut connection: Option<Supervisor> = None;
            loop {
                let Some(this) = this.upgrade() else { return };
                let is_needed = lock(&this.wanted).services.values().any(|service| service.is_scaled);
                let is_there = is_needed && lock(&this.state).told.is_some();
                if !is_there {
                    connection = None;
                    drop(this);
                    std::thread::sleep(WATCH);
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
                        std::thread::sleep(WATCH);
                    }
                }
            }
        });
    }

    /// What the router has counted.
    pub fn figures(&self) -> Vec<Figures> {
        if !lock(&self.wanted).needs_router() {
            return Vec::new();
        }
        match self.supervisor.ask(&Request::Figures, &[]) {
            Ok(Reply::Figures(figures)) => figures,
            _ => Vec::new(),
        }
    }

    /// Watches the router as long as somebody has a part in it: starts it again when it does not answer, and tries again
    /// to open doors.
    pub fn watch(this: &Arc<Self>) {
        Self::watch_waiting(this);
        let this: Weak<Self> = Arc::downgrade(this);
        std::thread::spawn(move || {
            loop {
                std::thread::sleep(WATCH);
                let Some(this) = this.upgrade() else { return };
                if let Err(error) = this.look() {
                    tracing::warn!(error = gantry_model::error::chain(&error), "the router does not follow");
                }
            }
        });
    }

    fn look(&self) -> Result<(), FrontError> {
        let (is_told, is_closed) = {
            let state = lock(&self.state);
            let is_due = state.tried.is_none_or(|tried| tried.elapsed() > AGAIN);
            (state.told.is_some(), !state.closed.is_empty() && is_due)
        };
        let is_dead = is_told && !self.supervisor.is_alive();
        if is_dead {
            tracing::warn!("the router does not answer; starting it again");
            lock(&self.state).told = None;
        }
        // After a failure nobody knows what the router has heard.
        let is_behind = !is_told && lock(&self.wanted).needs_router();
        if is_dead || is_closed || is_behind { self.follow() } else { Ok(()) }
    }
}

/// What has to be told to a router that knows `told`.
fn difference(told: Option<&Wanted>, wanted: &Wanted) -> Update {
    let known = told.map(|told| &told.services);
    let is_new = |(id, service): &(&ServiceId, &Shared<FrontService>)| {
        known.and_then(|known| known.get(*id)) != Some(*service)
    };
    let gone = known.into_iter().flatten().map(|(id, _)| id).filter(|id| !wanted.services.contains_key(*id));
    Update {
        afresh: told.is_none(),
        services: wanted
            .services
            .iter()
            .filter(is_new)
            .map(|(_, service)| FrontService::clone(service))
            .collect(),
        gone: gone.cloned().collect(),
        place: (told.map(|told| &told.place) != Some(&wanted.place)).then(|| wanted.place.clone()),
        certificates: (told.map(|told| &told.certificates) != Some(&wanted.certificates))
            .then(|| wanted.certificates.clone()),
        challenges: (told.map(|told| &told.challenges) != Some(&wanted.challenges))
            .then(|| wanted.challenges.clone()),
    }
}

/// Listens on an address, which need not exist yet. The unspecified IPv6 address takes IPv4, too.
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
        // The kernel has no IPv6.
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

    fn wanted(names: &[&str]) -> Wanted {
        let service = |name: &&str| {
            let id = ServiceId::parse(name).unwrap_or_else(|_| panic!("{name} is no id"));
            (
                id.clone(),
                Shared::from(FrontService { id, name: (*name).to_owned(), ..FrontService::default() }),
            )
        };
        Wanted { services: names.iter().map(service).collect(), is_known: true, ..Wanted::default() }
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
