//! Role-based access control (docs/guides/access-control.md).
//!
//! A [`Grant`] allows [`Verb`]s on objects selected by team, [`Kind`], name and labels. A [`Policy`] compiles
//! the stored records and resolves an [`Identity`] to [`Permissions`], which allow or deny each
//! [`Operation`].
//!
//! Grants are purely additive: their order is irrelevant, and adding one never removes a permission. The
//! crate performs no I/O. Times, IDs and hashes are passed as arguments.
//!
//! | Module | Contents |
//! |---|---|
//! | [`terms`] | Verbs and object kinds |
//! | [`grant`] | Grant syntax, such as `deployer,team=a` |
//! | [`role`] | Built-in roles and their permission table |
//! | [`record`] | Stored users, teams, groups, roles, tokens, sockets and providers |
//! | [`team`] | What a team may use besides its own objects, and how much it may have |
//! | [`confinement`] | Limits for previews and templates |
//! | [`edit`] | Atomic changes to records, and their invariants |
//! | [`policy`] | Records compiled for authorization |
//! | [`operation`] | Operations to authorize |
//! | [`permissions`] | A client's effective permissions |
//! | [`throttle`] | Rate limiting of failed logins |
//! | [`audit`] | Audit log entries |
//! | [`api`] | Other request and response bodies |
//!
//! # Examples
//!
//! ```
//! use gantry_rbac::{Grant, Kind, Verb};
//!
//! let grant: Grant = "read,logs,kind=service,team=shop".parse()?;
//! assert!(grant.verbs.contains(&Verb::Logs));
//! assert!(grant.kinds.contains(&Kind::Service));
//! assert_eq!(grant.team(), Some("shop"));
//! # Ok::<(), gantry_rbac::grant::InvalidGrant>(())
//! ```

pub mod api;
pub mod audit;
pub mod confinement;
pub mod edit;
pub mod grant;
mod name;
pub mod operation;
pub mod permissions;
pub mod policy;
pub mod record;
pub mod role;
mod rules;
pub mod team;
pub mod terms;
pub mod throttle;

pub use grant::Grant;
pub use name::InvalidName;
pub use operation::Operation;
pub use permissions::{Binding, Permissions};
pub use policy::{Identity, Policy};
pub use terms::{Kind, Limit, Verb};

/// An object's labels.
pub type Labels = std::collections::BTreeMap<String, String>;
