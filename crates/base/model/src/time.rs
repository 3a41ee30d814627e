//! Timestamps in cluster objects, formatted as RFC 3339 in UTC.

use jiff::{SignedDuration, Timestamp};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// Go's zero time, which Docker writes for "never".
pub const NEVER: &str = "0001-01-01T00:00:00Z";
/// Number of fractional digits that managers write. A fixed width makes the strings sort chronologically.
const FRACTION_DIGITS: u8 = 9;

/// A timestamp that preserves the number of fractional digits it was parsed with.
///
/// Managers that run different releases must agree on whether a status report has changed. They would
/// disagree if one release normalized `0.50` to `0.5` and another did not.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time {
    at: Timestamp,
    digits: u8,
}

/// The error returned when a timestamp cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid time {0:?}: expected RFC 3339, for example 2026-01-31T12:00:00Z")]
pub struct InvalidTime(String);

impl Time {
    /// Returns the underlying timestamp.
    pub fn timestamp(self) -> Timestamp {
        self.at
    }

    /// Adds `span`, saturating at the maximum timestamp.
    pub fn after(self, span: Duration) -> Self {
        let span = SignedDuration::try_from(span).unwrap_or(SignedDuration::MAX);
        self.at.checked_add(span).unwrap_or(Timestamp::MAX).into()
    }
}

impl From<Timestamp> for Time {
    fn from(at: Timestamp) -> Self {
        Self { at, digits: FRACTION_DIGITS }
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.*}", usize::from(self.digits), self.at)
    }
}

impl fmt::Debug for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Time {
    type Err = InvalidTime;

    fn from_str(text: &str) -> Result<Self, InvalidTime> {
        let at = text.parse().map_err(|_| InvalidTime(text.to_owned()))?;
        let fraction = text.split_once('.').map_or("", |(_, fraction)| fraction);
        let digits = fraction.bytes().take_while(u8::is_ascii_digit).count();
        Ok(Self { at, digits: u8::try_from(digits).unwrap_or(FRACTION_DIGITS).min(FRACTION_DIGITS) })
    }
}

impl serde::Serialize for Time {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> serde::Deserialize<'de> for Time {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

/// The JSON Schema of a timestamp string. It is also used for fields of type [`Timestamp`].
impl JsonSchema for Time {
    fn schema_name() -> Cow<'static, str> {
        "Time".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "format": "date-time"})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_printed_as_it_was_read() {
        for text in ["2026-01-31T12:00:00Z", "2026-01-31T12:00:00.5Z", "2026-01-31T12:00:00.500000000Z"] {
            assert_eq!(text.parse::<Time>().map(|time| time.to_string()).as_deref(), Ok(text));
        }
        assert_eq!(
            "soon".parse::<Time>().map_err(|e| e.to_string()).expect_err("no time"),
            "invalid time \"soon\": expected RFC 3339, for example 2026-01-31T12:00:00Z"
        );
    }

    #[test]
    fn a_time_of_a_manager_has_all_digits_and_none_lies_beyond_the_calendar() {
        let time = Time::from(Timestamp::UNIX_EPOCH);
        assert_eq!(time.to_string(), "1970-01-01T00:00:00.000000000Z");
        assert_eq!(time.after(Duration::from_millis(1500)).to_string(), "1970-01-01T00:00:01.500000000Z");
        assert_eq!(time.after(Duration::MAX).timestamp(), Timestamp::MAX);
    }
}
