//! Spelling suggestions for error messages.

use std::fmt;

/// A candidate is suggested only if its edit distance is less than this value.
const DISTANCE_LIMIT: usize = 3;
/// Maximum number of candidates to compare.
const MAX_CANDIDATES: usize = 1_000;

/// An optional spelling suggestion. Displays as ` (did you mean X?)` or as an empty string.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hint(pub Option<String>);

impl fmt::Display for Hint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_ref().map_or(Ok(()), |word| write!(f, " (did you mean {word}?)"))
    }
}

/// Returns the candidate closest to `word`. The hint is empty if there is an exact match or no similar
/// candidate.
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Hint {
    let wanted: String = word.chars().take(100).collect();
    let mut best = (DISTANCE_LIMIT, None);
    for candidate in known.into_iter().take(MAX_CANDIDATES) {
        if candidate == word {
            return Hint(None);
        }
        let distance = distance(&wanted, candidate);
        if distance < best.0 {
            best = (distance, Some(candidate.to_owned()));
        }
    }
    Hint(best.1)
}

/// Like [`nearest`], but ignores case when comparing. If `word` is all lowercase, the suggestion is
/// lowercase. If `word` contains an uppercase letter, the suggestion is uppercase.
pub fn nearest_in_any_case<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Hint {
    let upper: Vec<String> = known.into_iter().map(str::to_ascii_uppercase).collect();
    let hint = nearest(&word.to_ascii_uppercase(), upper.iter().map(String::as_str));
    let is_lower = !word.bytes().any(|b| b.is_ascii_uppercase());
    Hint(hint.0.map(|found| if is_lower { found.to_ascii_lowercase() } else { found }))
}

/// Returns the Levenshtein distance between two words. Returns `DISTANCE_LIMIT` early if their lengths differ
/// by at least that much.
fn distance(word: &str, other: &str) -> usize {
    let other: String = other.chars().take(100).collect();
    if word.chars().count().abs_diff(other.chars().count()) >= DISTANCE_LIMIT {
        return DISTANCE_LIMIT;
    }
    strsim::levenshtein(word, &other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_word_is_suggested() {
        let known = ["RUN", "FROM", "COPY"];
        assert_eq!(nearest("FORM", known).to_string(), " (did you mean FROM?)");
        assert_eq!(nearest("COPY", known), Hint(None));
        assert_eq!(nearest("ENTRYPOINT", known), Hint(None));
        assert_eq!(nearest_in_any_case("form", known).to_string(), " (did you mean from?)");
        assert_eq!(distance("kit", "sit"), 1);
    }
}
