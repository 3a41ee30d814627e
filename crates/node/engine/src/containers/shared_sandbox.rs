//! Shared sandboxes. A shared sandbox is a network namespace with listening sockets that several containers
//! use, either at the same time or one after another.
//!
//! The engine stores no record for a shared sandbox. The sandbox exists as long as one of its containers is
//! running or is waiting to start for the first time. The engine and each container's monitor all keep the
//! sockets open, so a restarted engine can recover the sockets from the monitors.

use super::Containers;
use crate::container::Container;
use crate::context::blocking;
use crate::error::{Error, Result, parameter};
use crate::locks::Locks;
use crate::monitor::NamedSocket;
use crate::record::Record;
use gantry_linux::netns::NetNs;
use gantry_linux::socket;
use gantry_model::container::{Port, SharedSandbox};
use gantry_model::id::{ContainerId, SandboxId};
use gantry_model::overlay::Transport;
use gantry_network::{Sandbox, SandboxSpec};
use gantry_runtime::monitor::{ATTACH_SOCKET, RuntimeChoice};
use parking_lot::{Mutex, MutexGuard};
use rustix::net::SocketType;
use rustix::process::{PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The engine's shared sandboxes.
#[derive(Debug, Default)]
pub(super) struct SharedSandboxes {
    /// Serializes joining and leaving each sandbox.
    locks: Locks,
    open: Mutex<BTreeMap<SandboxId, SandboxState>>,
}

#[derive(Debug, Default)]
struct SandboxState {
    sockets: BTreeMap<Port, Arc<OwnedFd>>,
    /// Listening ports of each starting or running container in the sandbox.
    users: BTreeMap<ContainerId, BTreeSet<Port>>,
}

impl SandboxState {
    /// Closes the sockets that no container in the sandbox uses. If the sandbox currently has no containers,
    /// all sockets stay open, so that incoming connections wait for the next container.
    fn close_unwanted(&mut self) {
        let Self { sockets, users } = self;
        sockets.retain(|port, _| users.is_empty() || users.values().any(|ports| ports.contains(port)));
    }
}

impl SharedSandboxes {
    fn open(&self) -> MutexGuard<'_, BTreeMap<SandboxId, SandboxState>> {
        self.open.lock()
    }

    fn enter(&self, container: &Container, shared_sandbox: &SharedSandbox) {
        let mut all = self.open();
        let open = all.entry(shared_sandbox.id.clone()).or_default();
        open.users.insert(container.id.clone(), shared_sandbox.sockets.iter().map(|one| one.port).collect());
        open.close_unwanted();
    }

    /// Returns the socket for `port`, calling `make` if the sandbox does not have one yet.
    fn socket(
        &self,
        shared_sandbox: &SharedSandbox,
        port: Port,
        make: impl FnOnce() -> io::Result<OwnedFd>,
    ) -> io::Result<Arc<OwnedFd>> {
        if let Some(held) = self.open().get(&shared_sandbox.id).and_then(|open| open.sockets.get(&port)) {
            return Ok(Arc::clone(held));
        }
        let made = Arc::new(make()?);
        self.open().entry(shared_sandbox.id.clone()).or_default().sockets.insert(port, Arc::clone(&made));
        Ok(made)
    }
}

impl Containers {
    /// Adds a starting container to its shared sandbox, creating the sandbox if necessary.
    pub(super) async fn enter_shared_sandbox(
        &self,
        container: &Container,
        shared_sandbox: &SharedSandbox,
        spec: SandboxSpec,
    ) -> Result<Sandbox> {
        let _alone = self.shared_sandboxes.locks.acquire(shared_sandbox.id.as_str()).await;
        let is_open = self.shared_sandboxes.open().contains_key(&shared_sandbox.id);
        self.shared_sandboxes.enter(container, shared_sandbox);
        match is_open && self.sandboxes.find(&shared_sandbox.id).is_ok() {
            true => self.sandboxes.take_over(spec).await,
            false => self.sandboxes.begin(spec).await,
        }
    }

