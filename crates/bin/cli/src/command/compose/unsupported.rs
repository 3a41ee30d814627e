//! Flags of docker compose that can't mean anything here. Whoever gives one is told why, and what to do instead.

use crate::error::{Error, Result};

/// Refuses the first flag that was given.
pub fn refuse(flags: &[(bool, &str, &str)]) -> Result<()> {
    match flags.iter().find(|(is_given, ..)| *is_given) {
        Some((_, flag, reason)) => Err(Error::invalid(format!("{flag}: {reason}"))),
        None => Ok(()),
    }
}
