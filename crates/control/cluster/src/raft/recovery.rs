//! Writes Raft's files without Raft: for a cluster that has lost its majority (`swarm init --force-new-cluster`), and for the
//! beginning of a generation.

use super::log::Log;
use super::rejoin_guard::RejoinGuard;
use super::state_machine::{Disk, SnapshotMeta};
use super::{LogIdOf, Member, StoredMembershipOf, Types};
use crate::backend::{Members, Seed};
use crate::error::{Error, Result};
use crate::identity::keystore::Keystore;
use gantry_model::id::NodeId;
use gantry_planner::state::State;
use openraft::Membership;
use openraft::type_config::alias::CommittedLeaderIdOf;
use std::collections::BTreeMap;
use std::path::Path;

/// Rewrites the store of this stopped manager. Every entry of its log counts as committed, and it becomes the
/// only member. Blocks.
pub fn only_member(dir: &Path, keystore: &Keystore, id: &NodeId, addr: &str) -> Result<()> {
    let saved = Disk::new(dir, keystore.clone()).read()?;
    let (covered, mut state) = saved.map(|(meta, state)| (meta.last_log_id, state)).unwrap_or_default();
    let log = Log::open(&dir.join("log.redb"), keystore.clone())?;
    log.entries().apply_to(&mut state);
    let last = log.entries().last().max(covered).ok_or_else(|| {
        Error::precondition("this manager has no log from which a cluster could be recovered")
    })?;
    begin(dir, keystore, log, last, Seed { state, members: Members::from([(id.clone(), addr.to_owned())]) })
}

/// Fills an empty folder with the beginning of a generation. Returns the state that it has read back. Blocks.
pub fn write_seed(dir: &Path, keystore: &Keystore, seed: Seed) -> Result<State> {
    let log = Log::open(&dir.join("log.redb"), keystore.clone())?;
    // Term 0 is the time before the first election.
    let last = LogIdOf::<Types>::new(CommittedLeaderIdOf::<Types>::new(0), seed.state.index());
    begin(dir, keystore, log, last, seed)?;
    Ok(Disk::new(dir, keystore.clone()).read()?.map(|(_, state)| state).unwrap_or_default())
}

/// Leaves a snapshot and an empty log. The snapshot is written first. If the process dies in between, the old log still
/// exists, and a second attempt gives the same result.
fn begin(dir: &Path, keystore: &Keystore, log: Log, last: LogIdOf<Types>, seed: Seed) -> Result<()> {
    let voters = seed.members.keys().cloned().collect();
    let member = |(id, addr)| (id, Member { addr, incarnation: String::new() });
    let members: BTreeMap<NodeId, Member> = seed.members.into_iter().map(member).collect();
    let membership =
        Membership::new(vec![voters], members).map_err(|e| Error::from_cause("name Raft's members", &e))?;
    let meta = SnapshotMeta {
        last_log_id: Some(last),
        last_membership: StoredMembershipOf::<Types>::new(Some(last), membership),
    };
    Disk::new(dir, keystore.clone()).write(meta, seed.state)?;
    // The node no longer waits for anything, because it is a member now.
    RejoinGuard::forget(dir)?;
    log.reset(last).map_err(|e| Error::from_cause("empty the Raft log", &e))
}
