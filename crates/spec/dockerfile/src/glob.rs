//! Glob patterns compatible with Go's `filepath.Match`. `*` and `?` do not match `/`, and `[…]` is a
//! character class.

use crate::path;

/// Maximum pattern length in bytes, matching the kernel's path length limit.
const MAX_PATTERN_LEN: usize = 4096;

/// Error for a malformed glob pattern.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("syntax error in pattern {0:?}")]
pub struct InvalidPattern(pub String);

/// An element of a compiled pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    /// A literal character.
    Char(char),
    /// Any character but `/`.
    One,
    /// A character class, optionally negated.
    Class { ranges: Vec<(char, char)>, is_negated: bool },
    /// Any string without `/`.
    Any,
    /// Any string, including `/`.
    Rest,
    /// The first of the two parts that represent `**/`, which matches zero or more directories. The second
    /// part is always `Within`.
    Dirs,
    /// Body of `**/`: any string that ends in `/`.
    Within,
}

/// Interpretation of `**`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DoubleStar {
    /// `**` behaves like `*`.
    Star,
    /// `**` matches any number of directories, as in `.dockerignore`.
    Dirs,
}

/// A compiled glob pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Glob {
    parts: Vec<Part>,
    /// Literal prefix, used to reject most paths quickly.
    head: String,
    /// Literal suffix after the last wildcard.
    tail: String,
}

impl Glob {
    /// Compiles a pattern. A backslash escapes the next character.
    ///
    /// # Errors
    ///
    /// Fails on a malformed character class, a trailing backslash or a pattern longer than 4096 bytes.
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

    /// Returns whether the pattern matches all of `text`.
    pub fn matches(&self, text: &str) -> bool {
        text.starts_with(&self.head)
            && text.ends_with(&self.tail)
            && self.run(text).is_some_and(|places| places[self.parts.len()])
    }

    /// Returns whether `text` could be the prefix of a longer string that matches the pattern.
    pub(crate) fn can_begin(&self, text: &str) -> bool {
        self.run(text).is_some_and(|places| places[..self.parts.len()].contains(&true))
    }

    /// Runs the pattern as an NFA over `text`, and returns the states that are active afterward. Returns
    /// `None` if no state is active, which means that neither `text` nor any continuation of it can match.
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

    /// Activates every NFA state that is reachable from an active state without consuming a character (the
    /// epsilon closure).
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
    /// Returns whether the NFA can stay in this state after consuming `c`, and whether it can advance to the
    /// next state.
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

/// Parses a character class after its opening `[`.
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

/// Returns whether a path contains unescaped wildcards.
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

/// A wildcard source, split into a literal base directory and a pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wildcard {
    /// The complete absolute source path.
    pub path: String,
    /// Absolute directory to search.
    pub dir: String,
    /// Pattern for paths relative to `dir`. Dotfiles are not treated specially.
    pub pattern: Glob,
    /// Number of components in a matching relative path.
    pub depth: usize,
}

impl Wildcard {
    /// Splits an absolute path into a fixed directory and a pattern. The pattern starts at the first path
    /// component that contains a wildcard. Returns `None` if the path has no wildcards.
    ///
    /// # Errors
    ///
    /// Fails if the wildcard part is not a valid pattern (see [`Glob::parse`]).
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

/// Removes backslash escapes from a path without wildcards.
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
