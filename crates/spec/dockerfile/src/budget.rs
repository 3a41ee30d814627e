//! Limits the work done while evaluating a Dockerfile. Without a limit, a Dockerfile that doubles a variable
//! on each line would need exponential time and memory.

use crate::error::{Error, InvalidPlan};

/// Total work allowed, counted as bytes processed plus pattern-matching steps. Real Dockerfiles use less than
/// 1% of this limit.
const LIMIT: usize = 1 << 28;

/// Tracks how much of the evaluation work limit (`LIMIT`) has been used.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    spent: usize,
}

impl Budget {
    /// Charges `work` to the budget, failing if the limit is exceeded.
    pub fn spend(&mut self, work: usize) -> Result<(), Error> {
        self.spent = self.spent.saturating_add(work);
        if self.spent > LIMIT { Err(Error::new(InvalidPlan::TooLarge)) } else { Ok(()) }
    }
}
