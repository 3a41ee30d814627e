//! Single-pass layer unpacking on three threads. The first reads, hashes, stores and decompresses the blob,
//! the second hashes the tar, and the third extracts it.
//!
//! Any of them can be the bottleneck, depending on the compression, the CPU's SHA instructions and the number
//! of files. The threads are connected by bounded channels with recycled buffers, so a layer of any size
//! needs at most 20 MB of memory.

use gantry_linux::scheduling::set_nice;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};

use gantry_linux::root::Root;
use gantry_model::digest::Digest;

use crate::content::{ContentError, Ingest, StoredBlob};
use crate::hasher::Hasher;
use crate::oci::Compression;
use crate::tar_split::Recorder;
use crate::tarball::{TarError, TarReader};
use crate::unpack::{Limits, UnpackError, Unpacked, Whiteouts, unpack};

const CHUNK_SIZE: usize = 256 * 1024;
const QUEUE_DEPTH: usize = 8;
/// Extraction falls behind among small files and catches up on large ones. This many chunks even that out.
const EXTRACTION_QUEUE_DEPTH: usize = 64;
/// Nice value of the hashing and extraction threads, so that the daemon's other work comes first.
const NICE: i32 = 5;

/// An error unpacking or verifying a layer.
#[derive(Debug, thiserror::Error)]
pub enum LayerError {
    /// The archive is invalid or could not be extracted.
    #[error("failed to unpack layer")]
    Unpack(#[source] UnpackError),
    /// The blob could not be read or decompressed.
    #[error("failed to read layer")]
    Read(#[source] io::Error),
    /// The blob failed verification or could not be committed.
    #[error("failed to store layer")]
    Content(#[source] ContentError),
    /// The uncompressed tar does not match the diff ID in the image config.
    #[error("layer does not match the image configuration: expected diff id {expected}, got {actual}")]
    WrongDiffId {
        /// The diff ID in the image config.
        expected: Digest,
        /// The computed diff ID.
        actual: Digest,
    },
    /// The layer exceeds this compression ratio, which indicates a decompression bomb.
    #[error("layer expands to more than {0} times its compressed size")]
    Bomb(u64),
    /// The target directory could not be opened.
    #[error("failed to open {}", path.display())]
    Dir {
        /// The target directory.
        path: std::path::PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
}

/// The result of unpacking a layer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnpackedLayer {
    /// Digest of the uncompressed tar.
    pub diff_id: Digest,
    /// Size of the uncompressed tar in bytes.
    pub tar_size: u64,
    /// The detected compression format.
    pub compression: Compression,
    /// Summary of the extracted entries.
    pub content: Unpacked,
}

/// Values to verify a layer against. `None` skips that check.
#[derive(Clone, Copy, Debug, Default)]
pub struct Expected {
    /// Digest of the compressed blob.
    pub digest: Option<Digest>,
    /// Size of the compressed blob in bytes.
    pub size: Option<u64>,
    /// Digest of the uncompressed tar.
    pub diff_id: Option<Digest>,
}

/// Unpacks the layer from `source` into `target` and stores its blob through `ingest`.
///
/// `source` must start at the beginning of the blob, even if `ingest` already holds a prefix. The blob is
/// committed only after verification.
///
/// # Errors
///
/// Fails if the layer cannot be read, extracted or stored, exceeds `limits`, or does not match `expected`.
/// The caller must then discard `target`.
pub fn take_layer(
    source: impl Read + Send,
    ingest: Option<Ingest>,
    target: &Path,
    expected: &Expected,
    limits: &Limits,
) -> Result<(UnpackedLayer, Option<StoredBlob>), LayerError> {
    let (layer, mut tee) = run(source, ingest, target, limits, None)?;
    // The digest also covers any trailing bytes after the compressed stream.
    io::copy(&mut tee, &mut io::sink()).map_err(LayerError::Read)?;
    if let Some(expected) = expected.diff_id.filter(|expected| *expected != layer.diff_id) {
        return Err(LayerError::WrongDiffId { expected, actual: layer.diff_id });
    }
    let stored = match tee.ingest {
        Some(ingest) => {
            Some(ingest.commit(expected.digest.as_ref(), expected.size).map_err(LayerError::Content)?)
        }
        None => None,
    };
    Ok((layer, stored))
}

/// Unpacks an uncompressed tar into `target`, saving tar-split metadata instead of a blob.
pub(crate) fn take_plain(
    source: impl Read + Send,
    target: &Path,
    limits: &Limits,
) -> Result<UnpackedLayer, LayerError> {
    run(source, None, target, limits, Some(tar_split_for(target)?)).map(|(layer, _)| layer)
}

/// Calls `write` to produce an uncompressed tar and concurrently unpacks that tar like [`take_plain`]. The
/// outer `Result` reports errors from `write`. The inner `Result` reports unpacking errors.
pub(crate) fn take_written<E>(
    target: &Path,
    limits: &Limits,
    write: impl FnOnce(&mut dyn Write) -> Result<(), E>,
) -> Result<Result<UnpackedLayer, LayerError>, E> {
    let (root, tar_split) = match open(target).and_then(|root| Ok((root, tar_split_for(target)?))) {
        Ok(opened) => opened,
        Err(error) => return Ok(Err(error)),
    };
    let (written, layer) = unpack_beside(root, limits, Some(tar_split), Compression::None, |out| {
        let written = write(out);
        // If the unpacking thread exited first, report its error as the root cause.
        if out.is_cut || out.flush().is_err() { Ok(()) } else { written }
    });
    written.map(|()| layer.map_err(LayerError::Unpack))
}

fn tar_split_for(target: &Path) -> Result<Recorder, LayerError> {
    Recorder::create(target).map_err(|source| LayerError::Unpack(TarError::TarSplit(source).into()))
}

fn open(target: &Path) -> Result<Root, LayerError> {
    Root::open(target).map_err(|error| LayerError::Dir { path: target.to_path_buf(), source: error.into() })
}

/// Verifies and stores the blob of an already unpacked layer, without extracting it.
///
/// # Errors
///
/// Fails if the blob cannot be read, decompressed or stored, exceeds `limits`, or does not match `expected`.
pub fn store_layer(
    source: impl Read,
    ingest: Ingest,
    expected: &Expected,
    limits: &Limits,
) -> Result<(), LayerError> {
    let replayed = ingest.length();
    let mut hasher = Hasher::default();
    let tee = Tee { source, ingest: Some(ingest), replayed, count: 0 };
    let expanded = expand(Decoder::new(tee).map_err(LayerError::Read)?, limits, |piece| {
        hasher.update(&piece);
        Ok(piece)
    });
    let mut tee = expanded.map_err(|error| match error {
        DecompressError::Read(source) => LayerError::Read(source),
        DecompressError::Bomb(ratio) => LayerError::Bomb(ratio),
        DecompressError::ReceiverGone => LayerError::Read(io::ErrorKind::BrokenPipe.into()),
    })?;
    io::copy(&mut tee, &mut io::sink()).map_err(LayerError::Read)?;
    let actual = hasher.finish();
    if let Some(expected) = expected.diff_id.filter(|expected| *expected != actual) {
        return Err(LayerError::WrongDiffId { expected, actual });
    }
    match tee.ingest {
        Some(ingest) => ingest.commit(expected.digest.as_ref(), expected.size).map(drop),
        None => Ok(()),
    }
    .map_err(LayerError::Content)
}

fn run<S: Read + Send>(
    source: S,
    ingest: Option<Ingest>,
    target: &Path,
    limits: &Limits,
    tar_split: Option<Recorder>,
) -> Result<(UnpackedLayer, Tee<S>), LayerError> {
    let root = open(target)?;
    let already = ingest.as_ref().map_or(0, Ingest::length);
    let tee = Tee { source, ingest, replayed: already, count: 0 };
    let decoder = Decoder::new(tee).map_err(LayerError::Read)?;
    let both = unpack_beside(root, limits, tar_split, decoder.compression(), |out| {
        expand(decoder, limits, |piece| out.pass(piece).map_err(|_| DecompressError::ReceiverGone))
    });
    // A failure on either thread also fails the other, so report the root cause.
    match both {
        (Err(DecompressError::Bomb(ratio)), _) => Err(LayerError::Bomb(ratio)),
        (Err(DecompressError::Read(source)), _) => Err(LayerError::Read(source)),
        (_, Err(error)) => Err(LayerError::Unpack(error)),
        (Err(DecompressError::ReceiverGone), Ok(_)) => {
            Err(LayerError::Read(io::ErrorKind::BrokenPipe.into()))
        }
        (Ok(tee), Ok(layer)) => Ok((layer, tee)),
    }
}

/// Runs `feed` to produce a tar stream, and extracts the stream concurrently on another thread. `compression`
/// is the format of the input that `feed` decompresses.
fn unpack_beside<T>(
    root: Root,
    limits: &Limits,
    tar_split: Option<Recorder>,
    compression: Compression,
    feed: impl FnOnce(&mut ChunkWriter) -> T,
) -> (T, Result<UnpackedLayer, UnpackError>) {
    let (outgoing, to_hash) = sync_channel::<Vec<u8>>(QUEUE_DEPTH);
    let (hashed, incoming) = sync_channel(EXTRACTION_QUEUE_DEPTH);
    let (spent, recycled) = channel();
    std::thread::scope(|scope| {
        let hash = scope.spawn(move || {
            drop(set_nice(NICE));
            let (mut hasher, mut size) = (Hasher::default(), 0);
            for piece in to_hash {
                hasher.update(&piece);
                size += piece.len() as u64;
                if hashed.send(piece).is_err() {
                    break;
                }
            }
            (hasher.finish(), size)
        });
        let untar = scope.spawn(move || {
            drop(set_nice(NICE));
            let mut archive = TarReader::new(ChunkReader { incoming, spent, piece: Vec::new(), used: 0 });
            archive.record(tar_split);
            let content = unpack(&mut archive, root, limits, Whiteouts::Overlay)?;
            Ok::<_, UnpackError>(archive.drain().map(|_| content)?)
        });
        let fed = feed(&mut ChunkWriter { outgoing, recycled, piece: Vec::new(), is_cut: false });
        let (diff_id, tar_size) = hash.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        let content = untar.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        (fed, content.map(|content| UnpackedLayer { diff_id, tar_size, compression, content }))
    })
}

enum DecompressError {
    Read(io::Error),
    Bomb(u64),
    ReceiverGone,
}

/// Decompresses the source in chunks. `take` consumes each chunk and returns a buffer for reuse.
fn expand<S: Read>(
    mut decoder: Decoder<Tee<S>>,
    limits: &Limits,
    mut take: impl FnMut(Vec<u8>) -> Result<Vec<u8>, DecompressError>,
) -> Result<Tee<S>, DecompressError> {
    let mut total = 0u64;
    let mut piece = vec![0; CHUNK_SIZE];
    loop {
        piece.resize(CHUNK_SIZE, 0);
        let mut filled = 0;
        while filled < CHUNK_SIZE {
            match decoder.read(&mut piece[filled..]) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(DecompressError::Read(error)),
            }
        }
        total += filled as u64;
        if limits.is_bomb(total, decoder.packed_bytes()) {
            return Err(DecompressError::Bomb(limits.ratio));
        }
        if filled == 0 {
            return Ok(decoder.into_inner());
        }
        piece.truncate(filled);
        piece = take(piece)?;
    }
}

/// A reader that copies the data it reads to the blob store. If the beginning of the blob is already stored,
/// those bytes are not written again.
struct Tee<S> {
    source: S,
    ingest: Option<Ingest>,
    replayed: u64,
    count: u64,
}

impl<S: Read> Read for Tee<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(buffer)?;
        if let Some(ingest) = &mut self.ingest {
            let old = self.replayed.saturating_sub(self.count).min(count as u64);
            ingest.append(&buffer[usize::try_from(old).unwrap_or(count)..count]).map_err(io::Error::other)?;
        }
        self.count += count as u64;
        Ok(count)
    }
}

