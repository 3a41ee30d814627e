//! Request and response bodies of the access control API (docs/guides/access-control.md).

use crate::Grant;
use crate::record::{Invitation, Token, User};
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
    /// Whether a password login needs a one-time code (users only).
    #[serde(default, rename = "HasTOTP", skip_serializing_if = "Option::is_none")]
    pub has_totp: Option<bool>,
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
    /// A one-time code or a recovery code. A user who needs one gets an error of the kind `code-required`
    /// without it.
    pub code: String,
}

/// Body of `POST /gantry/users/NAME/totp`.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NewTotp {
    /// The user's password.
    pub password: String,
    /// 16 to 64 random bytes in Base32, without padding. Codes have six digits, use SHA-1, and change every
    /// 30 seconds.
    pub secret: String,
    /// The current code, which proves that the authenticator has the secret.
    pub code: String,
}

/// Body of `POST /gantry/users/NAME/totp/disable`. Not needed if the caller may update all users.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct BothFactors {
    /// The user's password.
    pub password: String,
    /// A one-time code or a recovery code.
    pub code: String,
}

/// Body of `POST /gantry/invitations`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NewInvitation {
    /// The grants of the new user.
    pub grants: Vec<Grant>,
    /// Lifetime in seconds, up to 30 days; 0 means 7 days.
    pub lifetime: u64,
    /// Who it is for.
    pub description: String,
}

/// A new invitation. Its token cannot be retrieved later.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct IssuedInvitation {
    /// The stored record, without its hash.
    #[serde(flatten)]
    pub record: Invitation,
    /// The secret. The link is the dashboard's URL followed by `/#invitation=TOKEN`.
    pub token: String,
}

/// Body of `POST /gantry/login/invitation`.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct AcceptedInvitation {
    /// The invitation's token.
    pub token: String,
    /// The name of the new user.
    pub user: String,
    /// The password of the new user.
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
    /// Whether the user's password login needs a one-time code. Absent unless the user has a password and
    /// this node is a manager.
    #[serde(rename = "HasTOTP", skip_serializing_if = "Option::is_none")]
    pub has_totp: Option<bool>,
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
