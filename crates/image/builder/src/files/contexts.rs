//! Contexts are the files that clients send for their builds.
//!
//! A context of a folder is kept for the next build of it, so that only changes travel and are written. Each has a folder of its
//! own, in which unchanged files are hard links to those of the context before. If nobody uses that one, its unchanged folders
//! move over as a whole. So a context never changes while it is used: builds of one folder do not disturb each other, and layers may
//! take its files by hard links, too.
//!
//! ```text
//! boot                   the run of the kernel in which all this was written
//! trash/                 on the way out
//! <name>.<number>/       the context of the key with this name; only the highest number counts
//!     files/
//!     key                the key, for people
//!     index              what is in it; written last, so a folder without it is half
//! ```
//!
//! Nothing of this is synced to the disk. So a context does not outlive a restart of the machine.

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
use gantry_model::digest::Digest;
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::fs;
use std::io::Read;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Changes with each start of the machine (random(4)).
const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";
/// The longest key that is shown.
const MAX_DISPLAYED_KEY_LEN: usize = 200;

/// The files of a context. They do not change.
#[derive(Debug, Clone)]
pub struct Context {
    tree: Arc<Tree>,
    /// Where they came from, if that was no client.
    material: Option<Material>,
}

impl Context {
    /// Says where the files came from.
    pub(crate) fn with_material(&self, material: Material) -> Arc<Context> {
        Arc::new(Context { material: Some(material), ..self.clone() })
    }

    /// Where they came from, if that was no client.
    pub(crate) fn material(&self) -> Option<&Material> {
        self.material.as_ref()
    }

    /// The files.
    pub fn tree(&self) -> Arc<Tree> {
        Arc::clone(&self.tree)
    }

    /// The same files without some of them.
    pub fn without(&self, ignored: Patterns) -> Context {
        Context { tree: Arc::new(self.tree.without(ignored)), ..self.clone() }
    }

    /// No files.
    pub fn empty() -> Context {
        Context { tree: Arc::new(Tree::empty()), material: None }
    }

    /// An open folder of this host, without what the patterns ignore. Nothing is copied, so its owner may still change it.
    pub fn of_host(dir: OwnedFd, ignored: Patterns) -> Arc<Context> {
        Arc::new(Context { tree: Arc::new(Tree::of_host(dir, ignored)), material: None })
    }
}

/// The contexts of a node. Clones are handles to the same ones.
#[derive(Debug, Clone)]
pub struct Contexts(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    dir: PathBuf,
    trash: Arc<Trash>,
    /// The newest context of each key, by the key's name.
    kept: Mutex<HashMap<String, Arc<ContextDir>>>,
    number: AtomicU64,
}

/// The folder of a context. Dropping it removes the folder, unless it is kept.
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
            tracing::warn!(error, dir = %self.dir.display(), "remove a context that nobody needs");
        }
    }
}

