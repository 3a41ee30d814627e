//! Terminal handling: raw mode, window size and detach keys.

use crate::error::{Error, Result};
use rustix::termios::{OptionalActions, Termios};
use std::io::{IsTerminal, stdin, stdout};
use std::os::fd::AsFd;
use tokio::signal::unix::{SignalKind, signal};

/// A guard that keeps stdin in raw mode and restores the previous mode when dropped.
pub struct RawMode {
    saved: Termios,
}

impl RawMode {
    /// Enters raw mode when stdin is a terminal.
    pub fn enter() -> Result<Option<RawMode>> {
        if !stdin().is_terminal() {
            return Ok(None);
        }
        let fail = |operation: &str| Error::io(operation.to_owned());
        let saved =
            rustix::termios::tcgetattr(stdin()).map_err(|e| fail("read the terminal's mode")(e.into()))?;
        let mut raw = saved.clone();
        raw.make_raw();
        rustix::termios::tcsetattr(stdin(), OptionalActions::Drain, &raw)
            .map_err(|e| fail("put the terminal into raw mode")(e.into()))?;
        Ok(Some(RawMode { saved }))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // Errors cannot be reported from `drop`, and the shell resets the terminal anyway.
        let _ = rustix::termios::tcsetattr(stdin(), OptionalActions::Drain, &self.saved);
    }
}

/// Returns whether stdin is a terminal.
pub fn stdin_is_terminal() -> bool {
    stdin().is_terminal()
}

/// Returns whether stdout is a terminal.
pub fn stdout_is_terminal() -> bool {
    stdout().is_terminal()
}

/// Returns the terminal size as (rows, columns). Queries stdout first. If stdout reports no size, queries
/// stdin.
pub fn size() -> Option<(u16, u16)> {
    size_of(&stdout()).or_else(|| size_of(&stdin()))
}

/// Returns a terminal's rows and columns, or `None` if the file is not a terminal or reports no size.
pub fn size_of(terminal: &impl AsFd) -> Option<(u16, u16)> {
    let size = rustix::termios::tcgetwinsize(terminal).ok()?;
    (size.ws_row > 0 && size.ws_col > 0).then_some((size.ws_row, size.ws_col))
}

/// Waits for SIGINT or SIGTERM and returns an error whose exit status is 128 plus the signal number.
pub async fn interrupted() -> Error {
    let watch = |kind: SignalKind| async move {
        match signal(kind) {
            Ok(mut signals) => drop(signals.recv().await),
            // Without a handler, the signal's default action terminates the process.
            Err(_) => std::future::pending().await,
        }
        Error::Exit(128 + u8::try_from(kind.as_raw_value()).unwrap_or_default())
    };
    tokio::select! {
        error = watch(SignalKind::interrupt()) => error,
        error = watch(SignalKind::terminate()) => error,
    }
}

/// Returns the detach keys from a flag, or else from the user's configuration.
pub fn configured_detach_keys(given: Option<&str>, context: &crate::context::Context) -> Result<Vec<u8>> {
    detach_keys(given.or(context.config()?.setting("detachKeys")).unwrap_or("ctrl-p,ctrl-q"))
}

/// Parses a detach key sequence, such as `ctrl-p,ctrl-q` or `a,b`, into the bytes that those keys send.
pub fn detach_keys(text: &str) -> Result<Vec<u8>> {
    let bad = |key: &str| {
        Error::invalid(format!("invalid detach key {key:?} in {text:?}: expected a letter or ctrl-<key>"))
    };
    let key = |key: &str| -> Result<u8> {
        if let Some(control) = key.strip_prefix("ctrl-") {
            return match control.as_bytes() {
                [letter @ b'a'..=b'z'] => Ok(letter - b'a' + 1),
                [b'@'] => Ok(0),
                [sign @ b'['..=b'_'] => Ok(sign - b'[' + 27),
                _ => Err(bad(key)),
            };
        }
        match key.as_bytes() {
            [byte] if byte.is_ascii() => Ok(*byte),
            [] => Ok(b','),
            _ => Err(bad(key)),
        }
    };
    text.split(',').map(key).collect()
}

/// Detects the detach key sequence in input, buffering partial matches.
#[derive(Debug)]
pub struct DetachFilter {
    keys: Vec<u8>,
    matched: usize,
}

/// The result of passing input through a [`DetachFilter`].
#[derive(Debug, PartialEq, Eq)]
pub enum FilteredInput {
    /// Forward these bytes and continue.
    Send(Vec<u8>),
    /// Forward these bytes, then detach.
    Detach(Vec<u8>),
}

impl DetachFilter {
    /// Creates a filter for `keys`. An empty sequence disables detaching.
    pub fn new(keys: Vec<u8>) -> DetachFilter {
        DetachFilter { keys, matched: 0 }
    }

    /// Processes a chunk of input and returns the bytes to forward.
    pub fn feed(&mut self, typed: &[u8]) -> FilteredInput {
        if self.keys.is_empty() {
            return FilteredInput::Send(typed.to_vec());
        }
        let mut send = Vec::with_capacity(typed.len());
        for &byte in typed {
            if byte != self.keys[self.matched] {
                send.extend_from_slice(&self.keys[..self.matched]);
                self.matched = 0;
            }
            if byte == self.keys[self.matched] {
                self.matched += 1;
                if self.matched == self.keys.len() {
                    self.matched = 0;
                    return FilteredInput::Detach(send);
                }
            } else {
                send.push(byte);
            }
        }
        FilteredInput::Send(send)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detach_keys_are_read_as_dockers() {
        assert_eq!(detach_keys("ctrl-p,ctrl-q").unwrap(), [16, 17]);
        assert_eq!(detach_keys("ctrl-[,x").unwrap(), [27, b'x']);
        assert!(detach_keys("ctrl-1").is_err() && detach_keys("ab").is_err());
    }

    #[test]
    fn the_sequence_is_found_across_reads_and_half_sequences_are_sent() {
        let mut filter = DetachFilter::new(vec![16, 17]);
        assert_eq!(filter.feed(b"ab\x10"), FilteredInput::Send(b"ab".to_vec()));
        assert_eq!(filter.feed(b"c"), FilteredInput::Send(b"\x10c".to_vec()));
        assert_eq!(filter.feed(b"\x10\x10"), FilteredInput::Send(b"\x10".to_vec()));
        assert_eq!(filter.feed(b"\x11z"), FilteredInput::Detach(vec![]));
        assert_eq!(DetachFilter::new(vec![]).feed(b"\x10\x11"), FilteredInput::Send(b"\x10\x11".to_vec()));
    }
}
