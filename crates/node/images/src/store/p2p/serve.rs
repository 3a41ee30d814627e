//! Answers the requests of other nodes, from the catalog or from a pull in progress.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gantry_model::digest::Digest;
use gantry_model::error::chain;
use gantry_model::reference::Reference;
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::delta::{Encoder, base_id};
use super::spool::{POLL_INTERVAL, Spool, Tail};
use super::wire::{self, DATA_FRAME_BYTES, Form, Kind, Offer, Part, Query};
use super::{Session, Stream};
use crate::catalog::{ImageRecord, LayerRef, Origin};
use crate::client::{Documents, FetchedManifest};
use crate::error::Result;
use crate::layer::DecompressedReader;
use crate::oci::{MAX_CONFIG, MAX_MANIFEST};
use crate::store::Store;
use crate::store::lease::parts_of;

/// How long a peer may take to send its request, or to read one frame.
const PEER_TIMEOUT: Duration = Duration::from_secs(60);
/// A `Wait` frame is sent for each such period in which there was nothing to send.
const WAIT_INTERVAL: Duration = Duration::from_millis(500);
const QUEUE_DEPTH: usize = 8;
const MAX_DOCUMENTS_BYTES: u64 = 64 << 20;

/// A request from another node.
#[derive(Debug)]
pub struct Request {
    query: Query,
    hashes: Bytes,
}

impl Request {
    /// Reads the request from a new connection.
    ///
    /// # Errors
    ///
    /// Fails if the request is invalid or does not arrive in time.
    pub async fn read(stream: &mut dyn Stream) -> io::Result<Request> {
        let read = async {
            let query = serde_json::from_slice(&wire::read(stream).await?.1)?;
            Ok(Request { query, hashes: wire::read(stream).await?.1 })
        };
        timeout(PEER_TIMEOUT, read).await?
    }

    /// Returns the key of the image. The caller must check that the peer may have it.
    pub fn image(&self) -> &str {
        &self.query.image
    }

    /// Answers with an error message.
    ///
    /// # Errors
    ///
    /// Fails if the peer does not read it.
    pub async fn refuse(self, stream: &mut dyn Stream, reason: &str) -> io::Result<()> {
        timeout(PEER_TIMEOUT, wire::write(stream, Kind::Error, reason.as_bytes())).await?
    }
}

/// The blocking end of a response.
struct Frames(mpsc::Sender<(Kind, Vec<u8>)>);

