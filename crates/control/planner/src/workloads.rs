//! Applications, jobs, autoscaling, live migration and fault injection.

pub mod application;
pub mod autoscaler;
pub mod fault;
pub mod job;
pub mod live_migration;
pub mod schedule;
