//! Network rates in tc(8) notation: `500kbit`, `10mbit`, `1.5gbit`. Units are powers of 1000.

const UNITS: [(&str, u64); 4] = [("gbit", 1_000_000_000), ("mbit", 1_000_000), ("kbit", 1_000), ("bit", 1)];

/// The error returned for an invalid network rate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid rate {0:?}: expected a value from 8kbit to 1000gbit, such as 500kbit or 10mbit")]
pub struct InvalidRate(String);

/// Parses a rate into bits per second. The unit is required because a bare number could mean bits or bytes.
///
/// # Errors
///
/// Fails if the rate is malformed, has no unit, or is outside the range `8kbit` to `1000gbit`.
pub fn parse(text: &str) -> Result<u64, InvalidRate> {
    let lower = text.to_ascii_lowercase();
    let bits = UNITS.iter().find_map(|(unit, factor)| {
        Some(lower.strip_suffix(unit)?.trim_end().parse::<f64>().ok()? * *factor as f64)
    });
    let bits = bits.filter(|bits| (8e3..=1e12).contains(bits));
    bits.map(|bits| bits.round() as u64).ok_or_else(|| InvalidRate(text.to_owned()))
}

/// Formats a rate in bits per second with at most one decimal place.
pub fn format(bits: u64) -> String {
    let (unit, factor) = UNITS.into_iter().find(|(_, factor)| bits >= *factor).unwrap_or(("bit", 1));
    let number = format!("{:.1}", bits as f64 / factor as f64);
    format!("{}{unit}", number.trim_end_matches(".0"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_have_units_of_bits() {
        assert_eq!(parse("1.5Mbit"), Ok(1_500_000));
        for text in ["8kbit", "1.5mbit", "10gbit"] {
            assert_eq!(format(parse(text).unwrap()), text);
        }
        for text in ["", "10", "10m", "1mbps", "0bit", "-1mbit", "nanmbit", "infgbit", "mbit"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
