//! The WireGuard device that carries encrypted overlay networks.
//!
//! The device is the only interface of a private network namespace. Its UDP socket stays in the node's
//! namespace. Encrypted VXLAN devices are the other way around: they are attached to bridges on the node, but
//! their UDP socket is in the private namespace. Unencrypted packets can therefore neither leave nor arrive,
//! even if the device is missing or the node's firewall was flushed.
//!
//! The kernel's WireGuard is used if it is available, and otherwise wireguard-go.

mod keys;
mod userspace;

use crate::config::NetworkConfig;
use crate::echo::EchoSocket;
use crate::error::{NetworkError, Result, kernel};
use crate::host::{self, Host};
use crate::store::{self, Durability};
use gantry_linux::netlink::address::Address;
use gantry_linux::netlink::link::{Change, Kind, Link, NewLink, change};
use gantry_linux::netlink::wireguard::{Key, Peer, Update};
use gantry_linux::netlink::{Message, Socket};
use gantry_linux::netns::{self, NetNs};
use gantry_model::digest::Digest;
use gantry_model::overlay::{IpFamily, MeshNode, wireguard_address};
use gantry_model::ports::WIREGUARD;
use keys::Keys;
use parking_lot::Mutex;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Keeps NAT mappings open. Enabling it also starts a handshake at once, without which peers would need 15
/// seconds to notice that this side has restarted.
const KEEPALIVE_SECONDS: u16 = 25;
/// How long a peer may leave echo requests unanswered. This is longer than WireGuard's handshake retry.
const ECHO_TIMEOUT: Duration = Duration::from_secs(7);

/// The desired state of the device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceConfig {
    address: Ipv4Addr,
    /// This node's public key as the managers have distributed it.
    public_key: String,
    mtu: u32,
    peers: BTreeMap<Key, Peer>,
}

impl DeviceConfig {
    /// Creates the configuration of the node `own`. Peers without a valid key are left out.
    pub fn new<'n>(own: &MeshNode, peers: impl Iterator<Item = &'n MeshNode>, mtu: u32) -> Self {
        let peer = |node: &MeshNode| {
            let (endpoint, address) = ((node.address, WIREGUARD).into(), wireguard_address(node.index));
            Some((keys::parse(&node.public_key)?, Peer { endpoint, address, keepalive: KEEPALIVE_SECONDS }))
        };
        let (address, public_key) = (wireguard_address(own.index), own.public_key.clone());
        Self { address, public_key, mtu, peers: peers.filter_map(peer).collect() }
    }
}

/// The peers that the device may have. A restarted daemon needs this to remove peers of removed nodes.
#[derive(Default, Serialize, Deserialize)]
struct PeersFile {
    peers: Vec<Key>,
}

/// Manages the device, its namespace and this node's keys.
pub struct WireGuard {
    /// The device's name. All namespaces share wireguard-go's socket directory, so each daemon has its own.
    name: String,
    run_dir: PathBuf,
    /// Whether the node enforces bandwidth guarantees.
    is_shaped: bool,
    keys: Mutex<Keys>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    namespace: Option<Namespace>,
    wanted: Option<DeviceConfig>,
    /// The configuration that the device is known to have.
    applied: Option<DeviceConfig>,
    /// Why the last update failed.
    problem: Option<String>,
    /// When each peer last answered an echo request, or was first asked.
    heard: BTreeMap<IpAddr, Instant>,
}

struct Namespace {
    netns: NetNs,
    socket: Socket,
    echoes: Option<EchoSocket>,
}

impl std::fmt::Debug for WireGuard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WireGuard").field("name", &self.name).finish_non_exhaustive()
    }
}

fn failed(operation: &'static str) -> impl FnOnce(io::Error) -> NetworkError {
    move |source| NetworkError::WireGuard { operation, source }
}

impl WireGuard {
    pub fn new(config: &NetworkConfig) -> Self {
        let digest = Digest::from_content(config.run_dir.as_os_str().as_encoded_bytes());
        Self {
            name: format!("gwg{}", digest.short()),
            run_dir: config.run_dir.clone(),
            is_shaped: config.link_rate.is_some(),
            keys: Mutex::new(Keys::new(&config.state_dir)),
            state: Mutex::default(),
        }
    }

