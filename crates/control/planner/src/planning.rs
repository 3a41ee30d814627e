//! The planning pass, which creates tasks, gives them addresses and assigns them to nodes.

pub mod affinity;
pub(crate) mod allocator;
pub(crate) mod draft;
pub(crate) mod eligibility;
pub(crate) mod orchestrator;
pub mod plan;
pub mod reservation;
pub(crate) mod scheduler;
pub(crate) mod staging;
pub mod subnet;
pub(crate) mod unallocated;
