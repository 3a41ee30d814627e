//! Repair: rebuilds the cluster from this manager's state after losing other managers or etcd.

use super::{Recovery, absent, summary};
use crate::backend::key::StoreKey;
use crate::cluster::Cluster;
use crate::config::RemoteManager;
use crate::error::{Error, Result};
use crate::etcd::Tree;
use crate::manager::Manager;
use crate::manager::store_status::StoreStatus;
use crate::store::store_dir::Description;
use futures_util::StreamExt;
use gantry_model::store::RepairRequest;
use gantry_planner::State;

/// The result of probing all managers: which are reachable (including this node) and which are not.
struct ManagerProbe {
    present: Vec<(RemoteManager, StoreStatus)>,
    absent: Vec<RemoteManager>,
}

impl Cluster {
    /// Repairs a cluster that can no longer commit writes.
    ///
    /// # Errors
    ///
    /// Fails if this node is not a manager or has no state, the cluster still has a leader, another manager
    /// has newer state, the target store is unusable, or the restart fails.
    pub async fn repair(&self, request: RepairRequest) -> Result<Recovery> {
        let _changing = self.shared.changing.lock().await;
        let (node, manager) = (self.inside()?, self.any_manager()?);
        let present = manager.store.description();
        // An election may be in progress.
        drop(manager.store.wait_leader(manager.store.leader_timeout()).await);
        let roll = ManagerProbe::run(&manager).await;
        roll.check(&manager)?;
        let mut state = manager.store.newest();
        let place = match &request.store {
            None => present.clone(),
            Some(spec) => {
                let known = present.etcd.as_ref().map(|access| Ok(access.key.clone()));
                Description::asked(spec, known.unwrap_or_else(|| StoreKey::from_state(&state))?)?
            }
        };
        place.check().await.map_err(|error| {
            Error::precondition(format!(
                "cannot repair the swarm: {error}. To repair the swarm with a different store, set --store \
                 to another etcd cluster or to \"embedded\""
            ))
        })?;
        let from_etcd = newer_in_etcd(&manager, &place).await;
        let may_lose = roll.may_lose(&manager) || from_etcd.is_some();
        state = from_etcd.unwrap_or(state);
        if state.node(manager.store.id()).is_none() {
            return Err(Error::precondition(
                "this manager has no swarm state to repair. Either run the repair on another manager, or \
                 restore a backup with `gantry swarm restore`",
            ));
        }
        let recovery =
            Recovery { url: place.url().to_owned(), may_lose, notes: roll.notes(&manager, &state, may_lose) };
        if !request.dry_run {
            self.continue_with(&node, node.settings(), &state, place).await?;
        }
        Ok(recovery)
    }
}

/// If etcd has newer state than this manager, returns the state from etcd. etcd can be ahead if its data is
/// intact and this manager was merely disconnected.
async fn newer_in_etcd(manager: &Manager, place: &Description) -> Option<State> {
    let tree = Tree::new(place.etcd.as_ref()?, manager.store.description().generation).ok()?;
    let replica = tree.load().await.ok()?;
    (replica.mark.index > manager.store.log_progress().index).then(|| State::clone(&replica.state))
}

impl ManagerProbe {
    async fn run(manager: &Manager) -> Self {
        let mut roll = Self { present: Vec::new(), absent: Vec::new() };
        let mut answers: Vec<_> = manager.store_statuses(manager.peers()).collect().await;
        answers.sort_by_key(|(other, _)| manager.name_of(other));
        for (other, standing) in answers {
            match standing {
                Ok(standing) => roll.present.push((other, standing)),
                Err(_) => roll.absent.push(other),
            }
        }
        roll
    }

    /// Rejects the repair if it is unnecessary or another manager has newer state.
    fn check(&self, manager: &Manager) -> Result<()> {
        let generation = manager.store.description().generation;
        let works = |it: &StoreStatus| it.leads && it.trouble.is_none() && it.store.generation >= generation;
        if let Some((leader, _)) = self.present.iter().find(|(_, it)| works(it)) {
            return Err(Error::precondition(format!(
                "the swarm needs no repair, because manager {} is the leader and is working. To check each \
                 manager, run `gantry swarm store inspect`",
                manager.name_of(leader)
            )));
        }
        if let Some(leader) = manager.store.leader().filter(|leader| self.absent.contains(leader)) {
            return Err(Error::precondition(format!(
                "manager {} is the leader but is unreachable from this node. Before you repair the swarm, \
                 either fix the network or stop that manager",
                manager.name_of(&leader)
            )));
        }
        let rank = |it: &StoreStatus| (it.store.generation, it.knowledge.term, it.knowledge.index);
        match self.present.iter().max_by_key(|(_, it)| rank(it)) {
            Some((other, best)) if rank(best) > rank(&manager.store_status()) => {
                Err(Error::precondition(format!(
                    "manager {} has newer state than this manager. Run the repair on the manager that has \
                     the newer state",
                    manager.name_of(other)
                )))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the repair could lose acknowledged writes.
    ///
    /// With Raft, a majority of the voters stores every acknowledged write. If at least half of the voters
    /// are reachable and have intact logs, at least one of those voters has each write.
    ///
    /// With etcd, only the leader that made a write is guaranteed to have a copy. The repair can therefore
    /// lose writes unless every manager is reachable.
    fn may_lose(&self, manager: &Manager) -> bool {
        let voters = manager.store.voters();
        let sure =
            self.present.iter().filter(|(other, it)| it.knowledge.whole && voters.contains(&other.node_id));
        match manager.store.embedded() {
            Some(_) => sure.count() * 2 < voters.len(),
            None => sure.count() < voters.len(),
        }
    }

    fn notes(&self, manager: &Manager, state: &State, may_lose: bool) -> Vec<String> {
        let mut notes = vec![format!("The swarm will continue from this state: {}.", summary(state))];
        notes.push(match may_lose {
            false => "No acknowledged changes are lost.".to_owned(),
            true => "Later changes may be lost, because the managers that are still reachable may not have received those changes. If a lost change created a task, the task will be stopped. Jobs that have already run may run again."
                .to_owned(),
        });
        let others =
            self.present.iter().map(|(other, _)| other).filter(|other| other.node_id != *manager.store.id());
        notes.extend(
            others.map(|other| format!("Manager {} is reachable and will rejoin.", manager.name_of(other))),
        );
        notes.extend(self.absent.iter().map(|other| absent(&manager.name_of(other))));
        notes
    }
}
