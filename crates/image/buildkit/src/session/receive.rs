//! Receives a directory from the client using the tonistiigi/fsutil protocol.
//!
//! The client lists all entries. The daemon requests a file's content by sending the file's zero-based
//! position in that list. A single loop both reads and processes the client's messages, so a slow receiver
//! slows the client down.

use super::call::Outgoing;
use super::entry;
use super::entry_order::{OrderError, OrderValidator};
use super::{Session, SessionError};
use crate::proto::moby::filesync::v1::Packet;
use crate::proto::moby::filesync::v1::packet::Type;
use bytes::Bytes;
use gantry_model::build::{Entry, Kind};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::future::Future;
use std::io;
use tonic::metadata::{Ascii, AsciiMetadataValue, MetadataKey, MetadataMap};

const METHOD: &str = "/moby.filesync.v1.FileSync/DiffCopy";

/// Maximum number of outstanding file requests. Clients read four files at a time.
const MAX_PENDING_FILES: usize = 256;
/// Number of bytes by which a file may exceed its announced size. This tolerates log files that grow during
/// the transfer, while still rejecting endless streams.
const MAX_FILE_GROWTH: u64 = 256 << 20;
const MAX_ENTRIES: u32 = 8_000_000;

/// The directory and files to transfer. Patterns use `.dockerignore` syntax.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selection {
    /// The directory's name in the session: `context`, `dockerfile` or a `--build-context` name.
    pub directory: String,
    /// Patterns to include. Empty includes everything.
    pub include: Vec<String>,
    /// Patterns to exclude. A leading `!` re-includes a path.
    pub exclude: Vec<String>,
    /// If not empty, limits the transfer to these paths, plus the targets of any symlinks encountered while
    /// resolving them. Paths may contain `*` wildcards.
    pub follow: Vec<String>,
}

/// Formats a human-readable description that is unique to the selection.
impl fmt::Display for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.directory)?;
        let lists = [("matching", &self.include), ("without", &self.exclude), ("only", &self.follow)];
        let mut given = lists.into_iter().filter(|(_, list)| !list.is_empty());
        given.try_for_each(|(word, list)| write!(f, ", {word} {list:?}"))
    }
}

/// The destination of a directory transfer.
pub trait Receiver: Send {
    /// The state that the receiver keeps for a requested file until the file's content arrives. Keep this
    /// type small, because all files in the directory may be pending at the same time.
    type File: Send;

    /// Handles the next directory entry. To request the content of a regular file, the implementation returns
    /// `Some`.
    fn entry(&mut self, entry: Entry) -> impl Future<Output = io::Result<Option<Self::File>>> + Send;

    /// Handles the next chunk of a file's content. Chunks of different files may be interleaved. A file may
    /// have changed since the client listed it.
    fn write(&mut self, file: &mut Self::File, data: Bytes) -> impl Future<Output = io::Result<()>> + Send;

    /// Called when all of a file's content has arrived. If the client cannot read a file, the client sends
    /// empty content and reports no error.
    fn finish(&mut self, file: Self::File) -> impl Future<Output = io::Result<()>> + Send;
}

/// A violation of the file transfer protocol by the client.
#[derive(Debug, Clone, thiserror::Error, PartialEq, Eq)]
pub enum Violation {
    /// An entry is out of order.
    #[error(transparent)]
    Disorder(#[from] OrderError),
    /// An entry has a negative size or device number.
    #[error("the client sent an entry with a negative size or device number")]
    Entry,
    /// The directory exceeds the entry limit.
    #[error("the client sent more than 8 million entries")]
    Endless,
    /// A file exceeds its announced size by more than the allowed growth.
    #[error("the client sent a file that exceeds its announced size by more than 256 MiB")]
    Grown,
    /// A packet refers to a file that was not requested or offered.
    #[error("the client sent a packet for a file that the daemon did not request or offer")]
    Unasked,
    /// A message is unknown or invalid in the current state.
    #[error("the client sent an unexpected message")]
    Message,
    /// The stream ended prematurely.
    #[error("the client closed the stream before the transfer was complete")]
    Short,
}

impl Session {
    /// Transfers the selected files from the client to `receiver`.
    ///
    /// # Errors
    ///
    /// Fails if the client does not offer the directory, reports an error, violates the protocol or
    /// disconnects, or if `receiver` fails.
    pub async fn receive<R: Receiver>(
        &self,
        selection: &Selection,
        receiver: &mut R,
    ) -> Result<(), SessionError> {
        let operation = format!("receive the directory {:?}", selection.directory);
        self.require(&operation, METHOD)?;
        let (requests, reply) =
            self.call::<Packet, Packet>(METHOD, metadata(selection), MAX_PENDING_FILES + 2);
        let mut packets = reply.await.map_err(|status| SessionError::from_status(&operation, &status))?;
        let mut transfer = Transfer::new(receiver, requests);
        loop {
            let packet =
                packets.message().await.map_err(|status| SessionError::from_status(&operation, &status))?;
            let taken = match packet {
                Some(packet) => transfer.take(packet).await,
                None => Err(TransferError::Violation(Violation::Short)),
            };
            match taken {
                Ok(Next::More) => {}
                Ok(Next::End) => break,
                Err(trouble) => return Err(trouble.during(operation)),
            }
        }
        transfer.requests.finish();
        // All data has arrived, so the client's final status is irrelevant.
        let _ = packets.message().await;
        Ok(())
    }
}

enum Next {
    More,
    End,
}

/// An error that aborts a directory transfer.
pub(super) enum TransferError {
    Violation(Violation),
    Client(String),
    Local(io::Error),
}

impl TransferError {
    pub(super) fn during(self, operation: String) -> SessionError {
        match self {
            TransferError::Violation(source) => SessionError::Violation { operation, source },
            TransferError::Client(message) => SessionError::Client { operation, message },
            TransferError::Local(source) => SessionError::Local { operation, source },
        }
    }
}

impl From<Violation> for TransferError {
    fn from(violation: Violation) -> TransferError {
        TransferError::Violation(violation)
    }
}

/// State of a requested file: the number of bytes that the client may still send for it, and the receiver's
/// handle.
type PendingFile<F> = (u64, F);

struct Transfer<'a, R: Receiver> {
    receiver: &'a mut R,
    requests: Outgoing<Packet>,
    order: OrderValidator,
    /// Index of the next entry, or `None` once the listing is complete.
    next: Option<u32>,
    waiting: VecDeque<(u32, PendingFile<R::File>)>,
    open: HashMap<u32, PendingFile<R::File>>,
    finished: bool,
}

