//! Receiving a directory: the client lists it, and sends the content of those files that are wanted.
//!
//! The exchange is that of tonistiigi/fsutil. Entries count from 0 in the order in which they come, and a file is asked for by that
//! number. Everything happens in one loop, so a receiver that is slow slows the client.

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

/// Files asked for and not complete. Clients read four at a time.
const MAX_PENDING_FILES: usize = 256;
/// A file may grow while it is sent, as logs do. One that grows more never ends.
const MAX_FILE_GROWTH: u64 = 256 << 20;
const MAX_ENTRIES: u32 = 8_000_000;

/// Which part of which directory is wanted. Patterns are those of `.dockerignore`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selection {
    /// The directory's name in the session: `context`, `dockerfile` or that of a `--build-context`.
    pub directory: String,
    /// Only what matches one of these.
    pub include: Vec<String>,
    /// Nothing that matches these; `!` brings back.
    pub exclude: Vec<String>,
    /// Only these paths and what links on the way lead to; `*` is allowed.
    pub follow: Vec<String>,
}

/// For people. Different selections have different texts.
impl fmt::Display for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.directory)?;
        let lists = [("matching", &self.include), ("without", &self.exclude), ("only", &self.follow)];
        let mut given = lists.into_iter().filter(|(_, list)| !list.is_empty());
        given.try_for_each(|(word, list)| write!(f, ", {word} {list:?}"))
    }
}

/// What takes a directory in.
pub trait Receiver: Send {
    /// What is kept for a wanted file until its content is there. It is small, since there may be one for each file.
    type File: Send;

    /// Takes the next entry. Gives something if the content of the file is wanted; other entries have none.
    fn entry(&mut self, entry: Entry) -> impl Future<Output = io::Result<Option<Self::File>>> + Send;

    /// Takes the next bytes of a file. Several files come at the same time, and a file may have changed since it was listed.
    fn write(&mut self, file: &mut Self::File, data: Bytes) -> impl Future<Output = io::Result<()>> + Send;

    /// Takes the end of a file. One that the client can't read ends at once, without an error.
    fn finish(&mut self, file: Self::File) -> impl Future<Output = io::Result<()>> + Send;
}

/// What a client sends although it must not.
#[derive(Debug, Clone, thiserror::Error, PartialEq, Eq)]
pub enum Violation {
    /// An entry is out of order.
    #[error(transparent)]
    Disorder(#[from] OrderError),
    /// An entry has a negative size or device number.
    #[error("the client sends an entry with a negative number")]
    Entry,
    /// The list is endless.
    #[error("the client lists more than 8 million entries")]
    Endless,
    /// A file is endless.
    #[error("the client sends a file with 256 MiB more than it announced")]
    Grown,
    /// Nobody asked for this.
    #[error("the client sends data that nobody asked for")]
    Unasked,
    /// There is no such message here.
    #[error("the client sends a message that does not belong here")]
    Message,
    /// The end is missing.
    #[error("the client ends before everything is sent")]
    Short,
}

impl Session {
    /// Receives a directory.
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
        // The client reports here how it ended, but everything has arrived.
        let _ = packets.message().await;
        Ok(())
    }
}

enum Next {
    More,
    End,
}

/// Why an exchange with the client can't go on.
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

/// A wanted file: how many bytes may still come, and what the receiver keeps.
type PendingFile<F> = (u64, F);

struct Transfer<'a, R: Receiver> {
    receiver: &'a mut R,
    requests: Outgoing<Packet>,
    order: OrderValidator,
    /// The number of the next entry; none after the last.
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

    /// Asks for the next files, and says so when all are there. There is always room for these messages: one for each open file. To wait
    /// for room could wait for ever, since the client may wait for us to read.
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
        // Headers carry ASCII. If one value has more, all are escaped and a second header says so.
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
