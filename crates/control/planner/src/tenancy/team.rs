//! Multi-tenancy: per-owner usage and quotas (docs/guides/quotas.md).
//!
//! - `ledger` adjusts the [`crate::index::Accounts`] for one decision and computes fair shares.
//! - `admission` checks service specs against quotas.
//! - `view` builds the API representation.
//!
//! Quotas are enforced twice. Admission rejects a request if the owner's services would exceed the quota, and
//! the scheduler keeps any task pending while the owner's tasks exhaust it.

mod admission;
mod ledger;
mod view;

pub use crate::quota::Quota;
pub(crate) use admission::{admit, warnings};
pub(crate) use ledger::Ledger;
pub use view::{quota_status, quota_statuses};
