//! Atomic edits to RBAC records. The leader validates each edit against all other records.

use crate::record::{
    self, Entry, Group, Invitation, Password, Provider, ROOT, Record, RecordType, Role, Socket, Token, Totp,
    User,
};
use crate::{Grant, Identity, InvalidName, Kind, Operation, Policy, Verb, grant, role};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of sessions per user. If a new session would exceed the limit, the user's oldest
/// session is removed.
const MAX_SESSIONS_PER_USER: usize = 50;
/// Maximum combined number of tokens and scoped sockets per user. Login sessions do not count toward this
/// limit.
const MAX_CREDENTIALS_PER_USER: usize = 200;
/// Maximum description length, in bytes.
const MAX_DESCRIPTION_LEN: usize = 200;

/// One step of an edit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Adds a record, which must not exist yet.
    Create(Record),
    /// Replaces a record if its current version matches.
    Replace(Record, u64),
    /// Adds or replaces a record. Setting a password revokes the user's sessions.
    Set(Record),
    /// Removes the record with this key. Removing a user also removes their password, tokens, sockets and
    /// invitations, and removing a password also removes the second factor.
    /// Removing a provider also removes its users.
    Remove(String),
    /// Asserts that the record with this key still has this version, without modifying the record. The whole
    /// edit fails on a mismatch.
    Rely(String, u64),
    /// Asserts that there is no user yet.
    NoUsers,
    /// Allows the edit to remove the last user. This disables access control, so every API client is then
    /// treated as root.
    Reopen,
}

/// The error returned when an edit is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EditError {
    /// A record or the resulting policy is invalid.
    #[error(transparent)]
    Invalid(#[from] InvalidEdit),
    /// No record has this key.
    #[error("no such {}", .0.replacen('/', ": ", 1))]
    Missing(String),
    /// A record with this key already exists.
    #[error("{} already exists", display_key(.0))]
    Exists(String),
    /// The record with this key was modified concurrently.
    #[error("{} was modified concurrently; try again", display_key(.0))]
    Changed(String),
}

/// The rule that an edit would break.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidEdit {
    /// The name of a record is invalid.
    #[error(transparent)]
    Name(#[from] InvalidName),
    /// A record is invalid on its own, independent of other records.
    #[error("{}: {reason}", display_key(key))]
    Record {
        /// The key of the record.
        key: String,
        /// The reason the record was rejected.
        reason: InvalidRecord,
    },
    /// The user has reached the limit on tokens and sockets.
    #[error(
        "{0} has reached the limit of {MAX_CREDENTIALS_PER_USER} tokens and sockets; remove a token or \
         socket first"
    )]
    TooManyCredentials(String),
    /// A role would be removed while a record refers to it.
    #[error("cannot remove role {role}: it is still granted to {}", display_key(key))]
    RoleInUse {
        /// The key of the record.
        key: String,
        /// The name of the role.
        role: String,
    },
    /// A term in a grant is neither a role nor a verb.
    #[error("{name} is neither a role ({}) nor a verb ({})", roles.join(", "), verbs())]
    UnknownRole {
        /// The unknown term.
        name: String,
        /// Names of up to 20 existing roles.
        roles: Vec<String>,
    },
    /// No team has this name.
    #[error("no such team: {0}. To create it, run `gantry team create {0}`")]
    UnknownTeam(String),
    /// A team would be removed while a record refers to it.
    #[error(
        "cannot remove team {team}: {} still refers to it, in {grant}. Remove that first",
        display_key(key)
    )]
    TeamInUse {
        /// The grant or share that names the team.
        grant: String,
        /// The key of the record.
        key: String,
        /// The name of the team.
        team: String,
    },
    /// No group has this name.
    #[error("no such group: {0}")]
    UnknownGroup(String),
    /// The edit would remove the last administrator while other users or providers remain. Holds the
    /// administrator's name.
    #[error("{0} is the last administrator; create another administrator first")]
    LastAdministrator(String),
    /// The edit would remove the last user but does not include [`Step::Reopen`]. Holds the user's name.
    #[error(
        "{0} is the last administrator. Removing this user disables access control. Anyone who can reach \
         the API would then have root access. To remove the user anyway, use --force"
    )]
    LastUser(String),
    /// The cluster would have users or providers, but no administrator.
    #[error("the cluster needs an administrator first; run `gantry user create NAME --grant administrator`")]
    NoAdministrator,
}

