//! Writes Raft's files offline, to recover from quorum loss (`swarm init --force-new-cluster`) or to seed a
//! new generation.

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

/// Rewrites a stopped manager's store to make that manager the only member. Every log entry is treated as
/// committed. Performs blocking I/O.
pub fn only_member(dir: &Path, keystore: &Keystore, id: &NodeId, addr: &str) -> Result<()> {
    let saved = Disk::new(dir, keystore.clone()).read()?;
    let (covered, mut state) = saved.map(|(meta, state)| (meta.last_log_id, state)).unwrap_or_default();
    let log = Log::open(&dir.join("log.redb"), keystore.clone())?;
    log.entries().apply_to(&mut state);
    let last = log
        .entries()
        .last()
        .max(covered)
        .ok_or_else(|| Error::precondition("cannot recover the cluster: this manager has no Raft log"))?;
    begin(dir, keystore, log, last, Seed { state, members: Members::from([(id.clone(), addr.to_owned())]) })
}

/// Writes the initial Raft files of a new store generation to an empty directory. Then reads the state back
/// from those files and returns that state. Performs blocking I/O.
pub fn write_seed(dir: &Path, keystore: &Keystore, seed: Seed) -> Result<State> {
    let log = Log::open(&dir.join("log.redb"), keystore.clone())?;
    // Term 0 precedes the first election.
    let last = LogIdOf::<Types>::new(CommittedLeaderIdOf::<Types>::new(0), seed.state.index());
    begin(dir, keystore, log, last, seed)?;
    Ok(Disk::new(dir, keystore.clone()).read()?.map(|(_, state)| state).unwrap_or_default())
}

/// Writes a snapshot and then empties the log. This order is crash safe: if the process dies between the two
/// steps, the old log still exists and a retry gives the same result.
fn begin(dir: &Path, keystore: &Keystore, log: Log, last: LogIdOf<Types>, seed: Seed) -> Result<()> {
    let voters = seed.members.keys().cloned().collect();
    let member = |(id, addr)| (id, Member { addr, incarnation: String::new() });
    let members: BTreeMap<NodeId, Member> = seed.members.into_iter().map(member).collect();
    let membership = Membership::new(vec![voters], members)
        .map_err(|e| Error::from_cause("build the Raft membership", &e))?;
    let meta = SnapshotMeta {
        last_log_id: Some(last),
        last_membership: StoredMembershipOf::<Types>::new(Some(last), membership),
    };
    Disk::new(dir, keystore.clone()).write(meta, seed.state)?;
    // The node is now a member, so the rejoin guard no longer applies.
    RejoinGuard::forget(dir)?;
    log.reset(last).map_err(|e| Error::from_cause("clear the Raft log", &e))
}