impl Contexts {
    /// Opens the folder, and removes what is half or can't be trusted. Blocks.
    pub fn open(dir: PathBuf) -> Result<Contexts> {
        fs::create_dir_all(&dir).map_err(io("create folder", &dir))?;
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
            // On a full disk, the next opening trusts nothing of this one.
            tracing::warn!(%error, file = %mark.display(), "contexts of builds are not kept");
        }
        let place = |dir| ContextDir { dir, trash: Arc::clone(&trash), is_kept: AtomicBool::new(true) };
        let kept = kept.into_iter().map(|(name, (_, dir))| (name, Arc::new(place(dir)))).collect();
        let (kept, number) = (Mutex::new(kept), AtomicU64::new(number));
        Ok(Contexts(Arc::new(Inner { dir, trash, kept, number })))
    }

    /// Begins to receive a context. What is kept under the same key does not have to be sent again. The key is what the client calls
    /// its folder, and which part of it is sent; any text will do.
    pub fn receive(&self, key: &str) -> Incoming {
        Incoming::new(self.clone(), key)
    }

    /// The context that is kept under a key.
    pub fn find(&self, key: &str) -> Option<Arc<Context>> {
        let place = self.kept().get(&name_of(key)).cloned()?;
        let found = read_index(&place).and_then(|index| {
            record_use(&place.dir)?;
            open_context(place, Some(Arc::new(index)))
        });
        found.inspect_err(|error| tracing::warn!(error = error.whole(), "a kept context is not used")).ok()
    }

    /// Begins a context whose files are written by somebody else.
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

    /// A new folder for files, which is removed unless it is kept.
    fn create_context_dir(&self, name: &str) -> Result<Arc<ContextDir>> {
        let number = self.0.number.fetch_add(1, Ordering::Relaxed);
        let dir = self.0.dir.join(format!("{name}.{number}"));
        let place = ContextDir { dir, trash: Arc::clone(&self.0.trash), is_kept: AtomicBool::new(false) };
        fs::create_dir_all(place.files()).map_err(io("create folder", place.files()))?;
        Ok(Arc::new(place))
    }

    /// Makes this the context of a key.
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

    /// Forgets the context of a key, if only the caller uses it. Then the caller may take it apart.
    fn give_up(&self, key: &str, place: &Arc<ContextDir>) -> bool {
        let (mut kept, name) = (self.kept(), name_of(key));
        // The map has one, and the caller. Others get theirs from the map.
        let is_alone =
            Arc::strong_count(place) == 2 && kept.get(&name).is_some_and(|kept| Arc::ptr_eq(kept, place));
        // Without its index, the next process knows that it is half.
        let is_given_up = is_alone && fs::remove_file(place.dir.join("index")).is_ok();
        if is_given_up {
            kept.remove(&name);
            place.is_kept.store(false, Ordering::Relaxed);
        }
        is_given_up
    }

    /// All kept contexts. Blocks.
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
                // What follows a zero byte tells contexts of one name apart, and is not for people.
                description: format!("context {}", key.split('\0').next().unwrap_or_default()),
                size: index::size(&head)?,
                created: used,
                used,
                uses: 0,
                // The map has one, and this list.
                is_busy: Arc::strong_count(&place) > 2,
                is_shared: false,
                parents: Vec::new(),
            })
        };
        kept.into_iter().filter_map(show).collect()
    }

    /// Forgets the context of a key.
    fn forget(&self, key: &str) {
        if let Some(place) = self.kept().remove(&name_of(key)) {
            place.is_kept.store(false, Ordering::Relaxed);
        }
    }

    /// Forgets kept contexts. Builds that use one go on.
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
    /// The folder for the files.
    pub fn files(&self) -> PathBuf {
        self.context_dir.files()
    }

    /// Everything is there. Blocks.
    pub fn done(self) -> Result<Arc<Context>> {
        let index = digest::index(&Tree::of_kept(&self.files(), None, Arc::clone(&self.context_dir) as _)?)?;
        self.contexts.keep(&self.key, self.context_dir, index)
    }
}

fn read_index(place: &ContextDir) -> Result<Index> {
    let path = place.dir.join("index");
    fs::read(&path).and_then(Index::parse).map_err(io("read", path))
}

/// Name and number of a context's folder.
fn parts(dir: &Path) -> Option<(String, u64)> {
    let (name, number) = dir.file_name()?.to_str()?.split_once('.')?;
    Some((name.to_owned(), number.parse().ok()?))
}

/// Keys are foreign text, so folders are named by their digests.
fn name_of(key: &str) -> String {
    Digest::from_content(key.as_bytes()).hex()[..32].to_owned()
}

fn open_context(place: Arc<ContextDir>, index: Option<Arc<Index>>) -> Result<Arc<Context>> {
    // As long as this process lives, no other context gets this folder.
    let tree = Tree::of_kept(&place.files(), index, Arc::clone(&place) as _)?
        .identified(&place.dir.to_string_lossy());
    Ok(Arc::new(Context { tree: Arc::new(tree), material: None }))
}
