//! A spare is a copy of a context's folder, made of hard links. A `COPY` moves it into its layer with one call.
//!
//! To link and read many small files takes longer than all else that we do for a build in which one of them has changed. So the spares
//! are made between two builds, and those of unchanged folders go on to the next context. They are made only after a `COPY` had use for
//! them, and nothing depends on them: without a spare, the `COPY` links each file and gives the same layer.
//!
//! ```text
//! files/    the spares, at the paths of their folders
//! notes     a note for each regular file, in the order of the index
//! ```

mod maker;
mod notes;

pub(crate) use notes::Notes;

use super::index::Index;
use maker::Maker;
use rustix::fs::RenameFlags;
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Spares also hold files that their context has lost. They are dropped when those have so many bytes.
const STALE: u64 = 64 << 20;
/// What a lost file takes beside its bytes, at most: the rest of its last block.
const BLOCK: u64 = 4096;

/// An empty folder for spares. Dropping it removes the folder.
pub(crate) trait Room: std::fmt::Debug + Send + 'static {
    /// Its path. It has an empty folder `files`.
    fn folder(&self) -> &Path;
}

/// The spares of one context. Clones are handles to the same ones.
#[derive(Debug, Clone, Default)]
pub(crate) struct Spares(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// A `COPY` has asked for one since they were made.
    are_wanted: bool,
    maker: Option<Maker>,
    stock: Option<Stock>,
}

/// Spares that nobody writes to.
#[derive(Debug)]
struct Stock {
    files: OwnedFd,
    notes: File,
    /// The folders whose spares are whole, by their numbers in the index, and where their notes are.
    whole: HashMap<usize, Range<u64>>,
    /// Bytes of the files that the context has lost.
    stale: u64,
    _room: Box<dyn Room>,
}

impl State {
    /// What is there now. The maker does not go on.
    fn stock(&mut self) -> &mut Option<Stock> {
        if let Some(maker) = self.maker.take() {
            self.stock = maker.stop();
        }
        &mut self.stock
    }
}

impl Spares {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins to make new spares of the context in `files`, if they are wanted.
    pub fn renew<R: Room>(&self, files: PathBuf, index: &Arc<Index>, room: impl FnOnce() -> io::Result<R>) {
        // Whoever has the lock still uses the context, and comes here later.
        if let Ok(mut state) = self.0.try_lock()
            && state.are_wanted
        {
            let maker = room().and_then(|room| Maker::start(files, Arc::clone(index), Box::new(room)));
            *state = State { are_wanted: false, maker: maker.inspect_err(maker::log).ok(), stock: None };
        }
    }

    /// The bytes that they take beside the context's files, once they are made.
    pub fn size(&self) -> u64 {
        let mut state = self.lock();
        if state.maker.as_ref().is_some_and(Maker::is_done) {
            state.stock();
        }
        let size = |stock: &Stock| stock.stale + stock.notes.metadata().map_or(0, |notes| notes.len());
        state.stock.as_ref().map_or(0, size)
    }

    /// Gives the spares to the next context, which lacks so many of this one's files and bytes. `unchanged` tells the new number of
    /// a folder in which all is as before.
    pub fn pass_on(
        &self,
        next: &Spares,
        (files, bytes): (usize, u64),
        unchanged: impl Fn(usize) -> Option<usize>,
    ) {
        let Some(mut stock) = self.lock().stock().take() else { return };
        stock.stale = stock.stale.saturating_add(bytes).saturating_add(files as u64 * BLOCK);
        let whole = stock.whole.into_iter();
        stock.whole = whole.filter_map(|(before, notes)| Some((unchanged(before)?, notes))).collect();
        if stock.stale <= STALE && !stock.whole.is_empty() {
            next.lock().stock = Some(stock);
        }
    }

    /// Moves the spare of a folder into `to`, if there is one and each of its inodes may go there.
    pub fn take(
        &self,
        (index, path): (&Index, &Path),
        to: BorrowedFd<'_>,
        may_go: impl Fn(u64) -> bool,
    ) -> Option<Notes> {
        let mut state = self.lock();
        state.are_wanted = true;
        let stock = state.stock().as_mut()?;
        let notes = Notes::read(&stock.notes, stock.whole.get(&index.number_of(path)?)?);
        let notes = notes.inspect_err(maker::log).ok()?;
        if !notes.iter().all(|note| may_go(note.inode)) {
            return None;
        }
        // This fails if the spare has gone with a folder above it, or if `to` has a whiteout of this name.
        rustix::fs::renameat_with(&stock.files, path, to, path.file_name()?, RenameFlags::NOREPLACE).ok()?;
        for number in path.ancestors().filter_map(|folder| index.number_of(folder)) {
            stock.whole.remove(&number);
        }
        Some(notes)
    }
}
