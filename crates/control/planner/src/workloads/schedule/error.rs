//! Schedule parsing and validation errors.

use super::{MAX_ENTRIES, MAX_ENTRY_BYTES};

/// A name that is not in the time zone database.
#[derive(Debug, thiserror::Error)]
#[error("unknown time zone {0:?}: expected a name such as Europe/Berlin")]
pub struct UnknownZone(pub(super) String);

/// An error from parsing or checking a schedule.
#[derive(Debug, thiserror::Error)]
pub enum ScheduleError {
    /// The schedule has too many entries.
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
        /// The entry as written.
        entry: String,
        /// The parse error.
        reason: SyntaxError,
    },
    /// An entry matches no time in the future.
    #[error("{entry:?} will never run: {reason}")]
    NeverDue {
        /// The entry as written.
        entry: String,
        /// The reason that the entry has no future occurrence.
        reason: NeverDue,
    },
}

/// A syntax error in a schedule entry.
#[derive(Debug, thiserror::Error)]
pub enum SyntaxError {
    /// The entry matches none of the supported formats.
    #[error(
        "expected a schedule such as \"30 2 * * *\", \"Mon..Fri 08:30\", \"daily\", \"@every 90s\" or \
         \"2027-03-01 12:00\""
    )]
    UnknownForm,
    /// The time zone does not exist.
    #[error(transparent)]
    Zone(#[from] UnknownZone),
    /// The entry has both a leading and a trailing time zone.
    #[error("expected one time zone, not two")]
    TwoZones,
    /// The given argument of `@every` is invalid.
    #[error("interval {0:?}: expected at least 1s. Use the units h, m and s, as in 1h30m")]
    Interval(String),
    /// The argument of `@at` is not a single date.
    #[error("expected a single date, such as 2027-03-01 12:00 or 2027-03-01T12:00:00+01:00")]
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
    /// A cron expression has the wrong number of fields.
    #[error(
        "expected five fields (minute, hour, day of month, month, day of week), but got {0}. A sixth field \
         for seconds may be added at the beginning"
    )]
    CronFieldCount(usize),
    /// A field of a cron expression is invalid.
    #[error("{name} {text:?}: expected {values}, or forms such as *, */2, 1-5, 1-5/2 and 1,3")]
    CronField {
        /// The name of the field.
        name: &'static str,
        /// The rejected value.
        text: String,
        /// Description of the accepted values.
        values: &'static str,
    },
    /// A cron expression is invalid, although each of its fields is valid.
    #[error("{0}")]
    Cron(croner::CronError),
    /// A calendar expression has an invalid list of weekdays.
    #[error("day of week {0:?}: expected Mon to Sun, or forms such as Mon..Fri and Sat,Sun")]
    Weekdays(String),
    /// A calendar expression has an invalid date.
    #[error("date {0:?}: expected YEAR-MONTH-DAY or MONTH-DAY")]
    Date(String),
    /// A calendar expression has an invalid time.
    #[error("time {0:?}: expected HOUR:MINUTE or HOUR:MINUTE:SECOND")]
    Time(String),
    /// A calendar expression has unexpected text after the time.
    #[error("expected only a time zone after the time, not {0:?}")]
    TrailingWord(String),
    /// A field of a calendar expression is invalid.
    #[error(
        "{name} {text:?}: expected {low} to {high}, a wildcard (*), a range (A..B), a list (A,B) or a \
         repetition (A/STEP). STEP must be at least 1"
    )]
    CalendarField {
        /// The name of the field.
        name: &'static str,
        /// The rejected value.
        text: String,
        /// Smallest accepted value.
        low: i64,
        /// Largest accepted value.
        high: i64,
    },
}

/// The reason that an entry has no future occurrence.
#[derive(Debug, thiserror::Error)]
pub enum NeverDue {
    /// The next run time is out of range for a timestamp.
    #[error("the interval is too long")]
    IntervalTooLong,
    /// The only occurrence is in the past.
    #[error("the time is in the past")]
    Past,
    /// All occurrences are in the past.
    #[error("all occurrences are in the past")]
    AllPast,
    /// The day does not exist, such as February 30.
    #[error("no date matches the given combination of month, day of month and day of week")]
    NoSuchDay,
    /// Every occurrence falls in the hour skipped by daylight saving time.
    #[error("every occurrence falls in the hour that is skipped when clocks go forward")]
    SkippedHour,
}
