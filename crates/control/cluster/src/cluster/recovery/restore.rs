//! A restore: the cluster goes on with the state of a backup, or with that in an etcd whose managers are all lost.

use super::{Backup, REJOIN_HINT, Recovery, absent, seconds, summary};
use crate::backend::key::StoreKey;
use crate::backend::{Seed, blocking, moved_to};
use crate::cluster::lifecycle::{Addresses, first_identity, wait_joined};
use crate::cluster::{Cluster, Membership};
use crate::error::{Error, Result};
use crate::etcd::{Access, Tree};
use crate::identity::ca::Authority;
use crate::manager::identity::new_node;
use crate::node::Node;
use crate::store::store_dir::Description;
use gantry_model::id::NodeId;
use gantry_model::node::{self, Availability, NodeRole};
use gantry_model::service::Version;
use gantry_model::store::RestoreRequest;
use gantry_planner::kinds::KINDS;
use gantry_planner::table::{Keyed, Table};
use gantry_planner::{Change, ClusterRecord, Object, ObjectRef, State};
use gantry_rbac::Policy;
use gantry_resources::Resource as _;
use gantry_resources::volume::Volume;
use gantry_resources::volume_move::VolumeMove;
use jiff::Timestamp;

/// So many names are told in one sentence.
const MAX_LISTED_NAMES: usize = 10;
const RBAC_RECORDS: &str = "Users, groups, roles, tokens and sockets";
const ACCESS_CONTROL_OFF_WARNING: &str = "WARNING: the backup has no users, so this turns access control off. Everybody who can reach a node's socket, or has a client certificate, may do everything.";
const REVOKED_ACCESS_WARNING: &str =
    "WARNING: passwords, tokens and permissions that were revoked since the backup are valid again.";
const DATA_LOSS_WARNING: &str =
    "All later changes are lost, their tasks are stopped, and jobs may run again.";