    fn path(&self, extension: &str) -> PathBuf {
        self.run_dir.join("wireguard").with_extension(extension)
    }

    /// Returns the public key to announce to the managers, generating the first one if necessary.
    pub fn public_key(&self) -> Result<String> {
        self.keys.lock().announced()
    }

    /// Generates a new key, which is used once the managers have distributed it.
    pub fn rotate_key(&self) -> Result<()> {
        self.keys.lock().rotate().map(drop)
    }

    /// Deletes this node's keys.
    pub fn remove_keys(&self) -> Result<()> {
        self.keys.lock().remove()
    }

    /// Returns why encrypted networks do not work on this node.
    pub fn problem(&self) -> Option<String> {
        self.state.lock().problem.clone()
    }

    /// Sends a netlink request in the private namespace.
    pub fn request(&self, message: Message) -> Result<()> {
        self.namespace(&mut self.state.lock().namespace)?.socket.request(message).map_err(kernel("WireGuard"))
    }

    fn namespace<'n>(&self, cached: &'n mut Option<Namespace>) -> Result<&'n mut Namespace> {
        if let Some(namespace) = cached {
            return Ok(namespace);
        }
        let path = self.path("netns");
        let netns = NetNs::open(&path).or_else(|_| {
            netns::delete(&path)?;
            NetNs::create(&path, || ()).map(|(netns, ())| netns)
        })?;
        let (socket, echoes) = netns.run(|| (Socket::route(), EchoSocket::open(IpFamily::V4).ok()))?;
        Ok(cached.insert(Namespace { netns, socket: socket.map_err(kernel("WireGuard"))?, echoes }))
    }

    /// Creates or updates the device. A failure is recorded as [`Self::problem`] and retried by
    /// [`Self::repair`], so that unencrypted networks keep working.
    pub fn set(&self, host: &Host, config: &DeviceConfig) {
        let state = &mut *self.state.lock();
        if state.wanted.as_ref() != Some(config) {
            state.wanted = Some(config.clone());
            self.reconcile(host, state);
        }
    }

    /// Recreates the device if it is missing, as it is after wireguard-go has exited. Returns whether it did.
    pub fn repair(&self, host: &Host) -> bool {
        let state = &mut *self.state.lock();
        let link = state.namespace.as_mut().and_then(|namespace| namespace.socket.link(&self.name).ok()?);
        if state.wanted.is_none() || state.applied.is_some() && link.is_some_and(|link| link.up) {
            return false;
        }
        state.applied = None;
        self.reconcile(host, state);
        state.problem.is_none()
    }

    fn reconcile(&self, host: &Host, state: &mut State) {
        let Some(wanted) = state.wanted.clone() else { return };
        let applied = state.applied.take();
        let result =
            self.namespace(&mut state.namespace).and_then(|it| self.apply(host, it, applied, &wanted));
        let problem = result.as_ref().err().map(|error| crate::chain(error));
        if let Some(cause) = problem.as_ref().filter(|_| problem != state.problem) {
            tracing::error!(cause, "encrypted networks cannot reach other nodes; retrying");
        }
        (state.applied, state.problem) = (result.ok().map(|()| wanted), problem);
    }

    fn apply(
        &self,
        host: &Host,
        namespace: &mut Namespace,
        applied: Option<DeviceConfig>,
        wanted: &DeviceConfig,
    ) -> Result<()> {
        let (link, applied) = match namespace.socket.link(&self.name).map_err(kernel("WireGuard"))? {
            Some(link) => (link, applied),
            None => (self.create(host, namespace)?, None),
        };
        let address = Address { link: link.index, ip: wanted.address.into(), prefix: 16 };
        let up = change(link.index, Change { up: Some(true), mtu: Some(wanted.mtu), ..Change::default() });
        let refused = namespace.socket.batch(vec![up, address.add()]).map_err(kernel("WireGuard"))?;
        host::first(refused.into_iter().filter(|error| !error.is_exists()).collect())
            .map_err(kernel("WireGuard"))?;

        if self.is_shaped && applied.is_none() {
            crate::shaping::tag_incoming(&mut namespace.socket, link.index)?;
        }

        let mut update = Update::default();
        if applied.as_ref().is_none_or(|applied| applied.public_key != wanted.public_key) {
            update.identity = Some((self.keys.lock().select(&wanted.public_key)?, WIREGUARD));
        }
        let known = store::read::<PeersFile>(&self.path("json"))?.unwrap_or_default().peers;
        update
            .peers
            .extend(known.iter().filter(|key| !wanted.peers.contains_key(*key)).map(|key| (*key, None)));
        let record = |peers| store::write(&self.path("json"), PeersFile { peers }, Durability::Process);
        record(update.peers.iter().map(|(key, _)| key).chain(wanted.peers.keys()).copied().collect())?;
        // Setting an unchanged peer again would discard the endpoint that was learned through a NAT.
        let old = applied.map(|applied| applied.peers).unwrap_or_default();
        let changed = wanted.peers.iter().filter(|(key, peer)| old.get(*key) != Some(peer));
        update.peers.extend(changed.map(|(key, peer)| (*key, Some(*peer))));
        let operation = "configure the device";
        if link.kind == "wireguard" {
            let configure = || Socket::generic()?.update_wireguard(&self.name, &update);
            namespace.netns.run(configure)?.map_err(io::Error::other).map_err(failed(operation))?;
        } else {
            userspace::configure(&self.name, &update).map_err(failed(operation))?;
        }
        record(wanted.peers.keys().copied().collect())
    }

    /// Creates the device in the node's namespace, and moves it into the private one.
    fn create(&self, host: &Host, namespace: &mut Namespace) -> Result<Link> {
        let has_link = host.route(&self.name, |socket| {
            match socket.request(NewLink::new(&self.name, Kind::WireGuard).message()) {
                Err(error) if error.errno() == Some(Errno::OPNOTSUPP) => Ok(false),
                // The daemon crashed before it moved the device.
                Err(error) if error.is_exists() => Ok(true),
                other => other.map(|()| true),
            }
        })?;
        if !has_link {
            host.run(|| userspace::start(&self.name, &self.path("log")))?.map_err(failed("start"))?;
        }
        host.route(&self.name, |socket| {
            let index = socket.link(&self.name)?.map_or(0, |link| link.index);
            socket
                .request(change(index, Change { netns: Some(namespace.netns.as_fd()), ..Change::default() }))
        })?;
        let link = namespace.socket.link(&self.name).map_err(kernel("WireGuard"))?;
        link.ok_or_else(|| failed("start")(io::Error::other("the device was removed unexpectedly")))
    }

    /// Removes the device and its namespace, if they exist.
    pub fn remove(&self) -> Result<()> {
        let mut state = self.state.lock();
        if self.path("netns").exists() {
            let socket = &mut self.namespace(&mut state.namespace)?.socket;
            socket.delete_links(std::slice::from_ref(&self.name)).map_err(kernel("WireGuard"))?;
            ["json", "log"].iter().try_for_each(|extension| store::remove(&self.path(extension)))?;
            netns::delete(&self.path("netns"))?;
        }
        *state = State::default();
        Ok(())
    }

    /// Sends an echo request to each of `nodes` that is a peer, and returns those that have stopped
    /// answering.
    pub fn probe<'n>(&self, nodes: &'n [MeshNode], now: Instant) -> Vec<&'n MeshNode> {
        let State { namespace, wanted, heard, .. } = &mut *self.state.lock();
        let echoes = namespace.as_mut().and_then(|namespace| namespace.echoes.as_mut());
        let Some((echoes, wanted)) = echoes.zip(wanted.as_ref()) else { return Vec::new() };
        let mut before = std::mem::take(heard);
        before.extend(std::iter::from_fn(|| echoes.next()).map(|address| (address, now)));
        let is_peer = |node: &&MeshNode| {
            keys::parse(&node.public_key).is_some_and(|key| wanted.peers.contains_key(&key))
        };
        let is_silent = |node: &&MeshNode| {
            let address = wireguard_address(node.index).into();
            echoes.ask(address);
            let last = *heard.entry(address).or_insert(before.get(&address).copied().unwrap_or(now));
            now.saturating_duration_since(last) > ECHO_TIMEOUT
        };
        nodes.iter().filter(is_peer).filter(is_silent).collect()
    }
}