/// The error returned for an invalid record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRecord {
    /// A user has the reserved name [`ROOT`].
    #[error("the name is reserved for the root account on each node")]
    Root,
    /// A role has the name of a built-in role.
    #[error("the name is reserved for a built-in role")]
    BuiltInRole,
    /// A role name conflicts with a verb.
    #[error("the name is reserved for a verb")]
    VerbAsRole,
    /// A role grants other roles.
    #[error("a role cannot grant other roles. A role can only grant the verbs {}", verbs())]
    NestedRole,
    /// The description is too long or has control characters.
    #[error("the description must be one line of at most {MAX_DESCRIPTION_LEN} bytes")]
    Description,
    /// A group claim does not name a provider.
    #[error("a claim must have the form PROVIDER:GROUP")]
    Claim,
    /// A team's allowance has a grant that does not name exactly what it allows.
    #[error(
        "a team can be allowed only to use or read, with kind=. Other teams' objects need team=, as in \
         use,kind=network,team=default,name=proxy. Access to the host takes no team= or label=, as in \
         use,kind=host-mount,name=/srv/shop"
    )]
    Allowance,
    /// A socket has no grants.
    #[error("at least one grant is required, such as --only read")]
    NoGrants,
    /// A token or a socket has too many grants.
    #[error(
        "at most {MAX_CREDENTIALS_PER_USER} grants are allowed. If you need more, combine the grants into \
         a role"
    )]
    TooManyGrants,
}

fn display_key(key: &str) -> String {
    key.replacen('/', " ", 1)
}

/// The store writes that implement an edit.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// New and changed entries. The store assigns their versions.
    pub put: Vec<Entry>,
    /// Keys of the entries to remove, including expired tokens.
    pub remove: Vec<String>,
}

type Entries = BTreeMap<String, Arc<Entry>>;

/// Validates `steps` against the policy `before` and returns the resulting store writes.
///
/// # Errors
///
/// Fails if a record is invalid, missing, already exists or has an unexpected version. Also fails if the
/// result would exceed a user's credential limit, refer to an unknown role or group, or lack an
/// administrator.
pub fn apply(before: &Policy, steps: &[Step], now: Timestamp) -> Result<Outcome, EditError> {
    let mut entries = before.entries().clone();
    for step in steps {
        take(&mut entries, step, now)?;
    }
    drop_orphans(&mut entries, now);
    let after = without_void_invitations(Policy::new(entries.into_values()), now);
    check_references(before, &after)?;
    check_administrator(before, &after, steps)?;
    let is_new =
        |entry: &&Arc<Entry>| before.entries().get(&entry.key).is_none_or(|old| !Arc::ptr_eq(old, entry));
    Ok(Outcome {
        put: after.entries().values().filter(is_new).map(|entry| Entry::clone(entry)).collect(),
        remove: before.entries().keys().filter(|key| !after.entries().contains_key(*key)).cloned().collect(),
    })
}

fn take(entries: &mut Entries, step: &Step, now: Timestamp) -> Result<(), EditError> {
    let rely = |key: &str, version: u64| match entries.get(key) {
        None => Err(EditError::Missing(key.to_owned())),
        Some(entry) if entry.version != version => Err(EditError::Changed(key.to_owned())),
        Some(_) => Ok(()),
    };
    let record = match step {
        Step::Reopen => return Ok(()),
        Step::NoUsers => {
            let user = entries.values().find(|entry| matches!(entry.record, Record::User(_)));
            return user.map_or(Ok(()), |user| Err(EditError::Exists(user.key.clone())));
        }
        Step::Rely(key, version) => return rely(key, *version),
        Step::Remove(key) => {
            return entries.remove(key).map(drop).ok_or_else(|| EditError::Missing(key.clone()));
        }
        Step::Create(record) if entries.contains_key(&record.key()) => {
            return Err(EditError::Exists(record.key()));
        }
        Step::Replace(record, version) => rely(&record.key(), *version).map(|()| record)?,
        Step::Create(record) | Step::Set(record) => record,
    };
    check(record)?;
    if let Some(user) = owner(record).filter(|user| !entries.contains_key(&User::key(user))) {
        return Err(EditError::Missing(User::key(user)));
    }
    enforce_limits(entries, record, now)?;
    // Otherwise enabling the user would revive a stolen session.
    if let Record::User(User { name, disabled: true, .. }) = record {
        entries
            .retain(|_, it| Token::from_record(&it.record).is_none_or(|it| !it.session || it.user != *name));
    }
    // Someone else may have known the old password.
    if let Record::Password(Password { name, .. }) = record {
        entries.retain(|_, it| Invitation::from_record(&it.record).is_none_or(|it| it.inviter != *name));
        if let Some(Record::Totp(totp)) =
            entries.get_mut(&Totp::key(name)).map(|it| &mut Arc::make_mut(it).record)
        {
            (totp.failures, totp.retry_at) = Default::default();
        }
    }
    let key = record.key();
    let (version, created_at) = entries.get(&key).map_or((0, now), |old| (old.version, old.created_at));
    entries.insert(key.clone(), Arc::new(Entry { key, version, created_at, record: record.clone() }));
    Ok(())
}

