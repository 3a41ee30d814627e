//! The reading end of a queue, and its cursor: the place up to which the receiver has everything.
//!
//! The cursor is written after each batch. So a daemon that is killed sends one batch twice at worst, and leaves none out.

use gantry_runtime::monitor::queue::{Header, WAKEUP_FIFO, record, segment, segments};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use tokio::net::unix::pipe;

/// Name of the file with the number of a segment and an offset in it (u64 LE each).
const CURSOR_FILE: &str = "cursor";
/// Bytes of one read. Any record fits.
const CHUNK_SIZE: usize = 128 << 10;

/// Reads the records of a queue. It holds no descriptor between two calls, because thousands may wait for one receiver.
pub(crate) struct Reader {
    dir: PathBuf,
    /// The number of a segment, and the offset of the next record in it.
    position: (u64, u64),
}

impl Reader {
    /// Goes on at the cursor. Without one, at the oldest record.
    pub fn open(dir: &Path) -> Reader {
        let saved = fs::read(dir.join(CURSOR_FILE)).unwrap_or_default();
        let position = match saved.as_chunks::<8>().0 {
            [number, offset] => (u64::from_le_bytes(*number), u64::from_le_bytes(*offset)),
            _ => (0, 0),
        };
        // After a power failure the cursor may be newer than the segments. A monitor would then use its number again.
        let length = segment(dir, position.0).metadata().map(|data| data.len());
        let position = length.map_or((0, 0), |length| (position.0, position.1.min(length)));
        Reader { dir: dir.to_owned(), position }
    }

    /// Hands out the next records, as long as `take` returns true. Returns false at the present end of the queue.
    ///
    /// All records of earlier calls must be dealt with, because their segments are removed.
    pub fn read(&mut self, mut take: impl FnMut(Header, &[u8]) -> bool) -> io::Result<bool> {
        loop {
            // If there is a later segment, it existed before this read. So an end of the present one is final.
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

    /// Remembers that all records so far are dealt with.
    pub fn commit(&self) -> io::Result<()> {
        let mut options = File::options();
        let file =
            options.write(true).create(true).truncate(false).mode(0o600).open(self.dir.join(CURSOR_FILE))?;
        file.write_all_at([self.position.0.to_le_bytes(), self.position.1.to_le_bytes()].as_flattened(), 0)
    }
}

/// Waits until the monitor has rung since the last call. The bell is open only meanwhile, so a busy monitor wakes nobody.
pub(crate) async fn wait_for_wakeup(dir: &Path) -> io::Result<()> {
    let bell = pipe::OpenOptions::new().read_write(true).open_receiver(dir.join(WAKEUP_FIFO))?;
    bell.readable().await?;
    let mut rings = [0; 4096];
    while bell.try_read(&mut rings).is_ok_and(|count| count == rings.len()) {}
    Ok(())
}

#[cfg(test)]
mod tests;
