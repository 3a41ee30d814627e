//! Variable substitution: `$A`, `${A}`, `${A:-default}`, `${A:?message}`, `${A:+other}`, and `$$` for a
//! literal `$`.

use crate::budget::Budget;
use crate::error::{Limit, TemplateError};
use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeSet;

/// Maximum nesting depth of variable expressions.
const MAX_DEPTH: usize = 50;

/// Names of variables that had no value and no default.
pub type Unset = RefCell<BTreeSet<String>>;

/// Variable lookup and shared state for substitution.
pub struct Scope<'a> {
    pub lookup: &'a dyn Fn(&str) -> Option<Cow<'a, str>>,
    pub budget: &'a Budget,
    pub unset: &'a Unset,
}

/// Operator in a `${NAME…}` expression.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operator {
    /// `-`: substitutes a default if the variable is unset.
    Default,
    /// `?`: fails with a message if the variable is unset.
    Require,
    /// `+`: substitutes an alternative if the variable is set.
    Replace,
}

/// A parsed `${…}` expression.
#[derive(Debug, PartialEq, Eq)]
pub struct Braced<'t> {
    pub name: &'t str,
    /// The part after the variable name, as `(operator, has_colon, operand)`. With a colon, an empty variable
    /// is treated as unset.
    pub rest: Option<(Operator, bool, &'t str)>,
}

/// A template token.
#[derive(Debug, PartialEq, Eq)]
pub enum Segment<'t> {
    Text(&'t str),
    Dollar,
    Named(&'t str),
    Braced(Braced<'t>),
    Invalid,
}

/// Splits a non-empty template into its first segment and the remainder.
pub fn piece<'t>(text: &'t str, budget: &Budget) -> Result<(Segment<'t>, &'t str), Limit> {
    let Some(dollar) = text.find('$') else { return Ok((Segment::Text(text), "")) };
    if dollar > 0 {
        return Ok((Segment::Text(&text[..dollar]), &text[dollar..]));
    }
    let rest = &text[1..];
    if let Some(rest) = rest.strip_prefix('$') {
        return Ok((Segment::Dollar, rest));
    }
    if let Some(inside) = rest.strip_prefix('{') {
        return braced(text, inside, budget);
    }
    match name(rest) {
        "" => Ok((Segment::Text("$"), rest)),
        name => Ok((Segment::Named(name), &rest[name.len()..])),
    }
}

/// Returns the variable name at the start of `text`, or an empty string.
fn name(text: &str) -> &str {
    let end = text.find(|c: char| c != '_' && !c.is_ascii_alphanumeric()).unwrap_or(text.len());
    if text.starts_with(|c: char| c.is_ascii_digit()) { "" } else { &text[..end] }
}

fn braced<'t>(text: &'t str, inside: &'t str, budget: &Budget) -> Result<(Segment<'t>, &'t str), Limit> {
    let invalid = Ok((Segment::Invalid, ""));
    let name = name(inside);
    let behind = &inside[name.len()..];
    if name.is_empty() {
        return invalid;
    }
    if let Some(rest) = behind.strip_prefix('}') {
        return Ok((Segment::Braced(Braced { name, rest: None }), rest));
    }
    let (colon, word) = behind.strip_prefix(':').map_or((false, behind), |word| (true, word));
    let operator = match word.bytes().next() {
        Some(b'-') => Operator::Default,
        Some(b'?') => Operator::Require,
        Some(b'+') => Operator::Replace,
        _ => return invalid,
    };
    let end = match closing(text) {
        Ok(end) => Some(end),
        Err(Unclosed(line)) => {
            budget.write(line)?;
            line.rfind('}')
        }
    };
    let Some(end) = end else { return invalid };
    let start = text.len() - word.len() + 1;
    if end < start {
        return invalid;
    }
    Ok((Segment::Braced(Braced { name, rest: Some((operator, colon, &text[start..end])) }), &text[end + 1..]))
}

/// Finds the matching closing brace, which must be on the same line. The character after each opening brace
/// is skipped.
fn closing(text: &str) -> Result<usize, Unclosed<'_>> {
    let mut open = 0;
    let mut bytes = text.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'{' => {
                open += 1;
                bytes.next();
            }
            b'}' => {
                open -= 1;
                if open == 0 {
                    return Ok(at);
                }
            }
            b'\n' => return Err(Unclosed(&text[..at])),
            _ => {}
        }
    }
    Err(Unclosed(text))
}

/// A line with an unclosed brace.
struct Unclosed<'t>(&'t str);

/// Substitutes all variables in `text`.
pub fn substitute(text: &str, scope: &Scope) -> Result<String, TemplateError> {
    expand(text, scope, MAX_DEPTH)
}

fn expand(text: &str, scope: &Scope, depth: usize) -> Result<String, TemplateError> {
    let mut result = String::with_capacity(text.len());
    let mut rest = text;
    while !rest.is_empty() {
        let (piece, behind) = piece(rest, scope.budget)?;
        match piece {
            Segment::Text(text) => result.push_str(text),
            Segment::Dollar => result.push('$'),
            Segment::Named(name) => result.push_str(&value(name, scope)?),
            Segment::Braced(braced) => result.push_str(&choose(&braced, scope, depth)?),
            Segment::Invalid => return Err(TemplateError::Syntax(excerpt(rest))),
        }
        rest = behind;
    }
    Ok(result)
}

/// Returns the start of an invalid expression for an error message.
fn excerpt(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default();
    let end = line.find('}').map_or(line.len(), |end| end + 1);
    line[..end].chars().take(60).collect()
}

fn find<'a>(name: &str, scope: &Scope<'a>) -> Result<Option<Cow<'a, str>>, TemplateError> {
    let value = (scope.lookup)(name);
    scope.budget.write(value.as_deref().unwrap_or_default())?;
    Ok(value)
}

fn value<'a>(name: &str, scope: &Scope<'a>) -> Result<Cow<'a, str>, TemplateError> {
    let value = find(name, scope)?;
    if value.is_none() {
        scope.unset.borrow_mut().insert(name.to_owned());
    }
    Ok(value.unwrap_or_default())
}

fn choose<'a>(braced: &Braced, scope: &Scope<'a>, depth: usize) -> Result<Cow<'a, str>, TemplateError> {
    let Some((operator, colon, other)) = braced.rest else { return value(braced.name, scope) };
    let depth = depth.checked_sub(1).ok_or(Limit::Depth)?;
    // The operand is expanded eagerly, so its required variables must be set even if it is unused.
    let other = expand(other, scope, depth)?;
    let value = find(braced.name, scope)?;
    let exists = value.as_deref().is_some_and(|value| !colon || !value.is_empty());
    match (operator, exists) {
        (Operator::Default, false) | (Operator::Replace, true) => Ok(other.into()),
        (Operator::Require, false) => {
            Err(TemplateError::Required { name: braced.name.to_owned(), reason: other })
        }
        _ => Ok(value.unwrap_or_default()),
    }
}
