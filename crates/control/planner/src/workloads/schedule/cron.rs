//! Cron expressions as in Debian's crontab(5), extended with seconds, `L`, `W` and `#`.
//!
//! The `croner` crate parses and matches fields. Its search is not used, because it scans to the year 5000
//! for an impossible date and drops an occurrence of `0 0-23/2 * * *` at the spring DST transition.

use super::SyntaxError;
use super::pattern::{Pattern, SECOND};
use croner::parser::CronParser;
use croner::{CronPattern, Weekday};
use jiff::civil::Date;

/// Name and allowed values of each field.
const FIELDS: [(&str, &str); 6] = [
    ("second", "0 to 59"),
    ("minute", "0 to 59"),
    ("hour", "0 to 23"),
    ("day of month", "1 to 31, L, LW, 15W"),
    ("month", "1 to 12, jan to dec"),
    ("day of week", "0 to 7, sun to sat, 5L, 1#2"),
];

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Cron {
    fields: CronPattern,
    fixed: bool,
}

impl Cron {
    /// Parses five fields, six fields, or a shorthand such as `@daily`.
    pub(super) fn parse(words: &[&str]) -> Result<Self, SyntaxError> {
        let texts = match *words {
            [name] => named(name)?,
            [minute, hour, day, month, weekday] => ["0", minute, hour, day, month, weekday],
            _ => words.try_into().map_err(|_| SyntaxError::CronFieldCount(words.len()))?,
        };
        // Debian's cron checks only the first character, so `*/2` is a wildcard but `0-23/2` is not.
        let [second, minute, hour, day, _, weekday] = texts.map(|text| text.starts_with(['*', '?']));
        let parser = CronParser::builder().dom_and_dow(day || weekday).build();
        let cron = parser
            .parse(&texts.join(" "))
            .map_err(|error| wrong_field(texts).unwrap_or(SyntaxError::Cron(error)))?;
        Ok(Self { fields: cron.pattern, fixed: !(second || minute || hour) })
    }
}

fn named(name: &str) -> Result<[&'static str; 6], SyntaxError> {
    match name.to_ascii_lowercase().as_str() {
        "@hourly" => Ok(["0", "0", "*", "*", "*", "*"]),
        "@daily" | "@midnight" => Ok(["0", "0", "0", "*", "*", "*"]),
        "@weekly" => Ok(["0", "0", "0", "*", "*", "0"]),
        "@monthly" => Ok(["0", "0", "0", "1", "*", "*"]),
        "@yearly" | "@annually" => Ok(["0", "0", "0", "1", "1", "*"]),
        _ => Err(SyntaxError::CronName),
    }
}

/// Finds the invalid field by parsing each field separately, because `croner` errors do not say which field
/// failed.
fn wrong_field(texts: [&str; 6]) -> Option<SyntaxError> {
    let wrong = (0..6).find(|&index| {
        let mut alone = ["*"; 6];
        alone[index] = texts[index];
        CronParser::new().parse(&alone.join(" ")).is_err()
    })?;
    let (name, values) = FIELDS[wrong];
    Some(SyntaxError::CronField { name, text: texts[wrong].to_owned(), values })
}

impl Pattern for Cron {
    fn is_fixed(&self) -> bool {
        self.fixed
    }

    fn last_year(&self) -> Option<i16> {
        None
    }

    fn has_month(&self, _: i16, month: i8) -> bool {
        self.fields.month_match(month as u32).unwrap_or(false)
    }

    fn has_day(&self, date: Date) -> bool {
        let weekday = Weekday::from_days_from_sunday(date.weekday().to_sunday_zero_offset() as u32);
        let (month, day) = (date.month() as u32, date.day() as u32);
        self.fields.day_match(date.year().into(), month, day, weekday).unwrap_or(false)
    }

    fn has_hour(&self, hour: i8) -> bool {
        self.fields.hour_match(hour as u32).unwrap_or(false)
    }

    fn has_minute(&self, minute: i8) -> bool {
        self.fields.minute_match(minute as u32).unwrap_or(false)
    }

    fn first_in_minute(&self, from: i64) -> Option<i64> {
        let mut seconds = (from + SECOND - 1) / SECOND..60;
        Some(seconds.find(|&second| self.fields.second_match(second as u32).unwrap_or(false))? * SECOND)
    }
}
