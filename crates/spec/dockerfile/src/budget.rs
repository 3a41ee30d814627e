//! Work budget for evaluation. Without it, variables that double on each line would grow exponentially.

use crate::error::{Error, InvalidPlan};

/// Total budget in bytes and steps. Real Dockerfiles use less than 1% of it.
const LIMIT: usize = 1 << 28;

/// Counter of the work done so far.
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
