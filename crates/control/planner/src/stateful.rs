//! The members, plans and backups of stateful services.

pub mod addon;
pub mod backup;
pub mod member;
pub mod plan_spec;
pub(crate) mod plan_status;
pub mod recovery;
