//! A JSON serializer whose output matches Go's `encoding/json` byte for byte. Config hashes are computed from
//! this output, so any difference would make the hashes differ from Docker Compose's.

use super::Output;
use crate::number;
use std::fmt::Write as _;

/// Serializes without whitespace.
pub fn compact(output: &Output) -> String {
    let mut text = String::new();
    write(output, None, &mut text);
    text
}

/// Serializes with two-space indentation.
pub fn pretty(output: &Output) -> String {
    let mut text = String::new();
    write(output, Some(0), &mut text);
    text
}

fn write(output: &Output, level: Option<usize>, text: &mut String) {
    match output {
        Output::Null => text.push_str("null"),
        Output::Bool(value) => text.push_str(if *value { "true" } else { "false" }),
        Output::Int(value) => text.push_str(&value.to_string()),
        Output::Large(value) => text.push_str(&value.to_string()),
        Output::Single(value) => text.push_str(&number::json(&format!("{value:e}"))),
        Output::Float(value) => text.push_str(&number::json(&format!("{value:e}"))),
        Output::Text(value) => quote(value, text),
        Output::List(list) => {
            text.push('[');
            items(list.iter(), level, text, write);
            text.push(']');
        }
        Output::Map(map) => {
            text.push('{');
            items(map.iter(), level, text, |(key, value), level, text| {
                quote(key, text);
                text.push_str(if level.is_some() { ": " } else { ":" });
                write(value, level, text);
            });
            text.push('}');
        }
    }
}

fn items<'a, T: 'a>(
    items: impl ExactSizeIterator<Item = &'a T>,
    level: Option<usize>,
    text: &mut String,
    print: impl Fn(&'a T, Option<usize>, &mut String),
) {
    let count = items.len();
    let line = |level: Option<usize>, text: &mut String| {
        if let Some(level) = level.filter(|_| count > 0) {
            text.push('\n');
            text.extend(std::iter::repeat_n("  ", level));
        }
    };
    let inner = level.map(|level| level + 1);
    for (index, item) in items.enumerate() {
        if index > 0 {
            text.push(',');
        }
        line(inner, text);
        print(item, inner, text);
    }
    line(level, text);
}

/// Writes a JSON string, escaping HTML special characters as Go does.
fn quote(value: &str, text: &mut String) {
    text.push('"');
    for c in value.chars() {
        match c {
            '"' => text.push_str("\\\""),
            '\\' => text.push_str("\\\\"),
            '\n' => text.push_str("\\n"),
            '\r' => text.push_str("\\r"),
            '\t' => text.push_str("\\t"),
            '\u{8}' => text.push_str("\\b"),
            '\u{c}' => text.push_str("\\f"),
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' | '\0'..='\u{1f}' => {
                // Writing to a string cannot fail.
                let _ = write!(text, "\\u{:04x}", u32::from(c));
            }
            c => text.push(c),
        }
    }
    text.push('"');
}
