//! Parses Git URLs into a repository, ref and subdirectory.

use crate::error::{InvalidGitQuery, InvalidStep, shown};
use crate::path;
use gantry_model::boolean;
use gantry_model::url::without_secrets;

/// A Git source of `ADD`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Git {
    /// Repository URL without query and fragment.
    pub remote: String,
    /// Branch, tag or commit, or `None` for the default branch.
    pub reference: Option<String>,
    /// Subdirectory to use, or `None` for the whole repository.
    pub dir: Option<String>,
    /// Expected commit hash or hash prefix.
    pub checksum: Option<String>,
    /// Whether to keep the `.git` directory, or `None` if unspecified.
    pub keeps_git_dir: Option<bool>,
    /// Whether to skip submodules.
    pub skips_submodules: bool,
    /// Whether to set file modification times to the commit time.
    pub has_commit_time: bool,
}

impl Git {
    /// Parses a Git URL, returning `None` for other sources. HTTP(S) URLs qualify only if their path ends in
    /// `.git`.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidStep::Git`] if a query parameter is unknown, has an invalid value or conflicts with
    /// another.
    pub fn parse(url: &str) -> Result<Option<Git>, InvalidStep> {
        let (rest, fragment) = url.split_once('#').unwrap_or((url, ""));
        let (remote, query) = rest.split_once('?').unwrap_or((rest, ""));
        if !is_repository(remote) {
            return Ok(None);
        }
        let (reference, dir) = fragment.split_once(':').unwrap_or((fragment, ""));
        let mut git = Git { remote: remote.to_owned(), ..Git::default() };
        git.reference = Some(reference.to_owned()).filter(|reference| !reference.is_empty());
        git.dir = subdir(dir);
        for part in query.split('&').filter(|part| !part.is_empty()) {
            let (key, value) = part.split_once('=').unwrap_or((part, ""));
            git.set(&decoded(key), decoded(value))
                .map_err(|reason| InvalidStep::Git { url: shown(&without_secrets(url)), reason })?;
        }
        Ok(Some(git))
    }

    fn set(&mut self, key: &str, value: String) -> Result<(), InvalidGitQuery> {
        let invalid = |value: &str| InvalidGitQuery::Value { key: key.to_owned(), value: shown(value) };
        let switch = |value: &str| match value {
            "" => Ok(true),
            value => boolean::parse(value).ok_or_else(|| invalid(value)),
        };
        match key {
            "keep-git-dir" => self.keeps_git_dir = Some(switch(&value)?),
            "submodules" => self.skips_submodules = !switch(&value)?,
            // Ignored because it does not affect the checked-out files.
            "fetch-by-commit" => drop(switch(&value)?),
            _ if value.is_empty() => return Err(InvalidGitQuery::MissingValue(shown(key))),
            "ref" => agree("ref", &mut self.reference, value)?,
            "tag" => agree("ref", &mut self.reference, prefixed("refs/tags/", value))?,
            "branch" => agree("ref", &mut self.reference, prefixed("refs/heads/", value))?,
            "subdir" => agree("subdir", &mut self.dir, subdir(&value).unwrap_or_default())?,
            "checksum" | "commit" => self.checksum = Some(value),
            "mtime" if value == "commit" => self.has_commit_time = true,
            "mtime" if value == "checkout" => self.has_commit_time = false,
            "mtime" => return Err(invalid(&value)),
            _ => return Err(InvalidGitQuery::UnknownKey(shown(key))),
        }
        Ok(())
    }
}

/// Returns whether a source is an HTTP or HTTPS URL. A Git repository can also have such a URL, so callers
/// must try [`Git::parse`] first.
pub(crate) fn is_http(source: &str) -> bool {
    source.starts_with("http://") || source.starts_with("https://")
}

/// Derives the download file name from a URL.
pub(crate) fn file_name(url: &str) -> String {
    let path = url.split(['?', '#']).next().unwrap_or_default();
    let path = path.split_once("://").map_or(path, |(_, rest)| rest);
    path::file_name(&path.split_once('/').map_or_else(String::new, |(_, path)| decoded(path)))
}

