//! An entry is one schedule in any of the forms, with its zone.

use super::calendar::{self, Calendar};
use super::cron::Cron;
use super::pattern::Pattern;
use super::{UpcomingTime, dst};
use gantry_model::duration;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use std::time::Duration;

/// In bytes. Enough to list each second, minute and hour.
const MAX_ENTRY_BYTES: usize = 512;

const SYNTAX_HINT: &str = "expected a schedule such as \"30 2 * * *\", \"Mon..Fri 08:30\", \"daily\", \"@every 90s\" or \
                     \"2027-03-01 12:00\"";

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Entry {
    text: String,
    form: Form,
    zone: TimeZone,
}

#[derive(Debug, Clone, PartialEq)]
enum Form {
    Cron(Box<Cron>),
    /// Also one date without an offset, which may fall into a night when clocks change.
    Calendar(Box<Calendar>),
    Every {
        origin: Timestamp,
        interval: Duration,
    },
    Moment(Timestamp),
}

impl Entry {
    pub(super) fn parse(text: &str, zone: &TimeZone, origin: Timestamp) -> Result<Self, String> {
        if text.len() > MAX_ENTRY_BYTES {
            return Err(format!("{:?}: expected at most {MAX_ENTRY_BYTES} bytes", format!("{text:.40}…")));
        }
        let quoted = |reason| format!("{text:?}: {reason}");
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

    /// `Err` says why there is no time after `now`.
    pub(super) fn check(&self, now: Timestamp) -> Result<(), String> {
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
            Form::Every { .. } => "a time that never comes: the interval is too long",
            Form::Moment(_) => "a time that is past",
            _ if !on_the_wall_since(long_ago) => {
                "a time that never comes: none of its months has such a day of month and day of week"
            }
            _ if !on_the_wall_since(tomorrow) && self.next(long_ago).is_some() => "only times that are past",
            _ => "a time that never comes: clocks go forward over that hour",
        };
        Err(format!("{:?} names {reason}", self.text))
    }

    /// Describes the time `at`, which is this entry's first after `since`.
    pub(super) fn describe(&self, since: Timestamp, at: Timestamp) -> UpcomingTime {
        let local = at.to_zoned_datetime(self.zone.clone()).strftime("%a %Y-%m-%d %H:%M:%S %Z").to_string();
        let effect = self.form.pattern().and_then(|pattern| dst::effect(pattern, &self.zone, since, at));
        let note = effect.or_else(|| dst::mark(&self.zone, at, |after| self.next(after)));
        UpcomingTime { at, local, note: note.unwrap_or_default() }
    }
}

/// Removes the zone from the front or the end.
fn take_zone(words: &mut Vec<&str>) -> Result<Option<TimeZone>, String> {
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
        Ok(_) if front.is_some() => Err("expected one time zone, not two".to_owned()),
        Ok(zone) => Ok(words.pop().and(Some(zone))),
        Err(reason) if last.contains('/') || before.contains(':') => Err(reason),
        // More likely a wrong field than a wrong zone.
        Err(_) => Ok(front),
    }
}

impl Form {
    fn parse(words: &[&str], origin: Timestamp) -> Result<Self, String> {
        let [first, rest @ ..] = words else { return Err(SYNTAX_HINT.to_owned()) };
        let has = |signs: &[char]| words.iter().any(|word| word.contains(signs));
        let cron = || Ok(Self::Cron(Box::new(Cron::parse(words)?)));
        if let (Some(Ok(second)), []) = (first.strip_prefix('@').map(str::parse), rest) {
            return Timestamp::from_second(second).map(Self::Moment).map_err(|error| error.to_string());
        }
        match first.to_ascii_lowercase().as_str() {
            "@every" | "every" => Self::every(&rest.join(" "), origin),
            "@at" => Self::date(&rest.join(" ")).unwrap_or_else(|| {
                Err("expected one date such as 2027-03-01 12:00 or 2027-03-01T12:00:00+01:00".to_owned())
            }),
            name if name.starts_with('@') && rest.is_empty() => cron(),
            name if name.starts_with('@') => Err(SYNTAX_HINT.to_owned()),
            _ if words.len() > 4 || (words.len() > 2 && !has(&[':'])) => cron(),
            _ if has(&[':', '-', '~'])
                || calendar::begins_with_weekday(first)
                || calendar::named(words).is_some() =>
            {
                Self::date(&words.join(" ")).unwrap_or_else(|| Self::calendar(words))
            }
            _ => Err(SYNTAX_HINT.to_owned()),
        }
    }

    fn calendar(words: &[&str]) -> Result<Self, String> {
        Ok(Self::Calendar(Box::new(Calendar::parse(words)?)))
    }

    fn every(text: &str, origin: Timestamp) -> Result<Self, String> {
        match duration::parse(text) {
            Ok(interval) if interval.as_secs() >= 1 => Ok(Self::Every { origin, interval }),
            _ => Err(format!(
                "interval {text:?}: expected at least 1s, in the units h, m and s, such as 1h30m"
            )),
        }
    }

    /// `None` if the text does not look like one date.
    fn date(text: &str) -> Option<Result<Self, String>> {
        let (date, time) = text.split_once(['T', 't', ' ']).unwrap_or((text, "00:00"));
        let full = date.starts_with(|sign: char| sign.is_ascii_digit()) && date.matches('-').count() == 2;
        if !full || text.contains(['*', ',', '/']) || text.contains("..") {
            return None;
        }
        Some(if time.contains(['Z', 'z', '+', '-']) {
            let wrong = |error| format!("expected a date such as 2027-03-01T12:00:00+01:00: {error}");
            text.parse().map(Self::Moment).map_err(wrong)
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
