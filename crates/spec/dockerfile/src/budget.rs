//! A budget limits the work that a Dockerfile can cause: variables may double their values with each line.

use crate::error::{Error, InvalidPlan};

/// Bytes and steps that may be spent. Real Dockerfiles need less than a hundredth.
const LIMIT: usize = 1 << 28;

/// What was spent.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    spent: usize,
}

impl Budget {
    /// Takes note of work before it is done.
    pub fn spend(&mut self, work: usize) -> Result<(), Error> {
        self.spent = self.spent.saturating_add(work);
        if self.spent > LIMIT { Err(Error::new(InvalidPlan::TooLarge)) } else { Ok(()) }
    }
}
