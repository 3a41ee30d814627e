//! A word is invalid if its quotes or its variables cannot be understood.

use crate::quote;

/// A word whose quotes or variables cannot be replaced.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("failed to process {}: {cause}", quote::text(.word))]
pub struct InvalidWord {
    /// The word, or its beginning.
    pub word: String,
    /// Why.
    pub cause: SubstitutionError,
}

/// Why a word cannot be replaced.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SubstitutionError {
    /// `'` or `"` is open at the end.
    #[error("unexpected end of statement while looking for matching {0}")]
    OpenQuote(&'static str),
    /// `${` is open at the end.
    #[error("syntax error: missing '}}'")]
    OpenBrace,
    /// `${V/` has no second slash.
    #[error("syntax error: missing '/' in ${{}}")]
    OpenPattern,
    /// `${}`, `${:}` or `${{`.
    #[error("syntax error: bad substitution")]
    Bad,
    /// `${V=x}` and others that only shells know.
    #[error("unsupported modifier ({0}) in substitution")]
    Modifier(String),
    /// `${V?message}` and there is no `V`.
    #[error("{name}: {message}")]
    Required {
        /// The variable.
        name: String,
        /// What the Dockerfile says about it.
        message: String,
    },
    /// A pattern escapes what needs no escape.
    #[error("invalid pattern ({pattern}) in substitution: invalid escape '\\{escaped}'")]
    Pattern {
        /// The pattern.
        pattern: String,
        /// The character behind the escape.
        escaped: char,
    },
    /// Matching a long pattern with a long value would take too long.
    #[error("the pattern in the substitution takes too long")]
    Costly,
    /// `${A:-${B:-${C:-…`
    #[error("substitutions are nested too deeply")]
    Deep,
    /// Variables that double their values grow beyond all bounds.
    #[error("the variables of this Dockerfile grow too large")]
    Large,
}
