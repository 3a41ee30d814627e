//! More than one team: what each owner uses, and what it may use (docs/teams.md).
//!
//! | module | what it holds |
//! |---|---|
//! | `amounts` | processors, memory and storage, and what a task costs |
//! | `quota` | the limits and the weight of an owner |
//! | `accounts` | the index of what each owner's tasks hold |
//! | `ledger` | the same during one decision, with shares |
//! | `admission` | which specifications a quota refuses |
//! | `view` | what clients see |
//!
//! A quota is held twice. A request is refused if the owner's services would ask for too much. And the scheduler lets a task wait
//! if the owner's tasks hold too much, whoever has made it.

mod accounts;
mod admission;
mod amounts;
mod ledger;
mod quota;
mod view;

pub use accounts::Accounts;
pub(crate) use accounts::yields;
pub(crate) use admission::{admit, warnings};
pub(crate) use amounts::{Amounts, Resource};
pub(crate) use ledger::Ledger;
pub use quota::KIND;
pub(crate) use quota::{Quota, check};
pub use view::{QuotaStatus, QuotaValues, quota_status, quota_statuses};
