//! Random values for network IDs, endpoint IDs and file names.

use crate::error::{NetworkError, Result};

/// Generates the random bytes for an ID.
pub(crate) fn random_bytes() -> Result<[u8; 32]> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes)
        .map_err(|error| NetworkError::Random(std::io::Error::other(error.to_string())))?;
    Ok(bytes)
}

/// Generates 64 random hex digits.
pub(crate) fn random_hex() -> Result<String> {
    Ok(gantry_model::digest::Digest::from_bytes(random_bytes()?).hex())
}
