//! Maps OIDC identities to cluster users. Performs no I/O.

use super::id_token::Claims;
use gantry_rbac::Policy;
use gantry_rbac::edit::{self, InvalidEdit, Step};
use gantry_rbac::record::{Group, Origin, Provider, RecordType, User};
use serde_json::Value;
use std::collections::BTreeSet;

/// The maximum number of groups per user, and the maximum length of a group name in bytes. These limits exist
/// because each user's groups are replicated to every node.
const GROUP_LIMITS: (usize, usize) = (100, 256);
/// The maximum number of users without any permissions that one provider can create. Some providers let
/// anyone sign up, so the number of such users would otherwise be unbounded.
const MAX_UNPRIVILEGED_USERS: usize = 1000;

/// The reason that a user who authenticated with a provider cannot log in.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    #[error(
        "the provider {provider} did not return the claim {claim}, which is used as the user name. An \
         administrator can choose another claim: gantry provider update {provider} --name-claim email"
    )]
    NoNameClaim { provider: String, claim: String },
    #[error(
        "the provider {provider} has not verified your email address, so the address cannot be used as \
         your user name"
    )]
    UnverifiedEmail { provider: String },
    #[error("the user {0} is disabled")]
    Disabled(String),
    #[error(transparent)]
    Invalid(#[from] InvalidEdit),
    #[error(
        "the name {0} belongs to another user of the cluster. An administrator can remove that user or \
         choose a different --name-claim"
    )]
    NameTaken(String),
    #[error(
        "cannot create your account because this provider has reached its limit of {} users without \
         permissions. Ask an administrator to remove some of those users",
        MAX_UNPRIVILEGED_USERS
    )]
    TooManyUsers,
}

/// A user as described by a provider's claims.
pub struct OidcUser {
    /// The name to give a new user, or an error that explains why the claims contain no usable name.
    name: Result<String, LoginError>,
    origin: Origin,
}

/// Looks up a claim by name, or by a dotted path such as `realm_access.roles`.
pub fn claim<'c>(claims: &'c Claims, name: &str) -> Option<&'c Value> {
    let nested = || {
        let mut path = name.split('.');
        let first = claims.get(path.next()?)?;
        path.try_fold(first, |value, part| value.get(part))
    };
    claims.get(name).or_else(nested)
}

impl OidcUser {
    /// Builds the user from the claim sets in `sources`. If a claim appears in several sets, the value from
    /// the earliest set is used.
    pub fn from_claims(provider: &Provider, sources: &[Claims]) -> Self {
        let first = |name: &str| sources.iter().find_map(|claims| claim(claims, name));
        let groups = match first(&provider.groups_claim) {
            Some(Value::Array(many)) => many.as_slice(),
            one => one.map(std::slice::from_ref).unwrap_or_default(),
        };
        let groups = groups.iter().filter_map(Value::as_str).filter(|group| group.len() <= GROUP_LIMITS.1);
        let origin = Origin {
            provider: provider.name.clone(),
            subject: first("sub").and_then(Value::as_str).unwrap_or_default().to_owned(),
            claims: groups.map(str::to_owned).collect(),
        };
        let Provider { name: at, name_claim, .. } = provider;
        let is_verified = |address: &str| {
            let is_true = |value: &Value| *value == true || value == "true";
            sources.iter().any(|claims| {
                claims.get("email").is_some_and(|own| own == address)
                    && claims.get("email_verified").is_some_and(is_true)
            })
        };
        // Users can set these two claims themselves, so an email address in them must be verified.
        let is_address =
            |name: &str| name_claim == "email" || name_claim == "preferred_username" && name.contains('@');
        let name = match first(name_claim).and_then(Value::as_str) {
            None => Err(LoginError::NoNameClaim { provider: at.clone(), claim: name_claim.clone() }),
            Some(name) if is_address(name) && !is_verified(name) => {
                Err(LoginError::UnverifiedEmail { provider: at.clone() })
            }
            Some(name) => Ok(name.to_owned()),
        };
        Self { name, origin }
    }

    /// Returns the cluster username and the RBAC edit that creates or updates that user. Existing users are
    /// matched by the OIDC `sub` claim, because names can change.
    pub fn admit(mut self, policy: &Policy) -> Result<(String, Step), LoginError> {
        self.keep_few_groups(policy);
        let Self { name, origin } = self;
        let is_same = |own: &Origin| (&own.provider, &own.subject) == (&origin.provider, &origin.subject);
        match policy.all::<User>().find(|(_, user)| user.origin.as_ref().is_some_and(is_same)) {
            Some((_, user)) if user.disabled => Err(LoginError::Disabled(user.name.clone())),
            Some((entry, user)) if user.origin.as_ref() == Some(&origin) => {
                Ok((user.name.clone(), Step::Rely(User::key(&user.name), entry.version)))
            }
            Some((entry, user)) => {
                let changed = User { origin: Some(origin), ..user.clone() };
                Ok((user.name.clone(), Step::Replace(changed.into(), entry.version)))
            }
            None => {
                let user = User { name: name?, origin: Some(origin), ..User::default() };
                check_new(policy, &user)?;
                Ok((user.name.clone(), Step::Create(user.into())))
            }
        }
    }

    /// Truncates the group list to the limit, preferring groups that the policy references.
    fn keep_few_groups(&mut self, policy: &Policy) {
        let named: BTreeSet<&String> = policy.all::<Group>().flat_map(|(_, group)| &group.claims).collect();
        let mut all: Vec<String> = std::mem::take(&mut self.origin.claims).into_iter().collect();
        all.sort_by_cached_key(|group| !named.contains(&format!("{}:{group}", self.origin.provider)));
        self.origin.claims = all.into_iter().take(GROUP_LIMITS.0).collect();
    }
}

fn check_new(policy: &Policy, new: &User) -> Result<(), LoginError> {
    edit::check(&new.clone().into())?;
    let users = || policy.all::<User>().map(|(_, user)| user);
    if users().any(|user| user.name.eq_ignore_ascii_case(&new.name)) {
        return Err(LoginError::NameTaken(new.name.clone()));
    }
    let provider = |user: &User| user.origin.as_ref().map(|origin| origin.provider.clone());
    let is_guest = |user: &User| user.grants.is_empty() && policy.groups_of(user).next().is_none();
    if is_guest(new)
        && users().filter(|user| provider(user) == provider(new) && is_guest(user)).count()
            >= MAX_UNPRIVILEGED_USERS
    {
        return Err(LoginError::TooManyUsers);
    }
    Ok(())
}
