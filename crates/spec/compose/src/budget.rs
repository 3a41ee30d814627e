//! Size budget that bounds the expansion of aliases, `extends`, `include` and variables.

use crate::error::Limit;
use std::cell::Cell;

/// Maximum number of copied nodes. At a few hundred bytes per node, this caps a project at a few hundred
/// megabytes.
const MAX_NODES: u64 = 1_000_000;
/// Number of string bytes charged as one node.
const CHARS_PER_NODE: u64 = 64;

/// Remaining budget, in nodes.
#[derive(Debug)]
pub struct Budget(Cell<u64>);

impl Default for Budget {
    fn default() -> Budget {
        Budget(Cell::new(MAX_NODES))
    }
}

impl Budget {
    /// Charges for inserting or scanning `text`.
    pub fn write(&self, text: &str) -> Result<(), Limit> {
        self.spend(text.len() as u64 / CHARS_PER_NODE)
    }

    /// Charges for `amount` copied nodes.
    pub fn spend(&self, amount: u64) -> Result<(), Limit> {
        self.0.set(self.0.get().checked_sub(amount).ok_or(Limit::Size)?);
        Ok(())
    }
}
