//! The cluster's state, and every cluster decision, as pure functions: no clock, no I/O, no async, no randomness.
//!
//! | module | what it holds |
//! |---|---|
//! | [`object`], [`change`], [`state`] | the store's objects, the changes to them, and the state that results |
//! | [`radix`], [`number_set`], [`table`] | values by number, sets of numbers, objects by id; all are cheap to copy |
//! | [`index`], [`subnet`] | facts derived from the objects: tasks by service and node, loads, accounts, addresses in use |
//! | [`labels`] | the job, autoscaling and function settings of a stored service |
//! | `amounts`, `quota` | amounts of CPU, memory and storage; the limits of an owner |
//! | `eligibility` | whether a node can accept or keep a task |
//! | `unallocated` | why a service or a task has no address or port yet |
//! | [`plan`] | snapshot + time → changes to propose |
//! | [`application`] | deployments of applications, and their releases |
//! | [`assignment`] | what one node needs to know |
//! | [`status`] | the task counts of a service in lists; whether a task serves requests |
//! | [`volume`] | the node that has the data of a task |
//! | [`usage`] | which images, volumes, networks, secrets and configs must not be removed |
//! | [`volume_move`] | the phases in which volumes and their services move to another node |
//! | [`autoscaler`] | how many tasks a service needs for what is asked of it |
//! | [`schedule`] | times by the clock |
//! | [`job`] | the runs of jobs |
//! | [`qos_class`] | quality classes, and the services that have them |
//! | [`team`], [`offer`] | owners with their quotas and shares; room for the schedulers of others |
//! | [`maintenance`] | times in which nodes have no tasks |
//! | [`resource`], [`kinds`] | Gantry's own resources; the registered kinds, and writes to them |
//! | [`upgrade`] | resources in a cluster that may still return to the previous release |
//! | [`fault`] | whom faults on purpose hit, within their budgets; their reports |
//! | [`lease`], [`clock`] | when a singleton has certainly stopped; what time it is when clocks differ |
//! | [`live_migration`] | a running task goes to another node |
//! | [`failure_detector`] | whether a silent node is dead |
//! | [`membership`] | which managers leave the store's membership; the manager status of nodes |
//! | [`acme`] | which certificates to order, and when |
//! | [`validate`], [`error`] | checks of what clients send; why a request is refused |
//! | [`write`](mod@write) | the checks and the result of writing a service |

pub mod acme;
mod allocator;
mod amounts;
pub mod application;
pub mod assignment;
pub mod autoscaler;
pub mod change;
pub mod clock;
mod draft;
pub mod edit;
mod eligibility;
pub mod error;
pub mod failure_detector;
pub mod fault;
pub mod find;
pub mod ids;
pub mod index;
pub mod init;
pub mod job;
pub mod kinds;
pub mod labels;
pub mod lease;
pub mod live_migration;
pub mod maintenance;
pub mod membership;
pub mod number_set;
pub mod object;
pub mod offer;
mod orchestrator;
pub mod plan;
pub mod qos_class;
mod quota;
pub mod radix;
pub mod resource;
pub mod schedule;
mod scheduler;
pub mod silence;
pub mod state;
pub mod status;
pub mod subnet;
pub mod table;
pub mod team;
mod unallocated;
pub mod usage;
pub mod validate;
pub mod volume;
pub mod volume_move;
pub mod write;

pub use assignment::{AffectedNodes, Assigner, Assignment, Revision, assignment};
pub use change::{Change, ChangeError, Precondition, RejectedBatch};
pub use draft::Plan;
pub use gantry_resources::constraint;
pub use ids::Ids;
pub use object::{ClusterNetwork, ClusterRecord, ClusterSecrets, Object, ObjectRef};
pub use plan::{Planner, plan};
pub use state::{State, upgrade};
pub use table::{Changed, Keyed};
