//! Parser directives (`# syntax=`, `# escape=`, `# check=`) at the top of a Dockerfile.

use crate::error::{Error, InvalidFile, shown};
use crate::source::Lines;
use gantry_model::reference::Reference;

/// Values of a file's parser directives.
#[derive(Debug, PartialEq)]
pub(super) struct Directives {
    pub escape: char,
    pub check: Option<String>,
    /// Number of leading lines consumed.
    pub lines: u32,
}

/// Returns whether Gantry's built-in parser can replace the frontend image `front_end`. This is true for
/// every version of `docker/dockerfile`, regardless of the registry.
pub fn is_built_in(front_end: &str) -> bool {
    let image = front_end.split_whitespace().next().unwrap_or_default();
    let Ok(reference) = Reference::parse(image) else { return false };
    let mut parts = reference.path().rsplit('/');
    matches!(parts.next(), Some("dockerfile" | "dockerfile-upstream")) && parts.next() == Some("docker")
}

/// Parses the directives, skipping an initial shebang line.
pub(super) fn read(text: &str) -> Result<Directives, Error> {
    let mut found = Directives { escape: '\\', check: None, lines: 0 };
    let mut seen = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        if number == 1 && line.starts_with("#!") {
            found.lines = 1;
            continue;
        }
        let Some((key, value)) = directive(line) else { break };
        let fail = |problem| Err(Error::at(Lines::one(number), problem));
        if seen.contains(&key) {
            return fail(InvalidFile::RepeatedDirective(key));
        }
        seen.push(key);
        match (key, value) {
            ("syntax", value) if !is_built_in(value) => return fail(InvalidFile::FrontEnd(shown(value))),
            ("escape", "\\") => found.escape = '\\',
            ("escape", "`") => found.escape = '`',
            ("escape", value) => return fail(InvalidFile::Escape(shown(value))),
            ("check", value) => found.check = Some(first_word(value).to_owned()),
            _ => {}
        }
        found.lines = number;
    }
    Ok(found)
}

/// Reads `check=…` in a comment above an instruction.
pub(crate) fn check_in(comment: &str) -> Option<&str> {
    assignment(comment).filter(|(key, _)| *key == "check").map(|(_, value)| first_word(value))
}

fn directive(line: &str) -> Option<(&'static str, &str)> {
    let line = line.trim_start();
    // Files for other frontends may begin with `// syntax=`.
    match (line.strip_prefix('#'), line.strip_prefix("//")) {
        (Some(rest), _) => assignment(rest),
        (_, Some(rest)) => assignment(rest).filter(|(key, value)| *key == "syntax" && !is_built_in(value)),
        _ => None,
    }
}

fn assignment(text: &str) -> Option<(&'static str, &str)> {
    let (key, value) = text.split_once('=')?;
    let key =
        ["syntax", "escape", "check"].into_iter().find(|known| key.trim().eq_ignore_ascii_case(known))?;
    Some((key, value.trim())).filter(|(_, value)| !value.is_empty())
}

fn first_word(value: &str) -> &str {
    value.split(' ').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directives_end_at_the_first_other_line() {
        let of = |text: &str| read(text).map(|found| (found.escape, found.lines)).map_err(|e| e.to_string());
        assert_eq!(of("# escape=`\nFROM a"), Ok(('`', 1)));
        assert_eq!(of("#!/bin/docker\n#syntax = docker/dockerfile:1\n# ESCAPE = `  \n\n"), Ok(('`', 3)));
        assert_eq!(of("# hello\n# escape=`"), Ok(('\\', 0)));
        assert_eq!(of("\n# escape=`"), Ok(('\\', 0)));
        assert_eq!(
            of("# escape=`\n# escape=`"),
            Err("only one escape parser directive can be used".to_owned())
        );
        assert_eq!(of("# escape=x"), Err("invalid escape token 'x' does not match ` or \\".to_owned()));
        assert_eq!(read("# check=skip=A;error=true // why").unwrap().check.unwrap(), "skip=A;error=true");
    }

    #[test]
    fn another_front_end_is_refused_with_its_line() {
        for good in [
            "docker/dockerfile",
            "docker.io/docker/dockerfile-upstream:master",
            "h:5/m/docker/dockerfile:1-labs",
        ] {
            assert!(is_built_in(good), "{good}");
        }
        for bad in ["dockerfile", "me/dockerfile", "docker/other", ""] {
            assert!(!is_built_in(bad), "{bad}");
        }
        for text in ["#!x\n# syntax=ghcr.io/x/y", "# check=skip=all\n// syntax=ghcr.io/x/y"] {
            let error = read(text).unwrap_err();
            assert_eq!(error.lines, Some(Lines::one(2)));
            assert!(error.to_string().contains("ghcr.io/x/y"), "{error}");
        }
    }
}
