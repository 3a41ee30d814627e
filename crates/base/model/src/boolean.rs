//! Go-compatible boolean parsing.

/// Parses a boolean like Go's `strconv.ParseBool`.
pub fn parse(word: &str) -> Option<bool> {
    match word {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}
