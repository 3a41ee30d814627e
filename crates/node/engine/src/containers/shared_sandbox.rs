//! Berths: sandboxes with listening sockets that containers have one after the other, or side by side.
//!
//! A berth has no record. It follows from its containers: it lasts while one of them runs, or waits for its first start.
//! The engine holds the sockets, and so does the monitor of each container. The next engine takes them from there.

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

/// The berths of one engine.
#[derive(Debug, Default)]
pub(super) struct SharedSandboxes {
    /// One container at a time enters or leaves a berth.
    locks: Locks,
    open: Mutex<BTreeMap<SandboxId, SandboxState>>,
}

#[derive(Debug, Default)]
struct SandboxState {
    sockets: BTreeMap<Port, Arc<OwnedFd>>,
    /// The containers that start or run in it, with the ports of their sockets.
    users: BTreeMap<ContainerId, BTreeSet<Port>>,
}

impl SandboxState {
    /// Closes the sockets that its users don't want. Without a user they all stay: connections wait for the next one.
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

    /// The socket of a port. `make` is asked only if the berth has none.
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
    /// Enters a container that starts into its berth. Returns the sandbox, which is made if this is the first one.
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

    /// The sockets of a container that starts, with their names. `netns` is its network namespace; `None`: the host's.
    pub(super) async fn sockets_of(
        &self,
        container: &Container,
        shared_sandbox: &SharedSandbox,
        netns: Option<PathBuf>,
    ) -> Result<Vec<NamedSocket>> {
        let runtime = container.record().spec.runtime.clone();
        if !matches!(self.context.runtime_choice(&runtime)?, RuntimeChoice::Own { .. }) {
            return Err(parameter(format!(
                "the runtime {runtime} can't give listening sockets to a container"
            )));
        }
        let _alone = self.shared_sandboxes.locks.acquire(shared_sandbox.id.as_str()).await;
        self.shared_sandboxes.enter(container, shared_sandbox);
        let (shared_sandboxes, shared_sandbox) = (Arc::clone(&self.shared_sandboxes), shared_sandbox.clone());
        let give = move |port: Port, shared_sandbox: &SharedSandbox| {
            let socket = shared_sandboxes.socket(shared_sandbox, port, || bind(port, netns.as_deref()))?;
            // Also if it listens already: the last program may have shut it down.
            if port.protocol == Transport::Tcp {
                rustix::net::listen(&*socket, i32::MAX)?;
            }
            io::Result::Ok(socket)
        };
        blocking("opening sockets", move || {
            let failed = |port, error| Error::Sandbox {
                operation: format!("listen at port {port}"),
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

    /// Takes a container out of its berth, after its run or its removal. The last one removes the berth.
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
                "remove network sandbox"
            );
        }
    }

    /// Finds the berth of a container that an earlier engine has started.
    pub(super) fn recover_shared_sandbox(&self, container: &Container) {
        let Some(shared_sandbox) = container.record().spec.shared_sandbox.clone() else { return };
        self.shared_sandboxes.enter(container, &shared_sandbox);
        let dir = self.context.run_dir(&container.id);
        for (number, one) in (3..).zip(&shared_sandbox.sockets) {
            if let Err(error) =
                self.shared_sandboxes.socket(&shared_sandbox, one.port, || from_monitor(&dir, number))
            {
                tracing::warn!(container = container.id.short(), port = %one.port, %error, "take a socket back");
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

/// A descriptor of the monitor in a folder. The container's own can't be trusted: its program may have replaced them.
fn from_monitor(dir: &Path, number: i32) -> io::Result<OwnedFd> {
    let connection = std::os::unix::net::UnixStream::connect(dir.join(ATTACH_SOCKET))?;
    let monitor = rustix::net::sockopt::socket_peercred(&connection)?.pid;
    Ok(pidfd_getfd(pidfd_open(monitor, PidfdFlags::empty())?, number, PidfdGetfdFlags::empty())?)
}
