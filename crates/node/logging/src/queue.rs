//! The queue reader and its cursor, which marks the end of the delivered records.
//!
//! The cursor is saved after each batch, so a daemon crash repeats at most one batch and never skips any.

use gantry_runtime::monitor::queue::{Header, WAKEUP_FIFO, record, segment, segments};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use tokio::net::unix::pipe;

/// File that stores the segment number and offset as two little-endian `u64` values.
const CURSOR_FILE: &str = "cursor";
/// Read size in bytes. Large enough for any record.
const CHUNK_SIZE: usize = 128 << 10;

/// Reads the records of a queue. The reader keeps no files open between calls. Thousands of queues may be
/// waiting for the same receiver, and each would otherwise hold a file descriptor.
pub(crate) struct Reader {
    dir: PathBuf,
    /// Segment number and offset of the next record.
    position: (u64, u64),
}

impl Reader {
    /// Opens a queue at the saved cursor, or at the oldest record if no cursor was saved.
    pub fn open(dir: &Path) -> Reader {
        let saved = fs::read(dir.join(CURSOR_FILE)).unwrap_or_default();
        let position = match saved.as_chunks::<8>().0 {
            [number, offset] => (u64::from_le_bytes(*number), u64::from_le_bytes(*offset)),
            _ => (0, 0),
        };
        // After a power failure, the cursor may point past the surviving segments, at a number that the
        // monitor will reuse.
        let length = segment(dir, position.0).metadata().map(|data| data.len());
        let position = length.map_or((0, 0), |length| (position.0, position.1.min(length)));
        Reader { dir: dir.to_owned(), position }
    }

    /// Passes records to `take` until it returns `false`. Returns whether any records were available.
    ///
    /// The caller must have finished processing the records from earlier calls, because this call may delete
    /// their segment files.
    pub fn read(&mut self, mut take: impl FnMut(Header, &[u8]) -> bool) -> io::Result<bool> {
        loop {
            // List segments before reading: EOF is final only if a later segment already existed.
            let mut left = segments(&self.dir)?.into_iter();
            let Some(oldest) = left.next() else { return Ok(false) };
            if oldest > self.position.0 {
                self.position = (oldest, 0);
            }
            if oldest == self.position.0 && self.read_segment(&mut take)? {
                return Ok(true);
            }
            if left.next().is_none() {
                return Ok(false);
            }
            fs::remove_file(segment(&self.dir, oldest))?;
        }
    }

    fn read_segment(&mut self, take: &mut impl FnMut(Header, &[u8]) -> bool) -> io::Result<bool> {
        let file = File::open(segment(&self.dir, self.position.0))?;
        let (start, length) = (self.position.1, file.metadata()?.len());
        let mut buffer = Vec::new();
        loop {
            let before = self.position.1;
            buffer.resize(
                usize::try_from(length.saturating_sub(before)).unwrap_or(CHUNK_SIZE).min(CHUNK_SIZE),
                0,
            );
            file.read_exact_at(&mut buffer, before)?;
            let mut rest = buffer.as_slice();
            while let Some((header, text, after)) = record(rest) {
                self.position.1 += (rest.len() - after.len()) as u64;
                rest = after;
                if !take(header, text) {
                    return Ok(true);
                }
            }
            if self.position.1 == before {
                return Ok(before > start);
            }
        }
    }

    /// Saves the cursor, marking all records read so far as processed.
    pub fn commit(&self) -> io::Result<()> {
        let mut options = File::options();
        let file =
            options.write(true).create(true).truncate(false).mode(0o600).open(self.dir.join(CURSOR_FILE))?;
        file.write_all_at([self.position.0.to_le_bytes(), self.position.1.to_le_bytes()].as_flattened(), 0)
    }
}

/// Waits until the monitor signals new records through the wakeup FIFO. Returns immediately if the monitor
/// has signaled since the last call. The daemon keeps the FIFO open only during this wait, so signals at
/// other times do not wake the daemon.
pub(crate) async fn wait_for_wakeup(dir: &Path) -> io::Result<()> {
    let bell = pipe::OpenOptions::new().read_write(true).open_receiver(dir.join(WAKEUP_FIFO))?;
    bell.readable().await?;
    let mut rings = [0; 4096];
    while bell.try_read(&mut rings).is_ok_and(|count| count == rings.len()) {}
    Ok(())
}

#[cfg(test)]
mod tests;
