//! A timetable entry: one schedule in any format, with its time zone.

use super::calendar::{self, Calendar};
use super::cron::Cron;
use super::pattern::Pattern;
use super::{MAX_ENTRY_BYTES, NeverDue, ScheduleError, SyntaxError, UpcomingTime, dst};
use gantry_model::duration;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use std::time::Duration;

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Entry {
    text: String,
    form: Form,
    zone: TimeZone,
}

#[derive(Debug, Clone, PartialEq)]
enum Form {
    Cron(Box<Cron>),
    /// A calendar event. A single date without a UTC offset is also stored as a calendar event, because the
    /// date may fall in a DST transition.
    Calendar(Box<Calendar>),
    Every {
        origin: Timestamp,
        interval: Duration,
    },
    Moment(Timestamp),
}

impl Entry {
    pub(super) fn parse(text: &str, zone: &TimeZone, origin: Timestamp) -> Result<Self, ScheduleError> {
        if text.len() > MAX_ENTRY_BYTES {
            return Err(ScheduleError::TooLong { excerpt: format!("{text:.40}…") });
        }
        let quoted = |reason| ScheduleError::Syntax { entry: text.to_owned(), reason };
        let mut words: Vec<&str> = text.split_whitespace().collect();
        let zone = take_zone(&mut words).map_err(quoted)?.unwrap_or_else(|| zone.clone());
        Ok(Self { text: text.to_owned(), form: Form::parse(&words, origin).map_err(quoted)?, zone })
    }

    pub(super) fn next(&self, after: Timestamp) -> Option<Timestamp> {
        match self.form {
            Form::Cron(_) | Form::Calendar(_) => dst::next(self.form.pattern()?, &self.zone, after),
            Form::Every { origin, interval } => {
                let passed = after.max(origin).duration_since(origin).unsigned_abs().as_nanos();
                let begun = Duration::from_nanos_u128(passed % interval.as_nanos());
                after.max(origin).checked_add(interval - begun).ok()
            }
            Form::Moment(at) => (at > after).then_some(at),
        }
    }

    /// Checks that the entry has an occurrence after `now`.
    pub(super) fn check(&self, now: Timestamp) -> Result<(), ScheduleError> {
        if self.next(now).is_some() {
            return Ok(());
        }
        let on_the_wall_since = |moment| {
            let from = self.zone.to_datetime(moment);
            self.form
                .pattern()
                .is_some_and(|pattern| pattern.first(from, pattern.horizon(from.year())).is_some())
        };
        let tomorrow = now.checked_add(Duration::from_hours(24)).unwrap_or(now);
        let long_ago = Timestamp::UNIX_EPOCH - Duration::from_hours(24);
        let reason = match self.form {
            Form::Every { .. } => NeverDue::IntervalTooLong,
            Form::Moment(_) => NeverDue::Past,
            _ if !on_the_wall_since(long_ago) => NeverDue::NoSuchDay,
            _ if !on_the_wall_since(tomorrow) && self.next(long_ago).is_some() => NeverDue::AllPast,
            _ => NeverDue::SkippedHour,
        };
        Err(ScheduleError::NeverDue { entry: self.text.clone(), reason })
    }

    /// Describes `at`, the entry's first occurrence after `since`.
    pub(super) fn describe(&self, since: Timestamp, at: Timestamp) -> UpcomingTime {
        let local = at.to_zoned_datetime(self.zone.clone()).strftime("%a %Y-%m-%d %H:%M:%S %Z").to_string();
        let effect = self.form.pattern().and_then(|pattern| dst::effect(pattern, &self.zone, since, at));
        let note = effect.or_else(|| dst::mark(&self.zone, at, |after| self.next(after)));
        UpcomingTime { at, local, note: note.unwrap_or_default() }
    }
}

/// Extracts a leading or trailing time zone from `words`.
fn take_zone(words: &mut Vec<&str>) -> Result<Option<TimeZone>, SyntaxError> {
    let name =
        words.first().and_then(|word| word.strip_prefix("TZ=").or_else(|| word.strip_prefix("CRON_TZ=")));
    let front = name.map(super::zone).transpose()?;
    if front.is_some() {
        words.remove(0);
    }
    let [.., before, last] = words[..] else { return Ok(front) };
    if !last.starts_with(char::is_alphabetic) || calendar::begins_with_weekday(last) {
        return Ok(front);
    }
    match super::zone(last) {
        Ok(_) if front.is_some() => Err(SyntaxError::TwoZones),
        Ok(zone) => Ok(words.pop().and(Some(zone))),
        Err(reason) if last.contains('/') || before.contains(':') => Err(reason.into()),
        // The last word is more likely an invalid field than an invalid time zone.
        Err(_) => Ok(front),
    }
}

impl Form {
    fn parse(words: &[&str], origin: Timestamp) -> Result<Self, SyntaxError> {
        let [first, rest @ ..] = words else { return Err(SyntaxError::UnknownForm) };
        let has = |signs: &[char]| words.iter().any(|word| word.contains(signs));
        let cron = || Ok(Self::Cron(Box::new(Cron::parse(words)?)));
        if let (Some(Ok(second)), []) = (first.strip_prefix('@').map(str::parse), rest) {
            return Timestamp::from_second(second).map(Self::Moment).map_err(SyntaxError::UnixTime);
        }
        match first.to_ascii_lowercase().as_str() {
            "@every" | "every" => Self::every(&rest.join(" "), origin),
            "@at" => Self::date(&rest.join(" ")).unwrap_or(Err(SyntaxError::NotOneDate)),
            name if name.starts_with('@') && rest.is_empty() => cron(),
            name if name.starts_with('@') => Err(SyntaxError::UnknownForm),
            _ if words.len() > 4 || (words.len() > 2 && !has(&[':'])) => cron(),
            _ if has(&[':', '-', '~'])
                || calendar::begins_with_weekday(first)
                || calendar::named(words).is_some() =>
            {
                Self::date(&words.join(" ")).unwrap_or_else(|| Self::calendar(words))
            }
            _ => Err(SyntaxError::UnknownForm),
        }
    }

    fn calendar(words: &[&str]) -> Result<Self, SyntaxError> {
        Ok(Self::Calendar(Box::new(Calendar::parse(words)?)))
    }

    fn every(text: &str, origin: Timestamp) -> Result<Self, SyntaxError> {
        match duration::parse(text) {
            Ok(interval) if interval.as_secs() >= 1 => Ok(Self::Every { origin, interval }),
            _ => Err(SyntaxError::Interval(text.to_owned())),
        }
    }

    /// Parses a single date. Returns `None` if `text` is in another format.
    fn date(text: &str) -> Option<Result<Self, SyntaxError>> {
        let (date, time) = text.split_once(['T', 't', ' ']).unwrap_or((text, "00:00"));
        let full = date.starts_with(|sign: char| sign.is_ascii_digit()) && date.matches('-').count() == 2;
        if !full || text.contains(['*', ',', '/']) || text.contains("..") {
            return None;
        }
        Some(if time.contains(['Z', 'z', '+', '-']) {
            text.parse().map(Self::Moment).map_err(SyntaxError::Timestamp)
        } else {
            Self::calendar(&[date, time])
        })
    }

    fn pattern(&self) -> Option<&dyn Pattern> {
        match self {
            Self::Cron(cron) => Some(&**cron),
            Self::Calendar(calendar) => Some(&**calendar),
            Self::Every { .. } | Self::Moment(_) => None,
        }
    }
}