/// Removes the invitations of those who may no longer create users, so that restoring that right revives
/// none.
fn without_void_invitations(policy: Policy, now: Timestamp) -> Policy {
    let may_invite = |user: &String| {
        let permissions = policy.permissions(&Identity::User(user.clone()), now);
        permissions.is_ok_and(|it| it.allow(&Operation::on_all(Verb::Create, Kind::Rights)))
    };
    let is_valid =
        |it: &Invitation| if it.inviter.is_empty() { policy.has_users() } else { may_invite(&it.inviter) };
    if policy.all::<Invitation>().all(|(_, it)| is_valid(it)) {
        return policy;
    }
    Policy::new(
        policy
            .entries()
            .values()
            .filter(|it| Invitation::from_record(&it.record).is_none_or(is_valid))
            .cloned(),
    )
}

/// Returns the user who owns a password, token or socket record.
fn owner(record: &Record) -> Option<&str> {
    match record {
        Record::Password(Password { name: user, .. }) | Record::Token(Token { user, .. }) => Some(user),
        Record::Socket(Socket { user, .. }) if !user.is_empty() => Some(user),
        _ => None,
    }
}

/// Enforces the per-user limits when the record `new` is added:
///
/// - If `new` is a password, all of the user's sessions are revoked.
/// - If `new` is a session that exceeds the limit, the user's oldest sessions are removed.
/// - If `new` is a token or socket that exceeds the limit, the edit is rejected.
///
/// The limits exist because sessions, tokens and sockets are replicated to every node.
fn enforce_limits(entries: &mut Entries, new: &Record, now: Timestamp) -> Result<(), EditError> {
    let Some(user) = owner(new) else { return Ok(()) };
    let key = new.key();
    let own = entries.values().filter(|entry| owner(&entry.record) == Some(user) && entry.key != key);
    let own =
        own.filter(|entry| Token::from_record(&entry.record).is_none_or(|token| token.expires_at > now));
    let is_session = |record: &Record| Token::from_record(record).is_some_and(|token| token.session);
    let (mut sessions, others): (Vec<_>, Vec<_>) = own.cloned().partition(|entry| is_session(&entry.record));
    let kept = match new {
        Record::Password(_) => 0,
        _ if is_session(new) => MAX_SESSIONS_PER_USER - 1,
        _ if others.len() < MAX_CREDENTIALS_PER_USER => MAX_SESSIONS_PER_USER,
        _ => return Err(InvalidEdit::TooManyCredentials(user.to_owned()).into()),
    };
    sessions.sort_by_key(|entry| std::cmp::Reverse(entry.version));
    sessions.iter().skip(kept).for_each(|old| drop(entries.remove(&old.key)));
    Ok(())
}

fn drop_orphans(entries: &mut Entries, now: Timestamp) {
    let mut drop_where = |needs: &dyn Fn(&Record) -> Option<String>| {
        let is_orphan =
            |entry: &&Arc<Entry>| needs(&entry.record).is_some_and(|key| !entries.contains_key(&key));
        let orphans: Vec<String> =
            entries.values().filter(is_orphan).map(|entry| entry.key.clone()).collect();
        orphans.iter().for_each(|key| drop(entries.remove(key)));
    };
    drop_where(&|record| Some(Provider::key(&User::from_record(record)?.origin.as_ref()?.provider)));
    drop_where(&|record| owner(record).map(User::key));
    drop_where(&|record| Some(Password::key(&Totp::from_record(record)?.name)));
    entries.retain(|_, entry| match &entry.record {
        Record::Token(Token { expires_at, .. }) | Record::Invitation(Invitation { expires_at, .. }) => {
            *expires_at > now
        }
        _ => true,
    });
}

