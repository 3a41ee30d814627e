//! Patterns: sets of wall-clock times, independent of any time zone.

use jiff::civil::{Date, DateTime, Time};

/// A second in nanoseconds.
pub(super) const SECOND: i64 = 1_000_000_000;

/// Number of years to search for a match. The rarest date, February 29 on a given weekday, normally recurs
/// every 28 years, but the gap is up to 40 years around 2100.
const MAX_SEARCH_YEARS: i16 = 40;

/// A matcher for the fields of a date and time.
pub(super) trait Pattern {
    /// Returns whether the pattern has a fixed time of day, meaning that none of its time fields starts with
    /// a wildcard.
    fn is_fixed(&self) -> bool;
    /// Returns the last matching year, or `None` if years are unrestricted.
    fn last_year(&self) -> Option<i16>;
    fn has_month(&self, year: i16, month: i8) -> bool;
    fn has_day(&self, date: Date) -> bool;
    fn has_hour(&self, hour: i8) -> bool;
    fn has_minute(&self, minute: i8) -> bool;
    /// Returns the earliest time within a minute, at or after `from`, that matches the pattern. `from` and
    /// the result are both in nanoseconds since the start of the minute.
    fn first_in_minute(&self, from: i64) -> Option<i64>;

    /// Returns the last year to search when starting from `year`.
    fn horizon(&self, year: i16) -> i16 {
        self.last_year().unwrap_or(year + MAX_SEARCH_YEARS)
    }

    /// Returns the first match at or after `from`, searching through the year `horizon`.
    fn first(&self, from: DateTime, horizon: i16) -> Option<DateTime> {
        let (mut date, mut earliest) = (from.date(), from.time());
        while date.year() <= horizon {
            if !self.has_month(date.year(), date.month()) {
                date = date.last_of_month();
            } else if self.has_day(date)
                && let Some(time) = self.first_in_day(earliest)
            {
                return Some(date.to_datetime(time));
            }
            (date, earliest) = (date.tomorrow().ok()?, Time::midnight());
        }
        None
    }

    /// Returns the first matching time of day at or after `from`.
    fn first_in_day(&self, from: Time) -> Option<Time> {
        let passed = i64::from(from.second()) * SECOND + i64::from(from.subsec_nanosecond());
        for hour in (from.hour()..24).filter(|&hour| self.has_hour(hour)) {
            let first = if hour == from.hour() { from.minute() } else { 0 };
            for minute in (first..60).filter(|&minute| self.has_minute(minute)) {
                let begun = (hour, minute) == (from.hour(), from.minute());
                if let Some(point) = self.first_in_minute(if begun { passed } else { 0 }) {
                    return Time::new(hour, minute, (point / SECOND) as i8, (point % SECOND) as i32).ok();
                }
            }
        }
        None
    }
}
