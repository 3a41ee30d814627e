//! YAML parsing with support for anchors, merge keys and the `!reset` and `!override` tags.
//!
//! Docker Compose's parser is a port of libyaml that has since gained parts of YAML 1.2. No Rust library has
//! the same grammar, so there are two parsers. [`granit`] reads all valid YAML, including `[:80]` and anchors
//! with dots. [`libyaml`] reads the invalid YAML that Go tolerates, such as `[wget, -O, -]`.

mod build;
mod event;
mod granit;
mod libyaml;
mod scalar;

pub use build::Document;
pub use scalar::plain;

use crate::budget::Budget;
use crate::error::{Cause, Fault};

/// Reads all documents of a file. `file` is its number in source positions.
///
/// If both parsers reject the file, the error comes from the one that got further, because the other one may
/// have stopped at something that Docker Compose accepts.
pub fn read(text: &str, file: u32, budget: &Budget) -> Result<Vec<Document>, Fault> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    build::documents(&mut granit::Parser::new(text, file), budget).or_else(|first| {
        let is_syntax = matches!(*first.fault.cause, Cause::Syntax(_));
        let Some(mut parser) = libyaml::Parser::new(text, file).filter(|_| is_syntax) else {
            return Err(first.fault);
        };
        build::documents(&mut parser, budget)
            .map_err(|second| if second.progress > first.progress { second.fault } else { first.fault })
    })
}

/// Decodes a file as UTF-8, or as UTF-16 if it starts with that encoding's byte order mark, as the files that
/// Windows PowerShell writes do. Returns `None` if the encoding is invalid.
pub fn decode(bytes: Vec<u8>) -> Option<String> {
    let unit = match bytes.as_slice() {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return String::from_utf8(bytes).ok(),
    };
    let (pairs, []) = bytes.as_chunks::<2>() else { return None };
    char::decode_utf16(pairs.iter().copied().map(unit)).map(Result::ok).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loose_yaml_is_read_as_in_go() {
        let last = |text| read(text, 1, &Budget::default()).unwrap().pop().unwrap().root;
        for (loose, strict) in [
            ("a:\n  b: [\n    'c',\n  ]", "a: {b: [c]}"),
            ("a:\n  b: ['c\nd']", "a: {b: [c d]}"),
            ("a: |\n  b", "a: b"),
            ("a: &a 1\n---\nb: [&b 2, *a]", "b: [2, 1]"),
            ("!!merge <<: {a: !override 1}", "a: '1'"),
            ("a: [wget, -O, -]#b\nc: [\n\t'd'\n]", "{a: [wget, -O, '-'], c: [d]}"),
            ("a: &a [-, &a 1, !!str 2, !reset 3]\n---\n<<: {b: *a}", "b: 1"),
            ("a: [-, 'b!', \"!\", !!str 2, !reset 3]", "a: ['-', b!, '!', '2']"),
        ] {
            assert_eq!(last(loose), last(strict), "{loose}");
        }
    }

    #[test]
    fn the_error_is_not_about_yaml_that_go_accepts() {
        for (text, line) in [("a: [-]\nb: c: d", 2), ("a: [:80]\nb: c: d", 2), ("a: [-]\nb: 1\nb: 2", 3)] {
            assert_eq!(read(text, 1, &Budget::default()).unwrap_err().at.unwrap().line, line, "{text}");
        }
    }

    #[test]
    fn the_parsers_agree_on_short_texts() {
        const PARTS: [&str; 12] = ["a", " ", "\n ", "- ", ": ", "[", "]", ",", "\"", "\\", "|", ">+"];
        let roots = |events: &mut dyn event::Events<'_>| {
            let documents = build::documents(events, &Budget::default()).ok()?;
            Some(documents.into_iter().map(|document| document.root).collect::<Vec<_>>())
        };
        for number in 0..PARTS.len().pow(4) {
            let parts = (0..4).map(|place| PARTS[number / PARTS.len().pow(place) % PARTS.len()]);
            let text: String = ["k: "].into_iter().chain(parts).chain(["\n"]).collect();
            let first = roots(&mut granit::Parser::new(&text, 1));
            let second = libyaml::Parser::new(&text, 1).and_then(|mut parser| roots(&mut parser));
            assert!(first.is_none() || second.is_none() || first == second, "{text:?}: {first:?} {second:?}");
        }
    }
}
