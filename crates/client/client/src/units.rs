//! Formats and parses sizes, quantities and times in the same way as the Docker CLI.

use crate::error::{Error, Result};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use std::time::Duration;

const DECIMAL: [&str; 9] = ["B", "kB", "MB", "GB", "TB", "PB", "EB", "ZB", "YB"];
const BINARY: [&str; 9] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB", "ZiB", "YiB"];

/// Formats a size in decimal units with three significant digits, such as `4.26MB`. The `images` command uses
/// this format.
pub fn size(bytes: i64) -> String {
    scaled(bytes as f64, 1000.0, &DECIMAL, 3)
}

/// Formats a size in decimal units with four significant digits, such as `4.262MB`. The `prune` commands use
/// this format.
pub fn size4(bytes: i64) -> String {
    scaled(bytes as f64, 1000.0, &DECIMAL, 4)
}

/// Formats a size in binary units (`1.5MiB`), as in `stats` and `info`.
pub fn bytes(bytes: i64) -> String {
    scaled(bytes as f64, 1024.0, &BINARY, 4)
}

fn scaled(mut value: f64, base: f64, units: &[&str], digits: usize) -> String {
    let mut unit = 0;
    while value >= base && unit + 1 < units.len() {
        value /= base;
        unit += 1;
    }
    format!("{}{}", significant(value, digits), units[unit])
}

/// Formats like C's `%.<digits>g`, for values that need no exponent.
fn significant(value: f64, digits: usize) -> String {
    if value == 0.0 {
        return "0".to_owned();
    }
    let magnitude = value.abs().log10().floor() as i32;
    let decimals = (digits as i32 - 1 - magnitude).max(0) as usize;
    let text = format!("{value:.decimals$}");
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.').to_owned() } else { text }
}

/// Parses a size into bytes, as the signed integer that the API uses.
pub fn parse_bytes(text: &str) -> Result<i64> {
    Ok(gantry_model::size::parse(text)?.cast_signed())
}

/// Parses a size into bytes, accepting `-1` for unlimited as in `--memory-swap`.
pub fn parse_bytes_or_unlimited(text: &str) -> Result<i64> {
    Ok(gantry_model::size::parse_limit(text)?)
}

/// Parses a decimal CPU count into nano-CPUs.
pub fn parse_cpus(text: &str) -> Result<i64> {
    let bad = |reason: &str| Error::invalid(format!("invalid number of CPUs {text:?}: {reason}"));
    let value: f64 = text.parse().map_err(|_| bad("not a decimal number"))?;
    if !(0.0..1e9).contains(&value) {
        return Err(bad("out of range"));
    }
    let (_, fraction) = text.split_once('.').unwrap_or((text, ""));
    if fraction.len() > 9 {
        return Err(bad("more than nine decimal places"));
    }
    Ok((value * 1e9).round() as i64)
}

/// Parses a Go duration into nanoseconds.
pub fn parse_duration(text: &str) -> Result<i64> {
    let duration = gantry_model::duration::parse(text).map_err(|e| Error::invalid(e.to_string()))?;
    i64::try_from(duration.as_nanos()).map_err(|_| Error::invalid(format!("duration {text:?} is too long")))
}

/// Formats a timestamp as a relative time such as `3 hours ago`, or `N/A` for `None`.
pub fn ago(now: Timestamp, moment: Option<Timestamp>) -> String {
    match moment {
        None => "N/A".to_owned(),
        Some(moment) => format!("{} ago", age(now, moment)),
    }
}

/// Like [`ago`], from now.
pub fn since(time: impl Into<Option<gantry_model::time::Time>>) -> String {
    ago(Timestamp::now(), time.into().map(|time| time.timestamp()))
}

/// Formats the time elapsed since `moment`, such as `3 hours`.
pub fn age(now: Timestamp, moment: Timestamp) -> String {
    let seconds = now.as_second().saturating_sub(moment.as_second()).max(0).unsigned_abs();
    gantry_model::duration::human(Duration::from_secs(seconds))
}

