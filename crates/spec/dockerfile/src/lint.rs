//! A warning points at a weakness of a Dockerfile. The rules, their names and texts are those of `docker build --check`.

mod checks;
mod rule;
pub(crate) mod structure;

pub use checks::Checks;
pub use rule::Rule;

use crate::instruction::SourceText;
use crate::source::Lines;

/// What a rule found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    /// The rule.
    pub rule: Rule,
    /// What is wrong here.
    pub message: String,
    /// Where.
    pub lines: Lines,
}

impl Warning {
    /// The form in which clients print it: `RULE: MESSAGE (line N)`.
    pub fn short(&self) -> String {
        format!("{}: {} (line {})", self.rule.name(), self.message, self.lines.first)
    }
}

/// Nobody reads more of them, and each costs time.
const MAX_WARNINGS: usize = 1_000;

/// Collects warnings, without those that the Dockerfile does not want.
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

    /// Adds a warning about an instruction. A comment above it can turn the rule off.
    pub fn warn(&mut self, rule: Rule, written: &SourceText, message: impl FnOnce() -> String) {
        self.warn_at(rule, written.lines, &written.comments, message);
    }

    /// Adds a warning about some lines.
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
