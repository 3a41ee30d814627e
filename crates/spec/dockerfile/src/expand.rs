//! Shell-like variable expansion and quote removal.

mod pattern;

use crate::error::{InvalidWord, SubstitutionError, shown};
use pattern::{End, Greediness};
use std::collections::BTreeSet;
use std::iter::Peekable;
use std::str::Chars;

/// Maximum nesting depth of `${A:-${B:-…}}`.
const MAX_DEPTH: usize = 50;
/// Maximum size of an expanded word, in bytes.
const MAX_WORD_LEN: usize = 64 << 20;

/// Treatment of quotes and undefined variables during expansion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Style {
    /// Removes quotes and expands undefined variables to empty strings. Used for instruction arguments.
    Word,
    /// Treats quotes as literal characters. Used for heredocs.
    Text,
    /// Preserves quotes and undefined variables. Used for progress output.
    Shown,
}

/// Result of expanding a word.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Expanded {
    /// The expanded string.
    pub text: String,
    /// Referenced variables that were defined.
    pub known: BTreeSet<String>,
    /// Referenced variables that were undefined.
    pub unknown: BTreeSet<String>,
    /// Work done, as bytes copied plus pattern-matching steps.
    pub cost: usize,
}

/// Expands the variables in a word.
///
/// Supports `$V`, `${V}`, `${V:-x}`, `${V-x}`, `${V:+x}`, `${V+x}`, `${V:?m}`, `${V?m}`, `${V#p}`, `${V##p}`,
/// `${V%p}`, `${V%%p}`, `${V/p/r}` and `${V//p/r}`.
///
/// # Errors
///
/// Fails if a quote or brace is unclosed, a modifier or pattern is invalid, a required variable is unset, or
/// a size or nesting limit is exceeded.
pub fn expand<'a>(
    word: &str,
    escape: char,
    style: Style,
    variable: &dyn Fn(&str) -> Option<&'a str>,
) -> Result<Expanded, InvalidWord> {
    if !word.contains(['$', '\'', '"', escape]) {
        return Ok(Expanded { text: word.to_owned(), ..Expanded::default() });
    }
    let chars = word.chars().peekable();
    let mut lexer = Lexer { chars, escape, style, variable, depth: 0, grown: 0, found: Expanded::default() };
    match lexer.until(None, false) {
        Ok(text) => Ok(Expanded { text, cost: lexer.grown, ..lexer.found }),
        Err(cause) => Err(InvalidWord { word: shown(word), cause }),
    }
}

struct Lexer<'w, 'a> {
    chars: Peekable<Chars<'w>>,
    escape: char,
    style: Style,
    variable: &'w dyn Fn(&str) -> Option<&'a str>,
    depth: usize,
    grown: usize,
    found: Expanded,
}

type Text = Result<String, SubstitutionError>;

