//! Plain layers: locally created layers that exist only as a directory, without a blob.
//!
//! Compression would dominate the time of `docker commit`, `docker import` and build steps, and most images
//! never leave their node. The manifest therefore describes the uncompressed tar, whose digest is the diff
//! ID. The tar is generated, and compressed if necessary, only when the image is saved or pushed. For an
//! imported layer, [`crate::tar_split`] reproduces the original tar.
//!
//! Packing is deterministic. If the generated tar has the wrong digest, the directory must have been
//! modified, and the operation fails.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

use flate2::{Compression as Level, GzBuilder};
use gantry_linux::root::Root;
use gantry_model::digest::Digest;

use crate::catalog::LayerRef;
use crate::content::Ingest;
use crate::error::{Error, Result};
use crate::hasher::Hasher;
use crate::layer::DecompressedReader;
use crate::oci::{Compression, Descriptor, OCI_LAYER_GZIP};
use crate::pack::{PackError, pack_layer, pack_new_layer, write_tar};
use crate::store::Store;

/// Bytes per compression job. Each chunk becomes one gzip member, so the output is independent of the thread
/// count.
const CHUNK_SIZE: usize = 1 << 20;

/// The digest and sizes of a layer that is stored only as a directory, without a blob.
pub(crate) struct PlainLayerInfo {
    /// Digest of the tar generated from the directory.
    pub diff_id: Digest,
    /// Size of the tar in bytes.
    pub size: u64,
    /// Total size of the files in bytes.
    pub bytes: u64,
}

/// Computes the digest and size of a new layer's tar without storing it.
pub(crate) fn describe(diff: &Path) -> Result<PlainLayerInfo> {
    let (diff_id, size, bytes) = write(diff, &mut io::sink(), pack_new_layer)?;
    Ok(PlainLayerInfo { diff_id, size, bytes })
}

/// Calls `pack` to write a tar. Returns the tar's digest and size together with the result of `pack`.
pub(crate) fn write<T>(
    diff: &Path,
    out: &mut dyn Write,
    pack: impl FnOnce(&Root, &mut dyn Write) -> std::result::Result<T, PackError>,
) -> Result<(Digest, u64, T)> {
    let failed = |error| Error::archive_because("pack a layer", diff.display().to_string(), error);
    let root = Root::open(diff).map_err(|error| failed(error.into()))?;
    let mut out = HashingWriter { out, hasher: Hasher::default(), length: 0 };
    let mut buffered = io::BufWriter::with_capacity(256 * 1024, &mut out);
    let packed = pack(&root, &mut buffered).map_err(failed)?;
    buffered.flush().map_err(Error::io("pack", diff))?;
    drop(buffered);
    Ok((out.hasher.finish(), out.length, packed))
}

impl Store {
    /// Returns whether the layer exists only as a directory.
    pub(crate) fn is_plain(&self, layer: &LayerRef) -> bool {
        layer.blob.digest == layer.diff_id && !self.content.has(&layer.diff_id)
    }

    /// Generates the tar of a layer that is stored only as a directory, and writes it to `out`.
    pub(crate) fn write_plain(&self, chain: &Digest, layer: &LayerRef, out: &mut dyn Write) -> Result<()> {
        let diff = self.layer_diff(chain);
        let (found, ..) = write(&diff, out, |root, out| match write_tar(&diff, root, out)? {
            true => Ok(()),
            false => pack_layer(root, out).map(drop),
        })?;
        if found == layer.diff_id { Ok(()) } else { Err(Error::LayerChanged(layer.diff_id, diff)) }
    }

    /// Detects a layer's compression from its content, because media types can be wrong.
    pub(crate) fn compression_of(&self, layer: &LayerRef) -> Result<Compression> {
        let digest = &layer.blob.digest;
        if *digest == layer.diff_id {
            return Ok(Compression::None);
        }
        let mut magic = Vec::new();
        let read = self.content.open_blob(digest)?.take(Compression::MAGIC_LEN).read_to_end(&mut magic);
        read.map_err(Error::io("read", self.content.path(digest)))?;
        Ok(Compression::detect(&magic))
    }

    /// Returns a gzip-compressed blob for a layer, creating the blob if necessary. Performs blocking I/O.
    pub(crate) fn gzip_blob(&self, chain: &Digest, layer: &LayerRef) -> Result<Descriptor> {
        self.known_blob(layer).map_or_else(|| self.compress(chain, layer), Ok)
    }

