//! The cluster's state, and every cluster decision, as pure functions: no clock, no I/O, no async, no randomness.
//!
//! | module | what it holds |
//! |---|---|
//! | [`object`], [`change`], [`state`] | the store's objects, the changes to them, and the state that results |
//! | [`radix`], [`number_set`], [`table`] | values by number, sets of numbers, objects by id; all are cheap to copy |
//! | [`index`], [`subnet`] | facts derived from the objects: tasks by service and node, loads, addresses in use |
//! | [`plan`] | snapshot + time → changes to propose |
//! | [`assignment`] | what one node needs to know |
//! | [`status`] | the task counts of a service in lists |
//! | [`autoscaler`] | how many tasks a service needs for what is asked of it |
//! | [`schedule`] | times by the clock |
//! | [`job`] | the runs of jobs |
//! | [`qos_class`] | quality classes, and the services that have them |
//! | [`team`], [`offer`] | owners with their quotas and shares; room for the schedulers of others |
//! | [`maintenance`] | times in which nodes have no tasks |
//! | [`settings`] | how the store keeps classes, quotas and windows |
//! | [`fault`] | whom faults on purpose hit, within their budgets; their reports |
//! | [`lease`], [`clock`] | when a singleton has certainly stopped; what time it is when clocks differ |
//! | [`live_migration`] | a running task goes to another node |
//! | [`failure_detector`] | whether a silent node is dead |
//! | [`validate`] | checks of what clients send |

mod allocator;
pub mod assignment;
pub mod autoscaler;
pub mod change;
pub mod clock;
pub mod constraint;
mod draft;
pub mod edit;
pub mod failure_detector;
pub mod fault;
pub mod find;
pub mod ids;
pub mod index;
pub mod init;
pub mod job;
pub mod lease;
pub mod live_migration;
pub mod maintenance;
pub mod number_set;
pub mod object;
pub mod offer;
mod orchestrator;
pub mod plan;
pub mod qos_class;
pub mod radix;
pub mod schedule;
mod scheduler;
pub mod settings;
pub mod state;
pub mod status;
pub mod subnet;
pub mod table;
pub mod team;
pub mod validate;

pub use assignment::{AffectedNodes, Assigner, Assignment, Revision, assignment};
pub use change::{Change, ChangeError, Precondition, RejectedBatch};
pub use ids::Ids;
pub use object::{ClusterNetwork, ClusterRecord, ClusterSecrets, Object, ObjectRef};
pub use plan::{Plan, Planner, plan};
pub use state::State;
pub use table::{Changed, Keyed};
