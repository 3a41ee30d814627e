//! Parsers for flag values: ports, mounts, networks, environment variables and `key=value` lists.

pub mod device;
pub mod environment;
pub mod mount;
pub mod network;
pub mod port;

pub use gantry_client::csv::fields;

use crate::error::{Error, Result};
use std::collections::BTreeMap;

/// Splits `text` into words using shell quoting and backslash rules, without expansion.
pub fn words(text: &str) -> Result<Vec<String>> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match (quote, c) {
            (Some(open), c) if c == open => quote = None,
            (None, '\'' | '"') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (None | Some('"'), '\\') => word.get_or_insert_default().extend(chars.next()),
            (None, c) if c.is_whitespace() => words.extend(word.take()),
            (_, c) => word.get_or_insert_default().push(c),
        }
    }
    if quote.is_some() {
        return Err(Error::invalid(format!("unterminated quote in {text:?}")));
    }
    words.extend(word);
    Ok(words)
}

/// Parses `key=value` arguments into a map. An argument without `=` becomes a key with an empty value, which
/// is also how labels are parsed.
pub fn map(arguments: &[String]) -> BTreeMap<String, String> {
    let pair = |text: &String| match text.split_once('=') {
        Some((key, value)) => (key.to_owned(), value.to_owned()),
        None => (text.clone(), String::new()),
    };
    arguments.iter().map(pair).collect()
}

/// Parses `key=value` arguments into a map, rejecting bare keys.
pub fn strict_map(what: &str, arguments: &[String]) -> Result<BTreeMap<String, String>> {
    let pair = |text: &String| {
        let pair = text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()));
        pair.ok_or_else(|| {
            Error::invalid(format!("invalid argument {text:?} for {what}: expected key=value"))
        })
    };
    arguments.iter().map(pair).collect()
}

/// Parses a boolean like Go's `strconv.ParseBool`, except that an empty string is true.
pub fn boolean(what: &str, text: &str) -> Result<bool> {
    gantry_model::boolean::parse(text).or(text.is_empty().then_some(true)).ok_or_else(|| {
        Error::invalid(format!(
            "invalid value for {what}: {text} (must be \"true\", \"1\", \"false\", or \"0\")"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_split_as_a_shell_does() {
        assert_eq!(words(r#"sh -c 'a  b' "c\"d" e\ f """#).unwrap(), ["sh", "-c", "a  b", "c\"d", "e f", ""]);
        assert!(words("'a").is_err());
    }
}
