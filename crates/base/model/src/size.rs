//! Human-readable byte sizes, such as `1048576`, `64m`, `1.5g` or `1t`.
//!
//! The syntax follows the Docker CLI (`RAMInBytes` in go-units). Units are case-insensitive powers of 1024,
//! optionally preceded by one space and followed by `b` or `ib`.

/// Maximum size. The Docker API uses signed 64-bit integers.
const MAX: u64 = i64::MAX.cast_unsigned();

/// The error returned when a size cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid size: '{0}' (expected a number of bytes, or a number with a unit such as 512k, 64m, 1.5g or 1t)"
)]
pub struct InvalidSize(String);

/// Parses a size into bytes.
///
/// # Errors
///
/// Fails if the size is malformed or negative, has an unknown unit, or exceeds `i64::MAX`.
pub fn parse(text: &str) -> Result<u64, InvalidSize> {
    bytes(text).ok_or_else(|| InvalidSize(text.to_owned()))
}

/// Parses a size, or `-1` for unlimited.
///
/// # Errors
///
/// Fails if `text` is not `-1` and [`parse`] rejects it.
pub fn parse_limit(text: &str) -> Result<i64, InvalidSize> {
    if text == "-1" { Ok(-1) } else { parse(text).map(u64::cast_signed) }
}

fn bytes(text: &str) -> Option<u64> {
    let end = text.rfind(|c: char| c.is_ascii_digit() || c == '.')? + 1;
    let (number, unit) = text.split_at(end);
    let unit = match unit.strip_prefix(' ').unwrap_or(unit).to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" | "kb" | "kib" => 1 << 10,
        "m" | "mb" | "mib" => 1 << 20,
        "g" | "gb" | "gib" => 1 << 30,
        "t" | "tb" | "tib" => 1 << 40,
        "p" | "pb" | "pib" => 1_u64 << 50,
        _ => return None,
    };
    // Parse integers directly so that they stay exact beyond the 53-bit precision of `f64`.
    if let Ok(whole) = number.parse::<u64>() {
        return whole.checked_mul(unit).filter(|bytes| *bytes <= MAX);
    }
    let bytes = number.parse::<f64>().ok()? * unit as f64;
    (0.0..MAX as f64).contains(&bytes).then_some(bytes as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_as_docker_reads_them() {
        for (text, bytes) in [
            ("0", 0),
            ("7b", 7),
            ("4096", 4096),
            ("32k", 32 << 10),
            ("2KB", 2 << 10),
            ("64m", 64 << 20),
            ("10 MiB", 10 << 20),
            ("1.5g", 3 << 29),
            ("1.5GiB", 3 << 29),
            (".5g", 1 << 29),
            ("1t", 1 << 40),
            ("1.5TB", 3 << 39),
            ("2p", 2 << 50),
            ("1e3", 1000),
            ("0.3", 0),
            ("9007199254740993", 9_007_199_254_740_993),
            ("9223372036854775807", MAX),
        ] {
            assert_eq!(parse(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn other_texts_are_refused() {
        for text in [
            "",
            " ",
            "b",
            "m",
            "ib",
            "x",
            "ten",
            "1x",
            "1q",
            "1 x",
            "1ib",
            "1kbb",
            "1kib2",
            "1  k",
            " 1k",
            "-1",
            "-1k",
            "1-",
            "nan",
            "inf",
            "1e400",
            "1,5g",
            "0x10",
            "9223372036854775808",
            "8192p",
            "9999999t",
        ] {
            assert_eq!(parse(text), Err(InvalidSize(text.to_owned())), "{text}");
        }
    }

    #[test]
    fn a_limit_may_be_none() {
        assert_eq!(parse_limit("-1"), Ok(-1));
        assert_eq!(parse_limit("1g"), Ok(1 << 30));
        assert!(parse_limit("-2").is_err());
    }
}