/// A reader that replays the magic bytes before the rest of the source.
type PeekedReader<S> = BufReader<io::Chain<io::Cursor<Vec<u8>>, S>>;

/// Memory limit per xz stream in KiB. `xz -9` needs 65 MiB, but a malicious header can request 4 GiB.
const MAX_XZ_MEMORY_KIB: u32 = 256 * 1024;

/// A decompressor selected by the stream's magic bytes.
pub enum Decoder<S: Read> {
    /// Uncompressed data.
    Plain(PeekedReader<S>),
    /// Gzip, including multi-member files.
    Gzip(Box<flate2::bufread::MultiGzDecoder<PeekedReader<S>>>),
    /// Zstandard.
    Zstd(Box<zstd::stream::read::Decoder<'static, PeekedReader<S>>>),
    /// Xz, including concatenated streams.
    Xz(Box<lzma_rust2::XzReader<PeekedReader<S>>>),
    /// Bzip2, including concatenated streams.
    Bzip2(Box<bzip2::bufread::MultiBzDecoder<PeekedReader<S>>>),
}

impl<S: Read> Decoder<S> {
    /// Detects the compression format of `source` and creates a decoder for it.
    ///
    /// # Errors
    ///
    /// Fails if the magic bytes cannot be read or the zstd decoder cannot be initialized.
    pub fn new(source: S) -> io::Result<Decoder<S>> {
        let mut source = source;
        let mut start = Vec::new();
        // A single read may return only part of the magic number.
        source.by_ref().take(Compression::MAGIC_LEN).read_to_end(&mut start)?;
        let compression = Compression::detect(&start);
        // Buffering uncompressed data would only add a copy.
        let buffer = if compression == Compression::None { 0 } else { CHUNK_SIZE };
        let source = BufReader::with_capacity(buffer, io::Cursor::new(start).chain(source));
        Ok(match compression {
            Compression::None => Decoder::Plain(source),
            Compression::Gzip => Decoder::Gzip(Box::new(flate2::bufread::MultiGzDecoder::new(source))),
            Compression::Zstd => Decoder::Zstd(Box::new(zstd::stream::read::Decoder::with_buffer(source)?)),
            Compression::Xz => {
                Decoder::Xz(Box::new(lzma_rust2::XzReader::new_mem_limit(source, true, MAX_XZ_MEMORY_KIB)))
            }
            Compression::Bzip2 => Decoder::Bzip2(Box::new(bzip2::bufread::MultiBzDecoder::new(source))),
        })
    }

