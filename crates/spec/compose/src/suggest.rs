//! A suggestion is the known word that a misspelt word is nearest to.

use std::fmt;

/// More changes than this make another word.
const MAX_DISTANCE: usize = 3;
/// So many known words are looked at.
const MAX_CANDIDATES: usize = 1_000;

/// What the user may have meant. Printed behind a message, it is ` (did you mean X?)` or nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hint(pub Option<String>);

impl fmt::Display for Hint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_ref().map_or(Ok(()), |word| write!(f, " (did you mean {word}?)"))
    }
}

/// Finds the nearest of the known words, if one is like the word at all.
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Hint {
    // In a word of three letters, two changes leave nothing of it.
    let far = MAX_DISTANCE.min(word.chars().count().div_ceil(2));
    let wanted: String = word.chars().take(100).collect();
    let distances = known.into_iter().take(MAX_CANDIDATES).map(|known| (distance(&wanted, known), known));
    let best = distances.filter(|(distance, _)| *distance < far).min();
    Hint(best.map(|(_, known)| known.to_owned()))
}

/// How many characters must be added, removed, replaced or exchanged with their neighbours.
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
