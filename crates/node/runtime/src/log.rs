//! Runtime logging to stderr and the `--log` file, in runc's formats.

use std::{
    fs::{File, OpenOptions},
    io::Write,
    path::PathBuf,
    sync::OnceLock,
};

use crate::error::{Context, Error, Result};

/// Log line format (`--log-format`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Format {
    /// `time="…" level=error msg="…"`.
    #[default]
    Text,
    /// `{"level":"error","msg":"…","time":"…"}`.
    Json,
}

impl Format {
    /// Parses a format name. An empty name means `text`.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Usage`] for names other than `text` and `json`.
    pub fn from_name(name: &str) -> Result<Format> {
        match name {
            "text" | "" => Ok(Format::Text),
            "json" => Ok(Format::Json),
            other => Err(Error::Usage(format!("unknown log-format {other:?}"))),
        }
    }
}

/// Logging options from the command line.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Log {
    /// Log file, or `None` to log only to stderr.
    pub file: Option<PathBuf>,
    /// Format of each log line.
    pub format: Format,
    /// Whether debug messages are logged.
    pub debug: bool,
}

static LOG: OnceLock<(Log, Option<File>)> = OnceLock::new();

/// Initializes logging for this process. Only the first call takes effect.
///
/// # Errors
///
/// Fails if the log file cannot be opened. This is fatal because engines read error details from that file.
pub fn begin(log: Log) -> Result<()> {
    let open = |path: &PathBuf| {
        let file = OpenOptions::new().create(true).append(true).open(path);
        file.context(|| format!("open log file {}", path.display()))
    };
    let file = log.file.as_ref().map(open).transpose()?;
    LOG.get_or_init(|| (log, file));
    Ok(())
}

/// Logs a fatal error to both stderr and the log file.
pub fn error(message: &str) {
    to_stderr(message);
    write("error", message);
}

/// Logs a warning to the log file, or to stderr if no log file is configured.
pub fn warning(message: &str) {
    match LOG.get().and_then(|(_, file)| file.as_ref()) {
        Some(_) => write("warning", message),
        None => to_stderr(&format!("warning: {message}")),
    }
}

/// Logs a message if `--debug` is set.
pub fn debug(message: impl FnOnce() -> String) {
    let Some((log, file)) = LOG.get().filter(|(log, _)| log.debug) else { return };
    match file {
        Some(_) => write("debug", &message()),
        None => eprint!("{}", line(log.format, "debug", &message(), &crate::clock::now())),
    }
}

/// Unlike `eprintln!`, does not panic if the disk is full. A monitor must still report its container's exit.
pub fn to_stderr(message: &str) {
    let _ = writeln!(std::io::stderr(), "gantry-runtime: {message}");
}

fn write(level: &str, message: &str) {
    let Some((log, Some(file))) = LOG.get() else { return };
    let line = line(log.format, level, message, &crate::clock::now());
    // Ignore write failures: errors also go to stderr, and other messages are not essential.
    let mut file: &File = file;
    let _ = file.write_all(line.as_bytes());
}

fn line(format: Format, level: &str, message: &str, time: &str) -> String {
    match format {
        Format::Json => {
            format!("{}\n", serde_json::json!({ "level": level, "msg": message, "time": time }))
        }
        Format::Text => format!("time=\"{time}\" level={level} msg={message:?}\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_those_that_callers_of_runc_read() {
        let json = line(Format::Json, "error", "a \"b\"", "T");
        let json: serde_json::Value = serde_json::from_str(&json).unwrap();
        assert_eq!(json, serde_json::json!({ "level": "error", "msg": "a \"b\"", "time": "T" }));
        assert_eq!(
            line(Format::Text, "warning", "a \"b\"", "T"),
            "time=\"T\" level=warning msg=\"a \\\"b\\\"\"\n"
        );
        assert!(Format::from_name("xml").is_err());
    }
}
