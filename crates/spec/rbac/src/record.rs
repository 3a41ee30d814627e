//! The user and access control records in the cluster store.

use crate::name::{InvalidName, NameSyntax};
use crate::{Grant, Limit};
use gantry_model::list::Keyed;
use gantry_model::team::{DEFAULT_TEAM, Transfer};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Reserved name of a node's root account.
pub const ROOT: &str = "root";

/// A user or service account.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct User {
    /// The username. A client is identified as this user if its certificate has this common name, or if it
    /// runs under a local account with this name on a node.
    pub name: String,
    /// Grants assigned directly to the user.
    pub grants: Vec<Grant>,
    /// Groups whose grants the user inherits.
    pub groups: BTreeSet<String>,
    /// Whether the account is disabled.
    pub disabled: bool,
    /// External identity, if the user logs in through OpenID Connect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
}

/// A user's identity as reported by an OpenID Connect provider at the last login.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Origin {
    /// Provider name in Gantry.
    pub provider: String,
    /// The immutable `sub` claim.
    pub subject: String,
    /// The user's groups at the provider.
    pub claims: BTreeSet<String>,
}

/// A user's password hash. It is stored only on managers.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Password {
    /// The user's name.
    pub name: String,
    /// Argon2id hash in PHC string format.
    pub hash: String,
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Password({})", self.name)
    }
}

/// A user's second factor for password logins (RFC 6238). It is stored only on managers.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Totp {
    /// The user's name.
    pub name: String,
    /// The shared secret, in Base32.
    pub secret: String,
    /// The time step of the last accepted code. No code works twice.
    pub last_step: i64,
    /// The SHA-256 hashes of the unused recovery codes.
    pub recovery_codes: BTreeSet<String>,
    /// The number of wrong codes since the last login or change of the password.
    pub failures: u32,
    /// Until this time, only recovery codes are checked.
    pub retry_at: Timestamp,
}

impl fmt::Debug for Totp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Totp({})", self.name)
    }
}

/// Lets one person create a user for themselves. It is stored only on managers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Invitation {
    /// Invitation ID, which is the public part of its token.
    #[serde(rename = "ID")]
    pub name: String,
    /// The user who has created it. It ends when that user gets a new password, or may no longer create
    /// users. Empty for root.
    pub inviter: String,
    /// SHA-256 hash of the token. Never returned by the API.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hash: String,
    /// Expiration time.
    #[schemars(with = "gantry_model::time::Time")]
    pub expires_at: Timestamp,
    /// Who it is for.
    pub description: String,
    /// The grants of the new user.
    pub grants: Vec<Grant>,
}

/// A group of users who share grants.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Group {
    /// Group name.
    pub name: String,
    /// Grants inherited by all members.
    pub grants: Vec<Grant>,
    /// Groups defined by OpenID Connect providers, each written as `PROVIDER:GROUP`. A user who belongs to
    /// one of these provider groups is automatically a member of this group.
    pub claims: BTreeSet<String>,
}

/// A team, which owns objects. A grant gives a user a role in it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Team {
    /// Team name.
    pub name: String,
    /// What the team's containers and services may use besides its own objects: access to the host, such as
    /// `use,kind=host-mount,name=/srv/shop`, and the objects of other teams, such as
    /// `use,kind=network,team=default,name=proxy`. The team `default` has all access to the host.
    pub allow: Vec<Grant>,
    /// The limits that differ from the defaults: `tasks`, `objects`, `networks`, `secret-bytes` or
    /// `connections`.
    #[schemars(with = "BTreeMap<String, u64>")]
    pub limits: BTreeMap<Limit, u64>,
}

/// A named set of grants.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Role {
    /// Role name.
    pub name: String,
    /// Purpose of the role.
    pub description: String,
    /// The role's grants. They may contain verbs but not other roles.
    pub grants: Vec<Grant>,
}

/// An expiring bearer token or login session.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Token {
    /// Token ID, which is the public part of the token string.
    #[serde(rename = "ID")]
    pub name: String,
    /// User who owns the token.
    pub user: String,
    /// SHA-256 hash of the token string. Never returned by the API.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hash: String,
    /// Expiration time.
    #[schemars(with = "gantry_model::time::Time")]
    pub expires_at: Timestamp,
    /// Whether this is a session created by a login.
    pub session: bool,
    /// For a token, its purpose. For a session, where the login came from.
    pub description: String,
    /// Grants that restrict the token. If the list is not empty, the token allows an operation only if both
    /// these grants and the user's permissions allow it.
    pub only: Vec<Grant>,
}

/// A scoped API socket, available on every node, whose clients have restricted permissions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Socket {
    /// Name of the socket and of its directory.
    pub name: String,
    /// Grants given to the socket's clients.
    pub only: Vec<Grant>,
    /// User who owns the socket. Clients of the socket cannot exceed this user's permissions. Empty if root
    /// created the socket.
    pub user: String,
}

impl Socket {
    /// Returns the team that the socket belongs to, which is the one that all of its grants are limited to.
    pub fn team(&self) -> &str {
        let first = self.only.first().and_then(Grant::team).unwrap_or(DEFAULT_TEAM);
        if self.only.iter().all(|grant| grant.team() == Some(first)) { first } else { DEFAULT_TEAM }
    }
}

