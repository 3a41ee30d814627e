//! Timestamps for the state and exit records.

/// Returns the current UTC time in RFC 3339 format, with up to nine fractional digits.
pub fn now() -> String {
    jiff::Timestamp::now().to_string()
}