impl Cluster {
    /// Takes a manager's cluster back to a backup, or makes a node outside a cluster the manager of the one in the backup.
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
                "this node manages another swarm than that of the store key: check the key, or restore on a node outside any swarm",
            ));
        }
        let Source { mut state, name: source, .. } = read(&request, backup, &key).await?;
        drop_volume_moves(&mut state)?;
        drop(manager.catch_up().await);
        let present = manager.store.newest();
        let mut notes = vec![format!("{source} has {}.", summary(&state))];
        keep_nodes(&mut state, &present)?;
        if state.node(manager.store.id()).is_none() {
            return Err(Error::precondition(
                "the backup does not know this node: run `gantry swarm leave --force` first",
            ));
        }
        let place = match &request.store {
            Some(spec) => Description::asked(spec, key)?,
            None => manager.store.description().clone(),
        };
        place.check().await?;
        notes.extend(differences(&state, &present));
        let managers = self.store().await?.managers.into_iter().filter(|other| other.index == 0);
        notes.extend(managers.map(|other| absent(&format!("{} ({})", other.hostname, other.addr))));
        if present.resources().all::<Volume>().next().is_some() {
            notes.push("Volumes keep their present data. A service that goes back runs its old version on that data.".into());
        }
        notes.push("All later changes are lost, and jobs may run again. Nodes, join tokens and the swarm's settings stay.".into());
        let recovery = Recovery { url: place.url().to_owned(), may_lose: true, notes };
        if !request.dry_run {
            self.continue_with(&node, node.settings(), &state, place).await?;
        }
        Ok(recovery)
    }

    async fn restore_anew(&self, request: RestoreRequest, backup: Vec<u8>) -> Result<Recovery> {
        if request.key.is_empty() {
            return Err(Error::invalid(
                "a node outside the swarm needs the key that `gantry swarm store key` printed",
            ));
        }
        let key = StoreKey::parse(&request.key)?;
        let addresses =
            Addresses::new(&request.listen_addr, &request.advertise_addr, &request.data_path_addr)?;
        let Source { mut state, name: source, is_outdated } = read(&request, backup, &key).await?;
        drop_volume_moves(&mut state)?;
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
        let mut notes = vec![format!("{source} has {}.", summary(&state))];
        let may_lose = is_outdated || request.from.is_none();
        notes.push(match (&request.from, is_outdated) {
            (None, _) => DATA_LOSS_WARNING.to_owned(),
            (_, true) => format!("The swarm has gone on in another store since then. {DATA_LOSS_WARNING}"),
            _ => {
                "Nothing is lost, unless the swarm was repaired into another store while this etcd was away."
                    .into()
            }
        });
        notes.extend((may_lose && !state.rbac().is_empty()).then(|| REVOKED_ACCESS_WARNING.to_owned()));
        let hostname = self.shared.config.executor.describe().await.hostname;
        let (id, place_notes) = choose_node_id(&mut state, &addresses.advertise, &hostname)?;
        notes.extend(place_notes);
        let recovery = Recovery { url: place.url().to_owned(), may_lose, notes };
        if !request.dry_run {
            self.enter_with(&state, &id, addresses, place).await?;
            let generation = self.any_manager()?.store.description().generation;
            // Managers that come back must not go on with it.
            for tree in earlier {
                tree.supersede(generation).await?;
            }
        }
        Ok(recovery)
    }

    /// Becomes the first manager of a new generation. The settings are written last, so a crash leaves the node outside.
    async fn enter_with(
        &self,
        state: &State,
        id: &NodeId,
        addresses: Addresses,
        place: Description,
    ) -> Result<()> {
        let record = state.cluster().ok_or_else(|| Error::invalid("the backup holds no swarm"))?;
        let authority =
            Authority::from_parts(record.secrets.ca_certificate.clone(), record.secrets.ca_key.clone());
        let identity = first_identity(
            &authority,
            id,
            &record.cluster.id,
            self.shared.config.timing.certificate_validity,
        )?;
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

/// The state to go on with.
struct Source {
    state: State,
    /// How people know where it comes from.
    name: String,
    /// It is known that a later generation has replaced it.
    is_outdated: bool,
}

async fn read(request: &RestoreRequest, backup: Vec<u8>, key: &StoreKey) -> Result<Source> {
    let key = key.clone();
    let Some(from) = &request.from else {
        let Backup { made_at, state } = blocking(move || Backup::read(&backup, &key)).await?;
        return Ok(Source { state, name: format!("The backup of {}", seconds(made_at)), is_outdated: false });
    };
    let access =
        Description::asked(from, key)?.etcd.ok_or_else(|| Error::invalid("only an etcd can be read"))?;
    let tree = abandoned(&access).await?;
    let tree =
        tree.ok_or_else(|| Error::invalid(format!("{} has no swarm with this store key", from.url)))?;
    let overview = tree.overview().await?;
    let state = State::clone(&tree.load_at(&overview).await?.state);
    // A generation's number is above all indexes of those before it.
    let is_outdated = overview.is_superseded() || moved_to(&state) > state.index();
    Ok(Source { state, name: from.url.clone(), is_outdated })
}

/// The swarm's last generation in an etcd, if it has one there. It must have no manager: two swarms would be one too many.
async fn abandoned(access: &Access) -> Result<Option<Tree>> {
    let Some(tree) = Tree::newest(access).await? else { return Ok(None) };
    match tree.overview().await?.present() {
        None => Ok(Some(tree)),
        Some(id) => Err(Error::precondition(format!(
            "manager {id} still works with {}: restore or repair at that manager, or name another store",
            access.spec.url
        ))),
    }
}

fn apply(state: &mut State, changes: &[Change]) -> Result<()> {
    state
        .apply(state.index(), Timestamp::now(), changes)
        .map_err(|e| Error::from_cause("adapt the backup", &e))
}

/// Removes the moves of volumes from an old state. Continued, one could delete a copy that is in use again.
fn drop_volume_moves(old: &mut State) -> Result<()> {
    let moves = old.resources().of_kind(VolumeMove::KIND).iter();
    let changes: Vec<Change> =
        moves.map(|stored| Change::delete(ObjectRef::Resource(stored.raw.key()))).collect();
    apply(old, &changes)
}

/// Gives an old state the present nodes, volume records, moves of volumes and secrets of the cluster. A node that was removed must not be let in again.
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
    apply(old, &changes)?;
    let changes = gantry_planner::usage::keep_records(old, present);
    apply(old, &changes)
}

