//! Go-compatible quoting, so that image history entries match BuildKit's.

use unicode_properties::{GeneralCategoryGroup, UnicodeGeneralCategory};

/// Quotes a string like Go's `%q`.
pub fn text(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for c in text.chars() {
        push(&mut quoted, c, '"');
    }
    quoted.push('"');
    quoted
}

/// Formats a list of quoted strings: `["a" "b"]`.
pub fn list(texts: &[String]) -> String {
    format!("[{}]", texts.iter().map(|one| text(one)).collect::<Vec<_>>().join(" "))
}

/// Formats a list of unquoted strings: `[a b]`.
pub fn bare_list(texts: &[String]) -> String {
    format!("[{}]", texts.join(" "))
}

/// Formats a number as a Go rune literal (`%q`), as BuildKit does for health check retries.
pub fn character(code: u32) -> String {
    let mut quoted = String::from("'");
    push(&mut quoted, char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER), '\'');
    quoted.push('\'');
    quoted
}

fn push(quoted: &mut String, c: char, quote: char) {
    match c {
        '\\' => quoted.push_str("\\\\"),
        c if c == quote => quoted.extend(['\\', c]),
        '\x07' => quoted.push_str("\\a"),
        '\x08' => quoted.push_str("\\b"),
        '\x0c' => quoted.push_str("\\f"),
        '\n' => quoted.push_str("\\n"),
        '\r' => quoted.push_str("\\r"),
        '\t' => quoted.push_str("\\t"),
        '\x0b' => quoted.push_str("\\v"),
        c if is_printable(c) => quoted.push(c),
        c if c.is_ascii() => quoted.push_str(&format!("\\x{:02x}", c as u32)),
        c if (c as u32) < 0x10000 => quoted.push_str(&format!("\\u{:04x}", c as u32)),
        c => quoted.push_str(&format!("\\U{:08x}", c as u32)),
    }
}

/// Returns whether Go would print `c` without escaping it, as `unicode.IsPrint` decides.
fn is_printable(c: char) -> bool {
    c == ' '
        || !matches!(
            c.general_category_group(),
            GeneralCategoryGroup::Separator | GeneralCategoryGroup::Other
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_are_those_of_go() {
        assert_eq!(text("a \"b\"\n\\ é\u{301} '\u{7f}\u{a0}\u{1}"), r#""a \"b\"\n\\ é́ '\x7f\u00a0\x01""#);
        assert_eq!(list(&["a".into(), "b c".into()]), r#"["a" "b c"]"#);
        assert_eq!(character(0), r"'\x00'");
        assert_eq!(character(10), r"'\n'");
        assert_eq!(character(39), r"'\''");
        assert_eq!(character(40), "'('");
    }
}