/// Validates a record independently of all others.
///
/// # Errors
///
/// Returns [`InvalidEdit::Name`] for a malformed name, or [`InvalidEdit::Record`] for a reserved name or an
/// invalid description, claim or grant list.
pub fn check(record: &Record) -> Result<(), InvalidEdit> {
    let key = record.key();
    let (noun, name) = key.split_once('/').unwrap_or_default();
    record::check_name(noun, name)?;
    let refused = |reason: InvalidRecord| Err(InvalidEdit::Record { key: key.clone(), reason });
    let is_word = || name == grant::ALL || Verb::ALL.iter().any(|verb| verb.as_str() == name);
    match record {
        Record::User(_) if name.eq_ignore_ascii_case(ROOT) => refused(InvalidRecord::Root),
        Record::Role(_) if role::built_in().iter().any(|role| role.name == name) => {
            refused(InvalidRecord::BuiltInRole)
        }
        Record::Role(_) if is_word() => refused(InvalidRecord::VerbAsRole),
        Record::Role(role) if role.grants.iter().any(|grant| !grant.roles.is_empty()) => {
            refused(InvalidRecord::NestedRole)
        }
        Record::Role(Role { description, .. })
        | Record::Token(Token { description, .. })
        | Record::Invitation(Invitation { description, .. })
            if description.len() > MAX_DESCRIPTION_LEN || description.contains(char::is_control) =>
        {
            refused(InvalidRecord::Description)
        }
        Record::Group(group) if group.claims.iter().any(|claim| !claim.contains(':')) => {
            refused(InvalidRecord::Claim)
        }
        Record::Team(team) if !team.allow.iter().all(is_allowance) => refused(InvalidRecord::Allowance),
        Record::Socket(socket) if socket.only.is_empty() => refused(InvalidRecord::NoGrants),
        Record::Token(Token { only, .. }) | Record::Socket(Socket { only, .. })
            if only.len() > MAX_CREDENTIALS_PER_USER =>
        {
            refused(InvalidRecord::TooManyGrants)
        }
        _ => Ok(()),
    }
}

fn is_allowance(grant: &Grant) -> bool {
    let has_selectors =
        |is_workload: bool| if is_workload { grant.team().is_some() } else { grant.labels.is_empty() };
    grant.roles.is_empty()
        && grant.verbs.iter().all(|verb| matches!(verb, Verb::Use | Verb::Read))
        && !grant.kinds.is_empty()
        && grant.kinds.iter().all(|kind| has_selectors(kind.is_workload()))
}

fn verbs() -> String {
    Verb::ALL.iter().map(|verb| verb.as_str()).chain([grant::ALL]).collect::<Vec<_>>().join(", ")
}

/// Checks that all referenced roles, teams and groups exist. The grant parser treats any unknown word as a
/// role name, so this check also catches misspelled verbs.
fn check_references(before: &Policy, policy: &Policy) -> Result<(), InvalidEdit> {
    let built_in = role::built_in();
    let is_role =
        |name: &str| policy.get::<Role>(name).is_some() || built_in.iter().any(|role| role.name == name);
    for entry in policy.entries().values() {
        if let Some(name) =
            entry.record.grants().iter().flat_map(|grant| &grant.roles).find(|name| !is_role(name))
        {
            let own = policy.all::<Role>().map(|(_, role)| role);
            let roles = built_in.iter().chain(own).map(|role| role.name.clone()).take(20).collect();
            return Err(match before.get::<Role>(name) {
                Some(_) => InvalidEdit::RoleInUse { key: entry.key.clone(), role: name.clone() },
                None => InvalidEdit::UnknownRole { name: name.clone(), roles },
            });
        }
        let mut teams = entry.record.grants().iter().filter_map(|it| Some((it, it.team()?)));
        if let Some((grant, name)) = teams.find(|(_, team)| !policy.has_team(team)) {
            return Err(match before.has_team(name) {
                true => InvalidEdit::TeamInUse {
                    grant: grant.to_string(),
                    key: entry.key.clone(),
                    team: name.to_owned(),
                },
                false => InvalidEdit::UnknownTeam(name.to_owned()),
            });
        }
        let mut groups = User::from_record(&entry.record).into_iter().flat_map(|user| &user.groups);
        if let Some(name) = groups.find(|name| policy.get::<Group>(name).is_none()) {
            return Err(InvalidEdit::UnknownGroup(name.clone()));
        }
    }
    Ok(())
}

/// Checks that at least one local user is still an administrator. Users who log in through OpenID Connect do
/// not count, because their provider may be unavailable or change its claims.
fn check_administrator(before: &Policy, after: &Policy, steps: &[Step]) -> Result<(), InvalidEdit> {
    let own = |policy: &Policy| {
        policy.administrators().find(|user| user.origin.is_none()).map(|user| user.name.clone())
    };
    let needs_one = after.has_users() || after.all::<Provider>().next().is_some();
    let is_open = !needs_one && (!before.has_users() || steps.contains(&Step::Reopen));
    if is_open || own(after).is_some() {
        return Ok(());
    }
    Err(match own(before) {
        Some(last) if needs_one => InvalidEdit::LastAdministrator(last),
        Some(last) => InvalidEdit::LastUser(last),
        None => InvalidEdit::NoAdministrator,
    })
}
