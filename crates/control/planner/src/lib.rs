//! Cluster state and orchestration logic, as deterministic functions.
//!
//! The crate reads no clock, draws no randomness and has no async code: callers pass in the time and an
//! [`Ids`] generator. [`State`] holds all cluster objects and is cheap to clone. The leader's [`Planner`]
//! turns a state into a [`Plan`], a batch of [`Change`]s that every manager applies atomically with
//! [`State::apply`]. An [`Assigner`] then derives the [`Assignment`] for each node.
//!
//! # Modules
//!
//! The source is grouped by subject. The crate root exports each module under its own name.
//!
//! - `store`: [`change`], [`ids`], [`index`], [`init`], [`object`], [`resource`], [`settings`], [`state`].
//! - `collections`: [`number_set`], [`radix`], [`table`].
//! - `requests`: [`edit`], [`error`], [`find`], [`kinds`], [`reserved_ports`], [`validate`],
//!   [`write`](mod@write).
//! - `planning`: [`affinity`], [`plan`](mod@plan), [`reservation`], [`subnet`].
//! - `views`: [`assignment`](mod@assignment), [`silence`], [`status`], [`usage`].
//! - `workloads`: [`application`], [`autoscaler`], [`fault`], [`job`], [`live_migration`], [`schedule`].
//! - `stateful`: [`addon`], [`backup`], [`member`], [`plan_spec`].
//! - `storage`: [`cluster_volume`], [`volume`], [`volume_move`], [`volume_standby`].
//! - `images`: [`image_distribution`].
//! - `monitoring`: [`history`], [`logs`], [`notification`].
//! - `tenancy`: [`offer`], [`qos_class`], [`team`].
//! - `nodes`: [`clock`], [`failure_detector`], [`lease`], [`maintenance`], [`manager_replacement`],
//!   [`membership`], [`node_name`], [`node_pool`], [`node_rollout`], [`rebalance`], [`upgrade`].
//! - `security`: [`acme`], [`revocation`].
//!
//! # Examples
//!
//! ```
//! use gantry_model::id::NodeId;
//! use gantry_model::node::Node;
//! use gantry_model::service::{ServiceMode, ServiceSpec};
//! use gantry_planner::{Change, ClusterRecord, Ids, Object, Planner, State, edit, init};
//!
//! let now = jiff::Timestamp::UNIX_EPOCH;
//! let mut ids = Ids::new([1; 32]);
//! let mut state = State::default();
//!
//! let node = Node { id: NodeId::parse("node1").unwrap(), ..Node::default() };
//! let cluster = init::cluster_created(ClusterRecord::default(), node, ids.network());
//! state.apply(1, now, &cluster).unwrap();
//!
//! let mode = ServiceMode::Replicated { replicas: 3 };
//! let spec = ServiceSpec { name: "web".into(), mode, ..ServiceSpec::default() };
//! let service = edit::service_created(ids.service(), spec);
//! state.apply(2, now, &[Change::create(Object::Service(Box::new(service)))]).unwrap();
//!
//! let plan = Planner::default().plan(&state, now, &mut ids);
//! state.apply(3, now, &plan.changes).unwrap();
//! assert_eq!(state.tasks().len(), 3);
//! ```

mod collections;
mod images;
mod monitoring;
mod nodes;
mod planning;
mod requests;
mod security;
mod stateful;
mod storage;
mod store;
mod tenancy;
mod views;
mod workloads;

pub use collections::{number_set, radix, table};
pub use images::image_distribution;
pub use monitoring::{history, logs, notification};
pub use nodes::{
    clock, failure_detector, lease, maintenance, manager_replacement, membership, node_name, node_pool,
    node_rollout, rebalance, upgrade,
};
pub use planning::{affinity, plan, reservation, subnet};
pub use requests::{edit, error, find, kinds, reserved_ports, validate, write};
pub use security::{acme, revocation};
pub use stateful::{addon, backup, member, plan_spec, recovery};
pub use storage::{cluster_volume, volume, volume_move, volume_standby};
pub use store::{change, ids, index, init, object, resource, settings, state};
pub use tenancy::{offer, qos_class, team};
pub use views::{assignment, operations, silence, status, usage};
pub use workloads::{application, autoscaler, fault, job, live_migration, schedule};

use images::prefetch_gate;
use planning::{allocator, draft, eligibility, orchestrator, scheduler, staging, unallocated};
use security::encryption;
use stateful::plan_status;
use tenancy::{amounts, quota};

pub use allocator::{ROUTING_MESH, overlaps as subnet_overlaps};
pub use assignment::{Affected, Assigner, Assignment, assignment};
pub use change::{Change, ChangeError, Precondition, RejectedBatch};
#[cfg(debug_assertions)]
pub use collections::radix::reads;
pub use draft::Plan;
pub use gantry_resources::constraint;
pub use ids::Ids;
pub use object::{ClusterNetwork, ClusterRecord, ClusterSecrets, Object, ObjectRef};
pub use orchestrator::{is_container_replaced, plans, promote};
pub use plan::{Planner, plan};
pub use state::State;
pub use store::watch::Watched;
pub use table::{Changed, Keyed};
