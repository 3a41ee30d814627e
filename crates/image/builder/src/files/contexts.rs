//! Storage for the build contexts that clients send.
//!
//! A context is cached so that the next build of the same directory transfers and writes only the changes.
//! Each version has its own directory, in which unchanged files are hard links to the previous version. If
//! that version is not in use, its unchanged subdirectories are moved instead. A context is therefore
//! immutable while in use: concurrent builds do not interfere, and layers can hard link its files.
//!
//! ```text
//! boot                   kernel boot ID at the time of writing
//! trash/                 directories awaiting deletion
//! <name>.<number>/       a context: digest of its key, and version (the highest is current)
//!     files/
//!     key                the key, for display
//!     index              file index; written last, so its absence marks an incomplete context
//! ```
//!
//! Contexts are never synced to disk, so they are discarded after a reboot.

mod archive;
mod incoming;
mod writer;

pub use incoming::{File, Incoming};

use super::digest;
use super::index::{self, Index};
use super::tree::Tree;
use crate::error::{Result, io};
use crate::material::Material;
use crate::usage::{CacheRecord, CacheRecordKind, last_change, record_use};
use gantry_dockerfile::ignore::Patterns;
use gantry_images::trash::Trash;
use gantry_linux::host::BOOT_ID_PATH;
use gantry_model::digest::Digest;
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::fs;
use std::io::Read;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Maximum number of characters of a context's key that are stored for display.
const MAX_DISPLAYED_KEY_LEN: usize = 200;

/// A read-only build context.
#[derive(Debug, Clone)]
pub struct Context {
    tree: Arc<Tree>,
    /// Origin of a remote context, or `None` if the client supplied the files.
    material: Option<Material>,
}

impl Context {
    /// Returns the context with its remote origin attached.
    pub(crate) fn with_material(&self, material: Material) -> Arc<Context> {
        Arc::new(Context { material: Some(material), ..self.clone() })
    }

    /// Returns the origin of a remote context.
    pub(crate) fn material(&self) -> Option<&Material> {
        self.material.as_ref()
    }

    /// Returns the context's file tree.
    pub fn tree(&self) -> Arc<Tree> {
        Arc::clone(&self.tree)
    }

    /// Returns a view of the context that hides the files matching `ignored`.
    pub fn without(&self, ignored: Patterns) -> Context {
        Context { tree: Arc::new(self.tree.without(ignored)), ..self.clone() }
    }

    /// Returns an empty context.
    pub fn empty() -> Context {
        Context { tree: Arc::new(Tree::empty()), material: None }
    }

    /// Uses an open host directory as a context, hiding the files that match `ignored`.
    ///
    /// The files are read in place, so they may change during the build.
    pub fn of_host(dir: OwnedFd, ignored: Patterns) -> Arc<Context> {
        Arc::new(Context { tree: Arc::new(Tree::of_host(dir, ignored)), material: None })
    }
}

/// A node's context store. Clones share the same state.
#[derive(Debug, Clone)]
pub struct Contexts(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    dir: PathBuf,
    trash: Arc<Trash>,
    /// Latest context for each key, indexed by the key's digest.
    kept: Mutex<HashMap<String, Arc<ContextDir>>>,
    number: AtomicU64,
}

/// A context's directory, removed on drop unless `is_kept` is set.
#[derive(Debug)]
struct ContextDir {
    dir: PathBuf,
    trash: Arc<Trash>,
    is_kept: AtomicBool,
}

impl ContextDir {
    fn files(&self) -> PathBuf {
        self.dir.join("files")
    }
}

impl Drop for ContextDir {
    fn drop(&mut self) {
        if self.is_kept.load(Ordering::Relaxed) {
            return;
        }
        if let Err(error) = self.trash.discard(&self.dir) {
            let error = gantry_model::error::chain(&error);
            tracing::warn!(error, dir = %self.dir.display(), "failed to remove an unused build context");
        }
    }
}

