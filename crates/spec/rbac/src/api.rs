//! Request and response bodies of the access control API (docs/guides/access-control.md).

use crate::Grant;
use crate::record::{Token, User};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Prefix of token strings, which have the form `gantry_ID_SECRET`.
pub const TOKEN_PREFIX: &str = "gantry_";

/// An access control record, such as a user, group or role, as returned by the API.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "{S}View")]
pub struct RecordView<S> {
    /// The record, without its secrets.
    #[serde(flatten)]
    pub record: S,
    /// The record's version. Pass this value as the `version` parameter when you update the record. Built-in
    /// roles have version 0.
    pub version: u64,
    /// Creation time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<gantry_model::time::Time>")]
    pub created_at: Option<Timestamp>,
    /// Whether a password is set (users only).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_password: Option<bool>,
    /// Member usernames (groups only).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<Vec<String>>,
    /// Path on this node (scoped sockets only).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
}

/// Body of `POST /gantry/users`.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NewUser {
    /// The user to create.
    #[serde(flatten)]
    pub user: User,
    /// Initial password; empty for none.
    pub password: String,
}

/// Body of `PUT /gantry/users/NAME/password`.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NewPassword {
    /// New password. An empty value removes the password.
    pub password: String,
    /// Current password. Required unless the caller may update all users.
    pub current: String,
}

/// Body of `POST /gantry/login`.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Login {
    /// The user's name.
    pub user: String,
    /// The user's password.
    pub password: String,
}

/// Body of `POST /gantry/tokens`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NewToken {
    /// User who will own the token; empty means the caller.
    pub user: String,
    /// Lifetime in seconds; 0 means 30 days.
    pub lifetime: u64,
    /// Purpose of the token.
    pub description: String,
    /// Grants that restrict the token. If the list is not empty, the token allows an operation only if both
    /// these grants and the user's permissions allow it.
    pub only: Vec<Grant>,
}

/// A newly issued token or session. The secret cannot be retrieved later.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct IssuedToken {
    /// The stored record, without its hash.
    #[serde(flatten)]
    pub record: Token,
    /// Secret value for the `Authorization: Bearer` header.
    pub token: String,
}

/// Response of `GET /gantry/whoami`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Whoami {
    /// Caller identity: a username, `root` or `socket:NAME`.
    pub name: String,
    /// Authentication method.
    pub by: String,
    /// ID of the token or session in use.
    #[serde(rename = "TokenID", skip_serializing_if = "String::is_empty")]
    pub token_id: String,
    /// Expiration time of the token or session.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<gantry_model::time::Time>")]
    pub expires_at: Option<Timestamp>,
    /// The user's groups.
    pub groups: Vec<String>,
    /// The grants that the user holds directly or through group membership.
    pub grants: Vec<Grant>,
    /// Scope of the token or socket, which further restricts the grants.
    pub only: Vec<Grant>,
    /// Whether the cluster has users.
    pub has_users: bool,
}

/// Response of `GET /gantry/can-i`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct AccessReview {
    /// Whether the operation is allowed.
    pub allowed: bool,
    /// Reason for a denial, including who can grant access.
    pub reason: String,
}
