//! Exports an image as an OCI layout. The exporter generates the image archive and sends each blob in that
//! archive to the client. A layout export and an archive export therefore have identical content.

use crate::failure::of_session;
use bytes::Bytes;
use gantry_builder::Result;
use gantry_builder::error::Cause;
use gantry_buildkit::session::{Session, Store};
use gantry_http_server::body;
use gantry_images::oci::{Descriptor, Index};
use gantry_images::tarball::TarReader;
use gantry_model::digest::Digest;
use std::io::{self, BufRead, BufReader};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::StreamReader;

/// Buffer size in bytes for streaming blobs.
const CHUNK_SIZE: usize = 256 * 1024;

/// Sends the archive's blobs and returns the first descriptor in its index.
pub(super) async fn send(archive: mpsc::Receiver<io::Result<Bytes>>, session: Session) -> Result<Descriptor> {
    let archive = body::blocking(StreamReader::new(ReceiverStream::new(archive)));
    let (mut archive, runtime) =
        (TarReader::new(BufReader::with_capacity(CHUNK_SIZE, archive)), Handle::current());
    let sending = move || {
        let mut top = None;
        while let Some(entry) = archive.next_entry().map_err(|error| unreadable(io::Error::other(error)))? {
            let path = String::from_utf8_lossy(&entry.path);
            if let Some(digest) = path.strip_prefix("blobs/sha256/").and_then(Digest::parse_hex) {
                let (session, (sender, content)) = (session.clone(), mpsc::channel(1));
                let written = runtime.spawn(async move {
                    session
                        .write_blob(&Store::Export, &digest, entry.size, ReceiverStream::new(content))
                        .await
                });
                // Sending stops early if the client already has the blob.
                let _unwanted = chunks(&mut archive).try_for_each(|piece| sender.blocking_send(piece));
                drop(sender);
                runtime.block_on(written).map_err(|_| cancelled())?.map_err(|error| of_session(&error))?;
            } else if path == "index.json" {
                let text =
                    chunks(&mut archive).collect::<io::Result<Vec<Bytes>>>().map_err(unreadable)?.concat();
                let index: Index = serde_json::from_slice(&text).map_err(|error| unreadable(error.into()))?;
                top = index.manifests.into_iter().next();
            }
        }
        top.ok_or_else(|| unreadable(io::ErrorKind::UnexpectedEof.into()))
    };
    gantry_task::spawn_blocking(sending).await.map_err(|_| cancelled())?
}

fn cancelled() -> gantry_builder::Error {
    Cause::Cancelled("sending an image").into()
}

/// Iterates over the content of the current tar entry.
fn chunks<R: BufRead>(archive: &mut TarReader<R>) -> impl Iterator<Item = io::Result<Bytes>> {
    std::iter::from_fn(|| {
        let piece = archive.data().map(Bytes::copy_from_slice).map_err(io::Error::other);
        archive.consume(piece.as_ref().map_or(0, Bytes::len));
        Some(piece).filter(|piece| !piece.as_ref().is_ok_and(Bytes::is_empty))
    })
}

fn unreadable(source: io::Error) -> gantry_builder::Error {
    Cause::Io { operation: "pack", path: "the image".into(), source }.into()
}
