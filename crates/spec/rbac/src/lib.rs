//! Who may do what (docs/rights.md). Pure: times, ids and hashes are arguments.
//!
//! | module | its noun |
//! |---|---|
//! | [`terms`] | verbs, and kinds of things |
//! | `name` | the syntax of names |
//! | [`grant`] | one line that gives rights: `deployer,label=team=a` |
//! | [`role`] | the roles that always exist, and their table |
//! | [`record`] | what the cluster's store holds: users, groups, roles, tokens, sockets, providers |
//! | [`edit`] | a change of records, and what it must not break |
//! | [`policy`] | all records, made ready for decisions |
//! | [`operation`] | what a client wants to do |
//! | [`permissions`] | what one client may do |
//! | [`throttle`] | slows guesses down |
//! | [`audit`] | one line of the audit log |
//! | [`api`] | the other bodies of the API |
//!
//! Grants only allow. So their order has no meaning, and one more grant never takes anything away.

pub mod api;
pub mod audit;
pub mod edit;
pub mod grant;
mod name;
pub mod operation;
pub mod permissions;
pub mod policy;
pub mod record;
pub mod role;
mod rules;
pub mod terms;
pub mod throttle;

pub use grant::Grant;
pub use name::InvalidName;
pub use operation::Operation;
pub use permissions::Permissions;
pub use policy::{Identity, Policy};
pub use terms::{Kind, Verb};

/// The labels of a thing.
pub type Labels = std::collections::BTreeMap<String, String>;
