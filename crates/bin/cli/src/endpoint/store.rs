//! The on-disk context store, shared with the Docker CLI: `contexts/meta/HASH/meta.json` and
//! `contexts/tls/HASH/docker/{ca,cert,key}.pem`, where `HASH` is the SHA-256 of the context name.

use super::DEFAULT;
use crate::auth;
use crate::error::{Error, Result};
use gantry_model::digest::Digest;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Key under which a context stores the daemon's endpoint. Other tools may store their own endpoints in the
/// same context.
pub const ENDPOINT: &str = "docker";
/// Name of a context's metadata file.
pub const META: &str = "meta.json";

/// A stored context. Metadata and endpoints written by other tools are preserved.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Entry {
    /// Unique context name.
    pub name: String,
    metadata: Option<Map<String, Value>>,
    endpoints: Map<String, Value>,
    /// Contents of the TLS files, keyed by endpoint and then by file name.
    #[serde(skip)]
    pub files: BTreeMap<String, BTreeMap<String, Vec<u8>>>,
}

/// Paths of the TLS files to copy into a context.
#[derive(Debug, Default)]
pub struct TlsFiles {
    /// The CA certificate.
    pub ca: Option<PathBuf>,
    /// The client's certificate and key.
    pub identity: Option<(PathBuf, PathBuf)>,
}

impl Entry {
    /// Creates a context with no endpoints.
    pub fn new(name: &str) -> Entry {
        Entry { name: name.to_owned(), metadata: Some(Map::new()), ..Entry::default() }
    }

    /// Returns the context's description, or an empty string.
    pub fn description(&self) -> &str {
        self.metadata.as_ref().and_then(|all| all.get("Description")?.as_str()).unwrap_or_default()
    }

    /// Sets the context's description.
    pub fn describe(&mut self, text: &str) {
        self.metadata.get_or_insert_default().insert("Description".to_owned(), text.into());
    }

    /// Returns the daemon address, or an empty string if none is set.
    pub fn address(&self) -> &str {
        self.endpoints.get(ENDPOINT).and_then(|endpoint| endpoint["Host"].as_str()).unwrap_or_default()
    }

    /// Returns whether TLS certificate verification is disabled.
    pub fn skips_verification(&self) -> bool {
        self.endpoints.get(ENDPOINT).is_some_and(|endpoint| endpoint["SkipTLSVerify"] == true)
    }

    /// Returns whether the daemon endpoint has TLS files.
    pub fn has_material(&self) -> bool {
        self.files.get(ENDPOINT).is_some_and(|files| !files.is_empty())
    }

    /// Sets the daemon endpoint and loads its TLS files.
    pub fn point_at(&mut self, address: &str, skips_verification: bool, material: &TlsFiles) -> Result<()> {
        let (cert, key) = material.identity.clone().unzip();
        let mut files = BTreeMap::new();
        for (name, path) in [("ca.pem", material.ca.clone()), ("cert.pem", cert), ("key.pem", key)] {
            let Some(path) = path else { continue };
            files.insert(
                name.to_owned(),
                fs::read(&path).map_err(Error::io(format!("read {}", path.display())))?,
            );
        }
        self.endpoints
            .insert(ENDPOINT.to_owned(), json!({"Host": address, "SkipTLSVerify": skips_verification}));
        self.files.insert(ENDPOINT.to_owned(), files);
        self.files.retain(|_, files| !files.is_empty());
        Ok(())
    }

    /// Copies the daemon endpoint and its TLS files from another context.
    pub fn point_as(&mut self, mut other: Entry) {
        self.endpoints.insert(ENDPOINT.to_owned(), other.endpoints.remove(ENDPOINT).unwrap_or_default());
        self.files.remove(ENDPOINT);
        self.files.extend(other.files.remove_entry(ENDPOINT));
    }
}

/// The directory in which contexts are stored.
#[derive(Debug)]
pub struct Store(PathBuf);

impl Store {
    /// Returns the context store under `config_dir`.
    pub fn new(config_dir: &Path) -> Store {
        Store(config_dir.join("contexts"))
    }

    /// Returns a context's metadata directory.
    pub fn meta_dir(&self, name: &str) -> PathBuf {
        self.0.join("meta").join(Digest::from_content(name.as_bytes()).hex())
    }