impl Contexts {
    /// Opens the store at `dir` and discards contexts that are incomplete, superseded or from a previous
    /// boot. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if `dir` cannot be created or listed, the boot ID cannot be read, or a stale context cannot be
    /// discarded.
    pub fn open(dir: PathBuf) -> Result<Contexts> {
        fs::create_dir_all(&dir).map_err(io("create directory", &dir))?;
        let trash = Arc::new(Trash::open(dir.join("trash")).map_err(gantry_images::Error::from)?);
        let boot = fs::read(BOOT_ID_PATH).map_err(io("read", BOOT_ID_PATH))?;
        let mark = dir.join("boot");
        let is_same_boot = fs::read(&mark).is_ok_and(|found| found == boot);
        let (mut kept, mut number) = (HashMap::<String, (u64, PathBuf)>::new(), 0);
        for entry in fs::read_dir(&dir).map_err(io("list", &dir))?.flatten() {
            let path = entry.path();
            let Some((name, found)) = parts(&path) else { continue };
            number = number.max(found + 1);
            let best = kept.get(&name).is_none_or(|(best, _)| *best < found);
            let old = match best && is_same_boot && path.join("index").exists() {
                true => kept.insert(name, (found, path)).map(|(_, old)| old),
                false => Some(path),
            };
            if let Some(old) = old {
                trash.discard(&old).map_err(gantry_images::Error::from)?;
            }
        }
        if !is_same_boot && let Err(error) = fs::write(&mark, boot) {
            // Tolerate a full disk. The only consequence is that the next start discards all contexts.
            tracing::warn!(%error, file = %mark.display(), "failed to record the boot ID. Without the boot ID, the daemon will discard cached build contexts at its next start");
        }
        let place = |dir| ContextDir { dir, trash: Arc::clone(&trash), is_kept: AtomicBool::new(true) };
        let kept = kept.into_iter().map(|(name, (_, dir))| (name, Arc::new(place(dir)))).collect();
        let (kept, number) = (Mutex::new(kept), AtomicU64::new(number));
        Ok(Contexts(Arc::new(Inner { dir, trash, kept, number })))
    }

    /// Starts receiving a context. Files already cached under `key` do not need to be sent again.
    ///
    /// `key` is an arbitrary string that identifies the client's directory and the subset being sent.
    pub fn receive(&self, key: &str) -> Incoming {
        Incoming::new(self.clone(), key)
    }

    /// Returns the context cached under `key`, if any.
    pub fn find(&self, key: &str) -> Option<Arc<Context>> {
        let place = self.kept().get(&name_of(key)).cloned()?;
        let found = read_index(&place).and_then(|index| {
            record_use(&place.dir)?;
            open_context(place, Some(Arc::new(index)))
        });
        found
            .inspect_err(|error| {
                tracing::warn!(error = error.whole(), "ignoring an unreadable cached build context")
            })
            .ok()
    }

    /// Creates a context directory for the caller to populate.
    pub(crate) fn begin(&self, key: &str) -> Result<PendingContext> {
        Ok(PendingContext {
            contexts: self.clone(),
            key: key.to_owned(),
            context_dir: self.create_context_dir(&name_of(key))?,
        })
    }

