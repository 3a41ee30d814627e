//! An error says why a Dockerfile cannot be built, and which of its lines are to blame.
//!
//! Messages are those of BuildKit, because people search for them.

mod build;
mod instruction;
mod word;

pub use build::{InvalidFile, InvalidGitQuery, InvalidPlan, InvalidStep};
pub use instruction::{InvalidFlag, InvalidInstruction, InvalidMount};
pub use word::{InvalidWord, SubstitutionError};

use crate::source::{Lines, excerpt};
use std::fmt;

/// Why a Dockerfile cannot be built.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// What is wrong.
    pub problem: Problem,
    /// Where, if it is at one place.
    pub lines: Option<Lines>,
}

/// What is wrong with a Dockerfile.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// The file as a whole.
    #[error(transparent)]
    File(#[from] InvalidFile),
    /// An instruction's form.
    #[error(transparent)]
    Instruction(#[from] InvalidInstruction),
    /// A word whose variables cannot be replaced.
    #[error(transparent)]
    Word(#[from] InvalidWord),
    /// What the stages ask of each other.
    #[error(transparent)]
    Plan(#[from] InvalidPlan),
    /// What an instruction means, now that its variables are known.
    #[error(transparent)]
    Step(#[from] InvalidStep),
}

impl Error {
    /// A problem at these lines.
    pub fn at(lines: Lines, problem: impl Into<Problem>) -> Error {
        Error { problem: problem.into(), lines: Some(lines) }
    }

    /// A problem that is at no single place.
    pub fn new(problem: impl Into<Problem>) -> Error {
        Error { problem: problem.into(), lines: None }
    }

    /// The lines to blame, as BuildKit shows them; empty if there are none. `text` is the whole file.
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

/// The beginning of a text of the user, short enough for a message.
pub(crate) fn shown(text: &str) -> String {
    const MAX_DISPLAYED_LEN: usize = 300;
    match text.char_indices().nth(MAX_DISPLAYED_LEN) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
