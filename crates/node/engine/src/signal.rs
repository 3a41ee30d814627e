//! Parses signal names and numbers as accepted by `docker kill --signal`.

use crate::error::{Result, parameter};

pub(crate) use gantry_linux::signal::{KILL, TERM};

/// Parses `9`, `KILL`, `SIGKILL` or `sigrtmin+3`.
pub(crate) fn parse(text: &str) -> Result<i32> {
    gantry_linux::signal::parse(text).ok_or_else(|| parameter(format!("invalid signal: {text}")))
}

/// Parses a stop signal. As in Docker, any positive number is accepted. If the number is not a valid Linux
/// signal, a stop request kills the container immediately.
pub(crate) fn parse_stop(text: &str) -> Result<i32> {
    match text.parse::<i32>() {
        Ok(number) if number > 0 => Ok(number),
        _ => parse(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_signal_may_be_any_number() {
        assert_eq!(parse_stop("99").unwrap(), 99);
        assert_eq!(parse_stop("SIGINT").unwrap(), 2);
        assert!(parse_stop("0").is_err() && parse_stop("SIGNOPE").is_err() && parse("99").is_err());
    }
}
