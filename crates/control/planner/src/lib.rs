//! Cluster state and orchestration logic, as deterministic functions.
//!
//! The crate reads no clock, draws no randomness and has no async code: callers pass in the time and an
//! [`Ids`] generator. [`State`] holds all cluster objects and is cheap to clone. The leader's [`Planner`]
//! turns a state into a [`Plan`], a batch of [`Change`]s that every manager applies atomically with
//! [`State::apply`]. An [`Assigner`] then derives the [`Assignment`] for each node.
//!
//! # Modules
//!
//! - State: [`object`], [`change`], [`state`], [`index`], [`settings`] and [`init`].
//! - Data structures: [`table`], [`radix`], [`number_set`] and [`subnet`].
//! - Client requests: [`find`], [`validate`], [`reserved_ports`], [`edit`], [`write`](mod@write) and
//!   [`error`].
//! - Planning: [`plan`](mod@plan) runs the private `allocator`, `orchestrator` and `scheduler`.
//! - Capacity: [`reservation`].
//! - Derived views: [`assignment`](mod@assignment), [`status`] and [`usage`].
//! - Workloads: [`application`], [`job`], [`schedule`], [`autoscaler`] and [`live_migration`].
//! - Stateful services: [`member`], [`plans`], [`plan_spec`] and [`affinity`].
//! - Volumes: [`volume`], [`volume_move`], [`volume_standby`] and [`cluster_volume`].
//! - Images: [`image_distribution`].
//! - Multi-tenancy: [`team`], [`qos_class`] and [`offer`].
//! - Nodes and managers: [`failure_detector`], [`lease`], [`clock`], [`membership`] and [`maintenance`].
//! - Gantry-specific resources: [`resource`], [`kinds`], [`acme`], [`fault`] and [`silence`].
//! - The feature version and certificates: [`upgrade`] and [`revocation`].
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

pub mod acme;
pub mod affinity;
mod allocator;
mod amounts;
pub mod application;
pub mod assignment;
pub mod autoscaler;
pub mod change;
pub mod clock;
pub mod cluster_volume;
mod draft;
pub mod edit;
mod eligibility;
mod encryption;
pub mod error;
pub mod failure_detector;
pub mod fault;
pub mod find;
pub mod ids;
pub mod image_distribution;
pub mod index;
pub mod init;
pub mod job;
pub mod kinds;
pub mod lease;
pub mod live_migration;
pub mod maintenance;
pub mod manager_replacement;
pub mod member;
pub mod membership;
pub mod node_pool;
pub mod node_rollout;
pub mod number_set;
pub mod object;
pub mod offer;
mod orchestrator;
pub mod plan;
pub mod plan_spec;
mod plan_status;
mod prefetch_gate;
pub mod qos_class;
mod quota;
pub mod radix;
pub mod rebalance;
pub mod reservation;
pub mod reserved_ports;
pub mod resource;
pub mod revocation;
pub mod schedule;
mod scheduler;
pub mod settings;
pub mod silence;
mod staging;
pub mod state;
pub mod status;
pub mod subnet;
pub mod table;
pub mod team;
mod unallocated;
pub mod upgrade;
pub mod usage;
pub mod validate;
pub mod volume;
pub mod volume_move;
pub mod volume_standby;
pub mod write;

pub use allocator::{ROUTING_MESH, overlaps as subnet_overlaps};
pub use assignment::{AffectedNodes, Assigner, Assignment, Revision, assignment};
pub use change::{Change, ChangeError, Precondition, RejectedBatch};
pub use draft::Plan;
pub use gantry_resources::constraint;
pub use ids::Ids;
pub use object::{ClusterNetwork, ClusterRecord, ClusterSecrets, Object, ObjectRef};
pub use orchestrator::{is_container_replaced, plans, promote};
pub use plan::{Planner, plan};
pub use state::State;
pub use table::{Changed, Keyed};
