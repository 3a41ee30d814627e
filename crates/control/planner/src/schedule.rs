//! Times by the clock: cron expressions, systemd's calendar form, intervals and single dates.
//!
//! `entry` tells the forms apart. `cron` and `calendar` each give a `pattern`, which knows only the clock on the wall.
//! `nights` turns its times into moments: when clocks change, a fixed time occurs exactly once and a star follows the
//! wall clock, as with Debian's cron.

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
/// Enough to list each second, minute and hour.
const MAX_ENTRY_BYTES: usize = 512;

/// When something is due.
#[derive(Debug, Clone, PartialEq)]
pub struct Schedule(Entry);

impl Schedule {
    /// Reads one entry of a [`Timetable`]; intervals count from 1970. `Err` says what is wrong, or that the time never
    /// comes.
    pub fn parse(text: &str, zone: &TimeZone) -> Result<Self, ScheduleError> {
        let entry = Entry::parse(text, zone, Timestamp::UNIX_EPOCH)?;
        entry.check(Timestamp::UNIX_EPOCH)?;
        Ok(Self(entry))
    }

    /// The first time after a moment.
    pub fn next(&self, after: Timestamp) -> Option<Timestamp> {
        self.0.next(after)
    }
}

/// Several schedules at once. A time that two of them name counts once.
#[derive(Debug, Clone)]
pub struct Timetable {
    entries: Vec<Entry>,
}

impl Timetable {
    /// Reads up to 100 entries, separated by `;`. It looks for no times: see [`check`](Self::check).
    ///
    /// | form | examples |
    /// |---|---|
    /// | crontab(5), also with seconds in front | `30 2 * * mon-fri`, `*/10 * * * * *`, `0 0 L * *`, `@daily` |
    /// | calendar, from systemd.time(7) | `Mon..Fri 08:30`, `*-*~01 23:00`, `quarterly` |
    /// | interval, counted from `origin` | `@every 90s`, `every 1h30m` |
    /// | one date | `2027-03-01 12:00`, `@at 2027-03-01T12:00:00+01:00` |
    ///
    /// An entry is in `zone`, unless it begins with `TZ=NAME` or `CRON_TZ=NAME` or ends with a zone's name. `Err` quotes
    /// the entry and names the wrong field.
    pub fn parse(text: &str, zone: &TimeZone, origin: Timestamp) -> Result<Self, ScheduleError> {
        let texts = text.split(';').map(str::trim).filter(|text| !text.is_empty());
        if texts.clone().nth(MAX_ENTRIES).is_some() {
            return Err(ScheduleError::TooManyEntries);
        }
        let entries = texts.map(|text| Entry::parse(text, zone, origin)).collect::<Result<_, _>>()?;
        Ok(Self { entries })
    }

    /// `Err` names the first entry that has no time after `now`, and says why.
    pub fn check(&self, now: Timestamp) -> Result<(), ScheduleError> {
        self.entries.iter().try_for_each(|entry| entry.check(now))
    }

    /// The first time strictly after a moment.
    pub fn next(&self, after: Timestamp) -> Option<Timestamp> {
        self.entries.iter().filter_map(|entry| entry.next(after)).min()
    }

    /// The first `count` times after a moment. Of entries with the same time, the first one describes it.
    pub fn upcoming(&self, after: Timestamp, count: usize) -> Vec<UpcomingTime> {
        self.times(after).take(count).map(|due| due.entry.describe(due.since, due.at)).collect()
    }

    /// The mean distance of the next 21 times; `None` if there are fewer than two.
    pub fn usual_gap(&self, after: Timestamp) -> Option<Duration> {
        let mut times = self.times(after).map(|due| due.at);
        let first = times.next()?;
        let (gaps, last) = (1..=20).zip(times).last()?;
        Some(last.duration_since(first).unsigned_abs() / gaps)
    }

    /// All times in order. An entry is asked again only when its time is used, as a rare one takes long to find.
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

/// The first time of an entry after `since`.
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

/// The time zone with this name, such as `Europe/Berlin`.
pub fn zone(name: &str) -> Result<TimeZone, UnknownZone> {
    // `localtime` lies among the zones' files, but may mean another zone on each manager.
    let real = |zone: &TimeZone| !zone.is_unknown() && !name.eq_ignore_ascii_case("localtime");
    TimeZone::get(name).ok().filter(real).ok_or_else(|| UnknownZone(name.to_owned()))
}
