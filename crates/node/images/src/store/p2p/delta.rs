//! Encodes a layer's tar without the file contents that the receiver has in an older layer.
//!
//! The receiver hashes its files in chunks of 1 MiB and sends the hashes. The sender walks its tar and
//! replaces each chunk whose hash is listed with its position in that list. The result is a zstd stream of
//! records, each starting with a little-endian `u32`: an odd number `2n + 1` refers to chunk `n`, and an even
//! number `2n` is followed by `n` bytes. Hashes are short, because the receiver verifies the whole tar.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

use gantry_model::digest::Digest;

use super::wire::invalid;

const CHUNK_BYTES: u64 = 1 << 20;
/// A smaller chunk costs more to list than to send.
const MIN_CHUNK_BYTES: usize = 64;
/// Keeps the list within one frame.
const MAX_CHUNKS: usize = 4 << 20;
const TAR_BLOCK: u64 = 512;
const ZSTD_LEVEL: i32 = 3;

type Hash = [u8; 8];

fn hash(chunk: &[u8]) -> Hash {
    let digest = ring::digest::digest(&ring::digest::SHA256, chunk);
    digest.as_ref().first_chunk().copied().unwrap_or_default()
}

/// Returns the ID of the base with these hashes.
pub fn base_id(hashes: &[u8]) -> Digest {
    Digest::from_content(hashes)
}

#[derive(Debug)]
struct Chunk {
    hash: Hash,
    path: Arc<PathBuf>,
    offset: u64,
    length: usize,
}

/// The chunks that a receiver has, sorted by hash. Nodes with the same layers therefore have the same list,
/// and can forward a delta unchanged.
#[derive(Debug, Default)]
pub struct Base(Vec<Chunk>);

impl Base {
    /// Hashes the regular files below the directories of unpacked layers. Skips what it cannot read.
    /// Blocking.
    pub fn index(mut dirs: Vec<PathBuf>) -> Base {
        let (mut chunks, mut buffer) = (Vec::new(), Vec::new());
        while let Some(dir) = dirs.pop().filter(|_| chunks.len() < MAX_CHUNKS) {
            for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
                let Ok(kind) = entry.file_type() else { continue };
                if kind.is_dir() {
                    dirs.push(entry.path());
                } else if kind.is_file()
                    && let Ok(file) = File::open(entry.path())
                {
                    let path = Arc::new(entry.path());
                    for offset in (0..).step_by(CHUNK_BYTES as usize) {
                        buffer.clear();
                        let Ok(length @ MIN_CHUNK_BYTES..) =
                            (&file).take(CHUNK_BYTES).read_to_end(&mut buffer)
                        else {
                            break;
                        };
                        chunks.push(Chunk { hash: hash(&buffer), path: Arc::clone(&path), offset, length });
                    }
                }
            }
        }
        chunks.sort_unstable_by_key(|chunk| chunk.hash);
        chunks.dedup_by_key(|chunk| chunk.hash);
        chunks.truncate(MAX_CHUNKS);
        Base(chunks)
    }

    pub fn hashes(&self) -> Vec<u8> {
        self.0.iter().flat_map(|chunk| chunk.hash).collect()
    }
}

/// A writer that takes a tar and writes its delta. Any input is reproduced exactly: misreading a header only
/// makes the delta larger.
pub struct Encoder<'h, W: Write> {
    out: zstd::stream::write::Encoder<'static, W>,
    hashes: &'h [Hash],
    buffer: Vec<u8>,
    /// What is left of the current entry, in bytes.
    content: u64,
    padding: u64,
}

impl<'h, W: Write> Encoder<'h, W> {
    pub fn new(out: W, hashes: &'h [u8]) -> io::Result<Self> {
        let out = zstd::stream::write::Encoder::new(out, ZSTD_LEVEL)?;
        Ok(Self { out, hashes: hashes.as_chunks().0, buffer: Vec::new(), content: 0, padding: 0 })
    }

    /// Returns the length of the next chunk, or of the padding together with the next header.
    fn wanted(&self) -> usize {
        (if self.content > 0 { self.content.min(CHUNK_BYTES) } else { self.padding + TAR_BLOCK }) as usize
    }

    fn emit(&mut self) -> io::Result<()> {
        let may_match = self.content > 0 && self.buffer.len() >= MIN_CHUNK_BYTES && !self.hashes.is_empty();
        match may_match.then(|| self.hashes.binary_search(&hash(&self.buffer)).ok()).flatten() {
            Some(index) => self.out.write_all(&(index as u32 * 2 + 1).to_le_bytes()),
            None => {
                self.out.write_all(&(self.buffer.len() as u32 * 2).to_le_bytes())?;
                self.out.write_all(&self.buffer)
            }
        }
    }