/// Parses an RFC 3339 timestamp. Returns `None` for invalid input and for Go's zero time.
pub fn moment(text: &str) -> Option<Timestamp> {
    text.parse::<Timestamp>().ok().filter(|t| t.as_second() > -62_000_000_000)
}

/// Formats a timestamp as `2024-05-01 12:00:00 +0000 UTC`, like Docker's `{{.CreatedAt}}`.
pub fn stamp(moment: Timestamp) -> String {
    let text = moment.strftime("%Y-%m-%d %H:%M:%S").to_string();
    format!("{text} +0000 UTC")
}

/// Converts an RFC 3339 timestamp to Go's default time format. Fractional seconds are printed without
/// trailing zeros. If `text` is not a valid timestamp, returns `text` unchanged.
pub fn precise_stamp(text: &str) -> String {
    moment(text).map_or_else(
        || text.to_owned(),
        |moment| {
            let fraction = format!(".{:09}", moment.subsec_nanosecond());
            let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
            format!("{}{fraction} +0000 UTC", moment.strftime("%Y-%m-%d %H:%M:%S"))
        },
    )
}

/// Like [`precise_stamp`]. Returns an empty string for `None`.
pub fn precise_time(time: Option<gantry_model::time::Time>) -> String {
    time.map(|time| precise_stamp(&time.to_string())).unwrap_or_default()
}

/// Converts a `--since` or `--until` value to a Unix time of the form `seconds.nanoseconds`. Accepts these
/// formats:
///
/// - An RFC 3339 timestamp, in which the time and the zone are optional. As in Docker, the default
///   zone is the local one.
/// - A Unix time in seconds.
/// - A Go duration or a number of days such as `7d`, which is subtracted from `now`.
pub fn parse_since(text: &str, now: Timestamp) -> Result<String> {
    parse_since_in(text, now, &TimeZone::system())
}

/// Parses a time in one of the formats of [`parse_since`].
pub fn parse_time(text: &str) -> Result<Timestamp> {
    let unix = parse_since(text, Timestamp::now())?;
    let (seconds, fraction) = unix.split_once('.').unwrap_or((&unix, ""));
    let nanos = format!("{fraction:0<9.9}").parse();
    let time =
        seconds.parse().ok().zip(nanos.ok()).and_then(|(seconds, nanos)| Timestamp::new(seconds, nanos).ok());
    time.ok_or_else(|| Error::invalid(format!("invalid time {text:?}")))
}

fn parse_since_in(text: &str, now: Timestamp, local: &TimeZone) -> Result<String> {
    if text.is_empty() {
        return Ok(String::new());
    }
    if let Ok(duration) = gantry_model::duration::parse_with_days(text.trim_start_matches('-'))
        && text.ends_with(|c: char| c.is_ascii_alphabetic())
    {
        let nanos = now.as_nanosecond() - duration.as_nanos().cast_signed();
        return Ok(format!("{}.{:09}", nanos.div_euclid(1_000_000_000), nanos.rem_euclid(1_000_000_000)));
    }
    if text.bytes().all(|b| b.is_ascii_digit() || b == b'.') && text.bytes().any(|b| b.is_ascii_digit()) {
        return Ok(text.to_owned());
    }
    let in_zone = |text: &str, zone: TimeZone| zone.to_timestamp(text.parse()?);
    let parsed = match text.strip_suffix(" UTC") {
        Some(text) => in_zone(text, TimeZone::UTC),
        None => text.parse().or_else(|_| in_zone(text, local.clone())),
    };
    let moment = parsed.map_err(|_| {
        Error::invalid(format!(
            "invalid time {text:?}: expected RFC 3339, unix seconds or a duration such as 10m or 7d"
        ))
    })?;
    Ok(format!("{}.{:09}", moment.as_second(), moment.subsec_nanosecond()))
}

