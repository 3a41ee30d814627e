//! Pattern matching for `${V#p}` and similar modifiers. `*` matches any string, `?` matches one character,
//! and a backslash escapes either.

use crate::error::{SubstitutionError, shown};

/// Maximum number of matching steps. Typical inputs need a few hundred.
const MAX_STEPS: usize = 10_000_000;

/// The side of a value to trim: its start or its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Front,
    Back,
}

/// Preference between the shortest and the longest match.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Greediness {
    Shortest,
    Longest,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Part {
    Char(char),
    One,
    Any,
}

/// Removes a matching prefix or suffix.
pub(super) fn trim(
    value: &str,
    pattern: &str,
    end: End,
    reach: Greediness,
    cost: &mut usize,
) -> Result<String, SubstitutionError> {
    let mut parts = parse(pattern)?;
    let mut chars: Vec<char> = value.chars().collect();
    if end == End::Back {
        parts.reverse();
        chars.reverse();
    }
    let mut steps = 0;
    let matched = matched(&parts, &chars, reach, &mut steps)?.unwrap_or(0);
    *cost += steps;
    let rest = &chars[matched..];
    Ok(if end == End::Back { rest.iter().rev().collect() } else { rest.iter().collect() })
}

/// Replaces the first match or, if `all` is set, every match.
pub(super) fn replace(
    value: &str,
    pattern: &str,
    new: &str,
    all: bool,
    cost: &mut usize,
) -> Result<String, SubstitutionError> {
    let parts = parse(pattern)?;
    let chars: Vec<char> = value.chars().collect();
    let (mut text, mut at, mut steps) = (String::new(), 0, 0);
    // Ignore an empty match that directly follows another match.
    let mut after_match = false;
    while at <= chars.len() {
        let length = matched(&parts, &chars[at..], Greediness::Longest, &mut steps)?;
        let found = length.filter(|length| *length > 0 || !after_match);
        if found.is_some() {
            text.push_str(new);
            if text.len() > super::MAX_WORD_LEN {
                return Err(SubstitutionError::Large);
            }
        }
        let length = found.unwrap_or(0);
        after_match = length > 0;
        if length == 0 {
            text.extend(chars.get(at));
        }
        at += length.max(1);
        if found.is_some() && !all {
            break;
        }
    }
    text.extend(chars.get(at..).unwrap_or_default());
    *cost += steps;
    Ok(text)
}

fn parse(pattern: &str) -> Result<Vec<Part>, SubstitutionError> {
    let mut parts = Vec::new();
    let mut chars = pattern.chars();
    while let Some(c) = chars.next() {
        parts.push(match c {
            '*' if parts.last() == Some(&Part::Any) => continue,
            '*' => Part::Any,
            '?' => Part::One,
            '\\' => match chars.next() {
                // `}` and `/` can be escaped because they delimit the substitution.
                Some(c @ ('*' | '?' | '\\' | '}' | '/')) => Part::Char(c),
                other => {
                    let escaped = other.unwrap_or(' ');
                    return Err(SubstitutionError::Pattern { pattern: shown(pattern), escaped });
                }
            },
            c => Part::Char(c),
        });
    }
    Ok(parts)
}

/// Returns the length of the matching prefix in characters, using NFA simulation.
fn matched(
    parts: &[Part],
    chars: &[char],
    reach: Greediness,
    steps: &mut usize,
) -> Result<Option<usize>, SubstitutionError> {
    let (mut places, mut next) = (Vec::new(), Vec::new());
    add(&mut places, parts, 0);
    let mut best = None;
    for at in 0..=chars.len() {
        if places.last() == Some(&parts.len()) {
            best = Some(at);
        }
        let is_enough = best.is_some() && reach == Greediness::Shortest;
        let Some(c) = chars.get(at).filter(|_| !is_enough && !places.is_empty()) else { break };
        *steps += places.len() + 1;
        if *steps > MAX_STEPS {
            return Err(SubstitutionError::Costly);
        }
        for place in places.drain(..) {
            match parts.get(place) {
                Some(Part::Char(wanted)) if wanted == c => add(&mut next, parts, place + 1),
                // BuildKit's wildcards do not match newlines.
                Some(Part::One) if *c != '\n' => add(&mut next, parts, place + 1),
                Some(Part::Any) if *c != '\n' => add(&mut next, parts, place),
                _ => {}
            }
        }
        std::mem::swap(&mut places, &mut next);
    }
    Ok(best)
}

/// Adds the NFA state `place`, which is a position in the pattern, to `places`. If the pattern has a `*` at
/// that position, also adds the next position, because `*` can match an empty string.
///
/// Callers add states in ascending order. To avoid duplicates, it is therefore enough to compare a new state
/// with the last entry.
fn add(places: &mut Vec<usize>, parts: &[Part], place: usize) {
    let behind = (parts.get(place) == Some(&Part::Any)).then_some(place + 1);
    for place in [Some(place), behind].into_iter().flatten() {
        if places.last().is_none_or(|last| *last < place) {
            places.push(place);
        }
    }
}
