//! Failures, maintenance and upgrades of nodes, and the membership of managers.

pub mod clock;
pub mod failure_detector;
pub mod lease;
pub mod maintenance;
pub mod manager_replacement;
pub mod membership;
pub mod node_name;
pub mod node_pool;
pub mod node_rollout;
pub mod rebalance;
pub mod upgrade;