/// Truncates `text` to `width` characters, ending with `…` if it was shortened.
pub fn ellipsis(text: &str, width: usize) -> String {
    if text.chars().count() <= width {
        return text.to_owned();
    }
    let mut cut: String = text.chars().take(width.saturating_sub(1)).collect();
    cut.push('…');
    cut
}

/// Returns the first 12 characters of an ID, without any algorithm prefix.
pub fn short_id(id: &str) -> String {
    id.rsplit(':').next().unwrap_or(id).chars().take(12).collect()
}

/// Compares names in natural order, so that `x5` sorts before `x10`.
pub fn natural(a: &str, b: &str) -> std::cmp::Ordering {
    fn parts(name: &str) -> impl Iterator<Item = (bool, usize, &str, &str)> {
        let is_digit = |byte: &u8| byte.is_ascii_digit();
        name.as_bytes().chunk_by(move |a, b| is_digit(a) == is_digit(b)).map(|part| {
            // Chunks are split next to ASCII digits, so they are always valid UTF-8.
            let text = std::str::from_utf8(part).unwrap_or_default();
            match part.first().is_some_and(u8::is_ascii_digit) {
                true => {
                    let digits = text.trim_start_matches('0');
                    (false, digits.len(), digits, text)
                }
                false => (true, 0, "", text),
            }
        })
    }
    parts(a).cmp(parts(b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_in_names_count_as_numbers() {
        let mut names = ["x10", "x5", "x", "y1", "x05b", "x5a", "ä2", "10", "9"];
        names.sort_by(|a, b| natural(a, b));
        assert_eq!(names, ["9", "10", "x", "x05b", "x5", "x5a", "x10", "y1", "ä2"]);
    }

    #[test]
    fn sizes_print_as_dockers() {
        assert_eq!(size(0), "0B");
        assert_eq!(size(4_261_549), "4.26MB");
        assert_eq!(size(187_000_000), "187MB");
        assert_eq!(size(1000), "1kB");
        assert_eq!(size(999), "999B");
        assert_eq!(bytes(1_572_864), "1.5MiB");
        assert_eq!(bytes(23 << 30), "23GiB");
    }

    #[test]
    fn limits_are_powers_of_1024() {
        assert_eq!(parse_bytes("1.5g").unwrap(), 3 << 29);
        assert_eq!(parse_bytes_or_unlimited("-1").unwrap(), -1);
        assert_eq!(
            parse_bytes("1q").unwrap_err().sentence(),
            parse_bytes_or_unlimited("1q").unwrap_err().sentence()
        );
        assert_eq!(parse_cpus("1.5").unwrap(), 1_500_000_000);
        assert!(parse_cpus("-1").is_err());
    }

    #[test]
    fn since_takes_every_form() {
        let now: Timestamp = "2024-01-01T00:01:00Z".parse().unwrap();
        assert_eq!(parse_since("1m", now).unwrap(), "1704067200.000000000");
        let east = TimeZone::fixed(jiff::tz::offset(1));
        assert_eq!(parse_since_in("2024-01-01", now, &TimeZone::UTC).unwrap(), "1704067200.000000000");
        assert_eq!(parse_since_in("2024-01-01T01:00:00", now, &east).unwrap(), "1704067200.000000000");
        assert_eq!(parse_since("2024-01-01T00:00:00.5Z", now).unwrap(), "1704067200.500000000");
        assert_eq!(parse_since("1704067200", now).unwrap(), "1704067200");
        assert_eq!(parse_since("1d", now).unwrap(), "1703980860.000000000");
        assert_eq!(parse_since("2024-01-01 00:00:00 UTC", now).unwrap(), "1704067200.000000000");
        assert!(parse_since("yesterday", now).is_err());
    }

    #[test]
    fn long_texts_are_cut_by_character() {
        assert_eq!(ellipsis("äöü", 3), "äöü");
        assert_eq!(ellipsis("äöüß", 3), "äö…");
        assert_eq!(short_id("sha256:0123456789abcdef"), "0123456789ab");
    }
}
