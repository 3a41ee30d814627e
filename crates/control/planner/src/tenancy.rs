//! Owners, their quotas and classes, and offers to external schedulers.

pub(crate) mod amounts;
pub mod offer;
pub mod qos_class;
pub(crate) mod quota;
pub mod team;
