//! The policy: all records, made ready for decisions.

use crate::record::{Entry, Group, Record, RecordType, Role, Socket, Token, User};
use crate::rules::Rules;
use crate::{Kind, Operation, Permissions, Verb, role};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// Who a client has shown to be. What that allows is looked up for each request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Identity {
    /// Root on a node, or anybody who reaches the API of a cluster without users.
    Root,
    /// A user, by its name.
    User(String),
    /// The bearer of a token, by the token's id.
    Token(String),
    /// A client of a scoped socket, by the socket's name.
    Socket(String),
}

/// Why an identity has no rights at all.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuthnError {
    /// The user does not exist.
    #[error("the cluster has no user {0}")]
    NoUser(String),
    /// The user is disabled.
    #[error("the user {0} is disabled")]
    Disabled(String),
    /// The token does not exist.
    #[error("the token or session is unknown: it is wrong, has expired or was ended")]
    NoToken,
    /// The token's time is over.
    #[error("the token or session has expired at {0:.0}")]
    Expired(Timestamp),
    /// The socket does not exist.
    #[error("the socket {0} was removed")]
    NoSocket(String),
}

/// All records of one moment.
#[derive(Debug, Default)]
pub struct Policy {
    entries: BTreeMap<String, Arc<Entry>>,
    /// For users, and for the tokens and sockets that have grants, by the record's key.
    rules: HashMap<String, Arc<Rules>>,
    /// The groups that a claim leads to.
    claimed: HashMap<String, Vec<String>>,
    has_users: bool,
    keys: BTreeSet<String>,
}

impl Policy {
    /// Takes time in proportion to the number of grants.
    pub fn new(entries: impl IntoIterator<Item = Arc<Entry>>) -> Self {
        let entries = entries.into_iter().map(|entry| (entry.key.clone(), entry)).collect();
        let mut policy = Self { entries, ..Self::default() };
        let roles = role::compiled(policy.all::<Role>().map(|(_, role)| role));
        let (mut groups, mut claimed) = (HashMap::new(), HashMap::<_, Vec<_>>::new());
        for (_, group) in policy.all::<Group>() {
            groups.insert(group.name.clone(), Arc::new(Rules::from_grants(&group.grants, &roles)));
            for claim in &group.claims {
                claimed.entry(claim.clone()).or_default().push(group.name.clone());
            }
        }
        policy.claimed = claimed;
        let compile = |entry: &Arc<Entry>| {
            let mut rules = Rules::from_grants(entry.record.grants(), &roles);
            match &entry.record {
                Record::User(user) => {
                    policy
                        .groups_of(user)
                        .filter_map(|name| groups.get(name))
                        .for_each(|group| rules.join(group));
                }
                Record::Socket(_) => {}
                Record::Token(token) if !token.only.is_empty() => {}
                _ => return None,
            }
            Some((entry.key.clone(), Arc::new(rules)))
        };
        policy.rules = policy.entries.values().filter_map(compile).collect();
        let has_users = policy.all::<User>().next().is_some();
        let grants = policy.entries.values().flat_map(|entry| entry.record.grants());
        let keys = grants.flat_map(|grant| grant.labels.keys()).cloned().collect();
        Self { has_users, keys, ..policy }
    }

    /// The keys of the labels on which anybody's rights depend.
    pub fn deciding_keys(&self) -> &BTreeSet<String> {
        &self.keys
    }

    /// Whether the cluster has users. Until then, whoever reaches its API is root.
    pub fn has_users(&self) -> bool {
        self.has_users
    }

    /// All entries by key.
    pub fn entries(&self) -> &BTreeMap<String, Arc<Entry>> {
        &self.entries
    }

    /// The records of one sort, by name.
    pub fn all<'p, S: RecordType + 'p>(&'p self) -> impl Iterator<Item = (&'p Entry, &'p S)> {
        let following = self.entries.range(S::key("")..).map(|(_, entry)| entry.as_ref());
        following.map_while(|entry| Some((entry, S::from_record(&entry.record)?)))
    }

    /// One record with its entry.
    pub fn entry<S: RecordType>(&self, name: &str) -> Option<(&Entry, &S)> {
        self.entries
            .get(&S::key(name))
            .and_then(|entry| Some((entry.as_ref(), S::from_record(&entry.record)?)))
    }

    /// One record.
    pub fn get<S: RecordType>(&self, name: &str) -> Option<&S> {
        self.entry(name).map(|(_, one)| one)
    }

    /// The names of a user's groups, also those that its provider gives it.
    pub fn groups_of<'p>(&'p self, user: &'p User) -> impl Iterator<Item = &'p String> {
        let claims = user
            .origin
            .iter()
            .flat_map(|from| from.claims.iter().map(|claim| format!("{}:{claim}", from.provider)));
        user.groups.iter().chain(claims.filter_map(|claim| self.claimed.get(&claim)).flatten())
    }

    /// What somebody may do now.
    pub fn permissions(&self, identity: &Identity, now: Timestamp) -> Result<Permissions, AuthnError> {
        match identity {
            Identity::Root => Ok(Permissions::default()),
            Identity::User(name) => self.of_user(name),
            Identity::Token(id) => {
                let token: &Token = self.get(id).ok_or(AuthnError::NoToken)?;
                if token.expires_at <= now {
                    return Err(AuthnError::Expired(token.expires_at));
                }
                let scope = self.rules.get(&Token::key(id)).cloned();
                Ok(Permissions { until: Some(token.expires_at), scope, ..self.of_user(&token.user)? })
            }
            Identity::Socket(name) => {
                let socket: &Socket = self.get(name).ok_or_else(|| AuthnError::NoSocket(name.clone()))?;
                let most =
                    if socket.user.is_empty() { Permissions::default() } else { self.of_user(&socket.user)? };
                Ok(Permissions {
                    scope: Some(self.rules.get(&Socket::key(name)).cloned().unwrap_or_default()),
                    ..most
                })
            }
        }
    }

    fn of_user(&self, name: &str) -> Result<Permissions, AuthnError> {
        let key = User::key(name);
        let user = self.entries.get(&key).and_then(|entry| User::from_record(&entry.record));
        if user.ok_or_else(|| AuthnError::NoUser(name.to_owned()))?.disabled {
            return Err(AuthnError::Disabled(name.to_owned()));
        }
        let of_user = Some(self.rules.get(&key).cloned().unwrap_or_default());
        Ok(Permissions { user: Some(name.into()), of_user, ..Permissions::default() })
    }

    /// The users who can give any right.
    pub fn administrators(&self) -> impl Iterator<Item = &User> {
        let can_give = |rights: Permissions| {
            [Verb::Read, Verb::Update]
                .into_iter()
                .all(|verb| rights.allow(&Operation::on_all(verb, Kind::Rights)))
        };
        self.all::<User>()
            .map(|(_, user)| user)
            .filter(move |user| self.of_user(&user.name).is_ok_and(can_give))
    }
}
