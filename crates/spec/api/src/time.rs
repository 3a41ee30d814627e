//! Time formats for queries (`1700000000.5`, RFC 3339, `10m`) and responses (Go's `RFC3339Nano`).

use gantry_model::duration;
use gantry_model::time::NEVER;
use jiff::{SignedDuration, Timestamp};

/// The error returned when a time parameter cannot be parsed.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("invalid time {0:?}: expected a Unix timestamp, an RFC 3339 time, or a duration such as 10m")]
pub struct InvalidTime(String);

/// Formats a time in UTC like Go's `RFC3339Nano`, which omits trailing zeros.
pub fn format(time: Timestamp) -> String {
    time.to_string()
}

/// Formats a time, using Go's zero time for `None`.
pub fn format_or_never(time: Option<Timestamp>) -> String {
    time.map_or_else(|| NEVER.to_owned(), format)
}

/// Parses a time bound such as `since` or `until`. `0` and an empty string mean unbounded, and a duration is
/// subtracted from `now`.
///
/// # Errors
///
/// Fails if `text` is not a Unix timestamp, duration, date or RFC 3339 time, or if it is out of range.
pub fn parse_bound(text: &str, now: Timestamp) -> Result<Option<Timestamp>, InvalidTime> {
    let bad = || InvalidTime(text.to_owned());
    if text.is_empty() || text == "0" {
        return Ok(None);
    }
    if let Some(time) = unix(text) {
        return time.map(Some).ok_or_else(bad);
    }
    if let Ok(ago) = duration::parse(text) {
        let ago = SignedDuration::try_from(ago).map_err(|_| bad())?;
        return now.checked_sub(ago).map(Some).map_err(|_| bad());
    }
    if let Ok(time) = text.parse::<Timestamp>() {
        return Ok(Some(time));
    }
    // Docker interprets `2006-01-02` and `2006-01-02T15:04:05` in the daemon's time zone. Gantry uses UTC.
    let whole = if text.contains('T') { format!("{text}Z") } else { format!("{text}T00:00:00Z") };
    whole.parse().map(Some).map_err(|_| bad())
}

/// Parses a Unix timestamp with an optional fraction. Returns `None` for other formats, and `Some(None)` if
/// the value is out of range.
fn unix(text: &str) -> Option<Option<Timestamp>> {
    let (whole, part) = text.split_once('.').unwrap_or((text, ""));
    let sign = whole.strip_prefix('-').unwrap_or(whole);
    if sign.is_empty()
        || !sign.bytes().all(|b| b.is_ascii_digit())
        || !part.bytes().all(|b| b.is_ascii_digit())
    {
        return None;
    }
    let nanos: String = part.chars().chain(std::iter::repeat('0')).take(9).collect();
    let time = || Timestamp::new(whole.parse().ok()?, nanos.parse().ok()?).ok();
    Some(time())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_read_in_each_form() {
        let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let read = |text: &str| parse_bound(text, now).unwrap().map(format);
        assert_eq!(read("").as_deref(), None);
        assert_eq!(read("1767225599.000000001").as_deref(), Some("2025-12-31T23:59:59.000000001Z"));
        assert_eq!(read("10m").as_deref(), Some("2025-12-31T23:50:00Z"));
        assert_eq!(read("2025-06-01").as_deref(), Some("2025-06-01T00:00:00Z"));
        assert_eq!(read("2025-06-01T10:00:00+02:00").as_deref(), Some("2025-06-01T08:00:00Z"));
        assert!(parse_bound("yesterday", now).is_err());
        assert!(parse_bound("99999999999999999999", now).is_err());
    }
}
