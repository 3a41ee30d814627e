//! Records: what the cluster's store holds about people and rights.

use crate::Grant;
use crate::name::{InvalidName, NameSyntax};
use gantry_model::list::Keyed;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// The name of whoever is root on a node.
pub const ROOT: &str = "root";

/// A person or a program that logs in.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct User {
    /// Also the common name of its client certificates, and the name of its accounts on the nodes.
    pub name: String,
    /// Its own grants.
    pub grants: Vec<Grant>,
    /// The groups whose grants it has, too.
    pub groups: BTreeSet<String>,
    /// Whether it has no rights for now.
    pub disabled: bool,
    /// Who vouches for it, if it logs in by OpenID Connect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
}

/// What a provider said about a user at the last log-in.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Origin {
    /// The provider's name here.
    pub provider: String,
    /// The claim `sub`, which never changes.
    pub subject: String,
    /// The user's groups there.
    pub claims: BTreeSet<String>,
}

/// The password of a user. Only managers have it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Password {
    /// The user's name.
    pub name: String,
    /// Argon2id, as a PHC string.
    pub hash: String,
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Password({})", self.name)
    }
}

/// Grants for several users.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Group {
    /// Its name.
    pub name: String,
    /// What its members may do.
    pub grants: Vec<Grant>,
    /// `PROVIDER:GROUP`: whoever is in that group at that provider is a member, too.
    pub claims: BTreeSet<String>,
}

/// Grants under a name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Role {
    /// Its name.
    pub name: String,
    /// What it is for.
    pub description: String,
    /// They have verbs, and no roles.
    pub grants: Vec<Grant>,
}

/// A secret text with which a user needs no password, until a time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Token {
    /// The part of the text that is not secret.
    #[serde(rename = "ID")]
    pub name: String,
    /// Whose it is.
    pub user: String,
    /// SHA-256 of the text. The API never shows it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hash: String,
    /// Its end.
    #[schemars(with = "gantry_model::time::Time")]
    pub expires_at: Timestamp,
    /// Whether a log-in has made it.
    pub session: bool,
    /// What it is for, or from where its user has logged in.
    pub description: String,
    /// If there are any, it has only those of its user's rights that these give, too.
    pub only: Vec<Grant>,
}

/// A socket of the API on each node, whose clients have few rights.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Socket {
    /// Its name, and that of its folder.
    pub name: String,
    /// What its clients may do.
    pub only: Vec<Grant>,
    /// The user whose rights it never exceeds; empty if root has made it.
    pub user: String,
}

/// A provider of OpenID Connect.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Provider {
    /// Its name here.
    pub name: String,
    /// The URL below which `/.well-known/openid-configuration` is.
    pub issuer: String,
    /// Gantry's name there.
    #[serde(rename = "ClientID")]
    pub client_id: String,
    /// Gantry's secret there; empty for a public client. Only managers have it, and the API never shows it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub client_secret: String,
    /// The scopes to ask for beside `openid`.
    pub scopes: Vec<String>,
    /// The claim with the user's name.
    pub name_claim: String,
    /// The claim with the user's groups.
    pub groups_claim: String,
    /// The certificates that its TLS is checked with, as PEM; empty means those of the host.
    #[serde(rename = "CACertificate")]
    pub ca_certificate: String,
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Provider({})", self.name)
    }
}

/// One sort of record.
pub trait RecordType: Clone + Into<Record> {
    /// What people call it.
    const NOUN: &'static str;

    /// The record, if it is of this sort.
    fn from_record(record: &Record) -> Option<&Self>;

    /// Its name.
    fn name(&self) -> &str;

    /// The key of the record with this name.
    fn key(name: &str) -> String {
        format!("{}/{name}", Self::NOUN)
    }
}

macro_rules! record_types {
    ($($sort:ident = $noun:literal,)+) => {
        /// A record of any sort.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Record {
            $(#[doc = concat!("A ", $noun, ".")] $sort($sort),)+
        }

        impl Record {
            /// `user/alice`: unique among all records.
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
    Group = "group",
    Role = "role",
    Token = "token",
    Socket = "socket",
    Provider = "provider",
}

impl Record {
    /// Whether workers get it. They decide about requests, but let nobody log in.
    pub fn is_for_workers(&self) -> bool {
        !matches!(self, Self::Password(_) | Self::Provider(_))
    }

    /// What it gives, in one line without secrets.
    pub fn summary(&self) -> String {
        let mut words: Vec<String> = self.grants().iter().map(ToString::to_string).collect();
        match self {
            Self::User(user) => {
                words.extend(user.groups.iter().map(|name| format!("group:{name}")));
                words.extend(user.disabled.then(|| "disabled".to_owned()));
            }
            Self::Group(group) => words.extend(group.claims.iter().map(|name| format!("claim:{name}"))),
            Self::Provider(provider) => words.push(provider.issuer.clone()),
            _ => {}
        }
        words.join(" ")
    }

    /// Its grants.
    pub fn grants(&self) -> &[Grant] {
        match self {
            Self::User(User { grants, .. })
            | Self::Group(Group { grants, .. })
            | Self::Role(Role { grants, .. }) => grants,
            Self::Token(Token { only, .. }) | Self::Socket(Socket { only, .. }) => only,
            Self::Password(_) | Self::Provider(_) => &[],
        }
    }
}

/// A record in the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Entry {
    /// [`Record::key`].
    pub key: String,
    /// The index of the store at which it was written.
    pub version: u64,
    /// When it was first written.
    pub created_at: Timestamp,
    /// The record.
    pub record: Record,
}

impl Keyed for Entry {
    type Key = String;

    fn key(&self) -> String {
        self.key.clone()
    }
}

/// Checks a name. It becomes a part of paths, of grants and of lines in logs.
pub fn check_name(noun: &str, name: &str) -> Result<(), InvalidName> {
    let syntax = match noun {
        User::NOUN => NameSyntax { longest: 128, more: "._-@+" },
        // The path of a socket may have 107 bytes.
        Socket::NOUN => NameSyntax { longest: 32, ..NameSyntax::DEFAULT },
        _ => NameSyntax::DEFAULT,
    };
    syntax.check(noun, name)
}
