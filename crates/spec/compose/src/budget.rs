//! Size budget that bounds the expansion of aliases, `extends`, `include` and variables.

use crate::error::Limit;
use crate::tree::{Node, Value};
use std::cell::Cell;

/// The maximum number of YAML nodes that may be copied while a project is loaded. Each node takes a few
/// hundred bytes, so this limit caps a project's memory use at a few hundred megabytes.
const MAX_NODES: u64 = 1_000_000;
/// Number of string bytes that count as one YAML node against the size budget.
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
    /// Deducts the cost of inserting or scanning `text` from the size budget.
    pub fn write(&self, text: &str) -> Result<(), Limit> {
        self.spend(text.len() as u64 / CHARS_PER_NODE)
    }

    /// Deducts the cost of copying `node`, including its keys and strings, which later stages expand.
    pub fn copy(&self, node: &Node) -> Result<(), Limit> {
        self.spend(1)?;
        match &node.value {
            Value::Text(text) | Value::Time(text) => self.write(text),
            Value::List(list) => list.iter().try_for_each(|item| self.copy(item)),
            Value::Map(map) => {
                map.iter().try_for_each(|(key, value)| self.write(key).and_then(|()| self.copy(value)))
            }
            _ => Ok(()),
        }
    }

    /// Deducts `amount` copied YAML nodes from the size budget.
    pub fn spend(&self, amount: u64) -> Result<(), Limit> {
        self.0.set(self.0.get().checked_sub(amount).ok_or(Limit::Size)?);
        Ok(())
    }
}
