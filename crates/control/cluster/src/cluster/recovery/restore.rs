//! Restore: rebuilds the cluster from a backup, or from the state in etcd after all managers are lost.

use super::{Backup, REJOIN_HINT, Recovery, absent, seconds, summary};
use crate::backend::key::StoreKey;
use crate::backend::{Seed, blocking, moved_to};
use crate::cluster::lifecycle::{Addresses, wait_joined};
use crate::cluster::{Cluster, Membership};
use crate::error::{Error, Result};
use crate::etcd::{Access, Tree};
use crate::identity::files::NodeIdentity;
use crate::manager::identity::new_node;
use crate::node::Node;
use crate::store::store_dir::Description;
use gantry_model::id::NodeId;
use gantry_model::node::{self, Availability, NodeRole};
use gantry_model::store::{RestoreRequest, StoreSpec};
use gantry_planner::application::transfer;
use gantry_planner::kinds::KINDS;
use gantry_planner::table::{Keyed, Table};
use gantry_planner::usage::KEPT_KINDS;
use gantry_planner::{Change, ClusterRecord, Object, ObjectRef, State};
use gantry_rbac::Policy;
use gantry_resources::Resource as _;
use gantry_resources::node_rollout::NodeRollout;
use gantry_resources::rebalance::Rebalance;
use gantry_resources::recovery::{RecoverRequest, RecoveryStatus};
use gantry_resources::removal::Removal;
use gantry_resources::volume::Volume;
use gantry_resources::volume_move::VolumeMove;
use jiff::Timestamp;

/// Maximum number of names listed in one message.
const MAX_LISTED_NAMES: usize = 10;
const RBAC_RECORDS: &str = "Access control records";
const ACCESS_CONTROL_OFF_WARNING: &str = "WARNING: the backup has no users, so restoring the backup turns access control off. Anyone who can open a node's socket or who holds a client certificate will have full access.";
const REVOKED_ACCESS_WARNING: &str =
    "WARNING: passwords, tokens and permissions that were revoked since the backup are valid again.";
const DATA_LOSS_WARNING: &str = "All later changes are lost. If a lost change created a task, the task will be stopped. Jobs that have already run may run again.";

impl Cluster {
    /// Restores the cluster state from a backup.
    ///
    /// On a manager, this rolls the existing cluster back to the backup. On a node outside any cluster, it
    /// recreates the cluster with this node as its manager.
    ///
    /// # Errors
    ///
    /// Fails if this node is a worker, the store key is missing or wrong, the backup is corrupt, the store is
    /// unusable or still used by another manager, or the node fails to start.
    pub async fn restore(&self, request: RestoreRequest, backup: Vec<u8>) -> Result<Recovery> {
        let _changing = self.shared.changing.lock().await;
        match self.membership() {
            Membership::Outside => self.restore_anew(request, backup).await,
            _ => self.restore_in_place(self.inside()?, request, backup).await,
        }
    }