impl<'a, R: Receiver> Transfer<'a, R> {
    fn new(receiver: &'a mut R, requests: Outgoing<Packet>) -> Transfer<'a, R> {
        Transfer {
            receiver,
            requests,
            order: OrderValidator::default(),
            next: Some(0),
            waiting: VecDeque::new(),
            open: HashMap::new(),
            finished: false,
        }
    }

    async fn take(&mut self, packet: Packet) -> Result<Next, TransferError> {
        match Type::try_from(packet.r#type) {
            Ok(Type::Stat) => self.entry(packet).await?,
            Ok(Type::Data) => self.data(packet.id, packet.data).await?,
            Ok(Type::Fin) if self.finished => return Ok(Next::End),
            Ok(Type::Err) => {
                let text = String::from_utf8_lossy(&packet.data);
                return Err(TransferError::Client(text.chars().take(super::MAX_ERROR_LEN).collect()));
            }
            _ => return Err(Violation::Message.into()),
        }
        self.ask();
        Ok(Next::More)
    }

    async fn entry(&mut self, packet: Packet) -> Result<(), TransferError> {
        let number = self.next.ok_or(Violation::Message)?;
        let Some(stat) = packet.stat else {
            self.next = None;
            return Ok(());
        };
        if number == MAX_ENTRIES {
            return Err(Violation::Endless.into());
        }
        self.next = Some(number + 1);
        let entry = entry::read(stat).ok_or(Violation::Entry)?;
        self.order.check(&entry).map_err(Violation::from)?;
        let size = match entry.kind {
            Kind::File(size) => Some(size.saturating_add(MAX_FILE_GROWTH)),
            _ => None,
        };
        let wanted = self.receiver.entry(entry).await.map_err(TransferError::Local)?;
        if let (Some(size), Some(file)) = (size, wanted) {
            self.waiting.push_back((number, (size, file)));
        }
        Ok(())
    }

    async fn data(&mut self, number: u32, data: Bytes) -> Result<(), TransferError> {
        if data.is_empty() {
            let (_, file) = self.open.remove(&number).ok_or(Violation::Unasked)?;
            return self.receiver.finish(file).await.map_err(TransferError::Local);
        }
        let (left, file) = self.open.get_mut(&number).ok_or(Violation::Unasked)?;
        *left = left.checked_sub(data.len() as u64).ok_or(Violation::Grown)?;
        self.receiver.write(file, data).await.map_err(TransferError::Local)
    }

    /// Requests more files from the client. When all files have arrived, sends `Fin`.
    ///
    /// The request queue has a slot for every outstanding file, so `try_send` never finds the queue full.
    /// Waiting to send could deadlock, because the client may itself be blocked while writing to the daemon.
    fn ask(&mut self) {
        while self.open.len() < MAX_PENDING_FILES
            && let Some((id, file)) = self.waiting.pop_front()
        {
            self.open.insert(id, file);
            self.requests.try_send(Packet { r#type: Type::Req.into(), id, ..Packet::default() });
        }
        if self.next.is_none() && self.open.is_empty() && !self.finished {
            self.finished = true;
            self.requests.try_send(Packet { r#type: Type::Fin.into(), ..Packet::default() });
        }
    }
}

fn metadata(selection: &Selection) -> MetadataMap {
    let mut metadata = MetadataMap::new();
    let directory = std::slice::from_ref(&selection.directory);
    for (key, encoded, values) in [
        ("dir-name", "dir-name-encoded", directory),
        ("include-patterns", "include-patterns-encoded", &selection.include),
        ("exclude-patterns", "exclude-patterns-encoded", &selection.exclude),
        ("followpaths", "followpaths-encoded", &selection.follow),
    ] {
        // Headers must be ASCII. If any value is not, percent-encode all of them and set the `-encoded`
        // header.
        let plain = values.iter().all(|value| value.bytes().all(|byte| (0x20..0x7f).contains(&byte)));
        if !plain {
            metadata.insert(encoded, AsciiMetadataValue::from_static("1"));
        }
        for value in values {
            let value =
                if plain { value.clone() } else { utf8_percent_encode(value, NON_ALPHANUMERIC).to_string() };
            if let Ok(value) = AsciiMetadataValue::try_from(value) {
                metadata.append(MetadataKey::<Ascii>::from_static(key), value);
            }
        }
    }
    metadata
}
