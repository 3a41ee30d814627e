//! A calendar expression, as in systemd.time(7): `WEEKDAYS YEAR-MONTH-DAY HOUR:MINUTE:SECOND`, each part
//! optional.

use super::SyntaxError;
use super::pattern::{Pattern, SECOND};
use jiff::civil::Date;

const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Calendar {
    /// Monday is 0.
    weekdays: Values,
    /// `None` matches every year.
    years: Option<Values>,
    months: Values,
    /// Days of the month. Negative values count from the end, so -1 is the last day.
    days: Values,
    hours: Values,
    minutes: Values,
    /// Offsets within the minute, in nanoseconds.
    seconds: Values,
    fixed: bool,
}

impl Calendar {
    /// Parses `[WEEKDAYS] [DATE] [TIME]`, or a shorthand such as `daily`.
    pub(super) fn parse(words: &[&str]) -> Result<Self, SyntaxError> {
        let mut words = named(words).unwrap_or(words).iter().copied().peekable();
        let weekdays = words.next_if(|word| word.starts_with(char::is_alphabetic));
        let date = words.next_if(|word| !word.contains(':')).unwrap_or("*-*");
        let time = words.next().unwrap_or("0:0");
        let weekdays = parse_weekdays(weekdays.unwrap_or("mon..sun"))?;
        let Some((front, day)) = date.rsplit_once(['-', '~']) else {
            return Err(SyntaxError::Date(date.to_owned()));
        };
        let (year, month) = front.split_once('-').unwrap_or(("*", front));
        let Some((hour, rest)) = time.split_once(':') else {
            return Err(SyntaxError::Time(time.to_owned()));
        };
        let (minute, second) = rest.split_once(':').unwrap_or((rest, "0"));
        if let Some(word) = words.next() {
            return Err(SyntaxError::TrailingWord(word.to_owned()));
        }
        let days = if date.contains('~') && day != "*" { Field::DayFromEnd } else { Field::Day };
        Ok(Self {
            weekdays,
            years: (year != "*").then(|| Field::Year.parse(year)).transpose()?,
            months: Field::Month.parse(month)?,
            days: days.parse(day)?,
            hours: Field::Hour.parse(hour)?,
            minutes: Field::Minute.parse(minute)?,
            seconds: Field::Second.parse(second)?,
            fixed: ![hour, minute, second].iter().any(|text| text.starts_with('*')),
        })
    }
}

/// Expands a shorthand such as `daily`.
pub(super) fn named(words: &[&str]) -> Option<&'static [&'static str]> {
    let [name] = words else { return None };
    Some(match name.to_ascii_lowercase().as_str() {
        "minutely" => &["*:*"],
        "hourly" => &["*:0"],
        "daily" => &["0:0"],
        "weekly" => &["mon"],
        "monthly" => &["*-1"],
        "quarterly" => &["1/3-1"],
        "semiannually" | "semi-annually" | "biannually" | "bi-annually" => &["1,7-1"],
        "yearly" | "annually" => &["1-1"],
        _ => return None,
    })
}

/// Returns whether `word` starts with a weekday abbreviation, in which case it cannot be a time zone name.
pub(super) fn begins_with_weekday(word: &str) -> bool {
    word.get(..3).and_then(weekday).is_some()
}

fn weekday(text: &str) -> Option<i64> {
    let fits = |name: &&str| text.eq_ignore_ascii_case(name) || text.eq_ignore_ascii_case(&name[..3]);
    WEEKDAYS.iter().position(fits).map(|index| index as i64)
}

fn parse_weekdays(text: &str) -> Result<Values, SyntaxError> {
    let series = |item: &str| {
        let (first, last) = item.split_once("..").or_else(|| item.split_once('-')).unwrap_or((item, item));
        let (first, last) = (weekday(first)?, weekday(last)?);
        (first <= last).then_some(Series { first, last, step: 1 })
    };
    let list: Option<_> = text.split_terminator(',').map(series).collect();
    list.map(Values).ok_or_else(|| SyntaxError::Weekdays(text.to_owned()))
}

/// An inclusive range with a step.
#[derive(Debug, Clone, PartialEq)]
struct Series {
    first: i64,
    last: i64,
    step: i64,
}

