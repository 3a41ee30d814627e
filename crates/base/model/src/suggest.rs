//! Spelling suggestions for error messages.

use std::fmt;

/// A candidate is suggested only if its edit distance is less than this value.
const DISTANCE_LIMIT: usize = 3;
/// Maximum number of candidates to compare.
const MAX_CANDIDATES: usize = 1_000;
/// Maximum length of a word that gets a suggestion, in bytes.
const MAX_WORD_LEN: usize = 100;

/// An optional spelling suggestion. Displays as ` (did you mean X?)` or as an empty string.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hint(pub Option<String>);

impl fmt::Display for Hint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_ref().map_or(Ok(()), |word| write!(f, " (did you mean {word}?)"))
    }
}

/// Returns the candidate closest to `word`, if it is similar enough. A transposition counts as one edit.
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Hint {
    // Lower the limit for short words, which would otherwise match almost anything.
    let limit = DISTANCE_LIMIT.min(word.chars().count().div_ceil(2));
    let best = distances(word, known, strsim::osa_distance).filter(|(distance, _)| *distance < limit).min();
    Hint(best.map(|(_, known)| known.to_owned()))
}

/// Returns the candidate that BuildKit suggests: the first one with the smallest Levenshtein distance, and
/// none if there is an exact match.
pub fn like_buildkit<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Hint {
    let best = distances(word, known, strsim::levenshtein).min_by_key(|(distance, _)| *distance);
    let best = best.filter(|(distance, _)| (1..DISTANCE_LIMIT).contains(distance));
    Hint(best.map(|(_, known)| known.to_owned()))
}

/// Like [`like_buildkit`], but ignores case. The suggestion is lowercase if `word` is, and else uppercase.
pub fn like_buildkit_ignoring_case<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Hint {
    let upper: Vec<String> = known.into_iter().map(str::to_ascii_uppercase).collect();
    let hint = like_buildkit(&word.to_ascii_uppercase(), upper.iter().map(String::as_str));
    let is_lower = !word.bytes().any(|b| b.is_ascii_uppercase());
    Hint(hint.0.map(|found| if is_lower { found.to_ascii_lowercase() } else { found }))
}

/// Measures the candidates of a similar length. The input is untrusted, so the work is bounded.
fn distances<'a>(
    word: &str,
    known: impl IntoIterator<Item = &'a str>,
    distance: fn(&str, &str) -> usize,
) -> impl Iterator<Item = (usize, &'a str)> {
    let is_near = |it: &&str| word.len() <= MAX_WORD_LEN && word.len().abs_diff(it.len()) < DISTANCE_LIMIT;
    known.into_iter().take(MAX_CANDIDATES).filter(is_near).map(move |known| (distance(word, known), known))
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

    #[test]
    fn dockerfiles_get_buildkits_suggestions() {
        let known = ["RUN", "FROM", "COPY"];
        assert_eq!(like_buildkit("FORM", known).to_string(), " (did you mean FROM?)");
        assert_eq!(like_buildkit("COPY", known), Hint(None));
        assert_eq!(like_buildkit("ENTRYPOINT", known), Hint(None));
        assert_eq!(like_buildkit_ignoring_case("form", known).to_string(), " (did you mean from?)");
    }
}
