//! The bodies of the API for rights (docs/rights.md).

use crate::Grant;
use crate::record::{Token, User};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What the text of a token begins with. Its id and `_` follow, and then the secret.
pub const TOKEN_PREFIX: &str = "gantry_";

/// A record as the API shows it.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "{S}View")]
pub struct RecordView<S> {
    /// The record, without its secrets.
    #[serde(flatten)]
    pub record: S,
    /// A change names it, in the parameter `version`. 0 for a built-in role.
    pub version: u64,
    /// When it was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<gantry_model::time::Time>")]
    pub created_at: Option<Timestamp>,
    /// For a user, whether it has a password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_password: Option<bool>,
    /// For a group, its users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<Vec<String>>,
    /// For a socket, its path on this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
}

/// `POST /gantry/users`.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NewUser {
    /// The user.
    #[serde(flatten)]
    pub user: User,
    /// Its password, or nothing.
    pub password: String,
}

/// `PUT /gantry/users/NAME/password`.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NewPassword {
    /// The new one. An empty one removes it.
    pub password: String,
    /// The present one. Only who may change all users needs none.
    pub current: String,
}

/// `POST /gantry/login`.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Login {
    /// The user's name.
    pub user: String,
    /// Its password.
    pub password: String,
}

/// `POST /gantry/tokens`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NewToken {
    /// Whose it is; empty means the client's user.
    pub user: String,
    /// For how many seconds it is good; 0 means 30 days.
    pub lifetime: u64,
    /// What it is for.
    pub description: String,
    /// If not empty, the token has only those of the user's permissions that these grants also give.
    pub only: Vec<Grant>,
}

/// The answer with a new token or session. Nobody can read its text again.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct IssuedToken {
    /// What the store has, without the hash.
    #[serde(flatten)]
    pub record: Token,
    /// The text for `Authorization: Bearer`.
    pub token: String,
}

/// `GET /gantry/whoami`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Whoami {
    /// The user, `root`, or `socket:NAME`.
    pub name: String,
    /// How the client showed that.
    pub by: String,
    /// The id of its token or session.
    #[serde(rename = "TokenID", skip_serializing_if = "String::is_empty")]
    pub token_id: String,
    /// When that ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<gantry_model::time::Time>")]
    pub expires_at: Option<Timestamp>,
    /// The user's groups.
    pub groups: Vec<String>,
    /// The grants of the user and its groups.
    pub grants: Vec<Grant>,
    /// What the token or socket leaves of them.
    pub only: Vec<Grant>,
    /// Whether the cluster has users.
    pub has_users: bool,
}

/// `GET /gantry/can-i`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct AccessReview {
    /// The decision.
    pub allowed: bool,
    /// Why not, and who can change that.
    pub reason: String,
}