    async fn restore_in_place(
        &self,
        node: Node,
        request: RestoreRequest,
        backup: Vec<u8>,
    ) -> Result<Recovery> {
        let manager = self.any_manager()?;
        let key = StoreKey::parse(&self.store_key()?)?;
        if !request.key.is_empty() && StoreKey::parse(&request.key)? != key {
            return Err(Error::precondition(
                "the store key belongs to a different swarm. To restore this node's swarm, use this \
                 swarm's key. To restore the other swarm, run the command on a node that is not part of a \
                 swarm",
            ));
        }
        let Source { mut state, name: source, .. } = read(&request, backup, &key).await?;
        let mut notes = vec![format!("{source} has {}.", summary(&state))];
        drop_operations(&mut state)?;
        drop(manager.catch_up().await);
        let present = manager.store.newest();
        keep_nodes(&mut state, &present)?;
        if state.node(manager.store.id()).is_none() {
            return Err(Error::precondition(
                "this node is not in the backup. To restore the backup on this node, run `gantry swarm \
                 leave --force` first",
            ));
        }
        let place = match &request.store {
            Some(spec) => Description::asked(spec, key)?,
            None => manager.store.description().clone(),
        };
        place.check().await?;
        notes.extend(differences(&state, &present));
        let (changes, applications) = transfer::undo(&state, &present, Timestamp::now());
        apply(&mut state, &changes)?;
        notes.extend(applications.iter().map(|name| {
            format!("WARNING: application {name} returns to its former team, with its volumes and their current data.")
        }));
        let managers = self.store().await?.managers.into_iter().filter(|other| other.index == 0);
        notes.extend(managers.map(|other| absent(&format!("{} ({})", other.hostname, other.addr))));
        if present.resources().all::<Volume>().next().is_some() {
            notes.push(
                "Volumes keep their current data. If the restore returns a service to an older version, \
                 the older version will run with the current data."
                    .into(),
            );
        }
        notes.push("All later changes are lost. Jobs that have already run may run again. The current nodes, join tokens and swarm settings are kept.".into());
        let recovery = Recovery { url: place.url().to_owned(), may_lose: true, notes };
        if !request.dry_run {
            self.continue_with(&node, node.settings(), &state, place).await?;
        }
        Ok(recovery)
    }

    async fn restore_anew(&self, request: RestoreRequest, backup: Vec<u8>) -> Result<Recovery> {
        if request.key.is_empty() {
            return Err(Error::invalid(
                "this node is outside the swarm, so the restore requires the key from `gantry swarm store \
                 key`",
            ));
        }
        let key = StoreKey::parse(&request.key)?;
        let addresses =
            Addresses::new(&request.listen_addr, &request.advertise_addr, &request.data_path_addr)?;
        let Source { mut state, name: source, is_outdated } = read(&request, backup, &key).await?;
        let mut notes = vec![format!("{source} has {}.", summary(&state))];
        adapt_to_new_machine(&mut state)?;
        let from = request
            .from
            .as_ref()
            .map(|from| Description::asked(from, key.clone()))
            .transpose()?
            .and_then(|it| it.etcd);
        let place = Description::asked(&request.store.or(request.from.clone()).unwrap_or_default(), key)?;
        place.check().await?;
        let mut earlier = Vec::new();
        for access in [&place.etcd, &from].into_iter().flatten() {
            earlier.extend(abandoned(access).await?);
        }
        let may_lose = is_outdated || request.from.is_none();
        notes.push(match (&request.from, is_outdated) {
            (None, _) => DATA_LOSS_WARNING.to_owned(),
            (_, true) => format!("The swarm has since moved to another store. {DATA_LOSS_WARNING}"),
            _ => "Nothing is lost if this etcd cluster was the swarm's last store. However, if `gantry swarm repair` moved the swarm to another store while this etcd cluster was unavailable, the changes made since that repair are lost."
                .into(),
        });
        notes.extend((may_lose && !state.rbac().is_empty()).then(|| REVOKED_ACCESS_WARNING.to_owned()));
        let hostname = self.shared.config.executor.describe().await.hostname;
        let (id, place_notes) = choose_node_id(&mut state, &addresses.advertise, &hostname)?;
        notes.extend(place_notes);
        let recovery = Recovery { url: place.url().to_owned(), may_lose, notes };
        if !request.dry_run {
            self.enter_with(&state, &id, addresses, place).await?;
            let generation = self.any_manager()?.store.description().generation;
            // Keep returning managers from resuming the old generations.
            for tree in earlier {
                tree.supersede(generation).await?;
            }
        }
        Ok(recovery)
    }

    /// Decrypts a backup, and returns its state and its time.
    ///
    /// # Errors
    ///
    /// Fails if the store key is wrong or the backup is corrupt.
    pub async fn read_backup(backup: Vec<u8>, key: &str) -> Result<(State, Timestamp)> {
        let key = StoreKey::parse(key)?;
        blocking(move || Backup::read(&backup, &key)).await.map(|backup| (backup.state, backup.made_at))
    }

