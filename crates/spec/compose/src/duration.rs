//! Durations in Go's syntax, with days and weeks: `1w2d`, `1m30s`, `1.5h`.

use std::time::Duration;

/// Returns the length of a unit in nanoseconds.
fn unit(name: &str) -> Option<u64> {
    Some(match name {
        "ns" => 1,
        "us" | "µs" | "μs" => 1_000,
        "ms" => 1_000_000,
        "s" => 1_000_000_000,
        "m" => 60_000_000_000,
        "h" => 3_600_000_000_000,
        "d" => 86_400_000_000_000,
        "w" => 604_800_000_000_000,
        _ => return None,
    })
}

/// Parses a duration. `0` needs no unit, and negative durations are rejected.
pub fn parse(text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    let mut total: u64 = 0;
    let is_digit = |c: char| c.is_ascii_digit() || c == '.';
    loop {
        let (number, behind) = rest.split_at(rest.find(|c: char| !is_digit(c))?);
        let (name, behind) = behind.split_at(behind.find(is_digit).unwrap_or(behind.len()));
        let unit = unit(name)?;
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let whole: u64 = if whole.is_empty() && !fraction.is_empty() { 0 } else { whole.parse().ok()? };
        let part = if fraction.is_empty() { 0.0 } else { format!("0.{fraction}").parse::<f64>().ok()? };
        total = total.checked_add(whole.checked_mul(unit)?)?.checked_add((part * unit as f64) as u64)?;
        if behind.is_empty() {
            return (total <= i64::MAX.cast_unsigned()).then(|| Duration::from_nanos(total));
        }
        rest = behind;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_units_up_to_weeks() {
        for (text, seconds) in
            [("1w2d", 777_600.0), ("1m30s", 90.0), ("1.5h", 5_400.0), ("300ms", 0.3), (".5s", 0.5)]
        {
            assert_eq!(parse(text), Some(Duration::from_secs_f64(seconds)), "{text}");
        }
        for text in ["", "5", "1x", "s", "-1s", "99999999999w"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
