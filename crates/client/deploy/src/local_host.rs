//! Gives the Compose loader access to local files and environment variables.

use gantry_compose::{Host, ReadError, Variables};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::{ErrorKind, Read};

/// Reads standard input, caching it because a project may be loaded more than once.
fn input() -> std::io::Result<Vec<u8>> {
    static STDIN_CACHE: Mutex<Option<Vec<u8>>> = Mutex::new(None);
    let mut known = STDIN_CACHE.lock();
    if let Some(text) = &*known {
        return Ok(text.clone());
    }
    let mut text = Vec::new();
    std::io::stdin().read_to_end(&mut text)?;
    Ok(known.insert(text).clone())
}

/// The [`Host`] implementation that reads files and environment variables from the local machine.
#[derive(Default)]
pub struct LocalHost {
    /// Local paths of downloaded remote files, keyed by URL.
    pub copies: BTreeMap<String, String>,
}

impl Host for LocalHost {
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        let read = if path == "-" { input() } else { std::fs::read(path) };
        read.map_err(|error| match error.kind() {
            ErrorKind::NotFound | ErrorKind::NotADirectory => ReadError::Missing,
            ErrorKind::IsADirectory => ReadError::Dir,
            _ => ReadError::Other(error.to_string()),
        })
    }

    fn copy(&self, address: &str) -> Option<String> {
        self.copies.get(address).cloned()
    }

    /// Returns the environment variables, skipping any that are not valid UTF-8.
    fn variables(&self) -> Variables {
        let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        };
        std::env::vars_os().filter_map(text).collect()
    }
}
