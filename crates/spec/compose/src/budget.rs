//! A budget limits what small files can grow into by aliases, `extends`, `include` and variables.

use crate::error::Limit;
use std::cell::Cell;

/// So many nodes may be copied. A node has some hundred bytes, so a project stays below a few hundred
/// megabytes.
const MAX_NODES: u64 = 1_000_000;
/// So many characters count as a node.
const CHARS_PER_NODE: u64 = 64;

/// What is left.
#[derive(Debug)]
pub struct Budget(Cell<u64>);

impl Default for Budget {
    fn default() -> Budget {
        Budget(Cell::new(MAX_NODES))
    }
}

impl Budget {
    /// Pays for a text that is inserted or searched.
    pub fn write(&self, text: &str) -> Result<(), Limit> {
        self.spend(text.len() as u64 / CHARS_PER_NODE)
    }

    /// Pays for copied nodes.
    pub fn spend(&self, amount: u64) -> Result<(), Limit> {
        self.0.set(self.0.get().checked_sub(amount).ok_or(Limit::Size)?);
        Ok(())
    }
}