/// The numbers that a field allows.
#[derive(Debug, Clone, PartialEq)]
struct Values(Vec<Series>);

impl Values {
    fn first(&self, from: i64) -> Option<i64> {
        let left = self.0.iter().filter(|series| from <= series.last);
        left.map(|series| series.first.max(from + (series.last - from) % series.step)).min()
    }

    fn has(&self, value: impl Into<i64>) -> bool {
        let value = value.into();
        self.first(value) == Some(value)
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Field {
    Year,
    Month,
    Day,
    DayFromEnd,
    Hour,
    Minute,
    Second,
}

impl Field {
    /// Returns the field's name and its minimum and maximum values, as in systemd.
    fn limits(self) -> (&'static str, i64, i64) {
        match self {
            Self::Year => ("year", 1970, 2199),
            Self::Month => ("month", 1, 12),
            Self::Day => ("day of month", 1, 31),
            Self::DayFromEnd => ("day from the end of the month", 1, 28),
            Self::Hour => ("hour", 0, 23),
            Self::Minute => ("minute", 0, 59),
            Self::Second => ("second", 0, 59),
        }
    }

    fn parse(self, text: &str) -> Result<Values, SyntaxError> {
        let (name, low, high) = self.limits();
        let list: Option<_> = text.split(',').map(|item| self.series(item)).collect();
        list.map(Values).ok_or_else(|| SyntaxError::CalendarField { name, text: text.to_owned(), low, high })
    }

    /// Parses `*`, `A` or `A..B`, each with an optional `/STEP`.
    fn series(self, item: &str) -> Option<Series> {
        let one = if self == Self::Second { SECOND } else { 1 };
        let (_, low, high) = self.limits();
        let high = (high + 1) * one - 1;
        let (range, step) = match item.split_once('/') {
            Some((range, step)) => {
                (range, Some(self.number(step).filter(|step| (one..=high).contains(step))?))
            }
            None => (item, None),
        };
        let value = |text| self.value(text).filter(|value| (low..=high).contains(value));
        let (first, end) = match (range.split_once(".."), step) {
            _ if range == "*" => (low, high),
            (Some((first, end)), _) => (value(first)?, value(end)?),
            (None, None) => (value(range)?, value(range)?),
            // Steps count toward the end of the month: `~7/2` is 7, 5, 3 and 1.
            (None, Some(step)) if self == Self::DayFromEnd => ((value(range)? - 1) % step + 1, value(range)?),
            (None, Some(_)) => (value(range)?, high),
        };
        let step = step.unwrap_or(one);
        let last = end - (end - first) % step;
        (first <= end).then_some(match self {
            Self::DayFromEnd => Series { first: -last, last: -first, step },
            _ => Series { first, last, step },
        })
    }

    fn value(self, text: &str) -> Option<i64> {
        Some(match (self, self.number(text)?) {
            (Self::Year, year @ 0..70) => year + 2000,
            (Self::Year, year @ 70..100) => year + 1900,
            (_, number) => number,
        })
    }

    fn number(self, text: &str) -> Option<i64> {
        let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        if !text.split('.').all(digits) {
            return None;
        }
        match self {
            // systemd has microsecond precision.
            Self::Second => ((text.parse::<f64>().ok()? * 1e6).round() as i64).checked_mul(1000),
            _ => text.parse().ok(),
        }
    }
}

impl Pattern for Calendar {
    fn is_fixed(&self) -> bool {
        self.fixed
    }

    fn last_year(&self) -> Option<i16> {
        self.years.as_ref()?.0.iter().map(|series| series.last as i16).max()
    }

    fn has_month(&self, year: i16, month: i8) -> bool {
        self.months.has(month) && self.years.as_ref().is_none_or(|years| years.has(year))
    }

    fn has_day(&self, date: Date) -> bool {
        self.weekdays.has(date.weekday().to_monday_zero_offset())
            && (self.days.has(date.day()) || self.days.has(date.day() - date.days_in_month() - 1))
    }

    fn has_hour(&self, hour: i8) -> bool {
        self.hours.has(hour)
    }

    fn has_minute(&self, minute: i8) -> bool {
        self.minutes.has(minute)
    }

    fn first_in_minute(&self, from: i64) -> Option<i64> {
        self.seconds.first(from)
    }
}