fn is_repository(remote: &str) -> bool {
    if let Some((scheme, rest)) = remote.split_once("://") {
        return match scheme.to_ascii_lowercase().as_str() {
            "git" | "ssh" => true,
            "http" | "https" => rest.split_once('/').is_some_and(|(_, path)| path.ends_with(".git")),
            _ => false,
        };
    }
    // scp-style syntax: user@host:path.
    let is_word = |text: &str, more: &[char]| {
        !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || more.contains(&c))
    };
    remote
        .split_once(':')
        .and_then(|(front, _)| front.split_once('@'))
        .is_some_and(|(user, host)| is_word(user, &['_']) && is_word(host, &['.']))
}

fn subdir(path: &str) -> Option<String> {
    Some(path::rooted(path)[1..].to_owned()).filter(|dir| !dir.is_empty())
}

fn prefixed(prefix: &str, value: String) -> String {
    if value.starts_with(prefix) { value } else { format!("{prefix}{value}") }
}

fn agree(key: &'static str, old: &mut Option<String>, new: String) -> Result<(), InvalidGitQuery> {
    match old {
        Some(old) if *old != new => Err(InvalidGitQuery::Conflict { key, old: shown(old), new: shown(&new) }),
        _ => {
            *old = Some(new);
            Ok(())
        }
    }
}

/// Decodes percent escapes and `+` in a query component.
fn decoded(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, after @ ..] = rest {
        let hex = after.get(..2).and_then(|hex| u8::from_str_radix(std::str::from_utf8(hex).ok()?, 16).ok());
        let (byte, length) = match (first, hex) {
            (b'%', Some(byte)) => (byte, 3),
            (b'+', _) => (b' ', 1),
            _ => (*first, 1),
        };
        bytes.push(byte);
        rest = &rest[length..];
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn git_sources_are_told_from_files_and_urls() {
        let of = |url: &str| {
            let git = Git::parse(url).unwrap()?;
            Some((git.remote, git.reference.unwrap_or_default(), git.dir.unwrap_or_default()))
        };
        let git = |a: &str, b: &str, c: &str| Some((a.to_owned(), b.to_owned(), c.to_owned()));
        assert_eq!(of("git://h/repo.git#v1:/sub/"), git("git://h/repo.git", "v1", "sub"));
        assert_eq!(of("https://h/repo.git"), git("https://h/repo.git", "", ""));
        assert_eq!(of("git@h.com:a/b.git?subdir=x%2Fy#main"), git("git@h.com:a/b.git", "main", "x/y"));
        assert_eq!(of("git://h/r?branch=main&subdir=s"), git("git://h/r", "refs/heads/main", "s"));
        for other in
            ["https://h/repo.tgz", "https://x.git", "a:b", "./a@b:c", "github.com/a/b", "ftp://h/r.git"]
        {
            assert_eq!(of(other), None, "{other}");
        }
    }

    #[test]
    fn a_query_that_contradicts_itself_is_refused() {
        let refused = |query: &str| Git::parse(&format!("git://h/r?{query}")).unwrap_err().to_string();
        assert!(refused("ref=a&ref=b").ends_with("ref conflicts: \"a\" vs \"b\""));
        assert!(refused("x=1").ends_with("unexpected query \"x\""));
        assert!(!refused("token=hush").contains("hush"));
        assert!(refused("tag=").ends_with("query \"tag\" has no value"));
        let git =
            Git::parse("git://h/r?submodules=false&keep-git-dir&commit=ab&mtime=commit").unwrap().unwrap();
        assert!(git.skips_submodules && git.keeps_git_dir == Some(true) && git.has_commit_time);
    }

    #[test]
    fn a_url_names_its_file() {
        for (url, name) in [
            ("http://h/a/b%20c.txt?x=/y", "b c.txt"),
            ("http://h/a/", "a"),
            ("http://h", "__unnamed__"),
            ("http://h/?a", "__unnamed__"),
        ] {
            assert_eq!(file_name(url), name);
        }
    }
}