/// What a restore does to the present objects.
fn differences(old: &State, present: &State) -> Vec<String> {
    let mut sentences =
        compare("Services", old.services(), present.services(), |it| (&it.spec.name, it.spec_since));
    // Networks, secrets and configs keep their contents for life.
    let same = Version::default();
    sentences
        .extend(compare("Networks", old.networks(), present.networks(), |it| (&it.network.spec.name, same)));
    sentences.extend(compare("Secrets", old.secrets(), present.secrets(), |it| (&it.spec.name, same)));
    sentences.extend(compare("Configs", old.configs(), present.configs(), |it| (&it.spec.name, same)));
    for kind in KINDS.iter().filter(|kind| ![Volume::KIND, VolumeMove::KIND].contains(&kind.name)) {
        let [old, present] = [old, present].map(|state| state.resources().of_kind(kind.name));
        let title = format!("Resources of kind {}", kind.name);
        sentences
            .extend(compare(&title, old, present, |it| (&it.raw.metadata.name, it.raw.metadata.version)));
    }
    sentences.extend(compare(RBAC_RECORDS, old.rbac(), present.rbac(), |it| {
        (&it.key, Version { index: it.version })
    }));
    let has_users = |state: &State| Policy::new(state.rbac().iter().cloned()).has_users();
    if has_users(present) && !has_users(old) {
        sentences.push(ACCESS_CONTROL_OFF_WARNING.to_owned());
    } else if !old.rbac().changes(present.rbac()).is_empty() {
        sentences.push(REVOKED_ACCESS_WARNING.to_owned());
    }
    sentences
}

/// `describe` gives the name of an object, and the version of its content.
fn compare<T: Keyed>(
    kind: &str,
    old: &Table<T>,
    present: &Table<T>,
    describe: impl Fn(&T) -> (&String, Version),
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
        sentence("go back", present, &|it| {
            old.get(it.key()).is_some_and(|old| describe(old).1 != describe(it).1)
        }),
        sentence("come back", old, &|it| !present.contains(it.key())),
    ];
    sentences.into_iter().flatten().collect()
}

/// Chooses who this node is in the state, and says what becomes of the others. They trust a manager only under the id that they
/// know for its address.
fn choose_node_id(state: &mut State, advertise: &str, hostname: &str) -> Result<(NodeId, Vec<String>)> {
    let managers = state.nodes().sorted().into_iter().filter(|node| node.spec.role == NodeRole::Manager);
    let managers: Vec<node::Node> = managers.map(|node| node::Node::clone(node)).collect();
    let addr = |node: &node::Node| node.manager_status.as_ref().map(|status| status.addr.clone());
    if let Some(own) = managers.iter().find(|node| addr(node).is_some_and(|addr| addr == advertise)) {
        let name = &own.description.hostname;
        let place = format!("This node takes the place of manager {name}. The other nodes find it.");
        let others = managers.iter().filter(|node| node.id != own.id).map(|node| {
            let name = &node.description.hostname;
            format!("Manager {name} is not asked. If it runs or comes back, {REJOIN_HINT}")
        });
        return Ok((own.id.clone(), [place].into_iter().chain(others).collect()));
    }
    let known: Vec<String> = managers.iter().filter_map(addr).collect();
    let notes = vec![
        format!(
            "The other nodes look for managers at {}, and this node is at {advertise}. They have to leave and join again.",
            known.join(", ")
        ),
        "The managers there are not asked, and do not follow. If one still runs, there are two swarms."
            .into(),
    ];
    let namesake =
        managers.iter().find(|node| node.description.hostname == hostname).map(|node| node.id.clone());
    // Nor does this swarm follow theirs.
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
