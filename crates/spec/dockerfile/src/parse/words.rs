//! Splits instruction arguments at whitespace that is not quoted or escaped.

use super::statement::is_blank;
use crate::error::{InvalidInstruction, shown};
use crate::instruction::Pairs;

/// Splits `text` into words, preserving quotes for later expansion.
pub(super) fn split(text: &str, escape: char) -> Vec<&str> {
    let mut words = Vec::new();
    let mut begin = None;
    let mut quote = None;
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        if quote.is_none() && c.is_whitespace() {
            words.extend(begin.take().map(|begin| &text[begin..at]));
            continue;
        }
        begin.get_or_insert(at);
        match (quote, c) {
            (None, '\'' | '"') => quote = Some(c),
            (Some(open), c) if c == open => quote = None,
            (Some('\''), _) => {}
            (_, c) if c == escape => drop(chars.next()),
            _ => {}
        }
    }
    words.extend(begin.map(|begin| &text[begin..]));
    words
}

/// Splits `text` at whitespace, ignoring quotes.
pub(super) fn plain(text: &str) -> Vec<String> {
    text.split(is_blank).filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// Reads `NAME=VALUE …`, or `NAME VALUE`.
pub(super) fn pairs(keyword: &'static str, text: &str, escape: char) -> Result<Pairs, InvalidInstruction> {
    let words = split(text, escape);
    let first = words.first().ok_or(InvalidInstruction::NoArgument(keyword))?;
    let is_legacy = !first.contains('=');
    let list = if is_legacy {
        let (name, value) = text.split_once(is_blank).ok_or(InvalidInstruction::NoValue(keyword))?;
        vec![(name.to_owned(), value.trim_start_matches(is_blank).to_owned())]
    } else {
        let pair = |word: &&str| match word.split_once('=') {
            Some(("", _)) => Err(InvalidInstruction::BlankName(keyword)),
            Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
            None => Err(InvalidInstruction::NoEquals { word: shown(word) }),
        };
        words.iter().map(pair).collect::<Result<_, _>>()?
    };
    Ok(Pairs { list, is_legacy })
}

/// Reads `NAME[=VALUE] …`.
pub(super) fn arguments(
    text: &str,
    escape: char,
) -> Result<Vec<(String, Option<String>)>, InvalidInstruction> {
    let words = split(text, escape);
    if words.is_empty() {
        return Err(InvalidInstruction::NoArgument("ARG"));
    }
    let argument = |word: &str| match word.split_once('=') {
        Some(("", _)) => Err(InvalidInstruction::BlankName("ARG")),
        Some((name, value)) => Ok((name.to_owned(), Some(value.to_owned()))),
        None => Ok((word.to_owned(), None)),
    };
    words.into_iter().map(argument).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_blanks_do_not_part_words() {
        let text = r#"A="a b" B='c \' C=a\ b  D=x"y z"'1 2' E=\" F"#;
        assert_eq!(
            split(text, '\\'),
            [r#"A="a b""#, r"B='c \'", r"C=a\ b", r#"D=x"y z"'1 2'"#, r#"E=\""#, "F"]
        );
        assert_eq!(split("a` b \"c", '`'), ["a` b", "\"c"]);
    }

    #[test]
    fn pairs_have_an_old_form() {
        let of = |text: &str| pairs("ENV", text, '\\').map(|pairs| (pairs.list, pairs.is_legacy));
        let pair = |a: &str, b: &str| (a.to_owned(), b.to_owned());
        assert_eq!(of("a  b c=d"), Ok((vec![pair("a", "b c=d")], true)));
        assert_eq!(of("a= b=c=d"), Ok((vec![pair("a", ""), pair("b", "c=d")], false)));
        assert_eq!(of("a"), Err(InvalidInstruction::NoValue("ENV")));
        assert_eq!(
            of("a=b c").unwrap_err().to_string(),
            "Syntax error - can't find = in \"c\". Must be of the form: name=value"
        );
        assert_eq!(of("=b"), Err(InvalidInstruction::BlankName("ENV")));
    }
}
