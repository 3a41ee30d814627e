//! Pattern lists for `.dockerignore` and `--exclude`.
//!
//! Patterns are relative to the root directory, and matching a directory also matches its contents. The last
//! matching pattern wins, and a `!` prefix re-includes a path.

use crate::glob::{DoubleStar, Glob, InvalidPattern};
use crate::path;

/// An ordered list of ignore patterns.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Patterns {
    patterns: Vec<Pattern>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Pattern {
    text: String,
    is_exception: bool,
    form: Form,
}

/// Matching strategy, with fast paths for common patterns that do not need a full glob.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Form {
    Exact,
    /// Prefix match, as in `a/**`.
    Begin(String),
    /// Suffix match, as in `**a`.
    End(String),
    /// A name in any directory, as in `**/a`.
    Name(String),
    Glob(Glob),
}

/// Cached match results for a directory, reused for each of its entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DirMatch {
    /// Whether the directory itself matches.
    pub is_matched: bool,
    matched: Vec<bool>,
}

impl Patterns {
    /// Parses the contents of a `.dockerignore` file.
    ///
    /// # Errors
    ///
    /// Fails if a pattern is not a valid glob or consists only of `!`.
    pub fn read(text: &[u8]) -> Result<Patterns, InvalidPattern> {
        let text = String::from_utf8_lossy(text);
        let lines = text.strip_prefix('\u{feff}').unwrap_or(&text).lines();
        let patterns =
            lines.filter(|line| !line.starts_with('#')).map(str::trim).filter(|line| !line.is_empty());
        Patterns::new(patterns.map(|pattern| {
            let (sign, pattern) =
                pattern.strip_prefix('!').map_or(("", pattern), |pattern| ("!", pattern.trim()));
            let cleaned = if pattern.is_empty() { String::new() } else { path::clean(pattern) };
            let relative = cleaned.strip_prefix('/').filter(|rest| !rest.is_empty()).unwrap_or(&cleaned);
            format!("{sign}{relative}")
        }))
    }

    /// Compiles a list of patterns, such as `--exclude` values.
    ///
    /// # Errors
    ///
    /// Fails if a pattern is not a valid glob or consists only of `!`.
    pub fn new<P: AsRef<str>>(patterns: impl IntoIterator<Item = P>) -> Result<Patterns, InvalidPattern> {
        let mut list = Vec::new();
        for pattern in patterns {
            let pattern = pattern.as_ref().trim();
            if !pattern.is_empty() {
                list.push(Pattern::parse(&path::clean(pattern))?);
            }
        }
        Ok(Patterns { patterns: list })
    }

    /// Returns the normalized patterns in the form that BuildKit file sync clients expect.
    pub fn patterns(&self) -> impl Iterator<Item = String> {
        self.patterns.iter().map(|one| format!("{}{}", if one.is_exception { "!" } else { "" }, one.text))
    }

    /// Returns whether the list has no patterns.
    pub fn is_empty(&self) -> bool {
        self.patterns.is_empty()
    }

    /// Returns whether any pattern is a `!` exception.
    pub fn has_exceptions(&self) -> bool {
        self.patterns.iter().any(|one| one.is_exception)
    }

    /// Returns whether the patterns match `path` or one of its parent directories. `path` must be relative
    /// and normalized.
    pub fn matches(&self, path: &str) -> bool {
        let mut dir = DirMatch::default();
        for (slash, _) in path.match_indices('/') {
            dir = self.dir(&dir, &path[..slash]);
        }
        self.matches_in(&dir, path)
    }

    /// Returns whether the patterns match `path`. `dir` is the match state of the directory that contains
    /// `path`. `path` is relative to the root, not to that directory.
    pub fn matches_in(&self, dir: &DirMatch, path: &str) -> bool {
        self.patterns.iter().enumerate().fold(false, |matched, (index, pattern)| {
            // Skip patterns that cannot change the result.
            let decides = pattern.is_exception == matched;
            if decides && (dir.has(index) || pattern.matches(path)) { !matched } else { matched }
        })
    }

    /// Computes the match state of the directory `path`. `parent` is the match state of its parent directory.
    /// If the parent directory is the root, pass [`DirMatch::default`].
    pub fn dir(&self, parent: &DirMatch, path: &str) -> DirMatch {
        let matched: Vec<bool> = (0..)
            .zip(&self.patterns)
            .map(|(index, pattern)| parent.has(index) || pattern.matches(path))
            .collect();
        let last = matched.iter().rposition(|matched| *matched);
        DirMatch { is_matched: last.is_some_and(|last| !self.patterns[last].is_exception), matched }
    }

    /// Returns whether a directory can be skipped entirely. This is the case if it matches a pattern and no
    /// later `!` exception could match a path inside it.
    pub fn covers(&self, dir: &DirMatch, path: &str) -> bool {
        let last = dir.matched.iter().rposition(|matched| *matched).unwrap_or(0);
        dir.is_matched && !self.patterns[last..].iter().any(|one| one.is_exception && one.can_match_in(path))
    }
}

