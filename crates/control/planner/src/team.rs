//! More than one team: what each owner uses, and what it may use (docs/teams.md).
//!
//! | module | what it holds |
//! |---|---|
//! | `ledger` | the [`crate::index::Accounts`] during one decision, with shares |
//! | `admission` | which specifications a quota refuses |
//! | `view` | what clients see |
//!
//! A quota is held twice. A request is refused if the owner's services would ask for too much. And the scheduler lets a task wait
//! if the owner's tasks hold too much, whoever has made it.

mod admission;
mod ledger;
mod view;

pub use crate::quota::Quota;
pub(crate) use admission::{admit, warnings};
pub(crate) use ledger::Ledger;
pub use view::{quota_status, quota_statuses};
