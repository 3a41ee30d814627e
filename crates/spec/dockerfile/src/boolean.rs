//! A boolean is a word that Go reads as true or false.

/// Reads `true`, `1`, `F` and their like.
pub fn parse(word: &str) -> Option<bool> {
    match word {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}
