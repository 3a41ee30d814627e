//! Errors from variable expansion and quote removal.

use crate::quote;

/// Error from expanding a word.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("failed to process {}: {cause}", quote::text(.word))]
pub struct InvalidWord {
    /// The offending word, truncated if it is long.
    pub word: String,
    /// The specific problem.
    pub cause: SubstitutionError,
}

/// Reason why a word cannot be expanded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SubstitutionError {
    /// A single or double quote is not closed.
    #[error("unexpected end of statement while looking for matching {0}")]
    OpenQuote(&'static str),
    /// `${` is not closed.
    #[error("syntax error: missing '}}'")]
    OpenBrace,
    /// A `${V/pattern/replacement}` expression is missing its second slash.
    #[error("syntax error: missing '/' in ${{}}")]
    OpenPattern,
    /// The variable name is missing, as in `${}`, `${:}` or `${{`.
    #[error("syntax error: bad substitution")]
    Bad,
    /// A shell-only modifier such as `${V=x}` is used.
    #[error("unsupported modifier ({0}) in substitution")]
    Modifier(String),
    /// A required variable (`${V?message}`) is not set.
    #[error("{name}: {message}")]
    Required {
        /// Name of the variable.
        name: String,
        /// The custom or default error message.
        message: String,
    },
    /// A pattern contains an invalid escape sequence.
    #[error("invalid pattern ({pattern}) in substitution: invalid escape '\\{escaped}'")]
    Pattern {
        /// The offending pattern.
        pattern: String,
        /// The character after the backslash.
        escaped: char,
    },
    /// Pattern matching exceeded its step limit.
    #[error("the substitution pattern takes too many steps to match")]
    Costly,
    /// Substitutions exceed the nesting limit.
    #[error("substitutions are nested too deeply")]
    Deep,
    /// The expanded word exceeds the size limit.
    #[error("the result of variable expansion is too large")]
    Large,
}
