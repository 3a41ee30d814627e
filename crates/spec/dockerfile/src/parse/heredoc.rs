//! Detects heredoc markers (`<<NAME`).

use super::{flags, json, statement::is_blank};
use crate::instruction::Heredoc;

/// Returns a statement's heredoc markers, in the order in which they appear. Heredocs are allowed only in the
/// shell form of `RUN`, `COPY` and `ADD`. These instructions may also follow `ONBUILD`.
pub(super) fn marks(statement: &str) -> Vec<Heredoc> {
    if !statement.contains("<<") {
        return Vec::new();
    }
    let (mut keyword, mut rest) = split_keyword(statement);
    if keyword.eq_ignore_ascii_case("onbuild") {
        (keyword, rest) = split_keyword(rest);
    }
    let takes_them = ["run", "copy", "add"].iter().any(|known| keyword.eq_ignore_ascii_case(known));
    if !takes_them || json::is_list(flags::split(rest, '\\').1) {
        return Vec::new();
    }
    words(rest).unwrap_or_default().into_iter().filter_map(mark).collect()
}

/// Parses a marker: an optional file descriptor, `<<` or `<<-`, and the delimiter.
pub(super) fn mark(word: &str) -> Option<Heredoc> {
    let rest = word.trim_start_matches(|c: char| c.is_ascii_digit()).strip_prefix("<<")?;
    let (rest, strips_tabs) = rest.strip_prefix('-').map_or((rest, false), |rest| (rest, true));
    let end = rest.trim_start();
    let name = unquoted(end);
    let is_mark = !end.contains('<') && !name.is_empty();
    let has_variables = !end.contains(['\'', '"']);
    is_mark.then_some(Heredoc { name, content: String::new(), has_variables, strips_tabs })
}

fn split_keyword(text: &str) -> (&str, &str) {
    let (keyword, rest) = text.split_once(is_blank).unwrap_or((text, ""));
    (keyword, rest.trim_start())
}

/// Splits a shell command into words, preserving quotes. Returns `None` if a quote is unclosed.
fn words(text: &str) -> Option<Vec<&str>> {
    let mut words = Vec::new();
    let mut begin = None;
    let mut chars = text.char_indices().peekable();
    while let Some((at, c)) = chars.next() {
        if c.is_whitespace() {
            words.extend(begin.take().map(|begin| &text[begin..at]));
            continue;
        }
        begin.get_or_insert(at);
        match c {
            '\\' => {
                chars.next();
            }
            '\'' => {
                chars.find(|(_, c)| *c == '\'')?;
            }
            '"' => loop {
                match chars.next()?.1 {
                    '"' => break,
                    '\\' => chars.next().map(drop)?,
                    _ => {}
                }
            },
            // Whitespace is allowed between `<<` and the delimiter.
            '<' if chars.next_if(|(_, c)| *c == '<').is_some() => {
                while chars.next_if(|(_, c)| is_blank(*c)).is_some() {}
            }
            _ => {}
        }
    }
    words.extend(begin.map(|begin| &text[begin..]));
    Some(words)
}

fn unquoted(word: &str) -> String {
    let mut plain = String::new();
    let mut quote = None;
    let mut chars = word.chars();
    while let Some(c) = chars.next() {
        match (quote, c) {
            (None, '\'' | '"') => quote = Some(c),
            (Some(open), c) if c == open => quote = None,
            (None, '\\') => plain.extend(chars.next()),
            _ => plain.push(c),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(statement: &str) -> Vec<String> {
        marks(statement).into_iter().map(|heredoc| heredoc.name).collect()
    }

    #[test]
    fn marks_are_whole_words() {
        assert_eq!(names("RUN cat <<EOF >/a && cat 3<<-'E 2' << X"), ["EOF", "E 2", "X"]);
        assert_eq!(names("onbuild copy --link <<a /"), ["a"]);
        assert_eq!(names("COPY <<\"a\" <<b\\c /"), ["a", "bc"]);
        for none in [
            "RUN a<<EOF",
            "RUN a <<<x",
            "RUN '<<a'",
            "RUN it's <<a",
            "ENV A=<<a",
            "RUN [\"<<a\"]",
            "RUN a <<",
        ] {
            assert_eq!(names(none), [""; 0], "{none}");
        }
    }
}
