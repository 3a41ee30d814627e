//! What the containers and services of a team may use besides the team's own objects, and how much it may
//! have.

use crate::record::Team;
use crate::rules::{Roles, Rules};
use crate::{Labels, Limit, Operation, Verb};
use gantry_model::team::{DEFAULT_TEAM, team_of};
use std::borrow::Borrow;

/// The compiled [`Team::allow`].
#[derive(Debug, Default)]
pub struct Allowance(Rules);

impl Allowance {
    /// Compiles the allowance of a team.
    pub fn new(team: &Team) -> Self {
        Self(Rules::from_grants(&team.allow, &Roles::new()))
    }

    /// Returns whether the allowance has `operation`. What may be used may also be read.
    pub fn covers(&self, operation: &Operation<'_>) -> bool {
        match operation.verb {
            Verb::Use => self.0.allows(operation),
            Verb::Read => {
                self.0.allows(operation) || self.0.allows(&Operation { verb: Verb::Use, ..*operation })
            }
            _ => false,
        }
    }
}

/// The limits of one team. They keep a team from exhausting a manager or a node, and are far above ordinary
/// use.
#[derive(Debug, Clone, Copy)]
pub struct Limits<'t> {
    /// The name of the team.
    pub team: &'t str,
    /// Its record, which the default team may lack.
    pub record: Option<&'t Team>,
}

/// The error returned when a write would take a team over a limit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "team {team} would have {wanted} {noun}, but its limit is {most}. An administrator can raise it: gantry team update \
     {team} --limit {limit}=NUMBER"
)]
pub struct LimitExceeded {
    team: String,
    limit: Limit,
    noun: String,
    wanted: u64,
    most: u64,
}

impl Limits<'_> {
    /// Returns a limit. The default team has only those that were set.
    pub fn get(self, limit: Limit) -> Option<u64> {
        let default = match limit {
            Limit::Tasks => 10_000,
            Limit::Objects => 2_000,
            Limit::Networks => 200,
            Limit::SecretBytes => 64 << 20,
            Limit::Connections => 1_024,
        };
        let own = self.record.and_then(|team| team.limits.get(&limit));
        own.copied().or((self.team != DEFAULT_TEAM).then_some(default))
    }

    /// Checks that the team may have `wanted` of something, which `noun` names in the plural. `wanted` is
    /// called only if there is a limit.
    ///
    /// # Errors
    ///
    /// Fails if that is more than the limit.
    pub fn check(self, limit: Limit, noun: &str, wanted: impl FnOnce() -> u64) -> Result<(), LimitExceeded> {
        let Some(most) = self.get(limit) else { return Ok(()) };
        match wanted() {
            wanted if wanted <= most => Ok(()),
            wanted => {
                Err(LimitExceeded { team: self.team.to_owned(), limit, noun: noun.to_owned(), wanted, most })
            }
        }
    }

    /// Checks that the team may have one more object. `existing` has the labels of all teams' objects of that
    /// kind.
    ///
    /// # Errors
    ///
    /// Fails if the team has reached the limit.
    pub fn check_another<L: Borrow<Labels>>(
        self,
        limit: Limit,
        noun: &str,
        existing: impl IntoIterator<Item = L>,
    ) -> Result<(), LimitExceeded> {
        let own = existing.into_iter().filter(|labels| team_of(labels.borrow()) == self.team);
        self.check(limit, noun, || own.count() as u64 + 1)
    }
}
