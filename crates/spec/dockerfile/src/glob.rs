//! A glob is a pattern of Go's `filepath.Match`: `*` and `?` stay within one part of a path, `[…]` is a choice of characters.

use crate::path;

/// Longer patterns match no path that a kernel accepts.
const MAX_PATTERN_LEN: usize = 4096;

/// A text is no pattern.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("syntax error in pattern {0:?}")]
pub struct InvalidPattern(pub String);

/// A part of a pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    /// This character.
    Char(char),
    /// Any character but `/`.
    One,
    /// A character within one of these ranges, or outside of all.
    Class { ranges: Vec<(char, char)>, is_negated: bool },
    /// Any text without `/`.
    Any,
    /// Any text.
    Rest,
    /// Any folders, or none: the first of two parts.
    Dirs,
    /// Within those folders: any text that ends in `/`.
    Within,
}

/// What `**` means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DoubleStar {
    /// The same as `*`.
    Star,
    /// Any folders, as in `.dockerignore`.
    Dirs,
}

/// A pattern that is ready to match.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Glob {
    parts: Vec<Part>,
    /// The characters before the first wildcard, which sort most paths out.
    head: String,
    /// Those behind the last.
    tail: String,
}

impl Glob {
    /// Reads a pattern. A backslash protects the character behind it.
    pub fn parse(pattern: &str) -> Result<Glob, InvalidPattern> {
        Glob::with(pattern, DoubleStar::Star)
    }

    pub(crate) fn with(pattern: &str, double_star: DoubleStar) -> Result<Glob, InvalidPattern> {
        let invalid = || InvalidPattern(pattern.chars().take(300).collect());
        if pattern.len() > MAX_PATTERN_LEN {
            return Err(invalid());
        }
        let parts = parts(pattern, double_star).ok_or_else(invalid)?;
        let char = |part: &Part| if let Part::Char(c) = part { Some(*c) } else { None };
        let head = parts.iter().map_while(char).collect();
        let mut tail: Vec<char> = parts.iter().rev().map_while(char).collect();
        tail.reverse();
        Ok(Glob { parts, head, tail: tail.into_iter().collect() })
    }

    /// Whether the whole text matches.
    pub fn matches(&self, text: &str) -> bool {
        text.starts_with(&self.head)
            && text.ends_with(&self.tail)
            && self.run(text).is_some_and(|places| places[self.parts.len()])
    }

    /// Whether something that begins with this text can match.
    pub(crate) fn can_begin(&self, text: &str) -> bool {
        self.run(text).is_some_and(|places| places[..self.parts.len()].contains(&true))
    }

    /// Follows all ways through the pattern at once; tells where they are at the end.
    fn run(&self, text: &str) -> Option<Vec<bool>> {
        let mut places = vec![false; self.parts.len() + 1];
        let mut next = places.clone();
        places[0] = true;
        let mut first = 0;
        self.close(&mut places, first);
        for c in text.chars() {
            next.fill(false);
            for place in (first..self.parts.len()).filter(|place| places[*place]) {
                let (stays, moves) = self.parts[place].take(c);
                next[place] |= stays;
                next[place + 1] |= moves;
            }
            first += next[first..].iter().position(|there| *there)?;
            self.close(&mut next, first);
            std::mem::swap(&mut places, &mut next);
        }
        Some(places)
    }

    /// Adds the places that no character parts from those that are there.
    fn close(&self, places: &mut [bool], first: usize) {
        for place in first..self.parts.len() {
            if places[place] {
                match self.parts[place] {
                    Part::Any | Part::Rest => places[place + 1] = true,
                    Part::Dirs => places[place + 1..place + 3].fill(true),
                    _ => {}
                }
            }
        }
    }
}

impl Part {
    /// Whether a character leaves the way at this part, and whether it leads behind it.
    fn take(&self, c: char) -> (bool, bool) {
        match self {
            Part::Char(wanted) => (false, *wanted == c),
            Part::One => (false, c != '/'),
            Part::Class { ranges, is_negated } => {
                (false, ranges.iter().any(|(low, high)| (*low..=*high).contains(&c)) != *is_negated)
            }
            Part::Any => (c != '/', false),
            Part::Rest => (true, false),
            Part::Dirs => (false, false),
            Part::Within => (true, c == '/'),
        }
    }
}

