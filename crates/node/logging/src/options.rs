//! Parses `--log-opt` values. Reading an option removes the option from the set. Any options that remain at
//! the end are reported as unknown.

use crate::error::{Error, Result, invalid};
use flate2::Compression;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// The options that have not been consumed yet.
pub(crate) struct Options<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Options<'a> {
    pub fn new(all: &'a BTreeMap<String, String>) -> Self {
        Self(all.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect())
    }

    /// Consumes an option and returns its value, even if the value is empty.
    pub fn raw(&mut self, key: &str) -> Option<&'a str> {
        self.0.remove(key)
    }

    /// Consumes an option, treating an empty value as unset.
    pub fn text(&mut self, key: &str) -> Option<&'a str> {
        self.raw(key).filter(|value| !value.is_empty())
    }

    pub fn required(&mut self, key: &'static str) -> Result<&'a str> {
        self.text(key).ok_or(Error::Missing(key))
    }

    pub fn path(&mut self, key: &str) -> Option<PathBuf> {
        self.text(key).map(PathBuf::from)
    }

    /// Consumes the option `key` and parses its value with the callback `meaning`. If the value is invalid,
    /// the error message uses `expected` to describe the valid values.
    pub fn read<T>(
        &mut self,
        key: &'static str,
        expected: &str,
        meaning: impl FnOnce(&'a str) -> Option<T>,
    ) -> Result<Option<T>> {
        let read = |text| meaning(text).ok_or_else(|| invalid(key, format!("{text:?}; expected {expected}")));
        self.text(key).map(read).transpose()
    }

    /// Consumes an option whose value must be one of `words`.
    pub fn word<T: Copy>(&mut self, key: &'static str, words: &[(&str, T)]) -> Result<Option<T>> {
        let names: Vec<&str> = words.iter().map(|(name, _)| *name).collect();
        let find = |text| words.iter().find(|(name, _)| *name == text).map(|(_, meaning)| *meaning);
        self.read(key, &format!("one of {}", names.join(", ")), find)
    }

    pub fn switch(&mut self, key: &'static str) -> Result<Option<bool>> {
        self.read(key, "true or false", gantry_model::boolean::parse)
    }

    pub fn size(&mut self, key: &'static str) -> Result<Option<u64>> {
        self.read(key, "a size such as 4m", |text| gantry_model::size::parse(text).ok())
    }

    pub fn count(&mut self, key: &'static str) -> Result<Option<u32>> {
        self.read(key, "a non-negative integer", |text| text.parse().ok())
    }

    pub fn duration(&mut self, key: &'static str) -> Result<Option<Duration>> {
        self.read(key, "a duration such as 1s", |text| gantry_model::duration::parse(text).ok())
    }

    /// Consumes a zlib compression level, where -1 selects the default.
    pub fn level(&mut self, key: &'static str) -> Result<Option<Compression>> {
        self.read(key, "a number from -1 to 9", |text| match text {
            "-1" => Some(Compression::default()),
            _ => text.parse().ok().filter(|level| *level <= 9).map(Compression::new),
        })
    }

    pub fn take_all(&mut self) {
        self.0.clear();
    }

    /// Fails if any option was not consumed.
    pub fn finish(self, driver: &str) -> Result<()> {
        let unknown = |key: &str| Err(Error::Unknown { key: key.to_owned(), driver: driver.to_owned() });
        self.0.into_keys().next().map_or(Ok(()), unknown)
    }
}
