//! Parses exec-form (JSON array) arguments.

use crate::error::InvalidInstruction;
use serde_json::value::RawValue;

/// Parses a JSON array of strings. Returns `None` if `text` is not a JSON array and is therefore in shell
/// form.
pub(super) fn list(text: &str) -> Result<Option<Vec<String>>, InvalidInstruction> {
    if !text.starts_with('[') {
        return Ok(None);
    }
    match serde_json::from_str(text) {
        Ok(list) => Ok(Some(list)),
        Err(_) if is_list(text) => Err(InvalidInstruction::NotStrings),
        Err(_) => Ok(None),
    }
}

/// Returns whether `text` is a JSON array with elements of any type.
pub(super) fn is_list(text: &str) -> bool {
    text.starts_with('[') && serde_json::from_str::<Vec<&RawValue>>(text).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_json_belongs_to_a_shell() {
        assert_eq!(list(r#"[ "a", "b c" ]"#), Ok(Some(vec!["a".into(), "b c".into()])));
        assert_eq!(list("[]"), Ok(Some(vec![])));
        for shell in ["a", "['a']", r#"["a"] b"#, r#"["a""#] {
            assert_eq!(list(shell), Ok(None), "{shell}");
        }
        for bad in ["[1]", "[null]", r#"["a", ["b"]]"#] {
            assert_eq!(list(bad), Err(InvalidInstruction::NotStrings), "{bad}");
        }
        assert_eq!(list(&"[".repeat(1_000_000)), Ok(None));
    }
}