    /// Returns the detected compression format.
    pub fn compression(&self) -> Compression {
        match self {
            Decoder::Plain(_) => Compression::None,
            Decoder::Gzip(_) => Compression::Gzip,
            Decoder::Zstd(_) => Compression::Zstd,
            Decoder::Xz(_) => Compression::Xz,
            Decoder::Bzip2(_) => Compression::Bzip2,
        }
    }

    fn source(&self) -> &S {
        let start = match self {
            Decoder::Plain(source) => source,
            Decoder::Gzip(decoder) => decoder.get_ref(),
            Decoder::Zstd(decoder) => decoder.get_ref(),
            Decoder::Xz(decoder) => decoder.inner(),
            Decoder::Bzip2(decoder) => decoder.get_ref(),
        };
        start.get_ref().get_ref().1
    }

    fn into_inner(self) -> S {
        let start = match self {
            Decoder::Plain(source) => source,
            Decoder::Gzip(decoder) => decoder.into_inner(),
            Decoder::Zstd(decoder) => decoder.finish(),
            Decoder::Xz(decoder) => decoder.into_inner(),
            Decoder::Bzip2(decoder) => decoder.into_inner(),
        };
        start.into_inner().into_inner().1
    }
}

impl<S: Read> Decoder<Tee<S>> {
    fn packed_bytes(&self) -> u64 {
        self.source().count
    }
}

impl<S: Read> Read for Decoder<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Decoder::Plain(source) => source.read(buffer),
            Decoder::Gzip(decoder) => decoder.read(buffer),
            Decoder::Zstd(decoder) => decoder.read(buffer),
            Decoder::Xz(decoder) => decoder.read(buffer),
            Decoder::Bzip2(decoder) => decoder.read(buffer),
        }
    }
}

