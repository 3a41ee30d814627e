//! The errors of schedules.

use super::{MAX_ENTRIES, MAX_ENTRY_BYTES};

/// A name that is not in the time zone database.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is no time zone such as Europe/Berlin")]
pub struct UnknownZone(pub(super) String);

/// Why a schedule is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ScheduleError {
    /// It has too many entries.
    #[error("a schedule may have at most {MAX_ENTRIES} entries")]
    TooManyEntries,
    /// An entry is too long.
    #[error("{excerpt:?}: expected at most {MAX_ENTRY_BYTES} bytes")]
    TooLong {
        /// The start of the entry.
        excerpt: String,
    },
    /// An entry does not parse.
    #[error("{entry:?}: {reason}")]
    Syntax {
        /// The entry.
        entry: String,
        /// What is wrong with it.
        reason: SyntaxError,
    },
    /// An entry matches no time in the future.
    #[error("{entry:?} names {reason}")]
    NeverDue {
        /// The entry.
        entry: String,
        /// Why it does not.
        reason: NeverDue,
    },
}

/// Why an entry does not parse.
#[derive(Debug, thiserror::Error)]
pub enum SyntaxError {
    /// It has none of the supported forms.
    #[error(
        "expected a schedule such as \"30 2 * * *\", \"Mon..Fri 08:30\", \"daily\", \"@every 90s\" or \"2027-03-01 12:00\""
    )]
    UnknownForm,
    /// Its time zone does not exist.
    #[error(transparent)]
    Zone(#[from] UnknownZone),
    /// It has a time zone at both ends.
    #[error("expected one time zone, not two")]
    TwoZones,
    /// This argument of `@every` is invalid.
    #[error("interval {0:?}: expected at least 1s, in the units h, m and s, such as 1h30m")]
    Interval(String),
    /// The argument of `@at` is not a single date.
    #[error("expected one date such as 2027-03-01 12:00 or 2027-03-01T12:00:00+01:00")]
    NotOneDate,
    /// A date with a UTC offset is invalid.
    #[error("expected a date such as 2027-03-01T12:00:00+01:00: {0}")]
    Timestamp(jiff::Error),
    /// A Unix time is out of range.
    #[error(transparent)]
    UnixTime(jiff::Error),
    /// The name after `@` is unknown.
    #[error("expected @hourly, @daily, @weekly, @monthly, @yearly, @every DURATION or @at DATE")]
    CronName,
    /// A cron expression has this many fields.
    #[error(
        "expected five fields (minute, hour, day of month, month, day of week) or six with the second first, not {0}"
    )]
    CronFieldCount(usize),
    /// A field of a cron expression is invalid.
    #[error("{name} {text:?}: expected {values}, or forms such as *, */2, 1-5, 1-5/2 and 1,3")]
    CronField {
        /// The name of the field.
        name: &'static str,
        /// Its value.
        text: String,
        /// The values that it accepts.
        values: &'static str,
    },
    /// A cron expression is invalid, although each of its fields is valid.
    #[error("{0}")]
    Cron(croner::CronError),
    /// This list of weekdays in a calendar expression is invalid.
    #[error("day of week {0:?}: expected Mon to Sun, or forms such as Mon..Fri and Sat,Sun")]
    Weekdays(String),
    /// This date in a calendar expression is invalid.
    #[error("date {0:?}: expected YEAR-MONTH-DAY or MONTH-DAY")]
    Date(String),
    /// This time in a calendar expression is invalid.
    #[error("time {0:?}: expected HOUR:MINUTE or HOUR:MINUTE:SECOND")]
    Time(String),
    /// This word follows the time of a calendar expression.
    #[error("expected only a time zone after the time, not {0:?}")]
    TrailingWord(String),
    /// A field of a calendar expression is invalid.
    #[error(
        "{name} {text:?}: expected {low} to {high}, or forms such as *, A..B, A/STEP and A,B (steps are at least 1)"
    )]
    CalendarField {
        /// The name of the field.
        name: &'static str,
        /// Its value.
        text: String,
        /// The minimum.
        low: i64,
        /// The maximum.
        high: i64,
    },
}

/// Why an entry matches no time in the future.
#[derive(Debug, thiserror::Error)]
pub enum NeverDue {
    /// The next time is beyond the range of timestamps.
    #[error("a time that never comes: the interval is too long")]
    IntervalTooLong,
    /// Its only time is in the past.
    #[error("a time that is past")]
    Past,
    /// All of its times are in the past.
    #[error("only times that are past")]
    AllPast,
    /// Its day does not exist, such as February 30.
    #[error("a time that never comes: none of its months has such a day of month and day of week")]
    NoSuchDay,
    /// The change to daylight saving time skips all of its times.
    #[error("a time that never comes: clocks go forward over that hour")]
    SkippedHour,
}