    fn kept(&self) -> MutexGuard<'_, HashMap<String, Arc<ContextDir>>> {
        self.0.kept.lock()
    }

    /// Creates a context directory that is removed on drop unless it is passed to `keep`.
    fn create_context_dir(&self, name: &str) -> Result<Arc<ContextDir>> {
        let number = self.0.number.fetch_add(1, Ordering::Relaxed);
        let dir = self.0.dir.join(format!("{name}.{number}"));
        let place = ContextDir { dir, trash: Arc::clone(&self.0.trash), is_kept: AtomicBool::new(false) };
        fs::create_dir_all(place.files()).map_err(io("create directory", place.files()))?;
        Ok(Arc::new(place))
    }

    /// Writes the index and caches the context under `key`, replacing the previous version.
    fn keep(&self, key: &str, place: Arc<ContextDir>, index: Index) -> Result<Arc<Context>> {
        let write = |name: &str, content: &[u8]| {
            let path = place.dir.join(name);
            fs::write(&path, content).map_err(io("write", &path))
        };
        write("key", key.chars().take(MAX_DISPLAYED_KEY_LEN).collect::<String>().as_bytes())?;
        write("index", index.bytes())?;
        place.is_kept.store(true, Ordering::Relaxed);
        let old = self.kept().insert(name_of(key), Arc::clone(&place));
        if let Some(old) = old.filter(|old| !Arc::ptr_eq(old, &place)) {
            old.is_kept.store(false, Ordering::Relaxed);
        }
        open_context(place, Some(Arc::new(index)))
    }

    /// Evicts a context from the cache if only the caller is using it. Returns `true` if the context was
    /// evicted, in which case the caller may move files out of it.
    fn give_up(&self, key: &str, place: &Arc<ContextDir>) -> bool {
        let (mut kept, name) = (self.kept(), name_of(key));
        // The map and the caller hold one reference each. New references come only from the locked map.
        let is_alone =
            Arc::strong_count(place) == 2 && kept.get(&name).is_some_and(|kept| Arc::ptr_eq(kept, place));
        // Removing the index marks the context as incomplete in case of a crash.
        let is_given_up = is_alone && fs::remove_file(place.dir.join("index")).is_ok();
        if is_given_up {
            kept.remove(&name);
            place.is_kept.store(false, Ordering::Relaxed);
        }
        is_given_up
    }

    /// Lists all cached contexts. Performs blocking I/O.
    pub fn list(&self) -> Vec<CacheRecord> {
        let kept: Vec<Arc<ContextDir>> = self.kept().values().cloned().collect();
        let show = |place: Arc<ContextDir>| {
            let mut head = Vec::new();
            let index = fs::File::open(place.dir.join("index")).ok()?;
            index.take(index::HEADER_LEN as u64).read_to_end(&mut head).ok()?;
            let key = fs::read_to_string(place.dir.join("key")).unwrap_or_default();
            let used = last_change(&place.dir);
            Some(CacheRecord {
                id: place.dir.file_name()?.to_string_lossy().into_owned(),
                kind: CacheRecordKind::Context,
                // The part after the NUL only distinguishes contexts with the same name, so hide it.
                description: format!("context {}", key.split('\0').next().unwrap_or_default()),
                size: index::size(&head)?,
                created: used,
                used,
                uses: 0,
                // The map and this list hold one reference each.
                is_busy: Arc::strong_count(&place) > 2,
                is_shared: false,
                parents: Vec::new(),
            })
        };
        kept.into_iter().filter_map(show).collect()
    }

    /// Evicts the context cached under `key`.
    fn forget(&self, key: &str) {
        if let Some(place) = self.kept().remove(&name_of(key)) {
            place.is_kept.store(false, Ordering::Relaxed);
        }
    }

    /// Evicts the contexts with the given IDs. Running builds can continue to use them.
    pub fn remove(&self, ids: &[String]) {
        self.kept().retain(|_, place| {
            let name = place.dir.file_name().unwrap_or_default();
            let stays = !ids.iter().any(|id| name == id.as_str());
            place.is_kept.store(stays, Ordering::Relaxed);
            stays
        });
    }
}

/// A context whose files are being written.
pub(crate) struct PendingContext {
    contexts: Contexts,
    key: String,
    context_dir: Arc<ContextDir>,
}

impl PendingContext {
    /// Returns the directory to populate.
    pub fn files(&self) -> PathBuf {
        self.context_dir.files()
    }

    /// Indexes the files and caches the context. Performs blocking I/O.
    pub fn done(self) -> Result<Arc<Context>> {
        let index = digest::index(&Tree::of_kept(&self.files(), None, Arc::clone(&self.context_dir) as _)?)?;
        self.contexts.keep(&self.key, self.context_dir, index)
    }
}

fn read_index(place: &ContextDir) -> Result<Index> {
    let path = place.dir.join("index");
    fs::read(&path).and_then(Index::parse).map_err(io("read", path))
}

/// Splits a context directory name into key digest and version number.
fn parts(dir: &Path) -> Option<(String, u64)> {
    let (name, number) = dir.file_name()?.to_str()?.split_once('.')?;
    Some((name.to_owned(), number.parse().ok()?))
}

/// Returns the directory name for a key. Keys are untrusted, so they are hashed.
fn name_of(key: &str) -> String {
    Digest::from_content(key.as_bytes()).hex()[..32].to_owned()
}

fn open_context(place: Arc<ContextDir>, index: Option<Arc<Index>>) -> Result<Arc<Context>> {
    // The path is a valid identity because this process never reuses it.
    let tree = Tree::of_kept(&place.files(), index, Arc::clone(&place) as _)?
        .identified(&place.dir.to_string_lossy());
    Ok(Arc::new(Context { tree: Arc::new(tree), material: None }))
}
