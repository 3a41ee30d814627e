//! Calls that only the leader answers, from nodes that know some managers. They ask one manager after the
//! other, and follow hints to the leader.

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

/// The known managers, and the one that was the leader in the last call.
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
    /// Starts with these managers.
    pub fn new(dialer: Dialer, managers: Vec<RemoteManager>) -> Self {
        Self { dialer, shared: Arc::new(Mutex::new(Shared { managers, ..Shared::default() })) }
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock()
    }

    /// The managers that are known.
    pub fn managers(&self) -> Vec<RemoteManager> {
        self.lock().managers.clone()
    }

    /// The manager that was the leader in the last call.
    pub fn leader(&self) -> Option<RemoteManager> {
        self.lock().leader.clone()
    }

    /// Replaces the known managers with those that the leader named. An empty list is ignored, because it
    /// would cut off the node for ever.
    pub fn learn(&self, managers: Vec<RemoteManager>) -> bool {
        let mut shared = self.lock();
        if managers.is_empty() || shared.managers == managers {
            return false;
        }
        shared.channels.retain(|manager, _| managers.contains(manager));
        shared.managers = managers;
        true
    }

    /// Forgets open connections, so that the next ones use a renewed certificate.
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

    /// A connection to one manager that no other call uses.
    pub async fn connect(&self, manager: &RemoteManager) -> Result<Channel> {
        let connected = self.dialer.connect(&manager.addr, &Callee::Node(manager.node_id.clone())).await;
        connected.map_err(|e| Error::from_cause(format!("reach manager {}", manager.addr), &e))
    }

    /// Asks the managers until one of them has an answer, whether it leads or not.
    pub async fn ask_each<T, F, Fut>(&self, ask: F) -> Result<T>
    where
        F: Fn(Channel) -> Fut,
        Fut: Future<Output = Result<T, Status>>,
    {
        let mut last = Error::unavailable("no manager of the swarm is known to this node");
        for manager in self.managers() {
            match ask(self.channel(&manager)?).await {
                Ok(answer) => return Ok(answer),
                Err(status) => {
                    let (error, _) = error_of(&status);
                    last = Error::new(error.kind, format!("manager {}: {}", manager.addr, error.message));
                }
            }
        }
        Err(last)
    }

    /// Asks the managers until the leader answers. A manager that does not lead names the leader, and one
    /// that does not answer is skipped. If the leader itself refuses, that is final.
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
        let mut last = Error::unavailable("no manager of the swarm is known to this node");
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
