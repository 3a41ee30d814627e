//! Schedules: cron expressions, systemd calendar events, intervals and single dates.
//!
//! `entry` detects the format. `cron` and `calendar` each produce a `pattern` over wall-clock times, which
//! `dst` converts to instants. Across DST transitions, a fixed time occurs exactly once and a wildcard
//! follows the wall clock, as in Debian's cron.

mod calendar;
mod cron;
mod dst;
mod entry;
mod error;
mod pattern;
#[cfg(test)]
mod tests;

pub use error::{NeverDue, ScheduleError, SyntaxError, UnknownZone};

use entry::Entry;
use gantry_model::job::UpcomingTime;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use std::time::Duration;

const MAX_ENTRIES: usize = 100;
/// Maximum entry length, enough to list every second, minute and hour.
const MAX_ENTRY_BYTES: usize = 512;

/// A single schedule in any format that [`Timetable::parse`] accepts.
#[derive(Debug, Clone, PartialEq)]
pub struct Schedule(Entry);

impl Schedule {
    /// Parses one [`Timetable`] entry. Intervals are measured from the Unix epoch.
    ///
    /// # Errors
    ///
    /// Fails if the entry is malformed, is too long, or never occurs.
    pub fn parse(text: &str, zone: &TimeZone) -> Result<Self, ScheduleError> {
        let entry = Entry::parse(text, zone, Timestamp::UNIX_EPOCH)?;
        entry.check(Timestamp::UNIX_EPOCH)?;
        Ok(Self(entry))
    }

    /// Returns the first occurrence strictly later than `after`.
    pub fn next(&self, after: Timestamp) -> Option<Timestamp> {
        self.0.next(after)
    }
}

/// A set of schedules combined into one. If several schedules are due at the same instant, that counts as one
/// occurrence.
#[derive(Debug, Clone)]
pub struct Timetable {
    entries: Vec<Entry>,
}

impl Timetable {
    /// Parses up to 100 entries separated by `;`. Use [`check`](Self::check) to verify that they occur.
    ///
    /// | Format | Examples |
    /// |---|---|
    /// | crontab(5), optionally with seconds | `30 2 * * mon-fri`, `*/10 * * * * *`, `0 0 L * *`, `@daily` |
    /// | systemd.time(7) calendar event | `Mon..Fri 08:30`, `*-*~01 23:00`, `quarterly` |
    /// | Interval, measured from `origin` | `@every 90s`, `every 1h30m` |
    /// | Single date | `2027-03-01 12:00`, `@at 2027-03-01T12:00:00+01:00` |
    ///
    /// An entry uses `zone` unless it starts with `TZ=NAME` or `CRON_TZ=NAME` or ends with a zone name.
    ///
    /// # Errors
    ///
    /// Fails if there are too many entries, or if an entry is too long or malformed. The error quotes the
    /// entry and names the invalid field.
    pub fn parse(text: &str, zone: &TimeZone, origin: Timestamp) -> Result<Self, ScheduleError> {
        let texts = text.split(';').map(str::trim).filter(|text| !text.is_empty());
        if texts.clone().nth(MAX_ENTRIES).is_some() {
            return Err(ScheduleError::TooManyEntries);
        }
        let entries = texts.map(|text| Entry::parse(text, zone, origin)).collect::<Result<_, _>>()?;
        Ok(Self { entries })
    }

    /// Checks that every entry has an occurrence after `now`.
    ///
    /// # Errors
    ///
    /// Returns [`ScheduleError::NeverDue`] for the first entry that does not.
    pub fn check(&self, now: Timestamp) -> Result<(), ScheduleError> {
        self.entries.iter().try_for_each(|entry| entry.check(now))
    }

    /// Returns the first occurrence strictly later than `after`.
    pub fn next(&self, after: Timestamp) -> Option<Timestamp> {
        self.entries.iter().filter_map(|entry| entry.next(after)).min()
    }

    /// Returns the next `count` occurrences. If several entries are due at the same instant, the occurrence
    /// takes its description from the first of those entries.
    pub fn upcoming(&self, after: Timestamp, count: usize) -> Vec<UpcomingTime> {
        self.times(after).take(count).map(|due| due.entry.describe(due.since, due.at)).collect()
    }

    /// Returns the mean interval between the next 21 occurrences, or `None` if there are fewer than two.
    pub fn usual_gap(&self, after: Timestamp) -> Option<Duration> {
        let mut times = self.times(after).map(|due| due.at);
        let first = times.next()?;
        let (gaps, last) = (1..=20).zip(times).last()?;
        Some(last.duration_since(first).unsigned_abs() / gaps)
    }

    /// Returns the occurrences of all entries in chronological order. An entry's next occurrence is computed
    /// only when needed, because the search is expensive for an entry that is rarely due.
    fn times(&self, after: Timestamp) -> impl Iterator<Item = NextTime<'_>> {
        let mut heads: Vec<_> = self.entries.iter().map(|entry| NextTime::first(entry, after)).collect();
        std::iter::from_fn(move || {
            let first = *heads.iter().flatten().min_by_key(|due| due.at)?;
            for head in &mut heads {
                if let Some(used) = head.filter(|due| due.at == first.at) {
                    *head = NextTime::first(used.entry, used.at);
                }
            }
            Some(first)
        })
    }
}

/// An entry's first occurrence after `since`.
#[derive(Clone, Copy)]
struct NextTime<'a> {
    entry: &'a Entry,
    since: Timestamp,
    at: Timestamp,
}

impl<'a> NextTime<'a> {
    fn first(entry: &'a Entry, since: Timestamp) -> Option<Self> {
        Some(Self { entry, since, at: entry.next(since)? })
    }
}

/// Looks up a time zone by IANA name, such as `Europe/Berlin`.
///
/// # Errors
///
/// Fails if the name is `localtime` or is not in the time zone database.
pub fn zone(name: &str) -> Result<TimeZone, UnknownZone> {
    // The zoneinfo directory contains `localtime`, but it can differ between managers.
    let real = |zone: &TimeZone| !zone.is_unknown() && !name.eq_ignore_ascii_case("localtime");
    TimeZone::get(name).ok().filter(real).ok_or_else(|| UnknownZone(name.to_owned()))
}
