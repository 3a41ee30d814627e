//! Dockerfile linter. Rule names and messages match `docker build --check`.

mod checks;
mod rule;
pub(crate) mod structure;

pub use checks::Checks;
pub use rule::Rule;

use crate::instruction::SourceText;
use crate::source::Lines;

/// A lint rule violation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    /// The violated rule.
    pub rule: Rule,
    /// Description of this violation.
    pub message: String,
    /// Offending source lines.
    pub lines: Lines,
}

impl Warning {
    /// Formats the warning as clients print it: `RULE: MESSAGE (line N)`.
    pub fn short(&self) -> String {
        format!("{}: {} (line {})", self.rule.name(), self.message, self.lines.first)
    }
}

/// Maximum number of warnings, which bounds the linting time.
const MAX_WARNINGS: usize = 1_000;

/// Collects warnings for the enabled rules.
#[derive(Debug, Clone, Default)]
pub(crate) struct Linter {
    pub checks: Checks,
    pub warnings: Vec<Warning>,
    asked: usize,
}

impl Linter {
    pub fn new(checks: Checks) -> Linter {
        Linter { checks, ..Linter::default() }
    }

    /// Adds a warning for an instruction, unless a preceding comment disables the rule.
    pub fn warn(&mut self, rule: Rule, written: &SourceText, message: impl FnOnce() -> String) {
        self.warn_at(rule, written.lines, &written.comments, message);
    }

    /// Adds a warning at the given lines.
    pub fn warn_at(
        &mut self,
        rule: Rule,
        lines: Lines,
        comments: &[String],
        message: impl FnOnce() -> String,
    ) {
        self.asked += 1;
        if self.asked <= MAX_WARNINGS && self.checks.allow(rule, comments) {
            self.warnings.push(Warning { rule, message: message(), lines });
        }
    }
}
