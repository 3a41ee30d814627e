//! YAML parsing with support for anchors, merge keys and the `!reset` and `!override` tags.

mod build;
mod scalar;

pub use build::{Document, read};
pub use scalar::plain;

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
    use crate::budget::Budget;

    #[test]
    fn loose_yaml_is_read_as_in_go() {
        let last = |text| read(text, 1, &Budget::default()).unwrap().pop().unwrap().root;
        for (loose, strict) in [
            ("a:\n  b: [\n    'c',\n  ]", "a: {b: [c]}"),
            ("a:\n  b: ['c\nd']", "a: {b: [c d]}"),
            ("a: |\n  b", "a: b"),
            ("a: &a 1\n---\nb: [&b 2, *a]", "b: [2, 1]"),
            ("!!merge <<: {a: !override 1}", "a: '1'"),
        ] {
            assert_eq!(last(loose), last(strict), "{loose}");
        }
    }
}
