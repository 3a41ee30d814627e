//! The time of day, in the form that the documents of this crate use.

/// Now, RFC 3339 with up to nine digits of a second, in UTC.
pub fn now() -> String {
    jiff::Timestamp::now().to_string()
}