impl<'a> Lexer<'_, 'a> {
    /// Expands the input until an unquoted `stop` character or the end of the input. If `keeps_escapes` is
    /// set, escape characters stay in the result, so that the result can be used as a pattern.
    fn until(&mut self, stop: Option<char>, keeps_escapes: bool) -> Text {
        let mut text = String::new();
        while let Some(c) = self.chars.next() {
            match c {
                c if Some(c) == stop => return Ok(text),
                '$' => text.push_str(&self.dollar()?),
                '\'' if self.style != Style::Text => self.single_quoted(&mut text)?,
                '"' if self.style != Style::Text => self.double_quoted(&mut text, keeps_escapes)?,
                c if c == self.escape => {
                    if keeps_escapes {
                        text.push(c);
                    }
                    text.extend(self.chars.next());
                }
                c => text.push(c),
            }
        }
        match stop {
            None => Ok(text),
            Some('/') => Err(SubstitutionError::OpenPattern),
            Some(_) => Err(SubstitutionError::OpenBrace),
        }
    }

    fn single_quoted(&mut self, text: &mut String) -> Result<(), SubstitutionError> {
        let keeps_quotes = self.style == Style::Shown;
        text.extend(keeps_quotes.then_some('\''));
        loop {
            match self.chars.next() {
                None => return Err(SubstitutionError::OpenQuote("single-quote")),
                Some('\'') => break,
                Some(c) => text.push(c),
            }
        }
        text.extend(keeps_quotes.then_some('\''));
        Ok(())
    }

    fn double_quoted(&mut self, text: &mut String, keeps_escapes: bool) -> Result<(), SubstitutionError> {
        let keeps_quotes = self.style == Style::Shown;
        text.extend(keeps_quotes.then_some('"'));
        loop {
            match self.chars.next() {
                None => return Err(SubstitutionError::OpenQuote("double-quote")),
                Some('"') => break,
                Some('$') => text.push_str(&self.dollar()?),
                Some(c) if c == self.escape => {
                    let escape = self.escape;
                    let escaped = self.chars.next_if(|next| matches!(next, '"' | '$') || *next == escape);
                    // The escape character is literal before any other character, and is dropped at the end
                    // of the input.
                    let stays = keeps_escapes || escaped.is_none() && self.chars.peek().is_some();
                    text.extend(stays.then_some(c));
                    text.extend(escaped);
                }
                Some(c) => text.push(c),
            }
        }
        text.extend(keeps_quotes.then_some('"'));
        Ok(())
    }

    /// Expands the expression after `$`.
    fn dollar(&mut self) -> Text {
        if self.chars.next_if_eq(&'{').is_some() {
            self.depth += 1;
            let text = if self.depth > MAX_DEPTH { Err(SubstitutionError::Deep) } else { self.braces() };
            self.depth -= 1;
            return text;
        }
        let name = self.name();
        if name.is_empty() {
            return Ok("$".to_owned());
        }
        match self.get(&name)? {
            None if self.style == Style::Shown => Ok(format!("${name}")),
            value => Ok(value.unwrap_or_default().to_owned()),
        }
    }

    /// Expands the expression after `${`.
    fn braces(&mut self) -> Text {
        match self.chars.peek() {
            None => return Err(SubstitutionError::OpenBrace),
            Some('{' | '}' | ':') => return Err(SubstitutionError::Bad),
            _ => {}
        }
        let name = self.name();
        let operator = self.chars.next().ok_or(SubstitutionError::OpenBrace)?;
        match operator {
            '}' => match self.get(&name)? {
                None if self.style == Style::Shown => Ok(format!("${{{name}}}")),
                value => Ok(value.unwrap_or_default().to_owned()),
            },
            ':' => match self.chars.next() {
                Some(operator @ ('-' | '+' | '?')) => self.choice(&name, operator, true),
                other => Err(SubstitutionError::Modifier([':'].into_iter().chain(other).collect())),
            },
            '-' | '+' | '?' => self.choice(&name, operator, false),
            '#' | '%' => self.trimmed(&name, operator),
            '/' => self.replaced(&name),
            other => Err(SubstitutionError::Modifier(other.to_string())),
        }
    }

    /// Expands `${V-x}`, `${V+x}` and `${V?x}`. If the operator is preceded by a colon, as in `${V:-x}`, an
    /// empty variable is treated as unset.
    fn choice(&mut self, name: &str, operator: char, empty_is_unset: bool) -> Text {
        let word = self.until(Some('}'), false)?;
        let value = self.get(name)?;
        if value.is_none() && self.style == Style::Shown {
            let colon = if empty_is_unset { ":" } else { "" };
            return Ok(format!("${{{name}{colon}{operator}{word}}}"));
        }
        let set = value.filter(|value| !(empty_is_unset && value.is_empty()));
        match (operator, set) {
            ('+', Some(_)) => Ok(word),
            ('+', None) => Ok(String::new()),
            (_, Some(value)) => Ok(value.to_owned()),
            ('-', None) => Ok(word),
            (_, None) => {
                let usual =
                    if value.is_some() { "is not allowed to be empty" } else { "is not allowed to be unset" };
                let message = if word.is_empty() { usual.to_owned() } else { shown(&word) };
                Err(SubstitutionError::Required { name: shown(name), message })
            }
        }
    }

    /// Expands prefix and suffix removal: `${V#p}`, `${V##p}`, `${V%p}` and `${V%%p}`.
    fn trimmed(&mut self, name: &str, operator: char) -> Text {
        let reach = self.chars.next_if_eq(&operator).map_or(Greediness::Shortest, |_| Greediness::Longest);
        let word = self.until(Some('}'), true)?;
        let Some(value) = self.get(name)? else {
            let twice = if reach == Greediness::Longest { operator.to_string() } else { String::new() };
            return Ok(self.untouched(format!("${{{name}{operator}{twice}{word}}}")));
        };
        let end = if operator == '#' { End::Front } else { End::Back };
        pattern::trim(value, &word, end, reach, &mut self.grown)
    }

    /// Expands pattern replacement: `${V/p/r}` and `${V//p/r}`.
    fn replaced(&mut self, name: &str) -> Text {
        let all = self.chars.next_if_eq(&'/').is_some();
        let word = self.until(Some('/'), true)?;
        let replacement = self.until(Some('}'), true)?;
        let Some(value) = self.get(name)? else {
            let slashes = if all { "//" } else { "/" };
            return Ok(self.untouched(format!("${{{name}{slashes}{word}/{replacement}}}")));
        };
        let text = pattern::replace(value, &word, &replacement, all, &mut self.grown)?;
        self.grow(text.len())?;
        Ok(text)
    }

    /// Returns the text to substitute for an undefined variable, which depends on the [`Style`].
    fn untouched(&self, written: String) -> String {
        if self.style == Style::Shown { written } else { String::new() }
    }

    /// Reads a variable name, positional parameter or special shell parameter.
    fn name(&mut self) -> String {
        let mut name = String::new();
        if let Some(special) = self.chars.next_if(|c| matches!(c, '@' | '*' | '#' | '?' | '-' | '$' | '!')) {
            return special.to_string();
        }
        let is_number = self.chars.peek().is_some_and(char::is_ascii_digit);
        while let Some(c) = self.chars.next_if(|c| match is_number {
            true => c.is_ascii_digit(),
            false => c.is_alphanumeric() || *c == '_',
        }) {
            name.push(c);
        }
        name
    }

    fn get(&mut self, name: &str) -> Result<Option<&'a str>, SubstitutionError> {
        let value = (self.variable)(name);
        self.grow(value.map_or(0, str::len))?;
        let names = if value.is_some() { &mut self.found.known } else { &mut self.found.unknown };
        if !names.contains(name) {
            names.insert(name.to_owned());
        }
        Ok(value)
    }

    fn grow(&mut self, bytes: usize) -> Result<(), SubstitutionError> {
        self.grown += bytes;
        if self.grown > MAX_WORD_LEN { Err(SubstitutionError::Large) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests;