    /// Returns the named listening sockets to pass to a starting container. `netns` is the path of the
    /// container's network namespace. If `netns` is `None`, the container uses the host's network namespace.
    pub(super) async fn sockets_of(
        &self,
        container: &Container,
        shared_sandbox: &SharedSandbox,
        netns: Option<PathBuf>,
    ) -> Result<Vec<NamedSocket>> {
        let runtime = container.record().spec.runtime.clone();
        if !matches!(self.context.runtime_choice(&runtime)?, RuntimeChoice::Own { .. }) {
            return Err(parameter(format!("runtime {runtime} cannot pass listening sockets to a container")));
        }
        let _alone = self.shared_sandboxes.locks.acquire(shared_sandbox.id.as_str()).await;
        self.shared_sandboxes.enter(container, shared_sandbox);
        let (shared_sandboxes, shared_sandbox) = (Arc::clone(&self.shared_sandboxes), shared_sandbox.clone());
        let give = move |port: Port, shared_sandbox: &SharedSandbox| {
            let socket = shared_sandboxes.socket(shared_sandbox, port, || bind(port, netns.as_deref()))?;
            // Always call listen, since the previous process may have shut the socket down.
            if port.protocol == Transport::Tcp {
                rustix::net::listen(&*socket, i32::MAX)?;
            }
            io::Result::Ok(socket)
        };
        blocking("opening sockets", move || {
            let failed = |port, error| Error::Sandbox {
                operation: format!("listen on port {port}"),
                source: Box::new(error),
            };
            let named = shared_sandbox.sockets.iter().map(|one| match give(one.port, &shared_sandbox) {
                Ok(socket) => Ok((one.name.clone(), socket)),
                Err(error) => Err(failed(one.port, error)),
            });
            named.collect()
        })
        .await
    }

    /// Detaches an exited or removed container from its shared sandbox, and removes the sandbox if it is no
    /// longer needed.
    pub(super) async fn leave_shared_sandbox(&self, container: &Container) {
        let Some(shared_sandbox) = container.record().spec.shared_sandbox.clone() else { return };
        let _alone = self.shared_sandboxes.locks.acquire(shared_sandbox.id.as_str()).await;
        let waits = |record: &Record| !record.has_run && record.sandbox_id() == shared_sandbox.id;
        let is_awaited =
            self.index.all().iter().any(|other| other.id != container.id && waits(&other.record()));
        {
            let mut all = self.shared_sandboxes.open();
            let Some(open) = all.get_mut(&shared_sandbox.id) else { return };
            open.users.remove(&container.id);
            open.close_unwanted();
            if is_awaited || !open.users.is_empty() {
                return;
            }
            all.remove(&shared_sandbox.id);
        }
        if let Err(error) = self.sandboxes.end(&shared_sandbox.id).await {
            tracing::warn!(
                shared_sandbox = %shared_sandbox.id,
                error = error.full_message(),
                "failed to remove network sandbox"
            );
        }
    }

    /// Recovers a running container's shared sandbox after an engine restart.
    pub(super) fn recover_shared_sandbox(&self, container: &Container) {
        let Some(shared_sandbox) = container.record().spec.shared_sandbox.clone() else { return };
        self.shared_sandboxes.enter(container, &shared_sandbox);
        let dir = self.context.run_dir(&container.id);
        for (number, one) in (3..).zip(&shared_sandbox.sockets) {
            if let Err(error) =
                self.shared_sandboxes.socket(&shared_sandbox, one.port, || from_monitor(&dir, number))
            {
                tracing::warn!(container = container.id.short(), port = %one.port, %error, "failed to recover socket");
            }
        }
    }
}

fn bind(port: Port, netns: Option<&Path>) -> io::Result<OwnedFd> {
    let kind = if port.protocol == Transport::Tcp { SocketType::STREAM } else { SocketType::DGRAM };
    let bind = || socket::bound_to_all(kind, port.number);
    match netns {
        Some(path) => NetNs::open(path).and_then(|netns| netns.run(bind)).map_err(io::Error::other)?,
        None => bind(),
    }
}

/// Duplicates a file descriptor from the monitor in `dir`. The container's own copy of the descriptor is not
/// used, because the container could have replaced it.
fn from_monitor(dir: &Path, number: i32) -> io::Result<OwnedFd> {
    let connection = std::os::unix::net::UnixStream::connect(dir.join(ATTACH_SOCKET))?;
    let monitor = rustix::net::sockopt::socket_peercred(&connection)?.pid;
    Ok(pidfd_getfd(pidfd_open(monitor, PidfdFlags::empty())?, number, PidfdGetfdFlags::empty())?)
}
