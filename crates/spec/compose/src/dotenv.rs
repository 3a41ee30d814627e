//! Parser for environment files, in dotenv syntax (quotes, escapes, comments, interpolation) or the raw
//! format of `docker run`.

use crate::budget::Budget;
use crate::error::InvalidEnvLine;
use crate::template::{self, Scope, Unset};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Environment variables by name.
pub type Variables = BTreeMap<String, String>;

/// A parse error with its 1-based line number.
#[derive(Debug, PartialEq, Eq)]
pub struct Fault {
    pub line: u32,
    pub reason: InvalidEnvLine,
}

/// Parses a dotenv file into `variables`.
///
/// `outer` looks up a variable in the surrounding environment. During interpolation, that environment takes
/// precedence over the file. It also supplies the value for any name listed without `=`.
pub fn read(
    text: &str,
    variables: &mut Variables,
    outer: &dyn Fn(&str) -> Option<String>,
    budget: &Budget,
    unset: &Unset,
) -> Result<(), Fault> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut rest = text;
    while let Some(statement) = next(rest) {
        let fault = |reason: InvalidEnvLine| Fault { line: line(text, statement), reason };
        let (name, behind) = name(statement).map_err(&fault)?;
        let name = match name {
            Name::Set(name) => name,
            Name::Inherited(name) => {
                let value = outer(name);
                budget
                    .write(value.as_deref().unwrap_or_default())
                    .map_err(|limit| fault(InvalidEnvLine::Limit(limit)))?;
                variables.extend(value.map(|value| (name.to_owned(), value)));
                rest = behind;
                continue;
            }
        };
        let lookup = |name: &str| outer(name).or_else(|| variables.get(name).cloned()).map(Cow::Owned);
        let scope = Scope { lookup: &lookup, budget, unset };
        let (value, behind) = value(behind, &scope).map_err(&fault)?;
        variables.insert(name.to_owned(), value);
        rest = behind;
    }
    Ok(())
}

/// Returns the 1-based line on which `part`, a suffix of `text`, starts.
fn line(text: &str, part: &str) -> u32 {
    let before = &text.as_bytes()[..text.len() - part.len()];
    u32::try_from(before.iter().filter(|byte| **byte == b'\n').count()).unwrap_or(u32::MAX).saturating_add(1)
}

/// Skips whitespace and comments. Returns `None` at the end of the input.
fn next(text: &str) -> Option<&str> {
    let mut rest = text.trim_start();
    while rest.starts_with('#') {
        rest = rest.split_once('\n')?.1.trim_start();
    }
    (!rest.is_empty()).then_some(rest)
}

enum Name<'t> {
    Set(&'t str),
    /// A bare name, whose value comes from the outer environment.
    Inherited(&'t str),
}

const BLANKS: [char; 7] = ['\t', '\u{b}', '\u{c}', '\r', ' ', '\u{85}', '\u{a0}'];

fn name(statement: &str) -> Result<(Name<'_>, &str), InvalidEnvLine> {
    let exported = statement.strip_prefix("export").filter(|rest| rest.starts_with(char::is_whitespace));
    let text = exported.map_or(statement, |rest| rest.trim_start_matches(BLANKS));
    let is_part =
        |c: char| c.is_alphanumeric() || matches!(c, '_' | '.' | '-' | '[' | ']') || BLANKS.contains(&c);
    let end = text.find(|c: char| !is_part(c)).unwrap_or(text.len());
    let name = text[..end].trim_end();
    let behind = text.get(end + 1..).unwrap_or_default();
    if name.contains(' ') {
        return Err(InvalidEnvLine::SpaceInName(name.to_owned()));
    }
    match text[end..].chars().next() {
        Some('=' | ':') => Ok((Name::Set(name), behind.trim_start_matches(BLANKS))),
        Some('\n') | None => Ok((Name::Inherited(name), behind)),
        Some(other) => Err(InvalidEnvLine::CharacterInName(other)),
    }
}

fn value<'t>(text: &'t str, scope: &Scope) -> Result<(String, &'t str), InvalidEnvLine> {
    let expand = |text: &str| template::substitute(text, scope);
    match text.chars().next() {
        Some('\'') => quoted(&text[1..], '\''),
        Some('"') => {
            let (value, behind) = quoted(&text[1..], '"')?;
            Ok((expand(&unescaped(&value))?, behind))
        }
        _ => {
            let (value, behind) = text.split_once('\n').unwrap_or((text, ""));
            let value = value.split(" #").next().unwrap_or_default();
            Ok((expand(value.trim_end())?, behind))
        }
    }
}

/// Reads up to the closing quote. A backslash before the quote character escapes it. All other backslashes
/// are kept.
fn quoted(text: &str, quote: char) -> Result<(String, &str), InvalidEnvLine> {
    let mut value = String::new();
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            c if c == quote => return Ok((value, &text[at + 1..])),
            '\\' => match chars.next() {
                Some((_, c)) if c == quote => value.push(c),
                Some((_, c)) => value.extend(['\\', c]),
                None => break,
            },
            c => value.push(c),
        }
    }
    Err(InvalidEnvLine::UnclosedQuote)
}

/// Expands escape sequences such as `\n`, `\t` and `\0123`. The sequence `\$` is converted to `$$`, which the
/// later interpolation step turns into a literal dollar sign.
fn unescaped(text: &str) -> String {
    let mut result = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        result.push_str(&rest[..at]);
        let code = &rest[at + 1..];
        let plain = match code.chars().next() {
            Some('a') => "\u{7}",
            Some('b') => "\u{8}",
            Some('f') => "\u{c}",
            Some('n') => "\n",
            Some('r') => "\r",
            Some('t') => "\t",
            Some('v') => "\u{b}",
            Some('\\') => "\\",
            Some('"') => "\"",
            Some('$') => "$$",
            _ => "",
        };
        let octal = code.get(..4).filter(|code| code.starts_with('0'));
        let octal = octal.and_then(|code| u8::from_str_radix(code, 8).ok());
        rest = match octal {
            Some(byte) => {
                result.push(char::from(byte));
                &code[4..]
            }
            None if plain.is_empty() => {
                result.push('\\');
                code
            }
            None => {
                result.push_str(plain);
                &code[1..]
            }
        };
    }
    result + rest
}

/// Parses a raw environment file, in which quotes and dollar signs are literal.
pub fn read_raw(
    text: &str,
    variables: &mut Variables,
    outer: &dyn Fn(&str) -> Option<String>,
) -> Result<(), Fault> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, value) = line.split_once('=').map_or((line, None), |(name, value)| (name, Some(value)));
        if name.is_empty() || name.contains([' ', '\t']) {
            return Err(Fault { line: number, reason: InvalidEnvLine::RawName(name.to_owned()) });
        }
        let value = value.map(str::to_owned).or_else(|| outer(name));
        variables.extend(value.map(|value| (name.to_owned(), value)));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Docker Compose parses this line as an unnamed variable with the value `LAST`.
    #[test]
    fn a_name_at_the_end_of_a_file_needs_no_line_break() {
        let mut found = Variables::new();
        let outer = |name: &str| (name == "LAST").then(|| "x".to_owned());
        assert_eq!(read("A=1\nLAST", &mut found, &outer, &Budget::default(), &Default::default()), Ok(()));
        assert_eq!(
            found,
            Variables::from([("A".to_owned(), "1".to_owned()), ("LAST".to_owned(), "x".to_owned())])
        );
    }
}