/// A reader that decompresses any supported format and rejects decompression bombs.
pub struct DecompressedReader<S: Read> {
    decoder: Decoder<Tee<S>>,
    limits: Limits,
    total: u64,
}

impl<S: Read> DecompressedReader<S> {
    /// Wraps `source`, detecting its compression format.
    ///
    /// # Errors
    ///
    /// Fails if the magic bytes cannot be read or the zstd decoder cannot be initialized.
    pub fn new(source: S, limits: Limits) -> io::Result<DecompressedReader<S>> {
        let tee = Tee { source, ingest: None, replayed: 0, count: 0 };
        Ok(DecompressedReader { decoder: Decoder::new(tee)?, limits, total: 0 })
    }
}

impl<S: Read> Read for DecompressedReader<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.decoder.read(buffer)?;
        self.total += count as u64;
        if self.limits.is_bomb(self.total, self.decoder.packed_bytes()) {
            let ratio = self.limits.ratio;
            return Err(io::Error::other(format!(
                "the data expands to more than {ratio} times its compressed size"
            )));
        }
        Ok(count)
    }
}

/// The sending end of the chunk channel.
struct ChunkWriter {
    outgoing: SyncSender<Vec<u8>>,
    recycled: Receiver<Vec<u8>>,
    /// Buffered data that has not been sent yet.
    piece: Vec<u8>,
    /// Whether the extraction thread has exited.
    is_cut: bool,
}