/// An OpenID Connect provider.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Provider {
    /// Provider name in Gantry.
    pub name: String,
    /// Issuer URL, under which `/.well-known/openid-configuration` is served.
    pub issuer: String,
    /// OAuth client ID.
    #[serde(rename = "ClientID")]
    pub client_id: String,
    /// OAuth client secret; empty for a public client. Stored only on managers and never returned by the API.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub client_secret: String,
    /// Scopes to request in addition to `openid`.
    pub scopes: Vec<String>,
    /// Claim that holds the username.
    pub name_claim: String,
    /// Claim that holds the user's groups.
    pub groups_claim: String,
    /// PEM-encoded CA certificates for verifying the provider. If empty, the host's trust store is used.
    #[serde(rename = "CACertificate")]
    pub ca_certificate: String,
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Provider({})", self.name)
    }
}

/// A type of RBAC record.
pub trait RecordType: Clone + Into<Record> {
    /// Type name used in keys and messages.
    const NOUN: &'static str;

    /// Returns the inner value if `record` is of this type.
    fn from_record(record: &Record) -> Option<&Self>;

    /// Returns the record's name.
    fn name(&self) -> &str;

    /// Returns the store key of the record named `name`.
    fn key(name: &str) -> String {
        format!("{}/{name}", Self::NOUN)
    }
}

macro_rules! record_types {
    ($($sort:ident = $noun:literal,)+) => {
        /// An RBAC record of any type.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Record {
            $(#[doc = concat!("A ", $noun, ".")] $sort($sort),)+
        }

        impl Record {
            /// Returns the record's unique key, such as `user/alice`.
            pub fn key(&self) -> String {
                match self { $(Self::$sort(one) => $sort::key(&one.name),)+ }
            }
        }

        $(impl From<$sort> for Record {
            fn from(one: $sort) -> Self {
                Self::$sort(one)
            }
        }

        impl RecordType for $sort {
            const NOUN: &'static str = $noun;

            fn from_record(record: &Record) -> Option<&Self> {
                if let Record::$sort(one) = record { Some(one) } else { None }
            }

            fn name(&self) -> &str {
                &self.name
            }
        })+
    };
}

record_types! {
    User = "user",
    Password = "password",
    Totp = "totp",
    Invitation = "invitation",
    Team = "team",
    Transfer = "transfer",
    Group = "group",
    Role = "role",
    Token = "token",
    Socket = "socket",
    Provider = "provider",
}

impl Record {
    /// Returns whether the record is replicated to workers. Workers authorize requests but do not handle
    /// logins, so they receive none of the records that only logins need.
    pub fn is_for_workers(&self) -> bool {
        !matches!(self, Self::Password(_) | Self::Totp(_) | Self::Invitation(_) | Self::Provider(_))
    }

    /// Returns a one-line summary of the access that the record confers, without secrets.
    pub fn summary(&self) -> String {
        let mut words: Vec<String> = self.grants().iter().map(ToString::to_string).collect();
        match self {
            Self::User(user) => {
                words.extend(user.groups.iter().map(|name| format!("group:{name}")));
                words.extend(user.disabled.then(|| "disabled".to_owned()));
            }
            Self::Group(group) => words.extend(group.claims.iter().map(|name| format!("claim:{name}"))),
            Self::Team(team) => {
                words.extend(team.limits.iter().map(|(limit, most)| format!("{limit}={most}")))
            }
            Self::Provider(provider) => words.push(provider.issuer.clone()),
            _ => {}
        }
        words.join(" ")
    }

    /// Returns the record's grants.
    pub fn grants(&self) -> &[Grant] {
        match self {
            Self::User(User { grants, .. })
            | Self::Team(Team { allow: grants, .. })
            | Self::Group(Group { grants, .. })
            | Self::Invitation(Invitation { grants, .. })
            | Self::Role(Role { grants, .. }) => grants,
            Self::Token(Token { only, .. }) | Self::Socket(Socket { only, .. }) => only,
            Self::Password(_) | Self::Totp(_) | Self::Provider(_) | Self::Transfer(_) => &[],
        }
    }
}

/// A record in the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Entry {
    /// Unique key, as returned by [`Record::key`].
    pub key: String,
    /// Store index of the last write.
    pub version: u64,
    /// Creation time.
    pub created_at: Timestamp,
    /// The stored record.
    pub record: Record,
}

impl Keyed for Entry {
    type Key = String;

    fn key(&self) -> String {
        self.key.clone()
    }
}

/// Validates the name of a record of type `noun`. Names are restricted because they appear in paths, grants
/// and logs.
///
/// # Errors
///
/// Fails if the name is too long, does not start with a letter or digit, or contains a character that the
/// type does not allow.
pub fn check_name(noun: &str, name: &str) -> Result<(), InvalidName> {
    let syntax = match noun {
        User::NOUN | Password::NOUN | Totp::NOUN => NameSyntax { longest: 128, more: "._-@+" },
        // Unix socket paths are limited to 107 bytes.
        Socket::NOUN => NameSyntax { longest: 32, ..NameSyntax::DEFAULT },
        // The name is also that of a quota.
        Team::NOUN => NameSyntax { longest: 40, ..NameSyntax::DEFAULT },
        _ => NameSyntax::DEFAULT,
    };
    syntax.check(noun, name)
}