fn parts(pattern: &str, double_star: DoubleStar) -> Option<Vec<Part>> {
    let mut parts = Vec::new();
    let mut chars = pattern.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '*' if double_star == DoubleStar::Dirs && chars.next_if_eq(&'*').is_some() => {
                chars.next_if_eq(&'/');
                match chars.peek() {
                    None => parts.push(Part::Rest),
                    Some(_) => parts.extend([Part::Dirs, Part::Within]),
                }
            }
            '*' if parts.last() == Some(&Part::Any) => {}
            '*' => parts.push(Part::Any),
            '?' => parts.push(Part::One),
            '[' => parts.push(class(&mut chars)?),
            '\\' => parts.push(Part::Char(chars.next()?)),
            c => parts.push(Part::Char(c)),
        }
    }
    Some(parts)
}

/// Reads what follows `[`.
fn class(chars: &mut std::iter::Peekable<std::str::Chars<'_>>) -> Option<Part> {
    let is_negated = chars.next_if_eq(&'^').is_some();
    let mut ranges = Vec::new();
    loop {
        if !ranges.is_empty() && chars.next_if_eq(&']').is_some() {
            return Some(Part::Class { ranges, is_negated });
        }
        let mut end = || match chars.next()? {
            '-' | ']' => None,
            '\\' => chars.next(),
            c => Some(c),
        };
        let low = end()?;
        let high = if chars.next_if_eq(&'-').is_some() {
            match chars.next()? {
                '-' | ']' => return None,
                '\\' => chars.next()?,
                c => c,
            }
        } else {
            low
        };
        ranges.push((low, high));
    }
}

/// Whether a path has wildcards.
pub fn has_wildcards(path: &str) -> bool {
    wildcard(path).is_some()
}

fn wildcard(path: &str) -> Option<usize> {
    let mut chars = path.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '*' | '?' | '[' => return Some(at),
            '\\' => drop(chars.next()),
            _ => {}
        }
    }
    None
}

/// A source with wildcards: a folder that has none, and a pattern for what is beneath.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wildcard {
    /// The whole source, from the root.
    pub path: String,
    /// Where to look, from the root.
    pub dir: String,
    /// What the paths beneath it must match. Files whose names begin with a dot match as others do.
    pub pattern: Glob,
    /// How many parts a path beneath has if it matches: one more than the pattern has slashes.
    pub depth: usize,
}

impl Wildcard {
    /// Splits a path from the root; none if it has no wildcards.
    pub fn parse(path: &str) -> Result<Option<Wildcard>, InvalidPattern> {
        let Some(first) = wildcard(path) else { return Ok(None) };
        let split = path[..first].rfind('/').map_or(0, |slash| slash + 1);
        let pattern = &path[split..];
        Ok(Some(Wildcard {
            path: path.to_owned(),
            dir: path::rooted(&unescaped(&path[..split])),
            pattern: Glob::parse(pattern)?,
            depth: pattern.matches('/').count() + 1,
        }))
    }
}

/// The path that a source without wildcards means: without the backslashes that protect characters.
pub fn unescaped(path: &str) -> String {
    let mut chars = path.chars();
    let mut plain = String::with_capacity(path.len());
    while let Some(c) = chars.next() {
        plain.extend(if c == '\\' { chars.next() } else { Some(c) });
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_stay_within_one_part() {
        for (pattern, good, bad) in [
            ("*", "a.hidden .hidden", "a/b"),
            ("a*c?", "abbcd acü", "ac abc/ acd/e"),
            ("[b-d]*.u", "b.u dx.u", "a.u .u"),
            ("arr[[]0].txt", "arr[0].txt", "arr0.txt"),
            ("[^a-c]x\\*", "dx*", "ax* dxy"),
            ("a*/b*", "a/b ab/bc", "a/c a/b/c"),
            ("[\\]a]", "] a", "\\"),
            ("", "", "a"),
        ] {
            let glob = Glob::parse(pattern).unwrap();
            assert!(good.split(' ').all(|text| glob.matches(text)), "{pattern}");
            assert!(bad.split(' ').all(|text| !glob.matches(text)), "{pattern}");
        }
        for bad in ["[", "[a", "[]a]", "[-]", "[a-]", "a\\", "[^]"] {
            assert!(Glob::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_source_is_looked_for_below_its_first_wildcard() {
        let found = Wildcard::parse("/a/b\\*/c*/d").unwrap().unwrap();
        assert_eq!((found.dir.as_str(), found.depth), ("/a/b*", 2));
        assert!(found.pattern.matches("cx/d"));
        assert_eq!(Wildcard::parse("/a\\*").unwrap(), None);
    }
}
