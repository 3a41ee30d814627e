//! Selects a tool's version from version files and from the version ranges of package managers.

use super::Unsupported;
use super::tree::{Tree, regex};
use regex::Regex;
use std::sync::LazyLock;

/// One comparison in a range, such as `>= 3.2` or `22.x`.
static COMPARATOR: LazyLock<Regex> =
    LazyLock::new(|| regex(r"(~>|[~<>=!]=|[~^<>=]|)\s*v?([0-9]{1,9}(?:\.[0-9]{1,9}){0,2})(?:\.[x*])*"));

/// Returns the version that one of `files`, asdf or mise specifies for `tool`.
pub(super) fn pinned(tree: &Tree<'_>, tool: &str, files: &[&str]) -> Result<Option<String>, Unsupported> {
    for text in files.iter().map(|file| tree.read(file)) {
        let mut lines = text.lines().filter_map(|line| line.split('#').next()).map(str::trim);
        if let Some(line) = lines.find(|line| !line.is_empty()) {
            return Ok(Some(line.trim_start_matches(&format!("{tool}-")).to_owned()));
        }
    }
    for line in tree.read(".tool-versions").replace("nodejs", "node").replace("golang", "go").lines() {
        let mut words = line.split_whitespace();
        if words.next() == Some(tool) {
            return Ok(words.next().map(str::to_owned));
        }
    }
    let mise = tree.toml(if tree.has("mise.toml") { "mise.toml" } else { ".mise.toml" })?;
    let entry = &mise["tools"][tool];
    Ok(entry.as_str().or(entry["version"].as_str()).map(str::to_owned))
}

/// Returns the first `preferred` version in `range`, or else a version that the range itself names. The
/// result consists of digits and dots.
pub(super) fn select(
    tool: &'static str,
    preferred: &[&str],
    range: Option<&str>,
) -> Result<String, Unsupported> {
    let range = range.unwrap_or("*");
    let named = COMPARATOR.captures_iter(range).take(16).map(|found| found[2].to_owned());
    let mut candidates = preferred.iter().map(|version| (*version).to_owned()).chain(named);
    candidates
        .find(|version| satisfies(version, range))
        .ok_or_else(|| Unsupported::Version { tool, requirement: range.to_owned() })
}

/// Returns whether `version` is in a range of npm, Composer, RubyGems, Poetry or PEP 440. Like an image tag,
/// a partial version stands for its latest release. A range that is not understood contains nothing.
pub fn satisfies(version: &str, range: &str) -> bool {
    if ["", "*", "latest", "lts", "lts/*", "node", "stable"].contains(&range) {
        return true;
    }
    let numbers = |text: &str| text.split('.').filter_map(|part| part.parse().ok()).collect::<Vec<u32>>();
    let mut version = numbers(version);
    version.resize(3, u32::MAX);
    range.split('|').filter(|range| COMPARATOR.is_match(range)).any(|range| {
        let range = range.split_once(" - ").map_or(range.to_owned(), |(min, max)| format!(">={min} <={max}"));
        COMPARATOR.replace_all(&range, "").trim_matches([' ', ',']).is_empty()
            && COMPARATOR.captures_iter(&range).all(|found| {
                let bound = numbers(&found[2]);
                let order = version[..bound.len()].cmp(&bound[..]);
                let is_compatible = |fixed: usize| order.is_ge() && version[..fixed] == bound[..fixed];
                match &found[1] {
                    ">=" => order.is_ge(),
                    ">" => order.is_gt(),
                    "<=" => order.is_le(),
                    "<" => order.is_lt(),
                    "!=" => order.is_ne(),
                    "^" => is_compatible(1),
                    "~" => is_compatible(bound.len().min(2)),
                    "~>" | "~=" => is_compatible((bound.len() - 1).max(1)),
                    _ => order.is_eq(),
                }
            })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_select_a_preferred_or_named_version() {
        for (range, expected) in [
            (">=3.8", Some("3.13")),
            (">= 3.8, < 3.13", Some("3.12")),
            (">=3.8,!=3.13.*", Some("3.12")),
            ("^2.7 || ^3.1", Some("3.13")),
            ("~> 3.12.1", Some("3.12")),
            ("~=3.9", Some("3.13")),
            ("~3.9", Some("3.9")),
            ("3.1 - 3.12", Some("3.12")),
            ("3.x", Some("3.13")),
            ("v3.13.2", Some("3.13.2")),
            (">=4", Some("4")),
            ("<3", None),
            ("pypy3.12", None),
            ("3.13\nRUN true", None),
        ] {
            assert_eq!(select("x", &["3.13", "3.12"], Some(range)).ok().as_deref(), expected, "{range}");
        }
    }
}
