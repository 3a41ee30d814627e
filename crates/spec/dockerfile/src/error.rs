//! Dockerfile errors with their source lines.
//!
//! Messages match BuildKit's so that users can search for them.

mod build;
mod instruction;
mod word;

pub use build::{InvalidFile, InvalidGitQuery, InvalidPlan, InvalidStep};
pub use instruction::{InvalidFlag, InvalidInstruction, InvalidMount};
pub use word::{InvalidWord, SubstitutionError};

use crate::source::{Lines, excerpt};
use std::fmt;

/// Error from parsing, planning or evaluating a Dockerfile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// The specific problem.
    pub problem: Problem,
    /// Source lines, or `None` if the error has no single location.
    pub lines: Option<Lines>,
}

/// Category and details of a Dockerfile error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// A file-level error.
    #[error(transparent)]
    File(#[from] InvalidFile),
    /// A syntax error in an instruction.
    #[error(transparent)]
    Instruction(#[from] InvalidInstruction),
    /// A variable expansion error.
    #[error(transparent)]
    Word(#[from] InvalidWord),
    /// An error in resolving stages.
    #[error(transparent)]
    Plan(#[from] InvalidPlan),
    /// An instruction that is invalid after variable expansion.
    #[error(transparent)]
    Step(#[from] InvalidStep),
}

impl Error {
    /// Creates an error located at `lines`.
    pub fn at(lines: Lines, problem: impl Into<Problem>) -> Error {
        Error { problem: problem.into(), lines: Some(lines) }
    }

    /// Creates an error without a location.
    pub fn new(problem: impl Into<Problem>) -> Error {
        Error { problem: problem.into(), lines: None }
    }

    /// Renders the offending lines of the Dockerfile `text` in BuildKit's format. Returns an empty string if
    /// there is no location.
    pub fn excerpt(&self, file: &str, text: &str) -> String {
        self.lines.map_or_else(String::new, |lines| excerpt(file, text, lines))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let (Problem::Instruction(_), Some(lines)) = (&self.problem, self.lines) {
            write!(f, "dockerfile parse error on line {}: ", lines.first)?;
        }
        self.problem.fmt(f)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.problem.source()
    }
}

/// Truncates user input for inclusion in a message.
pub(crate) fn shown(text: &str) -> String {
    const MAX_DISPLAYED_LEN: usize = 300;
    match text.char_indices().nth(MAX_DISPLAYED_LEN) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
