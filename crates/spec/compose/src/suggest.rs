//! Spelling suggestions for error messages.

use std::fmt;

/// A candidate is suggested only if its edit distance is less than this value.
const MAX_DISTANCE: usize = 3;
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

/// Returns the candidate closest to `word`, if it is similar enough.
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Hint {
    // Lower the threshold for short words, which would otherwise match almost anything.
    let far = MAX_DISTANCE.min(word.chars().count().div_ceil(2));
    let wanted: String = word.chars().take(100).collect();
    let distances = known.into_iter().take(MAX_CANDIDATES).map(|known| (distance(&wanted, known), known));
    let best = distances.filter(|(distance, _)| *distance < far).min();
    Hint(best.map(|(_, known)| known.to_owned()))
}

/// Returns the edit distance, counting insertions, deletions, substitutions and adjacent transpositions.
fn distance(word: &str, other: &str) -> usize {
    let other: String = other.chars().take(100).collect();
    if word.chars().count().abs_diff(other.chars().count()) >= MAX_DISTANCE {
        return MAX_DISTANCE;
    }
    strsim::osa_distance(word, &other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_word_is_suggested() {
        let known = ["image", "ports", "volumes"];
        assert_eq!(nearest("imgae", known).to_string(), " (did you mean image?)");
        assert_eq!(nearest("wbe", ["db", "web"]).to_string(), " (did you mean web?)");
        assert_eq!(nearest("port", known).to_string(), " (did you mean ports?)");
        assert_eq!(nearest("healthcheck", known), Hint(None));
    }
}