impl ChunkWriter {
    /// Sends a chunk and returns a buffer for the next one.
    fn pass(&mut self, piece: Vec<u8>) -> io::Result<Vec<u8>> {
        self.is_cut = self.outgoing.send(piece).is_err();
        if self.is_cut {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        Ok(self.recycled.try_recv().unwrap_or_else(|_| Vec::with_capacity(CHUNK_SIZE)))
    }
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.piece.len() == CHUNK_SIZE {
            self.flush()?;
        }
        let count = bytes.len().min(CHUNK_SIZE - self.piece.len());
        self.piece.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        // An empty chunk would be mistaken for EOF.
        if !self.piece.is_empty() {
            let piece = std::mem::take(&mut self.piece);
            self.piece = self.pass(piece)?;
            self.piece.clear();
        }
        Ok(())
    }
}

/// The receiving end of the chunk channel.
struct ChunkReader {
    incoming: Receiver<Vec<u8>>,
    spent: Sender<Vec<u8>>,
    piece: Vec<u8>,
    used: usize,
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let available = self.fill_buf()?;
        let count = available.len().min(buffer.len());
        buffer[..count].copy_from_slice(&available[..count]);
        self.consume(count);
        Ok(count)
    }
}

impl BufRead for ChunkReader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.used == self.piece.len() {
            // Treat a closed channel as EOF. If the sender failed, it reports the error itself.
            let next = self.incoming.recv().unwrap_or_default();
            let spent = std::mem::replace(&mut self.piece, next);
            if spent.capacity() > 0 {
                let _ = self.spent.send(spent);
            }
            self.used = 0;
        }
        Ok(&self.piece[self.used..])
    }

    fn consume(&mut self, count: usize) {
        self.used = (self.used + count).min(self.piece.len());
    }
}

/// Makes a directory tree durable by calling `syncfs` on its file system.
pub(crate) fn sync_tree(path: &Path) -> Result<(), ContentError> {
    let dir = File::open(path).map_err(crate::content::io_error("open", path))?;
    rustix::fs::syncfs(&dir).map_err(|errno| crate::content::io_error("sync", path)(errno.into()))
}