impl Frames {
    fn send(&self, kind: Kind, content: Vec<u8>) -> io::Result<()> {
        self.0.blocking_send((kind, content)).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn header(&self, value: &impl Serialize) -> io::Result<()> {
        self.send(Kind::Header, serde_json::to_vec(value)?)
    }

    /// Sends everything that `source` returns, as soon as it does.
    fn copy(&self, mut source: impl Read) -> io::Result<()> {
        loop {
            let mut buffer = vec![0; DATA_FRAME_BYTES];
            let count @ 1.. = source.read(&mut buffer)? else { return Ok(()) };
            buffer.truncate(count);
            self.send(Kind::Data, buffer)?;
        }
    }

    /// Polls until `look` returns something or fails.
    fn wait_for<T>(&self, look: impl Fn() -> io::Result<Option<T>>) -> io::Result<T> {
        while !self.0.is_closed() {
            match look()? {
                Some(found) => return Ok(found),
                None => std::thread::sleep(POLL_INTERVAL),
            }
        }
        Err(io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for &Frames {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(DATA_FRAME_BYTES);
        self.send(Kind::Data, bytes[..count].to_vec()).map(|()| count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The stored platform variants of an image, with their IDs.
type Variants = Vec<(Digest, ImageRecord)>;

enum LayerSource {
    Stored(Box<LayerRef>),
    Arriving(Arc<Spool>),
}

fn failed(error: crate::Error) -> io::Error {
    io::Error::other(chain(&error))
}

impl Store {
    /// Answers a request. What is being sent is not evicted or garbage-collected.
    ///
    /// # Errors
    ///
    /// Fails if the peer stops reading. Other errors are sent to the peer.
    pub async fn serve(self: &Arc<Self>, request: Request, stream: &mut dyn Stream) -> io::Result<()> {
        let (store, (sender, mut frames)) = (Arc::clone(self), mpsc::channel(QUEUE_DEPTH));
        drop(gantry_task::spawn_blocking(move || {
            let (Request { query: Query { image, part }, hashes }, out) = (request, Frames(sender));
            let sent = match part {
                Part::Documents { credentials } => store.send_documents(&image, &credentials, &out),
                Part::Layer { chain, blob, min_rate } => {
                    store.send_layer(&image, &chain, blob, min_rate, &hashes, &out)
                }
            };
            // If this fails too, the peer is gone.
            let _ = match sent {
                Ok(()) => out.send(Kind::End, Vec::new()),
                Err(error) => out.send(Kind::Error, error.to_string().into_bytes()),
            };
        }));
        let mut idle = Duration::ZERO;
        loop {
            let begun = Instant::now();
            let (kind, content) = match timeout(WAIT_INTERVAL, frames.recv()).await {
                Ok(None) => return Ok(()),
                Ok(Some(frame)) => frame,
                Err(_) => (Kind::Wait, Vec::new()),
            };
            idle += begun.elapsed();
            if idle >= WAIT_INTERVAL {
                idle = Duration::ZERO;
                timeout(PEER_TIMEOUT, wire::write(stream, Kind::Wait, &[])).await??;
            }
            if kind != Kind::Wait {
                timeout(PEER_TIMEOUT, wire::write(stream, kind, &content)).await??;
            }
        }
    }

    fn variants(&self, key: &str) -> Variants {
        let state = self.catalog.read();
        let ids = match (Digest::parse(key), Reference::parse(key)) {
            (Ok(id), _) => vec![id],
            (_, Ok(pin)) if pin.digest().is_some() => {
                state.images_of(&pin).iter().map(|id| id.digest()).collect()
            }
            _ => Vec::new(),
        };
        ids.into_iter().filter_map(|id| Some((id, state.images.get(&id)?.clone()))).collect()
    }

    /// Returns a pull of the image, or else its stored variants. Fails if there is neither.
    fn holding(&self, key: &str) -> io::Result<(Option<Arc<Session>>, Variants)> {
        // In this order, a pull that ends in between is found in the catalog.
        let session = self.in_progress.sessions().into_iter().find(|session| session.key == key);
        match (session, self.variants(key)) {
            (None, variants) if variants.is_empty() => Err(io::Error::other("it does not have the image")),
            (session, variants) => Ok((session, variants)),
        }
    }

    fn send_documents(&self, key: &str, asked: &[Digest], out: &Frames) -> io::Result<()> {
        let (documents, mut credentials) = out.wait_for(|| {
            let (session, variants) = self.holding(key)?;
            if variants.is_empty() {
                let resolved = session.and_then(|session| session.resolved());
                return Ok(resolved.map(|it| (it.documents.clone(), it.credentials.clone())));
            }
            self.stored_documents(key, &variants).map(Some).map_err(failed)
        })?;
        credentials.retain(|known| asked.contains(known));
        out.header(&Offer { documents, credentials })
    }

    fn stored_documents(
        &self,
        key: &str,
        variants: &[(Digest, ImageRecord)],
    ) -> Result<(Documents, Vec<Digest>)> {
        let origins: Vec<&Origin> =
            variants.iter().filter_map(|(_, record)| record.origins.get(key)).collect();
        let kept =
            origins.iter().find_map(|origin| self.content.read(&origin.documents?, MAX_DOCUMENTS_BYTES).ok());
        let mut documents: Documents =
            kept.and_then(|kept| serde_json::from_slice(&kept).ok()).unwrap_or_default();
        let top =
            Reference::parse(key).ok().and_then(|pin| pin.digest()).map(|digest| (String::new(), digest));
        let own = variants.iter().map(|(_, it)| (it.manifest.media_type.clone(), it.manifest.digest));
        for (media_type, digest) in own.chain(top) {
            if documents.manifest(&digest.to_string()).is_none() {
                let content = self.content.read(&digest, MAX_MANIFEST)?;
                documents.add_manifest("", &FetchedManifest { media_type, digest, content });
            }
        }
        for (id, _) in variants {
            documents.add_blob(&self.content.read(id, MAX_CONFIG)?);
        }
        Ok((documents, origins.iter().flat_map(|origin| origin.credentials.clone()).collect()))
    }

    fn send_layer(
        self: &Arc<Self>,
        key: &str,
        chain: &Digest,
        (blob, size): (Digest, u64),
        min_rate: u64,
        hashes: &[u8],
        out: &Frames,
    ) -> io::Result<()> {
        let lease = self.narrow_lease();
        lease.claim([*chain]);
        let (base, no_base) = (base_id(hashes), base_id(&[]));
        let source = out.wait_for(|| {
            let (session, variants) = self.holding(key)?;
            let mut layers = variants.iter().flat_map(|(_, it)| it.chain().into_iter().zip(&it.layers));
            if let Some((_, layer)) = layers.find(|(id, _)| id == chain) {
                return Ok(Some(LayerSource::Stored(Box::new(layer.clone()))));
            }
            let foreign = || io::Error::other("the image has no such layer");
            let Some(resolved) = session.as_ref().ok_or_else(foreign)?.resolved() else { return Ok(None) };
            resolved.layers.iter().find(|(id, _)| id == chain).ok_or_else(foreign)?;
            if let Some(layer) = session.as_ref().and_then(|session| session.received(chain)) {
                return Ok(Some(LayerSource::Stored(Box::new(layer))));
            }
            // With tenants, another pull's layer is no proof that this image may have it.
            let is_usable = |spool: &Arc<Spool>| match spool.form {
                _ if !session.as_ref().is_some_and(|session| session.may_forward(chain)) => false,
                Form::Blob(_) => true,
                Form::Delta(other) => other == base,
            };
            Ok(self
                .in_progress
                .spools
                .lock()
                .get(chain)
                .cloned()
                .filter(is_usable)
                .map(LayerSource::Arriving))
        })?;
        let encode = |write_tar: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>| {
            out.header(&Form::Delta(base))?;
            let mut encoder = Encoder::new(out, hashes)?;
            write_tar(&mut encoder)?;
            encoder.finish()
        };
        let (form, mut source): (Form, Box<dyn Read>) = match source {
            LayerSource::Arriving(spool) => {
                (spool.form, Box::new(Tail::new(spool, min_rate, || out.0.is_closed())))
            }
            LayerSource::Stored(layer) if self.is_plain(&layer) => {
                return encode(&mut |tar| self.write_plain(chain, &layer, tar).map_err(failed));
            }
            LayerSource::Stored(layer) => {
                lease.claim(parts_of(std::slice::from_ref(&*layer)));
                let file = self.content.open_blob(&layer.blob.digest).map_err(io::Error::other)?;
                (Form::Blob(layer.blob.digest), Box::new(file))
            }
        };
        match form {
            Form::Delta(_) => out.header(&form).and_then(|()| out.copy(source)),
            // With the size, the last bytes need not wait until this node has unpacked the layer.
            Form::Blob(own) if own == blob && base == no_base => {
                out.header(&form).and_then(|()| out.copy(source.take(size)))
            }
            Form::Blob(_) => encode(&mut |tar| {
                io::copy(&mut DecompressedReader::new(&mut source, self.limits)?, tar).map(drop)
            }),
        }
    }
}
