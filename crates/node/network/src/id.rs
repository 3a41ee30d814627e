//! Random ids for networks, endpoints and files.

use crate::error::{NetworkError, Result};

/// Generates a random id of 64 hex digits.
pub(crate) fn random_id() -> Result<String> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes)
        .map_err(|error| NetworkError::Random(std::io::Error::other(error.to_string())))?;
    Ok(gantry_model::id::ContainerId::from_random(bytes).into())
}