    /// Checks that this node can recover `state`.
    ///
    /// # Errors
    ///
    /// Fails if this node is in a cluster, or an address is invalid.
    pub fn check_recovery(&self, state: &State, request: &RecoverRequest) -> Result<()> {
        self.recovery_addresses(state, request).map(drop)
    }

    fn recovery_addresses(&self, state: &State, request: &RecoverRequest) -> Result<Addresses> {
        if !matches!(self.membership(), Membership::Outside) {
            return Err(Error::precondition(
                "this node is already in a cluster. Recover on a new machine, or run `gantry swarm leave --force` \
                 first, which removes this node's services",
            ));
        }
        match state.nodes().len() == 1 && request.advertise_addr.is_empty() {
            true => Ok(Addresses::single_node()),
            false => Addresses::new(&request.listen_addr, &request.advertise_addr, &request.data_path_addr),
        }
    }

    /// Makes this node the only node of a cluster that recovers `state` as `status` says.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::check_recovery`], or if the node fails to start.
    pub async fn recover_from_backups(
        &self,
        mut state: State,
        status: RecoveryStatus,
        request: &RecoverRequest,
    ) -> Result<()> {
        let _changing = self.shared.changing.lock().await;
        let addresses = self.recovery_addresses(&state, request)?;
        let (id, now) = (NodeId::from_random(crate::manager::writes::random()?), Timestamp::now());
        adapt_to_new_machine(&mut state)?;
        let node = new_node(id.clone(), NodeRole::Manager, Availability::Active);
        apply(&mut state, &[Change::create(Object::Node(Box::new(node)))])?;
        let changes = gantry_planner::recovery::begin(&state, status, &request.destination, &id, now);
        apply(&mut state, &changes)?;
        // The old cluster may still use its etcd.
        let place = Description::asked(&StoreSpec::default(), StoreKey::from_state(&state)?)?;
        self.enter_with(&state, &id, addresses, place).await
    }

    /// Starts this node as the first manager of a new store generation. The membership settings are written
    /// last. If the daemon crashes before that write, the node remains outside the cluster.
    async fn enter_with(
        &self,
        state: &State,
        id: &NodeId,
        addresses: Addresses,
        place: Description,
    ) -> Result<()> {
        let record = state.cluster().ok_or_else(|| Error::invalid("the backup contains no swarm"))?;
        let identity = NodeIdentity::self_issued(record, id, self.shared.config.timing.certificate_validity)?;
        let settings = addresses.settings(&identity);
        let keystore = self.begin(&settings, &identity).await?;
        let seed = Seed::next(state, settings.as_only_member(), 0);
        let (store, layout) = (place.with(&seed), self.shared.layout.clone());
        let entered = async {
            let (store_dir, present) = (layout.store_dir(&keystore), store.clone());
            store_dir.bootstrap(&store, &seed).await?;
            let (layout, saved) = (layout.clone(), settings.clone());
            blocking(move || store_dir.switch(&present).and_then(|()| layout.save(&saved))).await?;
            self.start_unlocked(settings, keystore).await
        };
        if let Err(error) = entered.await {
            store.remove_shared().await;
            blocking(move || layout.wipe()).await?;
            return Err(error);
        }
        wait_joined(&self.inside()?).await
    }
}

/// The state to restore and its origin.
struct Source {
    state: State,
    /// Human-readable description of the origin.
    name: String,
    /// Whether a later generation is known to have superseded this state.
    is_outdated: bool,
}

