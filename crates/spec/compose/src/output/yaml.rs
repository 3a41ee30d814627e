//! YAML serializer whose output round-trips through Go's YAML library.

use super::Output;
use crate::number;
use crate::tree::Value;
use crate::yaml::plain;
use std::fmt::Write as _;

/// Serializes a document in block style with two-space indentation.
pub fn print(output: &Output) -> String {
    let mut text = String::new();
    block(output, 0, &mut text);
    text
}

fn indent(level: usize, text: &mut String) {
    text.extend(std::iter::repeat_n("  ", level));
}

/// Writes a value indented to `level`. `text` must end at the start of a line.
fn block(output: &Output, level: usize, text: &mut String) {
    match output {
        Output::Map(map) if !map.is_empty() => {
            for (key, value) in map {
                indent(level, text);
                entry(key, value, level, text);
            }
        }
        Output::List(list) if !list.is_empty() => list.iter().for_each(|item| {
            indent(level, text);
            self::item(item, level, text);
        }),
        scalar => {
            indent(level, text);
            inline(scalar, level, text);
            text.push('\n');
        }
    }
}

fn entry(key: &str, value: &Output, level: usize, text: &mut String) {
    word(key, text);
    text.push(':');
    if is_block(value) {
        text.push('\n');
        block(value, level + 1, text);
    } else {
        text.push(' ');
        inline(value, level, text);
        text.push('\n');
    }
}

fn item(item: &Output, level: usize, text: &mut String) {
    text.push_str("- ");
    match item {
        Output::Map(map) if !map.is_empty() => {
            for (index, (key, value)) in map.iter().enumerate() {
                if index > 0 {
                    indent(level + 1, text);
                }
                entry(key, value, level + 1, text);
            }
        }
        Output::List(list) if !list.is_empty() => {
            for (index, inner) in list.iter().enumerate() {
                if index > 0 {
                    indent(level + 1, text);
                }
                self::item(inner, level + 1, text);
            }
        }
        scalar => {
            inline(scalar, level, text);
            text.push('\n');
        }
    }
}

fn is_block(output: &Output) -> bool {
    match output {
        Output::Map(map) => !map.is_empty(),
        Output::List(list) => !list.is_empty(),
        _ => false,
    }
}

fn inline(output: &Output, level: usize, text: &mut String) {
    match output {
        Output::Null => text.push_str("null"),
        Output::Bool(value) => text.push_str(if *value { "true" } else { "false" }),
        Output::Int(value) => text.push_str(&value.to_string()),
        Output::Large(value) => text.push_str(&value.to_string()),
        Output::Single(value) => text.push_str(&special(number::single(*value))),
        Output::Float(value) => text.push_str(&special(number::float(*value))),
        Output::Text(value) if is_literal(value) => literal(value, level, text),
        Output::Text(value) => word(value, text),
        Output::List(_) => text.push_str("[]"),
        Output::Map(_) => text.push_str("{}"),
    }
}

fn special(number: String) -> String {
    match number.as_str() {
        "+Inf" => ".inf".to_owned(),
        "-Inf" => "-.inf".to_owned(),
        "NaN" => ".nan".to_owned(),
        _ => number,
    }
}

/// Returns whether a multi-line string can be written as a literal block scalar.
fn is_literal(value: &str) -> bool {
    let is_plain = |c: char| c == '\n' || c == '\t' || !c.is_control() && c != '\u{feff}';
    value.contains('\n')
        && !value.starts_with([' ', '\n', '\t'])
        && value.chars().all(is_plain)
        && value.trim_end_matches('\n').lines().all(|line| !line.ends_with([' ', '\t']))
}

fn literal(value: &str, level: usize, text: &mut String) {
    let content = value.trim_end_matches('\n');
    text.push_str(match value.len() - content.len() {
        0 => "|-",
        1 => "|",
        _ => "|+",
    });
    for line in value.strip_suffix('\n').unwrap_or(value).split('\n') {
        text.push('\n');
        if !line.is_empty() {
            indent(level + 1, text);
            text.push_str(line);
        }
    }
}

/// Plain scalars that YAML 1.1 treats as booleans or special keys.
const OLD_BOOLEANS: [&str; 8] = ["y", "n", "yes", "no", "on", "off", "<<", "="];

/// Writes a string as a YAML scalar. If some YAML parser could read the unquoted text as another type, such
/// as a boolean or a number, the string is quoted.
fn word(value: &str, text: &mut String) {
    let is_text = matches!(plain(value), Value::Text(_));
    let is_safe = |c: char| c.is_alphanumeric() || " ._/-+@$%^=(),;~".contains(c);
    let starts = value.starts_with(|c: char| c.is_alphanumeric() || "./_$".contains(c));
    let is_old = OLD_BOOLEANS.contains(&value.to_ascii_lowercase().as_str());
    let has_colon = value.ends_with(':') || value.contains(": ");
    let chars_fit = value.chars().all(|c| is_safe(c) || c == ':');
    // YAML 1.1 parses `12:30` as a base-60 number.
    let is_clock = value.contains(':') && value.chars().all(|c| c.is_ascii_digit() || c == ':' || c == '.');
    if is_text && starts && chars_fit && !is_old && !has_colon && !is_clock && !value.ends_with(' ') {
        text.push_str(value);
        return;
    }
    text.push('"');
    for c in value.chars() {
        match c {
            '"' => text.push_str("\\\""),
            '\\' => text.push_str("\\\\"),
            '\n' => text.push_str("\\n"),
            '\t' => text.push_str("\\t"),
            '\r' => text.push_str("\\r"),
            c if c.is_control() || c == '\u{feff}' => {
                // Writing to a string cannot fail.
                let _ = write!(text, "\\U{:08x}", u32::from(c));
            }
            c => text.push(c),
        }
    }
    text.push('"');
}
