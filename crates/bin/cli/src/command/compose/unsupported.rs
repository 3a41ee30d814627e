//! Rejects unsupported Docker Compose flags with a reason and an alternative.

use crate::error::{Error, Result};

/// Returns an error for the first `(is_given, flag, reason)` entry that is set.
pub fn refuse(flags: &[(bool, &str, &str)]) -> Result<()> {
    match flags.iter().find(|(is_given, ..)| *is_given) {
        Some((_, flag, reason)) => Err(Error::invalid(format!("{flag}: {reason}"))),
        None => Ok(()),
    }
}