impl DirMatch {
    fn has(&self, pattern: usize) -> bool {
        self.matched.get(pattern).copied().unwrap_or_default()
    }
}

impl Pattern {
    fn parse(written: &str) -> Result<Pattern, InvalidPattern> {
        let (text, is_exception) = written.strip_prefix('!').map_or((written, false), |text| (text, true));
        if text.is_empty() {
            return Err(InvalidPattern(written.to_owned()));
        }
        let is_plain = |text: &str| !text.contains(['*', '?', '[', '\\']);
        let form = match (text.strip_prefix("**"), text.strip_suffix("**")) {
            _ if is_plain(text) => Form::Exact,
            (Some(end), _) if is_plain(end) => match end.strip_prefix('/') {
                Some(name) => Form::Name(name.to_owned()),
                None => Form::End(end.to_owned()),
            },
            (_, Some(begin)) if is_plain(begin) => Form::Begin(begin.to_owned()),
            _ => Form::Glob(Glob::with(text, DoubleStar::Dirs)?),
        };
        Ok(Pattern { text: text.to_owned(), is_exception, form })
    }

    fn matches(&self, path: &str) -> bool {
        match &self.form {
            Form::Exact => path == self.text,
            Form::Begin(begin) => path.starts_with(begin),
            Form::End(end) => path.ends_with(end),
            Form::Name(name) => path
                .strip_suffix(name.as_str())
                .is_some_and(|before| before.is_empty() || before.ends_with('/')),
            Form::Glob(glob) => glob.matches(path),
        }
    }

    /// Returns whether the pattern could match a path under `dir`.
    fn can_match_in(&self, dir: &str) -> bool {
        let inside = format!("{dir}/");
        match &self.form {
            Form::Exact => self.text.starts_with(&inside),
            Form::Begin(begin) => begin.starts_with(&inside) || inside.starts_with(begin),
            Form::End(_) | Form::Name(_) => true,
            Form::Glob(glob) => glob.can_begin(&inside),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(patterns: &str, ignored: &str, kept: &str) {
        let ignore = Patterns::read(patterns.as_bytes()).unwrap();
        for path in ignored.split_whitespace() {
            assert!(ignore.matches(path), "{patterns:?} ignores {path}");
        }
        for path in kept.split_whitespace() {
            assert!(!ignore.matches(path), "{patterns:?} keeps {path}");
        }
    }

    #[test]
    fn patterns_stand_for_paths_from_the_root() {
        check("*.md\n**/*.log\ng/*/z", "a.md a.log d/e/a.log g/h/z g/h/z/y", "d/a.md g/z g/h/i/z");
        check("/a/\n ./b \n#c\n\n", "a a/b b", "c d/a");
        check("a/**\n**/b/**", "a/x a/b/c c/b/x", "a c/b b");
        check("**/x\n**y\n**", "x a/x a/x/b zy", "");
        check("**/x\n**.y", "x a/x a/x/b z.y a/z.y", "zx a/zx y");
        check("a**/*.t\nw?[a-c]\\*", "a/x.t ab/c/x.t wxb*", "x.t wxb wxd*");
        check("**/d/*\na[b-d]e", "d/x c/d/x ace", "d abbe");
        check("\u{feff}a.b+(c)|$", "a.b+(c)|$", "axb+(c)|$");
    }

    #[test]
    fn the_last_match_decides() {
        check("*\n!a\n!d/e", "b d d/f", "a d/e d/e/f");
        check("!a\na\n*.t\n!k.t", "a l.t", "k.t");
        check("d\n!d/s/keep", "d d/x d/s", "d/s/keep");
        check("a/**\n**/b/**\n!**/keep", "a/x c/b/x", "a/keep c/b/keep");
    }

    #[test]
    fn a_directory_is_left_out_unless_an_exception_may_match_in_it() {
        let skips = |patterns: &str, path: &str| {
            let ignore = Patterns::read(patterns.as_bytes()).unwrap();
            ignore.covers(&ignore.dir(&DirMatch::default(), path), path)
        };
        assert!(skips("d", "d"));
        assert!(skips("*\n!a\n!d/e", "b"));
        assert!(!skips("*\n!a\n!d/e", "d"));
        assert!(!skips("d\n!**/keep", "d"));
        assert!(!skips("d\n!d/*/x", "d"));
        assert!(!skips("d\n!d*/**", "d"));
        assert!(skips("!d/e\nd", "d"), "an exception before the last match does not count");
        assert!(!skips("x", "d"));
    }

    #[test]
    fn malformed_patterns_are_refused() {
        for bad in ["!", "[", "a\n!["] {
            assert!(Patterns::read(bad.as_bytes()).is_err(), "{bad}");
        }
    }
}
