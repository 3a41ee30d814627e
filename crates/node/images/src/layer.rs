//! A layer is unpacked in one pass. One thread reads, hashes, stores and decompresses; another hashes and
//! extracts the tar.
//!
//! Gzip is the slowest part and has the first thread nearly to itself. Without it, that thread hashes the tar.
//! The channel between the two is bounded
//! and its buffers are reused, so a few megabytes of memory are enough for a layer of any size.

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

/// A layer that can't be unpacked.
#[derive(Debug, thiserror::Error)]
pub enum LayerError {
    /// The archive is invalid, or the file system refused it.
    #[error("unpack layer")]
    Unpack(#[source] UnpackError),
    /// The packed bytes could not be read or decompressed.
    #[error("read layer")]
    Read(#[source] io::Error),
    /// The blob is not what it should be.
    #[error("store layer")]
    Content(#[source] ContentError),
    /// The plain tar does not have the digest in the configuration.
    #[error("layer does not match its configuration: expected diff id {expected}, got {actual}")]
    WrongDiffId {
        /// What the configuration names.
        expected: Digest,
        /// What it is.
        actual: Digest,
    },
    /// A decompression bomb.
    #[error("layer expands to more than {0} times its packed size")]
    Bomb(u64),
    /// The folder to unpack into can't be used.
    #[error("open {}", path.display())]
    Dir {
        /// The folder.
        path: std::path::PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

/// What came out of a layer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnpackedLayer {
    /// Digest of the plain tar.
    pub diff_id: Digest,
    /// Size of the plain tar.
    pub tar_size: u64,
    /// How the packed form was compressed.
    pub compression: Compression,
    /// Entries and bytes.
    pub content: Unpacked,
}

/// What a layer is checked against.
#[derive(Clone, Copy, Debug, Default)]
pub struct Expected {
    /// Digest of the packed bytes.
    pub digest: Option<Digest>,
    /// Their number.
    pub size: Option<u64>,
    /// Digest of the plain tar.
    pub diff_id: Option<Digest>,
}

/// Reads a packed layer from `source`, unpacks it into the folder `target`, and stores the packed bytes
/// through `ingest`. The ingest may already hold the first part, which `source` then repeats. Everything is
/// verified before the blob is committed. After an error the caller must discard the target.
pub fn take_layer(
    source: impl Read + Send,
    ingest: Option<Ingest>,
    target: &Path,
    expected: &Expected,
    limits: &Limits,
) -> Result<(UnpackedLayer, Option<StoredBlob>), LayerError> {
    let (layer, mut tee) = run(source, ingest, target, limits, None)?;
    // Bytes after the compressed stream count for the digest too.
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

/// Unpacks a plain tar into the folder `target`, and leaves its skeleton beside that. Nothing else is stored.
pub(crate) fn take_plain(
    source: impl Read + Send,
    target: &Path,
    limits: &Limits,
) -> Result<UnpackedLayer, LayerError> {
    run(source, None, target, limits, Some(tar_split_for(target)?)).map(|(layer, _)| layer)
}

/// The same for the tar that `write` makes meanwhile. The outer error is that of `write`.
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
        // If the other thread ended first, its error is the cause.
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

/// As [`take_layer`], for a layer that is already unpacked: the packed bytes are stored if they really are
/// its packed form.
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
    // When unpacking fails, the sending side stops for that reason. When reading fails, the archive only
    // looks truncated. Either way, the user needs the first cause.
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

/// Unpacks the tar that `feed` gives, on a thread of its own. `compression` is what `feed` has to undo.
fn unpack_beside<T>(
    root: Root,
    limits: &Limits,
    tar_split: Option<Recorder>,
    compression: Compression,
    feed: impl FnOnce(&mut ChunkWriter) -> T,
) -> (T, Result<UnpackedLayer, UnpackError>) {
    let is_plain = compression == Compression::None;
    let (early, late) = (is_plain.then(Hasher::default), (!is_plain).then(Hasher::default));
    let (outgoing, incoming) = sync_channel(QUEUE_DEPTH);
    let (spent, recycled) = channel();
    std::thread::scope(|scope| {
        let untar = scope.spawn(move || {
            let reader = ChunkReader { incoming, spent, piece: Vec::new(), used: 0, hasher: late, length: 0 };
            let mut archive = TarReader::new(reader);
            archive.record(tar_split);
            let content = unpack(&mut archive, root, limits, Whiteouts::Overlay)?;
            Ok::<_, UnpackError>((content, archive.drain()?))
        });
        let mut writer = ChunkWriter { outgoing, recycled, piece: Vec::new(), hasher: early, is_cut: false };
        let fed = feed(&mut writer);
        let early = writer.hasher.take();
        drop(writer);
        let untarred = untar.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        let layer = untarred.map(|(content, reader)| {
            let diff_id = early.or(reader.hasher).unwrap_or_default().finish();
            UnpackedLayer { diff_id, tar_size: reader.length, compression, content }
        });
        (fed, layer)
    })
}

enum DecompressError {
    Read(io::Error),
    Bomb(u64),
    ReceiverGone,
}

/// Decompresses the source piece by piece. Each piece is handed over, and an empty buffer comes back.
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

/// Passes bytes through, and stores them on the way. Bytes that the store already has are only passed
/// through.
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

/// The bytes that were inspected, followed by the rest.
type PeekedReader<S> = BufReader<io::Chain<io::Cursor<Vec<u8>>, S>>;

/// The most memory for one xz stream, in KiB. `xz -9` needs 65 MiB, but a hostile header may ask for 4 GiB.
const MAX_XZ_MEMORY_KIB: u32 = 256 * 1024;

/// Decompresses by what the first bytes are.
pub enum Decoder<S: Read> {
    /// Plain.
    Plain(PeekedReader<S>),
    /// Gzip, of any number of members.
    Gzip(Box<flate2::bufread::MultiGzDecoder<PeekedReader<S>>>),
    /// Zstandard.
    Zstd(Box<zstd::stream::read::Decoder<'static, PeekedReader<S>>>),
    /// Xz, of any number of streams.
    Xz(Box<lzma_rust2::XzReader<PeekedReader<S>>>),
    /// Bzip2, of any number of streams.
    Bzip2(Box<bzip2::bufread::MultiBzDecoder<PeekedReader<S>>>),
}

impl<S: Read> Decoder<S> {
    /// Looks at the first bytes of the source.
    pub fn new(source: S) -> io::Result<Decoder<S>> {
        let mut source = source;
        let mut start = Vec::new();
        // One read may give less than the magic number.
        source.by_ref().take(Compression::MAGIC_LEN).read_to_end(&mut start)?;
        let compression = Compression::detect(&start);
        // Only decompressors need a buffer. Plain bytes would just be copied once more.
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

    /// What the first bytes said.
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

/// The plain bytes of a stream in any compression. A decompression bomb is refused.
pub struct DecompressedReader<S: Read> {
    decoder: Decoder<Tee<S>>,
    limits: Limits,
    total: u64,
}

impl<S: Read> DecompressedReader<S> {
    /// Looks at the first bytes of the source.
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
            return Err(io::Error::other(format!("it expands to more than {ratio} times its packed size")));
        }
        Ok(count)
    }
}

/// The feeding end of the channel. With a hasher, it hashes each piece as it leaves.
struct ChunkWriter {
    outgoing: SyncSender<Vec<u8>>,
    recycled: Receiver<Vec<u8>>,
    /// What was written and has not left yet.
    piece: Vec<u8>,
    hasher: Option<Hasher>,
    /// The tar thread has ended.
    is_cut: bool,
}

impl ChunkWriter {
    /// Hands a piece over, and gives a buffer for the next one.
    fn pass(&mut self, piece: Vec<u8>) -> io::Result<Vec<u8>> {
        if let Some(hasher) = &mut self.hasher {
            hasher.update(&piece);
        }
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
        // An empty piece would look like the end.
        if !self.piece.is_empty() {
            let piece = std::mem::take(&mut self.piece);
            self.piece = self.pass(piece)?;
            self.piece.clear();
        }
        Ok(())
    }
}

/// The tar thread's end of the channel. With a hasher, it hashes each piece as it arrives.
struct ChunkReader {
    incoming: Receiver<Vec<u8>>,
    spent: Sender<Vec<u8>>,
    piece: Vec<u8>,
    used: usize,
    hasher: Option<Hasher>,
    length: u64,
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
            // The other side closes the channel at the end of the stream, and also after a failure. Only that
            // side knows which.
            let next = self.incoming.recv().unwrap_or_default();
            let spent = std::mem::replace(&mut self.piece, next);
            if spent.capacity() > 0 {
                let _ = self.spent.send(spent);
            }
            self.used = 0;
            if let Some(hasher) = &mut self.hasher {
                hasher.update(&self.piece);
            }
            self.length += self.piece.len() as u64;
        }
        Ok(&self.piece[self.used..])
    }

    fn consume(&mut self, count: usize) {
        self.used = (self.used + count).min(self.piece.len());
    }
}

/// Makes an unpacked folder durable, with one system call that syncs its whole file system.
pub(crate) fn sync_tree(path: &Path) -> Result<(), ContentError> {
    let dir = File::open(path).map_err(crate::content::io_error("open", path))?;
    rustix::fs::syncfs(&dir).map_err(|errno| crate::content::io_error("sync", path)(errno.into()))
}
