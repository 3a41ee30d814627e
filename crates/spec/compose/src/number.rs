//! Formats floating-point numbers the way Go does. YAML numbers can become the values of environment
//! variables and labels, so their text must match what Docker Compose produces.

use std::ops::Range;

/// Formats a float like Go's `%v`, with as few digits as possible. Values outside `1e-4..1e6` use exponent
/// notation.
pub fn float(value: f64) -> String {
    general(value, &format!("{value:e}"), -4..6)
}

/// Converts a number from scientific notation to the format of Go's JSON encoder. That encoder uses an
/// exponent only if the magnitude is below 1e-6 or at least 1e21.
pub fn json(scientific: &str) -> String {
    general(0.0, scientific, -6..21).replace("e-0", "e-")
}

/// Formats an `f32` like [`float`].
pub fn single(value: f32) -> String {
    general(f64::from(value), &format!("{value:e}"), -4..6)
}

fn general(value: f64, scientific: &str, written_out: Range<i32>) -> String {
    if value.is_nan() {
        return "NaN".to_owned();
    }
    if value.is_infinite() {
        return if value > 0.0 { "+Inf" } else { "-Inf" }.to_owned();
    }
    let (digits, exponent) = scientific.split_once('e').unwrap_or((scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    if written_out.contains(&exponent) {
        return plain(digits, exponent);
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{digits}e{sign}{:02}", exponent.abs())
}

/// Converts a mantissa and exponent to plain decimal notation.
fn plain(digits: &str, exponent: i32) -> String {
    let (sign, digits) = digits.strip_prefix('-').map_or(("", digits), |rest| ("-", rest));
    let digits = digits.replace('.', "");
    if exponent < 0 {
        let zeros = "0".repeat(exponent.unsigned_abs() as usize - 1);
        return format!("{sign}0.{zeros}{digits}");
    }
    let whole = exponent.unsigned_abs() as usize + 1;
    if digits.len() <= whole {
        return format!("{sign}{digits}{}", "0".repeat(whole - digits.len()));
    }
    format!("{sign}{}.{}", &digits[..whole], &digits[whole..])
}