async fn read(request: &RestoreRequest, backup: Vec<u8>, key: &StoreKey) -> Result<Source> {
    let key = key.clone();
    let Some(from) = &request.from else {
        let Backup { made_at, state } = blocking(move || Backup::read(&backup, &key)).await?;
        return Ok(Source {
            state,
            name: format!("The backup from {}", seconds(made_at)),
            is_outdated: false,
        });
    };
    let access =
        Description::asked(from, key)?.etcd.ok_or_else(|| Error::invalid("the source store must be etcd"))?;
    let tree = abandoned(&access).await?;
    let tree =
        tree.ok_or_else(|| Error::invalid(format!("{} has no swarm that matches this store key", from.url)))?;
    let overview = tree.overview().await?;
    let state = State::clone(&tree.load_at(&overview).await?.state);
    // A generation number is greater than every index in earlier generations.
    let is_outdated = overview.is_superseded() || moved_to(&state) > state.index();
    Ok(Source { state, name: from.url.clone(), is_outdated })
}

/// Returns the swarm's latest store generation in etcd, if any. Fails if a running manager still uses that
/// generation, because restoring would then cause a split brain.
async fn abandoned(access: &Access) -> Result<Option<Tree>> {
    let Some(tree) = Tree::newest(access).await? else { return Ok(None) };
    match tree.overview().await?.present() {
        None => Ok(Some(tree)),
        Some(id) => Err(Error::precondition(format!(
            "manager {id} is still using {}. Either run the restore or the repair on that manager, or \
             specify another store",
            access.spec.url
        ))),
    }
}

/// Ends the operations in a restored state, and pauses its backups, because the old cluster may still run.
fn adapt_to_new_machine(state: &mut State) -> Result<()> {
    drop_operations(state)?;
    let changes = gantry_planner::backup::after_recovery(state, Timestamp::now());
    apply(state, &changes)
}

fn apply(state: &mut State, changes: &[Change]) -> Result<()> {
    state
        .apply(state.index(), Timestamp::now(), changes)
        .map_err(|e| Error::from_cause("prepare the restored state", &e))
}

/// Ends the volume moves, removals, plans and rollbacks with data in a restored state. Resuming an old move
/// or removal could delete a volume that is now in use again.
fn drop_operations(old: &mut State) -> Result<()> {
    let changes =
        [gantry_planner::plans::reset(old), gantry_planner::application::snapshot::reset(old)].concat();
    apply(old, &changes)?;
    let kinds = [VolumeMove::KIND, Removal::KIND, NodeRollout::KIND, Rebalance::KIND];
    let moves = kinds.into_iter().flat_map(|kind| old.resources().of_kind(kind).iter());
    let changes: Vec<Change> =
        moves.map(|stored| Change::delete(ObjectRef::Resource(stored.raw.key()))).collect();
    apply(old, &changes)
}

/// Copies the current nodes, revocations, node pools, volume records, volume moves and cluster secrets from
/// `present` into the restored state `old`. Without this step, a restore would readmit nodes that were
/// removed after the backup.
fn keep_nodes(old: &mut State, present: &State) -> Result<()> {
    let Some(record) = present.cluster() else { return Ok(()) };
    let gone = old.nodes().iter().filter(|node| present.node(&node.id).is_none());
    let mut changes: Vec<Change> =
        gone.map(|node| Change::delete(ObjectRef::Node(node.id.clone()))).collect();
    changes.extend(
        present.nodes().iter().map(|node| Change::force(Object::Node(Box::new(node::Node::clone(node))))),
    );
    let mut record = ClusterRecord::clone(record);
    record.cluster.feature_version = record.cluster.feature_version.max(old.feature_version());
    changes.push(Change::force(Object::Cluster(Box::new(record))));
    changes.extend(gantry_planner::revocation::keep(old, present));
    // The data is not restored, and has the passwords of the last rotation.
    changes.extend(old.secrets().iter().filter_map(|secret| {
        let current =
            present.secret(&secret.id).filter(|it| it.generated && it.spec.data != secret.spec.data)?;
        let mut kept = gantry_model::secret::Secret::clone(secret);
        kept.spec.data.clone_from(&current.spec.data);
        Some(Change::force(Object::Secret(kept.into())))
    }));
    apply(old, &changes)?;
    let changes = gantry_planner::usage::keep_records(old, present);
    apply(old, &changes)
}

