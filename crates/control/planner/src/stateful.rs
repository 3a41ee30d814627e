//! The members and plans of stateful services.

pub mod member;
pub mod plan_spec;
pub(crate) mod plan_status;
