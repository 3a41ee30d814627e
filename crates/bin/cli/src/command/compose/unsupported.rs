//! Rejects unsupported Docker Compose flags with a reason and an alternative.

use crate::error::{Error, Result};

/// Fails if the user passed an unsupported flag. Each entry of `flags` is `(is_given, flag, reason)`. If the
/// user passed several unsupported flags, the error reports only the first matching entry.
pub fn refuse(flags: &[(bool, &str, &str)]) -> Result<()> {
    match flags.iter().find(|(is_given, ..)| *is_given) {
        Some((_, flag, reason)) => Err(Error::invalid(format!("{flag}: {reason}"))),
        None => Ok(()),
    }
}