/// Describes how restoring `old` changes the current objects.
fn differences(old: &State, present: &State) -> Vec<String> {
    // A promotion changes which version serves, but not the spec.
    let mut sentences = compare("Services", old.services(), present.services(), |it| {
        (&it.spec.name, (it.spec_since, it.staged_update.is_some()))
    });
    // The contents of networks, secrets and configs are immutable, or are kept.
    sentences
        .extend(compare("Networks", old.networks(), present.networks(), |it| (&it.network.spec.name, ())));
    sentences.extend(compare("Secrets", old.secrets(), present.secrets(), |it| (&it.spec.name, ())));
    sentences.extend(compare("Configs", old.configs(), present.configs(), |it| (&it.spec.name, ())));
    for kind in KINDS.iter().filter(|kind| !KEPT_KINDS.contains(&kind.name)) {
        let [old, present] = [old, present].map(|state| state.resources().of_kind(kind.name));
        let title = format!("Resources of kind {}", kind.name);
        sentences
            .extend(compare(&title, old, present, |it| (&it.raw.metadata.name, it.raw.metadata.version)));
    }
    let rbac = compare(RBAC_RECORDS, old.rbac(), present.rbac(), |it| (&it.key, it.version));
    let changes_access = !rbac.is_empty();
    sentences.extend(rbac);
    let has_users = |state: &State| Policy::new(state.rbac().iter().cloned()).has_users();
    if has_users(present) && !has_users(old) {
        sentences.push(ACCESS_CONTROL_OFF_WARNING.to_owned());
    } else if changes_access {
        sentences.push(REVOKED_ACCESS_WARNING.to_owned());
    }
    sentences
}

/// Describes which objects of one kind a restore removes, reverts and recreates. The `describe` callback
/// returns an object's name and content version.
fn compare<T: Keyed, V: PartialEq>(
    kind: &str,
    old: &Table<T>,
    present: &Table<T>,
    describe: impl Fn(&T) -> (&String, V),
) -> Vec<String> {
    let sentence = |verb: &str, table: &Table<T>, is_meant: &dyn Fn(&T) -> bool| {
        let mut names: Vec<&str> =
            table.iter().filter(|it| is_meant(it)).map(|it| describe(it).0.as_str()).collect();
        names.sort_unstable();
        let more = names
            .len()
            .checked_sub(MAX_LISTED_NAMES)
            .filter(|more| *more > 0)
            .map(|more| format!(" and {more} more"));
        names.truncate(MAX_LISTED_NAMES);
        (!names.is_empty())
            .then(|| format!("{kind} that {verb}: {}{}.", names.join(", "), more.unwrap_or_default()))
    };
    let sentences = [
        sentence("are removed", present, &|it| !old.contains(it.key())),
        sentence("are reverted", present, &|it| {
            old.get(it.key()).is_some_and(|old| describe(old).1 != describe(it).1)
        }),
        sentence("are recreated", old, &|it| !present.contains(it.key())),
    ];
    sentences.into_iter().flatten().collect()
}

