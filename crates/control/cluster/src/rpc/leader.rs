//! Client for leader-only RPCs. It tries the known managers in turn and follows redirects to the leader.

use crate::config::RemoteManager;
use crate::error::{Error, Result};
use crate::rpc::dial::{Callee, Dialer};
use crate::rpc::status::{error_of, is_transport};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::sync::Arc;
use tonic::Status;
use tonic::transport::Channel;

/// An RPC client that tracks the known managers and the last known leader.
#[derive(Clone)]
pub struct LeaderClient {
    dialer: Dialer,
    shared: Arc<Mutex<Shared>>,
}

#[derive(Default)]
struct Shared {
    managers: Vec<RemoteManager>,
    leader: Option<RemoteManager>,
    channels: BTreeMap<RemoteManager, Channel>,
}

impl LeaderClient {
    /// Creates a client with an initial list of managers.
    pub fn new(dialer: Dialer, managers: Vec<RemoteManager>) -> Self {
        Self { dialer, shared: Arc::new(Mutex::new(Shared { managers, ..Shared::default() })) }
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock()
    }

    /// Returns the known managers.
    pub fn managers(&self) -> Vec<RemoteManager> {
        self.lock().managers.clone()
    }

    /// Returns the manager that served the last leader RPC.
    pub fn leader(&self) -> Option<RemoteManager> {
        self.lock().leader.clone()
    }

    /// Replaces the list of known managers and returns whether the list changed. If `managers` is empty,
    /// keeps the old list, because a node that knows no managers could never reconnect.
    pub fn learn(&self, managers: Vec<RemoteManager>) -> bool {
        let mut shared = self.lock();
        if managers.is_empty() || shared.managers == managers {
            return false;
        }
        shared.channels.retain(|manager, _| managers.contains(manager));
        shared.managers = managers;
        true
    }

    /// Drops the cached connections so that later RPCs reconnect with the renewed certificate.
    pub fn reconnect(&self) {
        self.lock().channels.clear();
    }

    fn channel(&self, manager: &RemoteManager) -> Result<Channel> {
        if let Some(channel) = self.lock().channels.get(manager) {
            return Ok(channel.clone());
        }
        let callee =
            if manager.node_id.is_empty() { Callee::Manager } else { Callee::Node(manager.node_id.clone()) };
        let channel = self
            .dialer
            .channel(&manager.addr, &callee)
            .map_err(|e| Error::from_cause(format!("reach {}", manager.addr), &e))?;
        self.lock().channels.insert(manager.clone(), channel.clone());
        Ok(channel)
    }

    /// Opens a dedicated connection to `manager`, for a byte stream.
    pub async fn connect(&self, manager: &RemoteManager) -> Result<Channel> {
        let connected =
            self.dialer.connect_for_stream(&manager.addr, &Callee::Node(manager.node_id.clone())).await;
        connected.map_err(|e| Error::from_cause(format!("reach manager {}", manager.addr), &e))
    }

    /// Sends an RPC to the leader, following redirects and skipping unreachable managers. A rejection by the
    /// leader is not retried.
    pub async fn call<T, F, Fut>(&self, ask: F) -> Result<T>
    where
        F: Fn(Channel) -> Fut,
        Fut: Future<Output = Result<T, Status>>,
    {
        let mut queue: VecDeque<RemoteManager> = {
            let shared = self.lock();
            shared.leader.iter().cloned().chain(shared.managers.iter().cloned()).collect()
        };
        let mut asked: Vec<RemoteManager> = Vec::new();
        let mut last = Error::unavailable("this node has no known swarm managers");
        while let Some(manager) = queue.pop_front() {
            if asked.contains(&manager) {
                continue;
            }
            asked.push(manager.clone());
            let channel = self.channel(&manager)?;
            let status = match ask(channel).await {
                Ok(answer) => {
                    self.lock().leader = Some(manager);
                    return Ok(answer);
                }
                Err(status) => status,
            };
            let (error, hint) = error_of(&status);
            if let Some(hint) = hint {
                queue.push_front(hint);
                last = error;
            } else if is_transport(&status) || error.kind == crate::error::ErrorKind::Unavailable {
                self.lock().channels.remove(&manager);
                last = Error::unavailable(format!("manager {}: {}", manager.addr, error.message));
            } else {
                return Err(error);
            }
        }
        self.lock().leader = None;
        Err(last)
    }
}
