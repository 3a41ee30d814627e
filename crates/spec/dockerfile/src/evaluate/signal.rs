//! Validates `STOPSIGNAL` values.

const NAMES: &[&str] = &[
    "ABRT", "ALRM", "BUS", "CHLD", "CLD", "CONT", "FPE", "HUP", "ILL", "INT", "IO", "IOT", "KILL", "PIPE",
    "POLL", "PROF", "PWR", "QUIT", "SEGV", "STKFLT", "STOP", "SYS", "TERM", "TRAP", "TSTP", "TTIN", "TTOU",
    "URG", "USR1", "USR2", "VTALRM", "WINCH", "XCPU", "XFSZ", "RTMIN", "RTMAX",
];

/// Returns whether `text` is a Linux signal, such as `9`, `SIGTERM`, `term` or `SIGRTMIN+3`.
pub(super) fn is_signal(text: &str) -> bool {
    if let Ok(number) = text.parse::<i32>() {
        return number > 0;
    }
    let upper = text.to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    let real_time =
        name.strip_prefix("RTMIN+").map(|n| (n, 15)).or(name.strip_prefix("RTMAX-").map(|n| (n, 14)));
    match real_time {
        Some((number, most)) => number.parse::<u8>().is_ok_and(|number| (1..=most).contains(&number)),
        None => NAMES.contains(&name),
    }
}
