//! RBAC records compiled for fast authorization.

use crate::record::{Entry, Group, Record, RecordType, Role, Socket, Team, Token, User};
use crate::rules::Rules;
use crate::team::{Allowance, Limits};
use crate::{Kind, Labels, Operation, Permissions, Verb, role};
use gantry_model::team::{DEFAULT_TEAM, TEAM_LABEL, Transfer};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// An authenticated client identity. Its permissions are resolved for each request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Identity {
    /// Root on a node, or any API client of a cluster that has no users.
    Root,
    /// A user, identified by name.
    User(String),
    /// A token bearer, identified by token ID.
    Token(String),
    /// A client of a scoped socket, identified by socket name.
    Socket(String),
}

/// The error returned when an identity is not valid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuthnError {
    /// The user does not exist.
    #[error("user {0} does not exist in the cluster")]
    NoUser(String),
    /// The user is disabled.
    #[error("user {0} is disabled")]
    Disabled(String),
    /// The token does not exist.
    #[error("the token or session is unknown. Either it is invalid, it has expired, or it was revoked")]
    NoToken,
    /// The token has expired.
    #[error("the token or session has expired (valid until {0:.0})")]
    Expired(Timestamp),
    /// The socket does not exist.
    #[error("socket {0} was removed")]
    NoSocket(String),
}

/// A compiled snapshot of all RBAC records.
#[derive(Debug, Default)]
pub struct Policy {
    entries: BTreeMap<String, Arc<Entry>>,
    /// Compiled rules of users, scoped tokens and sockets, by record key.
    rules: HashMap<String, Arc<Rules>>,
    /// Group names, keyed by the claim that confers membership.
    claimed: HashMap<String, Vec<String>>,
    has_users: bool,
    /// The allowance of each stored team.
    teams: HashMap<String, Arc<Allowance>>,
    /// Those of `teams` that have objects of other teams.
    shares: Arc<[(String, Arc<Allowance>)]>,
    transfers: Vec<Transfer>,
}

impl Policy {
    /// Compiles a policy, in time linear in the number of grants.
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
        let all = || policy.all::<Team>().map(|(_, team)| team);
        let teams = HashMap::from_iter(all().map(|team| (team.name.clone(), Arc::new(Allowance::new(team)))));
        let sharing = all().filter(|team| team.allow.iter().any(|grant| grant.team().is_some()));
        let shares = sharing.map(|team| (team.name.clone(), Arc::clone(&teams[&team.name]))).collect();
        let transfers = policy.all::<Transfer>().map(|(_, it)| it.clone()).collect();
        Self { has_users, teams, shares, transfers, ..policy }
    }

    /// Returns whether the cluster has a team besides the default one.
    pub fn has_teams(&self) -> bool {
        self.teams.keys().any(|name| name != DEFAULT_TEAM)
    }

    /// Returns whether a team exists.
    pub fn has_team(&self, name: &str) -> bool {
        name == DEFAULT_TEAM || self.teams.contains_key(name)
    }

    /// Returns whether a container or service of `team` may refer to an object, or have access to the host.
    /// Whoever creates it needs the same permission too.
    pub fn team_may(&self, team: &str, operation: &Operation<'_>) -> bool {
        let is_own = match operation.team() {
            _ if !operation.kind.is_workload() => team == DEFAULT_TEAM,
            // An image may have been built in another cluster.
            Some(owner) => owner == team || operation.kind == Kind::Image && !self.has_team(owner),
            None => operation.kind == Kind::Image,
        };
        is_own || self.teams.get(team).is_some_and(|allowance| allowance.covers(operation))
    }

    /// Returns the labels of the image with this ID, with the team that has it now.
    pub fn image_labels(&self, id: &str, mut labels: Labels) -> Labels {
        let covers = |it: &Transfer| it.images.contains(id) && it.has(&labels);
        // An image that was built before there were teams has none until it is transferred.
        if let Some(first) = self.transfers.iter().find(|it| covers(it)) {
            let team = labels.get(TEAM_LABEL).unwrap_or(&first.from);
            let team = Transfer::final_team(&self.transfers, team, covers).to_owned();
            labels.insert(TEAM_LABEL.to_owned(), team);
        }
        labels
    }

    /// Returns the latest transfer that has taken from `team` the application of an object with these labels.
    pub fn transfer_from(&self, team: &str, labels: &Labels) -> Option<&Transfer> {
        self.transfers.iter().rfind(|it| it.from == team && it.has(labels))
    }

    /// Returns the limits of a team.
    pub fn limits<'p>(&'p self, team: &'p str) -> Limits<'p> {
        Limits { team, record: self.get(team) }
    }

    /// Returns whether the cluster has users. Without users, every API client is treated as root.
    pub fn has_users(&self) -> bool {
        self.has_users
    }

    /// Returns all entries by key.
    pub fn entries(&self) -> &BTreeMap<String, Arc<Entry>> {
        &self.entries
    }

    /// Iterates over the records of type `S`, in name order.
    pub fn all<'p, S: RecordType + 'p>(&'p self) -> impl Iterator<Item = (&'p Entry, &'p S)> {
        let following = self.entries.range(S::key("")..).map(|(_, entry)| entry.as_ref());
        following.map_while(|entry| Some((entry, S::from_record(&entry.record)?)))
    }

    /// Looks up a record and its store entry by name.
    pub fn entry<S: RecordType>(&self, name: &str) -> Option<(&Entry, &S)> {
        self.entries
            .get(&S::key(name))
            .and_then(|entry| Some((entry.as_ref(), S::from_record(&entry.record)?)))
    }

    /// Looks up a record by name.
    pub fn get<S: RecordType>(&self, name: &str) -> Option<&S> {
        self.entry(name).map(|(_, one)| one)
    }

    /// Returns the names of a user's groups, including those derived from provider claims.
    pub fn groups_of<'p>(&'p self, user: &'p User) -> impl Iterator<Item = &'p String> {
        let claims = user
            .origin
            .iter()
            .flat_map(|from| from.claims.iter().map(|claim| format!("{}:{claim}", from.provider)));
        user.groups.iter().chain(claims.filter_map(|claim| self.claimed.get(&claim)).flatten())
    }

    /// Resolves an identity's permissions at time `now`.
    ///
    /// # Errors
    ///
    /// Fails if the user, token or socket does not exist, the user is disabled, or the token has expired.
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
                    shares: Arc::clone(&self.shares),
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
        Ok(Permissions {
            user: Some(name.into()),
            of_user,
            shares: Arc::clone(&self.shares),
            ..Permissions::default()
        })
    }

    /// Returns the users who can grant any permission.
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