    /// Returns the directory of a context's TLS files.
    pub fn tls_dir(&self, name: &str) -> PathBuf {
        self.0.join("tls").join(Digest::from_content(name.as_bytes()).hex())
    }

    /// Returns whether the context exists.
    pub fn has(&self, name: &str) -> bool {
        self.meta_dir(name).join(META).exists()
    }

    /// Lists all contexts without their TLS files. An unreadable context yields an `Err` item.
    pub fn list(&self) -> Result<Vec<Result<Entry>>> {
        let files = children(&self.0.join("meta"))?.into_iter().map(|(_, dir)| dir.join(META));
        Ok(files.filter(|file| file.exists()).map(|file| read_meta(&file)).collect())
    }

    /// Reads a context, including its TLS files.
    pub fn read(&self, name: &str) -> Result<Entry> {
        if !self.has(name) {
            return Err(Error::invalid(format!(
                "context {name:?}: context not found in {}. Run `gantry context ls` to list the contexts",
                self.0.display()
            )));
        }
        let mut entry = read_meta(&self.meta_dir(name).join(META))?;
        for (endpoint, dir) in children(&self.tls_dir(name))? {
            for (file, path) in children(&dir)? {
                let content = fs::read(&path).map_err(Error::io(format!("read {}", path.display())))?;
                entry.files.entry(endpoint.clone()).or_default().insert(file, content);
            }
        }
        Ok(entry)
    }

    /// Adds a context, failing if its name is invalid or already in use.
    pub fn add(&self, entry: &Entry) -> Result<()> {
        check_name(&entry.name)?;
        if self.has(&entry.name) {
            return Err(Error::invalid(format!("context {:?} already exists", entry.name)));
        }
        self.write(entry)
    }

    /// Writes a context to disk. Writes the TLS files before the metadata, so a new context becomes visible
    /// only when it is complete. Removes stale files last, so an interrupted update cannot leave the context
    /// without TLS.
    pub fn write(&self, entry: &Entry) -> Result<()> {
        let tls = self.tls_dir(&entry.name);
        for (endpoint, files) in &entry.files {
            let dir = tls.join(endpoint);
            let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir);
            made.map_err(Error::io(format!("create {}", dir.display())))?;
            files.iter().try_for_each(|(name, content)| auth::replace(&dir.join(name), content))?;
        }
        auth::replace(
            &self.meta_dir(&entry.name).join(META),
            &serde_json::to_vec(entry).unwrap_or_default(),
        )?;
        for (endpoint, dir) in children(&tls)? {
            let Some(kept) = entry.files.get(&endpoint) else {
                remove_dir(&dir)?;
                continue;
            };
            for (_, path) in children(&dir)?.into_iter().filter(|(name, _)| !kept.contains_key(name)) {
                fs::remove_file(&path).map_err(Error::io(format!("remove {}", path.display())))?;
            }
        }
        Ok(())
    }

    /// Removes a context, if it exists.
    pub fn remove(&self, name: &str) -> Result<()> {
        remove_dir(&self.meta_dir(name))?;
        remove_dir(&self.tls_dir(name))
    }
}

/// Validates a context name by the Docker CLI's rules, so that both clients can use the context.
fn check_name(name: &str) -> Result<()> {
    if name == DEFAULT {
        return Err(Error::invalid(format!("{name:?} is a reserved context name")));
    }
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_.+-".contains(c);
    if name.len() >= 2
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(is_allowed)
    {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "context name {name:?} is invalid. A name must be at least two characters long and must start with \
         a letter or digit. The allowed characters are letters, digits and _.+-"
    )))
}

fn read_meta(path: &Path) -> Result<Entry> {
    let text = fs::read(path).map_err(Error::io(format!("read {}", path.display())))?;
    serde_json::from_slice(&text)
        .map_err(|e| Error::invalid(format!("invalid context metadata in {}: {e}", path.display())))
}

/// Returns the names and paths of a directory's entries. A missing directory is treated as empty.
fn children(dir: &Path) -> Result<Vec<(String, PathBuf)>> {
    let named = |child: fs::DirEntry| (child.file_name().to_string_lossy().into_owned(), child.path());
    match fs::read_dir(dir).and_then(|all| all.map(|child| child.map(named)).collect()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(Error::io(format!("list {}", dir.display()))),
    }
}

fn remove_dir(dir: &Path) -> Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(Error::io(format!("remove {}", dir.display()))),
    }
}
