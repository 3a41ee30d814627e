//! Validation of record names.

/// The name of a record is too long or has invalid characters.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid {noun} name {name:?}: a name must start with a letter or digit, contain only letters, digits \
     and characters from {more:?}, and be at most {longest} characters long"
)]
pub struct InvalidName {
    noun: String,
    name: String,
    longest: usize,
    more: &'static str,
}

/// The limits on a name.
pub(crate) struct NameSyntax {
    /// The maximum length in bytes.
    pub longest: usize,
    /// The characters that are allowed in addition to letters and digits.
    pub more: &'static str,
}

impl NameSyntax {
    /// The syntax for roles and most other records.
    pub const DEFAULT: Self = Self { longest: 64, more: "._-" };

    /// Validates a name. `noun` is the type of the record, for the error message.
    pub fn check(self, noun: &str, name: &str) -> Result<(), InvalidName> {
        let Self { longest, more } = self;
        let fits = |letter: char| letter.is_ascii_alphanumeric() || more.contains(letter);
        if name.len() <= longest
            && name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.chars().all(fits)
        {
            return Ok(());
        }
        let name: String = name.chars().take(longest + 1).collect();
        Err(InvalidName { noun: noun.to_owned(), name, longest, more })
    }
}