/// Chooses this node's ID in the restored state. Returns the ID, plus notes that tell the user how other
/// nodes are affected.
///
/// Nodes trust a manager only if the manager has the ID that they recorded for its address. If a former
/// manager had this node's address, this node therefore takes over the former manager's ID.
fn choose_node_id(state: &mut State, advertise: &str, hostname: &str) -> Result<(NodeId, Vec<String>)> {
    let managers = state.nodes().sorted().into_iter().filter(|node| node.spec.role == NodeRole::Manager);
    let managers: Vec<node::Node> = managers.map(|node| node::Node::clone(node)).collect();
    let addr = |node: &node::Node| node.manager_status.as_ref().map(|status| status.addr.clone());
    if let Some(own) = managers.iter().find(|node| addr(node).is_some_and(|addr| addr == advertise)) {
        let name = &own.description.hostname;
        let place = format!("This node replaces manager {name}. The other nodes reconnect automatically.");
        let others = managers.iter().filter(|node| node.id != own.id).map(|node| {
            let name = &node.description.hostname;
            format!("Manager {name} is not contacted during the restore. If {name} is running or comes back, {REJOIN_HINT}")
        });
        return Ok((own.id.clone(), [place].into_iter().chain(others).collect()));
    }
    let known: Vec<String> = managers.iter().filter_map(addr).collect();
    let notes = vec![
        format!(
            "The other nodes expect managers at {}, but this node is at {advertise}. Because the other \
             nodes cannot find this node, they have to leave and join again.",
            known.join(", ")
        ),
        "The restore does not contact the managers at those addresses, and those managers will not rejoin. \
         If any of those managers is still running, there will be two swarms."
            .into(),
    ];
    let namesake =
        managers.iter().find(|node| node.description.hostname == hostname).map(|node| node.id.clone());
    // Clear the old manager addresses so that this swarm never switches to their generation.
    let forget = |node| Change::force(Object::Node(Box::new(node::Node { manager_status: None, ..node })));
    let mut changes: Vec<Change> = managers.into_iter().map(forget).collect();
    let id = match namesake {
        Some(id) => id,
        None => {
            let id = NodeId::from_random(crate::manager::writes::random()?);
            let node = new_node(id.clone(), NodeRole::Manager, Availability::Active);
            changes.push(Change::create(Object::Node(Box::new(node))));
            id
        }
    };
    apply(state, &changes)?;
    Ok((id, notes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::id::ServiceId;
    use gantry_model::service::{Service, ServiceSpec};
    use gantry_rbac::record::{Entry, Record, User};

    fn written(mut state: State, object: Object) -> State {
        state.apply(state.index() + 1, Timestamp::UNIX_EPOCH, &[Change::force(object)]).expect("a write");
        state
    }

    #[test]
    fn a_service_that_was_promoted_after_the_backup_is_reverted() {
        let spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
        let promoted = Service { id: ServiceId::from_random([1; 17]), spec, ..Service::default() };
        let staged = Service { staged_update: Some(Box::default()), ..promoted.clone() };
        let old = written(State::default(), Object::Service(Box::new(staged)));
        let present = written(old.clone(), Object::Service(Box::new(promoted)));
        assert!(differences(&old, &old).is_empty());
        assert_eq!(differences(&old, &present), ["Services that are reverted: web."]);
    }

    #[test]
    fn a_node_that_was_removed_after_the_backup_stays_revoked() {
        let id = gantry_model::id::NodeId::from_random([1; 17]);
        let mut old = written(State::default(), Object::Cluster(Box::default()));
        let mut present = old.clone();
        apply(&mut present, &gantry_planner::revocation::revoke(&old, &id, Timestamp::UNIX_EPOCH)).unwrap();
        keep_nodes(&mut old, &present).unwrap();
        assert!(old.is_revoked(&id));
    }

    #[test]
    fn the_warning_about_revoked_access_appears_only_if_access_control_changed() {
        let user = |disabled| {
            let record = Record::User(User { name: "ada".into(), disabled, ..User::default() });
            let entry = Entry { key: record.key(), version: 0, created_at: Timestamp::UNIX_EPOCH, record };
            Object::Rbac(Box::new(entry))
        };
        // A state that was read from a backup shares no memory with the current one.
        let [old, present] = [false; 2].map(|disabled| written(State::default(), user(disabled)));
        assert!(differences(&old, &present).is_empty());
        let revoked = differences(&old, &written(present, user(true)));
        assert!(revoked.iter().any(|sentence| sentence == REVOKED_ACCESS_WARNING), "{revoked:?}");
    }
}
