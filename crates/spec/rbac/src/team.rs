//! What the containers and services of a team may use besides the team's own objects.

use crate::record::Team;
use crate::rules::{Roles, Rules};
use crate::{Operation, Verb};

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
