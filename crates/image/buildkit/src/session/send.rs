//! Sends a directory to the client. The daemon lists the entries, and the client requests each file's
//! content.

use super::call::Outgoing;
use super::entry;
use super::receive::{TransferError, Violation};
use super::{Session, SessionError, file};
use crate::proto::moby::filesync::v1::Packet;
use crate::proto::moby::filesync::v1::packet::Type;
use bytes::{Bytes, BytesMut};
use gantry_model::build::{Entry, Kind};
use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

const CHUNK_SIZE: usize = 256 << 10;

/// A directory to send.
pub trait Tree: Send {
    /// A handle for opening a listed file later.
    type File: Send;
    /// A reader for a file's content.
    type Content: AsyncRead + Send + Unpin;

    /// Returns the next entry. If the entry is a regular file, also returns a handle to the file. A hard link
    /// has no handle.
    ///
    /// Entries must be sorted bytewise by name, and each directory must come before its contents.
    fn next(&mut self) -> impl Future<Output = io::Result<Option<(Entry, Option<Self::File>)>>> + Send;

    /// Opens a file for reading.
    fn open(&mut self, file: Self::File) -> impl Future<Output = io::Result<Self::Content>> + Send;
}

impl Session {
    /// Sends a directory to the client's output with index `exporter`. The client's user owns the resulting
    /// files.
    ///
    /// # Errors
    ///
    /// Fails if `tree` cannot be read, or if the client does not accept files, reports an error, violates the
    /// protocol or disconnects.
    pub async fn send_directory(&self, exporter: u32, tree: &mut impl Tree) -> Result<(), SessionError> {
        let operation = format!("send a directory to the client (output {exporter})");
        self.require(&operation, file::METHOD)?;
        let mut metadata = file::metadata(exporter);
        // Declare that this transfer covers all platforms. Clients require that before deleting files absent
        // from it.
        metadata.insert(
            "buildkit-exporter-multi-platform",
            tonic::metadata::AsciiMetadataValue::from_static("1"),
        );
        let (packets, reply) = self.call::<Packet, Packet>(file::METHOD, metadata, 16);
        let (asked, requests) = mpsc::unbounded_channel();
        let listed = AtomicU32::new(0);
        let outcome = tokio::select! {
            end = listen(reply, asked, &listed) => end,
            // On success, keep waiting for the client's `Fin`.
            Err(trouble) = answer(tree, &packets, requests, &listed) => Err(SendError::Transfer(trouble)),
        };
        let mut incoming = match outcome {
            Ok(incoming) => incoming,
            Err(SendError::Status(status)) => return Err(SessionError::from_status(&operation, &status)),
            Err(SendError::Transfer(trouble)) => return Err(trouble.during(operation)),
        };
        packets.send(packet(Type::Fin, 0, Bytes::new())).await;
        packets.finish();
        match incoming.message().await {
            Err(status) => Err(SessionError::from_status(&operation, &status)),
            Ok(_) => Ok(()),
        }
    }
}

enum SendError {
    Status(Status),
    Transfer(TransferError),
}

impl From<Status> for SendError {
    fn from(status: Status) -> SendError {
        SendError::Status(status)
    }
}

impl From<Violation> for SendError {
    fn from(violation: Violation) -> SendError {
        SendError::Transfer(violation.into())
    }
}

fn packet(kind: Type, id: u32, data: Bytes) -> Packet {
    Packet { r#type: kind.into(), stat: None, id, data }
}

/// Reads file requests until the client sends `Fin`.
///
/// Must run concurrently with sending, because a client stops reading while it is blocked on writing a
/// request. The request queue cannot grow beyond the number of listed files.
async fn listen(
    reply: impl Future<Output = Result<Streaming<Packet>, Status>>,
    asked: mpsc::UnboundedSender<u32>,
    listed: &AtomicU32,
) -> Result<Streaming<Packet>, SendError> {
    let mut incoming = reply.await?;
    let mut count = 0;
    while let Some(packet) = incoming.message().await? {
        match Type::try_from(packet.r#type) {
            Ok(Type::Req) if count < listed.load(Ordering::Relaxed) => {
                count += 1;
                let _ = asked.send(packet.id);
            }
            Ok(Type::Req) => return Err(Violation::Unasked.into()),
            Ok(Type::Fin) => return Ok(incoming),
            Ok(Type::Err) => {
                let message = String::from_utf8_lossy(&packet.data).into_owned();
                return Err(SendError::Transfer(TransferError::Client(message)));
            }
            _ => return Err(Violation::Message.into()),
        }
    }
    Err(Violation::Short.into())
}

/// Lists the tree and sends the requested files. If the client closes the call, returns early and leaves it
/// to `listen` to report the error.
async fn answer<T: Tree>(
    tree: &mut T,
    packets: &Outgoing<Packet>,
    mut requests: mpsc::UnboundedReceiver<u32>,
    listed: &AtomicU32,
) -> Result<(), TransferError> {
    let mut files = HashMap::new();
    let mut number = 0;
    while let Some((entry, file)) = tree.next().await.map_err(TransferError::Local)? {
        let is_file = matches!(entry.kind, Kind::File(_));
        if let (true, Some(file)) = (is_file, file) {
            files.insert(number, file);
            listed.fetch_add(1, Ordering::Relaxed);
        }
        number += 1;
        let stat = Packet { stat: Some(entry::write(entry)), ..packet(Type::Stat, 0, Bytes::new()) };
        if !packets.send(stat).await {
            return Ok(());
        }
    }
    packets.send(packet(Type::Stat, 0, Bytes::new())).await;
    while let Some(id) = requests.recv().await {
        let file = files.remove(&id).ok_or(Violation::Unasked)?;
        let mut content = tree.open(file).await.map_err(TransferError::Local)?;
        loop {
            let mut buffer = BytesMut::with_capacity(CHUNK_SIZE);
            let length = content.read_buf(&mut buffer).await.map_err(TransferError::Local)?;
            if !packets.send(packet(Type::Data, id, buffer.freeze())).await {
                return Ok(());
            }
            if length == 0 {
                break;
            }
        }
    }
    Ok(())
}
