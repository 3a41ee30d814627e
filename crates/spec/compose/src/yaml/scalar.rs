//! Scalar type resolution compatible with Go's YAML library, which follows neither YAML 1.1 nor 1.2.
//!
//! `yes` and `12:30` are strings, `017` and `0o17` are 15, `1_000` is 1000, and `2024-01-02` is a date.

use crate::error::Cause;
use crate::tree::Value;
use base64::prelude::{BASE64_STANDARD, Engine as _};

/// The scalar types that an explicit YAML tag, such as `!!str`, can specify.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tag {
    Null,
    Bool,
    Int,
    Float,
    Text,
    Time,
    Binary,
}

impl Tag {
    /// Parses the suffix of a `!!tag`. Any unknown tag makes a scalar a string.
    pub fn standard(suffix: &str) -> Tag {
        match suffix {
            "null" => Tag::Null,
            "bool" => Tag::Bool,
            "int" => Tag::Int,
            "float" => Tag::Float,
            "binary" => Tag::Binary,
            "timestamp" => Tag::Time,
            _ => Tag::Text,
        }
    }
}

/// Parses a scalar as the type that its tag specifies.
pub fn tagged(text: &str, tag: Tag) -> Result<Value, Cause> {
    let value = match (tag, plain(text)) {
        (Tag::Text, _) => Value::text(text),
        (Tag::Binary, _) => {
            let bytes = BASE64_STANDARD.decode(text.replace('\n', "")).ok();
            let decoded = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
            Value::text(decoded.ok_or_else(|| Cause::form("base64-encoded UTF-8 text", text))?)
        }
        (Tag::Float, Value::Int(value)) => Value::Float(value as f64),
        (Tag::Null, value @ Value::Null)
        | (Tag::Bool, value @ Value::Bool(_))
        | (Tag::Int, value @ (Value::Int(_) | Value::Large(_)))
        | (Tag::Float, value @ Value::Float(_))
        | (Tag::Time, value @ Value::Time(_)) => value,
        _ => return Err(Cause::form("a value that matches its YAML tag", text)),
    };
    Ok(value)
}

/// Infers the type of an unquoted scalar.
pub fn plain(text: &str) -> Value {
    let first = text.bytes().next().unwrap_or(b'~');
    match first {
        b'0'..=b'9' | b'+' | b'-' | b'.' => number(text).unwrap_or_else(|| Value::text(text)),
        _ => word(text).unwrap_or_else(|| Value::text(text)),
    }
}

fn word(text: &str) -> Option<Value> {
    Some(match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "true" | "True" | "TRUE" => Value::Bool(true),
        "false" | "False" | "FALSE" => Value::Bool(false),
        _ => return None,
    })
}

fn number(text: &str) -> Option<Value> {
    match text {
        ".nan" | ".NaN" | ".NAN" => return Some(Value::Float(f64::NAN)),
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => return Some(Value::Float(f64::INFINITY)),
        "-.inf" | "-.Inf" | "-.INF" => return Some(Value::Float(f64::NEG_INFINITY)),
        _ => {}
    }
    if is_time(text) {
        return Some(Value::Time(text.into()));
    }
    let digits = text.replace('_', "");
    whole(&digits).or_else(|| fraction(&digits))
}

/// Parses an integer with Go's base prefixes: `0x`, `0o`, `0b`, and `0` for octal.
fn whole(text: &str) -> Option<Value> {
    let (negative, digits) = match text.as_bytes().first()? {
        b'-' => (true, &text[1..]),
        b'+' => (false, &text[1..]),
        _ => (false, text),
    };
    let prefix = digits.get(..2).unwrap_or_default().to_ascii_lowercase();
    let (base, digits) = match prefix.as_str() {
        "0x" => (16, &digits[2..]),
        "0o" => (8, &digits[2..]),
        "0b" => (2, &digits[2..]),
        _ if digits.len() > 1 && digits.starts_with('0') => (8, &digits[1..]),
        _ => (10, digits),
    };
    if !digits.starts_with(|c: char| c.is_ascii_hexdigit()) {
        return None;
    }
    let size = u64::from_str_radix(digits, base).ok()?;
    if negative {
        return 0_i64.checked_sub_unsigned(size).map(Value::Int);
    }
    Some(i64::try_from(size).map_or(Value::Large(size), Value::Int))
}

/// Parses a float of the form `[-+]? ( .d+ | d+ ( .d* )? ) ( e [-+]? d+ )?`.
fn fraction(text: &str) -> Option<Value> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let is_number = unsigned.starts_with(|c: char| c.is_ascii_digit())
        || unsigned.strip_prefix('.').is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
    let is_known = |c: char| c.is_ascii_digit() || matches!(c, '.' | 'e' | 'E' | '+' | '-');
    if !is_number || !unsigned.chars().all(is_known) {
        return None;
    }
    text.parse().ok().filter(|value: &f64| value.is_finite()).map(Value::Float)
}

/// Returns whether `text` is a date such as `2006-1-2`, optionally followed by `T`, `t` or a space and a
/// time.
fn is_time(text: &str) -> bool {
    let mut parts = text.splitn(3, '-');
    let (Some(year), Some(month), Some(rest)) = (parts.next(), parts.next(), parts.next()) else {
        return false;
    };
    let end = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
    let (day, time) = rest.split_at(end);
    let number = |text: &str, most: u32| {
        (1..=2).contains(&text.len()) && text.parse().is_ok_and(|number: u32| (1..=most).contains(&number))
    };
    let is_year = year.len() == 4 && year.bytes().all(|b| b.is_ascii_digit());
    is_year && number(month, 12) && number(day, 31) && (time.is_empty() || is_clock(time))
}

/// Returns whether `text` is the time part of a timestamp, such as `T15:4:5.999Z`. If `text` starts with `T`
/// or `t`, it must end with a UTC offset such as `Z` or `+01:00`. If `text` starts with a space, the offset
/// is optional.
fn is_clock(text: &str) -> bool {
    let Some(clock) = text.strip_prefix(['T', 't', ' ']) else { return false };
    let end = clock.find(['Z', '+', '-']).unwrap_or(clock.len());
    let (clock, offset) = clock.split_at(end);
    let parts: Vec<&str> = clock.split(':').collect();
    let is_number = |text: &&str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit() || b == b'.');
    parts.len() == 3 && parts.iter().all(is_number) && (text.starts_with(' ') || !offset.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scalars_have_the_types_that_go_gives_them() {
        for (text, value) in [
            ("yes", Value::text("yes")),
            ("True", Value::Bool(true)),
            ("~", Value::Null),
            ("0o17", Value::Int(15)),
            ("0755", Value::Int(493)),
            ("09", Value::Float(9.0)),
            ("1_000", Value::Int(1000)),
            ("12:30", Value::text("12:30")),
            ("-0b11", Value::Int(-3)),
            ("1.", Value::Float(1.0)),
            ("1.2.3", Value::text("1.2.3")),
            ("1-2", Value::text("1-2")),
            (".5", Value::Float(0.5)),
            ("0x", Value::text("0x")),
            ("12345678901234567890", Value::Large(12_345_678_901_234_567_890)),
            ("2001-12-14", Value::Time("2001-12-14".into())),
            ("2001-12-14t21:59:43.10-05:00", Value::Time("2001-12-14t21:59:43.10-05:00".into())),
            ("2001-13-14", Value::text("2001-13-14")),
        ] {
            assert_eq!(plain(text), value, "{text}");
        }
    }
}