    /// Searches all images and build steps for a gzip-compressed blob with the same diff ID as `layer`.
    fn known_blob(&self, layer: &LayerRef) -> Option<Descriptor> {
        let state = self.catalog.read();
        let of_steps = state.steps.values().flat_map(|step| &step.layers);
        let mut layers = state.images.values().flat_map(|image| &image.layers).chain(of_steps);
        let is_same = |other: &&LayerRef| {
            other.diff_id == layer.diff_id && matches!(self.compression_of(other), Ok(Compression::Gzip))
        };
        layers.find(is_same).map(|other| Descriptor::new(OCI_LAYER_GZIP, other.blob.digest, other.blob.size))
    }

    fn compress(&self, chain: &Digest, layer: &LayerRef) -> Result<Descriptor> {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let mut out = Compressor::start(self.content.ingest()?, threads);
        if self.is_plain(layer) {
            self.write_plain(chain, layer, &mut out)?;
        } else {
            DecompressedReader::new(self.content.open_blob(&layer.blob.digest)?, self.limits)
                .and_then(|mut tar| io::copy(&mut tar, &mut out))
                .map_err(Error::io("compress", self.content.path(&layer.blob.digest)))?;
        }
        let stored = out.finish().map_err(Error::io("compress", "layer"))?.commit(None, None)?;
        Ok(Descriptor::new(OCI_LAYER_GZIP, stored.digest, stored.size))
    }
}

/// A writer that hashes and counts the data passing through it.
struct HashingWriter<'a> {
    out: &'a mut dyn Write,
    hasher: Hasher,
    length: u64,
}

impl Write for HashingWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.out.write(bytes)?;
        self.hasher.update(&bytes[..count]);
        self.length += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

type Chunk = io::Result<Vec<u8>>;
type Job = (Vec<u8>, Sender<Chunk>);

/// Compresses with gzip on several threads.
struct Compressor {
    out: Ingest,
    buffer: Vec<u8>,
    jobs: Option<Sender<Job>>,
    /// Pending chunks in output order.
    pending: VecDeque<Receiver<Chunk>>,
    threads: Vec<JoinHandle<()>>,
}

impl Compressor {
    fn start(out: Ingest, threads: usize) -> Compressor {
        let (jobs, waiting) = channel::<Job>();
        let waiting = Arc::new(Mutex::new(waiting));
        let work = |waiting: Arc<Mutex<Receiver<Job>>>| {
            move || loop {
                let job = waiting.lock().recv();
                let Ok((piece, done)) = job else { return };
                // Sending fails only if the compressor was dropped after an error.
                let _ = done.send(compress(&piece));
            }
        };
        let threads = (0..threads).map(|_| std::thread::spawn(work(Arc::clone(&waiting)))).collect();
        Compressor {
            out,
            buffer: Vec::with_capacity(CHUNK_SIZE),
            jobs: Some(jobs),
            pending: VecDeque::new(),
            threads,
        }
    }

    fn send(&mut self) -> io::Result<()> {
        let piece = std::mem::replace(&mut self.buffer, Vec::with_capacity(CHUNK_SIZE));
        let (done, result) = channel();
        let jobs = self.jobs.as_ref().ok_or(io::ErrorKind::BrokenPipe)?;
        jobs.send((piece, done)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        self.pending.push_back(result);
        // Two chunks per thread keep all threads busy while bounding memory.
        while self.pending.len() > 2 * self.threads.len() {
            self.store()?;
        }
        Ok(())
    }

    fn store(&mut self) -> io::Result<()> {
        let Some(next) = self.pending.pop_front() else { return Ok(()) };
        let piece = next.recv().map_err(|_| io::ErrorKind::BrokenPipe)??;
        self.out.append(&piece).map_err(io::Error::other)
    }

    fn finish(mut self) -> io::Result<Ingest> {
        // Empty input still needs one gzip member.
        if !self.buffer.is_empty() || self.pending.is_empty() {
            self.send()?;
        }
        while !self.pending.is_empty() {
            self.store()?;
        }
        self.jobs = None;
        for thread in self.threads {
            thread.join().map_err(|_| io::Error::other("a compression thread panicked"))?;
        }
        Ok(self.out)
    }
}

impl Write for Compressor {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(CHUNK_SIZE - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..count]);
        if self.buffer.len() == CHUNK_SIZE {
            self.send()?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Compresses a chunk into one gzip member with a reproducible header.
fn compress(piece: &[u8]) -> Chunk {
    let mut out = GzBuilder::new().mtime(0).operating_system(255).write(Vec::new(), Level::new(6));
    out.write_all(piece)?;
    out.finish()
}
