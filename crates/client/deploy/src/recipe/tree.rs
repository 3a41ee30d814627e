//! A read-only view of a source directory, and the formats of its files.

use super::Unsupported;
use regex::Regex;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Files are read up to this size, which fits large lock files.
const MAX_FILE_BYTES: u64 = 32 << 20;

/// A source directory.
pub struct Tree<'a>(pub &'a Path);

impl Tree<'_> {
    /// Returns whether the file or directory exists.
    pub fn has(&self, name: &str) -> bool {
        self.0.join(name).exists()
    }

    /// Returns the first of `names` that exists.
    pub fn first<'n>(&self, names: &[&'n str]) -> Option<&'n str> {
        names.iter().copied().find(|name| self.has(name))
    }

    /// Resolves a path unless it leaves the tree. Error messages quote files, so a symbolic link in a pushed
    /// repository could otherwise disclose the server's.
    fn resolve(&self, name: &str) -> Option<PathBuf> {
        let root = self.0.canonicalize().ok()?;
        root.join(name).canonicalize().ok().filter(|path| path.starts_with(&root))
    }

    /// Returns a file's contents, or an empty string if it cannot be read.
    pub fn read(&self, name: &str) -> String {
        let read = |path| {
            let mut bytes = Vec::new();
            std::fs::File::open(path).ok()?.take(MAX_FILE_BYTES).read_to_end(&mut bytes).ok()?;
            Some(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').to_owned())
        };
        self.resolve(name).filter(|path| path.is_file()).and_then(read).unwrap_or_default()
    }

    /// Returns the sorted entry names of a directory.
    pub fn list(&self, dir: &str) -> Vec<String> {
        let entries = self.resolve(dir).and_then(|dir| dir.read_dir().ok()).into_iter().flatten().flatten();
        let mut names: Vec<String> =
            entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.sort();
        names
    }

    /// Parses a JSON file. A missing file has no fields.
    pub(super) fn json(&self, name: &str) -> Result<Value, Unsupported> {
        if !self.has(name) {
            return Ok(Value::Null);
        }
        serde_json::from_str(&self.read(name))
            .map_err(|error| Unsupported::Invalid { file: name.to_owned(), reason: error.to_string() })
    }

    /// Parses a TOML file. A missing file has no fields.
    pub(super) fn toml(&self, name: &str) -> Result<Value, Unsupported> {
        toml::from_str(&self.read(name)).map_err(|error| Unsupported::Invalid {
            file: name.to_owned(),
            reason: error.message().to_owned(),
        })
    }

    /// Returns the commands of the Procfile by process type.
    pub fn processes(&self) -> BTreeMap<String, String> {
        let text = self.read("Procfile");
        text.lines()
            .filter_map(|line| line.trim().split_once(':'))
            .filter(|(name, command)| !name.starts_with('#') && !command.is_empty())
            .map(|(name, command)| (name.trim().to_owned(), command.trim().to_owned()))
            .collect()
    }

    /// Returns the `web` command of the Procfile.
    pub fn web_command(&self) -> Option<String> {
        self.processes().remove("web")
    }
}

/// Compiles a pattern that is part of this program.
pub fn regex(pattern: &'static str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

/// Returns the first group of the first match of `pattern`.
pub fn capture<'t>(pattern: &'static str, text: &'t str) -> Option<&'t str> {
    Some(regex(pattern).captures(text)?.get(1)?.as_str())
}

/// Returns the elements of an array, or nothing for any other value.
pub fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Returns the programs that a shell command starts. Quoting is not interpreted.
pub fn programs(command: &str) -> impl Iterator<Item = &str> {
    command.split(['&', '|', ';']).filter_map(|part| {
        part.split_whitespace()
            .find(|word| !word.contains('=') && !["exec", "env", "cross-env"].contains(word))
    })
}