    pub fn finish(mut self) -> io::Result<()> {
        self.emit()?;
        self.out.finish()?.flush()
    }
}

/// Reads the size field of a tar header, which is octal or, with the high bit set, base-256.
fn entry_size(header: &[u8]) -> u64 {
    let field = &header[124..136];
    if field[0] & 0x80 != 0 {
        return field[4..].iter().fold(0, |size, byte| size << 8 | u64::from(*byte));
    }
    let digits = std::str::from_utf8(field).unwrap_or_default().trim_matches(['\0', ' ']);
    u64::from_str_radix(digits, 8).unwrap_or(0)
}

impl<W: Write> Write for Encoder<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(self.wanted() - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..count]);
        if self.buffer.len() == self.wanted() {
            self.emit()?;
            if self.content > 0 {
                self.content -= self.buffer.len() as u64;
            } else {
                self.content = entry_size(&self.buffer[self.padding as usize..]);
                self.padding = self.content.wrapping_neg() % TAR_BLOCK;
            }
            self.buffer.clear();
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A reader that takes a delta and returns the tar.
pub struct Decoder<'b, R: Read> {
    records: BufReader<zstd::stream::read::Decoder<'static, BufReader<R>>>,
    base: &'b Base,
    chunk: io::Cursor<Vec<u8>>,
}

impl<'b, R: Read> Decoder<'b, R> {
    pub fn new(delta: R, base: &'b Base) -> io::Result<Self> {
        let records = BufReader::new(zstd::stream::read::Decoder::new(delta)?);
        Ok(Self { records, base, chunk: io::Cursor::default() })
    }

    /// Reads the next record into `chunk`. Returns `false` at the end.
    fn next_record(&mut self) -> io::Result<bool> {
        if io::BufRead::fill_buf(&mut self.records)?.is_empty() {
            return Ok(false);
        }
        let mut number = [0; 4];
        self.records.read_exact(&mut number)?;
        let number = u32::from_le_bytes(number) as usize;
        self.chunk.set_position(0);
        let bytes = self.chunk.get_mut();
        if number % 2 == 1 {
            let known = self.base.0.get(number / 2).ok_or_else(|| invalid("an unknown chunk"))?;
            bytes.resize(known.length, 0);
            File::open(&*known.path)?.read_exact_at(bytes, known.offset)?;
        } else if number / 2 <= CHUNK_BYTES as usize {
            bytes.resize(number / 2, 0);
            self.records.read_exact(bytes)?;
        } else {
            return Err(invalid("a record that is too long"));
        }
        Ok(true)
    }
}

impl<R: Read> Read for Decoder<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.chunk.read(buffer)?;
            if count > 0 || buffer.is_empty() || !self.next_record()? {
                return Ok(count);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn noise(seed: u8, length: usize) -> Vec<u8> {
        (0..length / 8).flat_map(|index| hash(&[&[seed], index.to_le_bytes().as_slice()].concat())).collect()
    }

    /// Checks that the input survives, and returns the size of its delta.
    fn round_trip(input: &[u8], base: &Base) -> usize {
        let (hashes, mut delta, mut output) = (base.hashes(), Vec::new(), Vec::new());
        let mut encoder = Encoder::new(&mut delta, &hashes).unwrap();
        input.chunks(1000).for_each(|piece| encoder.write_all(piece).unwrap());
        encoder.finish().unwrap();
        Decoder::new(delta.as_slice(), base).unwrap().read_to_end(&mut output).unwrap();
        assert!(output == input);
        delta.len()
    }

    #[test]
    fn only_unknown_chunks_travel_whatever_their_path() {
        let (dir, mut large, small) = (tempfile::tempdir().unwrap(), noise(1, 5 << 19), noise(2, 5008));
        fs::write(dir.path().join("large"), &large).unwrap();
        fs::write(dir.path().join("small"), &small).unwrap();
        std::os::unix::fs::symlink("/proc/self/exe", dir.path().join("outside")).unwrap();
        let base = Base::index(vec![dir.path().to_owned()]);
        assert_eq!(base.0.len(), 4);
        *large.last_mut().unwrap() ^= 1;
        let mut tar = tar::Builder::new(Vec::new());
        for (name, content) in
            [("long/".repeat(40) + "moved", &small), ("empty".into(), &Vec::new()), ("large".into(), &large)]
        {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            tar.append_data(&mut header, name, content.as_slice()).unwrap();
        }
        let tar = tar.into_inner().unwrap();
        assert!((1 << 19..(1 << 19) + 1000).contains(&round_trip(&tar, &base)));
        assert!(round_trip(&tar, &Base::default()) > large.len() + small.len());
        for other in [&tar[..tar.len() / 2 + 1], &large, &[]] {
            round_trip(other, &base);
        }
    }
}
