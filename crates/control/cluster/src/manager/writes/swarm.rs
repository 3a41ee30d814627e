//! Write handlers for the swarm spec and join tokens.

use super::commit;
use crate::backend::key::StoreKey;
use crate::config::{InitRequest, Rotate};
use crate::error::{Error, Result};
use crate::identity::keystore::UnlockKey;
use crate::identity::{ca, rotation, token};
use crate::manager::Manager;
use crate::request::Reply;
use gantry_model::service::Version;
use gantry_model::swarm::SwarmSpec;
use gantry_planner::{Change, ClusterRecord, Object, State, validate};
use std::time::SystemTime;

/// Number of nodes that an error message lists.
const MAX_LISTED_NODES: usize = 5;

fn rotate_ca(state: &State, record: &mut ClusterRecord) -> Result<()> {
    if record.cluster.root_rotation_in_progress {
        let pending = rotation::pending_nodes(state).take(MAX_LISTED_NODES);
        let names: Vec<String> =
            pending.map(|node| format!("{} ({})", node.description.hostname, node.id)).collect();
        return Err(Error::precondition(format!(
            "cannot rotate the CA: the previous rotation is still waiting for these nodes: {}. Try again \
             later. If a node is down, start it or remove it with `gantry node rm`",
            names.join(", ")
        )));
    }
    StoreKey::pin(record);
    rotation::begin(record, SystemTime::now()).map_err(|e| Error::from_cause("rotate the CA", &e))
}

/// Returns the unlock key to store with `spec`. If autolock is off, returns an empty string. If `rotate` is
/// true or no key exists yet, generates a new key. In all other cases, returns the current key, `present`.
pub fn unlock_key(spec: &SwarmSpec, present: &str, rotate: bool) -> Result<String> {
    match (spec.encryption_config.auto_lock_managers, present) {
        (false, _) => Ok(String::new()),
        (true, present) if !present.is_empty() && !rotate => Ok(present.to_owned()),
        (true, _) => UnlockKey::generate()
            .map(|key| key.reveal())
            .map_err(|e| Error::from_cause("generate an unlock key", &e)),
    }
}

/// Updates the swarm spec and rotates the selected tokens and keys.
pub async fn update(manager: &Manager, version: Version, spec: SwarmSpec, rotate: Rotate) -> Result<Reply> {
    commit(manager, |state| {
        let record = state.cluster().ok_or_else(Error::no_leader)?;
        if record.cluster.version != version {
            return Err(Error::out_of_sequence());
        }
        let mut record = ClusterRecord::clone(record);
        if spec.ca_config.force_rotate != record.cluster.spec.ca_config.force_rotate {
            rotate_ca(state, &mut record)?;
        }
        record.cluster.spec = validate::swarm_spec(spec.clone())?;
        record.secrets.unlock_key =
            unlock_key(&record.cluster.spec, &record.secrets.unlock_key, rotate.manager_unlock_key)?;
        if rotate.worker_token || rotate.manager_token {
            let operation = "generate join tokens";
            let root = ca::der_of(&record.cluster.tls_info.trust_root)
                .map_err(|e| Error::from_cause(operation, &e))?;
            let fresh = token::generate_pair(&root).map_err(|e| Error::from_cause(operation, &e))?;
            if rotate.worker_token {
                record.secrets.join_tokens.worker = fresh.worker;
            }
            if rotate.manager_token {
                record.secrets.join_tokens.manager = fresh.manager;
            }
        }
        Ok((vec![Change::replace(Object::Cluster(Box::new(record)))], Reply::Done))
    })
    .await
}

/// Applies the `swarm init` settings to a cluster that is leaving single-node mode.
pub async fn open(manager: &Manager, request: &InitRequest, spec: SwarmSpec) -> Result<()> {
    commit(manager, |state| {
        let mut record = ClusterRecord::clone(state.cluster().ok_or_else(Error::no_leader)?);
        let cluster = &mut record.cluster;
        cluster.spec = spec.clone();
        cluster.spec.encryption_config.auto_lock_managers |= request.auto_lock_managers;
        record.secrets.unlock_key = unlock_key(&cluster.spec, "", false)?;
        cluster.encrypted = request.encrypt;
        // Existing networks keep their subnets.
        if !request.default_addr_pool.is_empty() {
            cluster.default_addr_pool.clone_from(&request.default_addr_pool);
        }
        if request.subnet_size != 0 {
            cluster.subnet_size = request.subnet_size;
        }
        if request.data_path_port != 0 {
            cluster.data_path_port = request.data_path_port;
        }
        Ok((vec![Change::replace(Object::Cluster(Box::new(record)))], ()))
    })
    .await
}
