//! Plain layers: layers that were made on this node and exist only as a folder.
//!
//! Compression takes most of the time that `docker commit`, `docker import` or a build step would need, and most
//! images never leave their node. So the layer's manifest entry describes the plain tar, whose digest is the diff id,
//! and there is no blob. The folder is packed when the image is saved, and compressed when it is pushed. If the layer came
//! as a tar, its [`crate::tar_split`] gives the same tar again. Packing the same folder always gives the same bytes; if it does
//! not, somebody changed the folder, and that is an error.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

use flate2::{Compression as Level, GzBuilder};
use gantry_linux::root::Root;
use gantry_model::digest::{Digest, ImageId};

use crate::catalog::{Change, ImageRecord, LayerRef};
use crate::content::Ingest;
use crate::error::{Error, Result};
use crate::hasher::Hasher;
use crate::oci::{Descriptor, OCI_LAYER_GZIP};
use crate::pack::{PackError, pack_layer, pack_new_layer, write_tar};
use crate::store::Store;

/// How much one thread compresses at once. Each piece becomes a member of the gzip file, so the result does not depend
/// on the number of threads.
const CHUNK_SIZE: usize = 1 << 20;

/// What a layer is like that has only a folder.
pub(crate) struct PlainLayerInfo {
    /// Digest of the tar that the folder gives.
    pub diff_id: Digest,
    /// Size of that tar.
    pub size: u64,
    /// Bytes of the files.
    pub bytes: u64,
}

/// Describes a new layer as it will be packed from its folder.
pub(crate) fn describe(diff: &Path) -> Result<PlainLayerInfo> {
    let (diff_id, size, bytes) = write(diff, &mut io::sink(), pack_new_layer)?;
    Ok(PlainLayerInfo { diff_id, size, bytes })
}

/// Gives digest and size of what `pack` writes, and its result.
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
    /// Whether the layer exists only as a folder.
    pub(crate) fn is_plain(&self, layer: &LayerRef) -> bool {
        layer.blob.digest == layer.diff_id && !self.content.has(&layer.diff_id)
    }

    /// Writes the tar of a plain layer.
    pub(crate) fn write_plain(&self, chain: &Digest, layer: &LayerRef, out: &mut dyn Write) -> Result<()> {
        let diff = self.layer_diff(chain);
        let (found, ..) = write(&diff, out, |root, out| match write_tar(&diff, root, out)? {
            true => Ok(()),
            false => pack_layer(root, out).map(drop),
        })?;
        if found == layer.diff_id { Ok(()) } else { Err(Error::LayerChanged(layer.diff_id, diff)) }
    }

    /// Compresses an image's plain layers, and records the manifest that names them. Blocks.
    pub(crate) fn pack_layers(&self, id: ImageId) -> Result<ImageRecord> {
        let record = self.catalog.read().images.get(&id.digest()).cloned();
        let mut record = record.ok_or_else(|| Error::NoSuchImage(id.to_string()))?;
        let chains = record.chain();
        let mut is_packed = false;
        for (chain, layer) in chains.iter().zip(&mut record.layers) {
            if self.is_plain(layer) {
                layer.blob = self.packed_blob(chain, layer)?;
                is_packed = true;
            }
        }
        if !is_packed {
            return Ok(record);
        }
        record.manifest = self.make_manifest(id.digest(), record.config_size, &record.layers)?;
        let packed = record.clone();
        self.catalog.change(|state| {
            // Names and times may have changed meanwhile.
            let Some(now) = state.images.get(&id.digest()) else { return Ok((Vec::new(), ())) };
            let record = ImageRecord { manifest: packed.manifest, layers: packed.layers, ..now.clone() };
            Ok::<_, Error>((vec![Change::PutImage(id.digest(), Box::new(record))], ()))
        })?;
        Ok(record)
    }

    /// The packed form of a plain layer, compressed unless it is known. Blocks.
    pub(crate) fn packed_blob(&self, chain: &Digest, layer: &LayerRef) -> Result<Descriptor> {
        self.known_blob(layer).map_or_else(|| self.compress(chain, layer), Ok)
    }

    /// The blob of the same layer in another image, or in the result of a step.
    fn known_blob(&self, layer: &LayerRef) -> Option<Descriptor> {
        let state = self.catalog.read();
        let of_steps = state.steps.values().flat_map(|step| &step.layers);
        let mut layers = state.images.values().flat_map(|image| &image.layers).chain(of_steps);
        let is_same =
            |other: &&LayerRef| other.diff_id == layer.diff_id && self.content.has(&other.blob.digest);
        layers.find(is_same).map(|other| other.blob.clone())
    }

    fn compress(&self, chain: &Digest, layer: &LayerRef) -> Result<Descriptor> {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let mut out = Compressor::start(self.content.ingest()?, threads);
        self.write_plain(chain, layer, &mut out)?;
        let stored = out.finish().map_err(Error::io("compress", "layer"))?.commit(None, None)?;
        Ok(Descriptor::new(OCI_LAYER_GZIP, stored.digest, stored.size))
    }
}

/// Hashes and counts what it passes on.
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
    /// Pieces in the order of the file.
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
                // If nobody waits, the compressor was dropped after an error.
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
        // Two pieces for each thread keep all busy, and the memory bounded.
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
        if !self.buffer.is_empty() {
            self.send()?;
        }
        while !self.pending.is_empty() {
            self.store()?;
        }
        self.jobs = None;
        for thread in self.threads {
            thread.join().map_err(|_| io::Error::other("a compressing thread panicked"))?;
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

/// One member of a gzip file, without any header field that differs between two runs.
fn compress(piece: &[u8]) -> Chunk {
    let mut out = GzBuilder::new().mtime(0).operating_system(255).write(Vec::new(), Level::new(6));
    out.write_all(piece)?;
    out.finish()
}
