//! Error formatting for logs, the CLI and the API.

use std::error::Error;

/// Formats an error and its chain of source errors, joined by `: `.
///
/// If an error's message already ends with the message of its source, the source's message is not added
/// again. OS errors use the wording of strerror(3). See [`plain`].
pub fn chain(error: &dyn Error) -> String {
    let mut text = plain(error.to_string());
    let mut next = error.source();
    while let Some(cause) = next {
        let sentence = plain(cause.to_string());
        if !text.ends_with(&sentence) {
            text.push_str(": ");
            text.push_str(&sentence);
        }
        next = cause.source();
    }
    text
}

/// Returns the first errno(3) value in an error's source chain.
pub fn errno(error: &(dyn Error + 'static)) -> Option<i32> {
    let mut causes = std::iter::successors(Some(error), |&error| error.source());
    causes.find_map(|cause| cause.downcast_ref::<std::io::Error>()?.raw_os_error())
}

/// Strips the `(os error 2)` suffixes that Rust appends to OS errors. Users search for the message, not the
/// number.
pub fn plain(text: String) -> String {
    const OS_ERROR_PREFIX: &str = " (os error ";
    if !text.contains(OS_ERROR_PREFIX) {
        return text;
    }
    let mut parts = text.split(OS_ERROR_PREFIX);
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once(')') {
            Some((number, rest)) if number.bytes().all(|byte| byte.is_ascii_digit()) => plain.push_str(rest),
            _ => plain.extend([OS_ERROR_PREFIX, part]),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;

    #[derive(Debug, thiserror::Error)]
    #[error("{operation}")]
    struct Failed {
        operation: &'static str,
        #[source]
        source: Box<dyn Error + Send + Sync>,
    }

    #[test]
    fn a_chain_has_every_cause_once_and_without_numbers() {
        let system = || Box::new(io::Error::from_raw_os_error(2));
        let mount = Failed { operation: "mount proc", source: system() };
        assert_eq!(chain(&mount), "mount proc: No such file or directory");
        let start = Failed { operation: "start web", source: Box::new(mount) };
        assert_eq!(chain(&start), "start web: mount proc: No such file or directory");
        assert_eq!(errno(&start), Some(2));
        let repeats = Failed { operation: "open x: No such file or directory", source: system() };
        assert_eq!(chain(&repeats), "open x: No such file or directory");
    }

    #[test]
    fn only_numbers_of_system_errors_are_left_out() {
        for (given, told) in [
            ("open x: No such file or directory (os error 2)", "open x: No such file or directory"),
            ("a (os error 2): b (os error 13), c", "a: b, c"),
            ("what is (os error x)?", "what is (os error x)?"),
            ("cut (os error 2", "cut (os error 2"),
        ] {
            assert_eq!(plain(given.to_owned()), told);
        }
    }
}
