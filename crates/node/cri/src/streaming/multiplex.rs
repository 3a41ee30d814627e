//! The streams that share one connection, independent of its transport.
//!
//! The transport passes what it reads to the [`Router`], and writes what it takes from the [`Outbox`]. The
//! session gets its streams from the [`Acceptor`].
//!
//! Neither transport has flow control for single streams. All queues are bounded, so a stream whose input is
//! not consumed stops the reading of the whole connection. Writing never waits for reading, and the router
//! has its own queue for replies, so that it does not wait behind output.

use super::spdy::{Headers, MAX_DATA_LEN, ResetStatus};
use bytes::Bytes;
use std::collections::HashMap;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

/// How long a client may take to open a connection, or the streams that belong together.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a stream's input may make no progress before [`OnStall`] applies.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of open streams on a connection. A forwarded connection needs two.
const MAX_STREAMS: usize = 1024;
/// The length of each queue of data, in chunks of at most [`MAX_DATA_LEN`].
const QUEUE_LEN: usize = 4;
/// The ID of the server's pings, which SPDY requires to be even.
const PING_ID: u32 = 2;

/// What to do with a stream whose input is not consumed.
#[derive(Debug, Clone, Copy)]
pub(super) enum OnStall {
    /// Keep waiting, because all streams belong to the same process.
    Wait,
    /// Reset the stream, so that the others can continue.
    Reset,
}

/// A message to the client.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outgoing {
    Accept(u32),
    Data(u32, Bytes),
    Finish(u32),
    Reset(u32, ResetStatus),
    Ping(u32),
}

/// Creates the three parts of a connection.
pub(super) fn new(on_stall: OnStall) -> (Router, Outbox, Acceptor) {
    let (data_sender, data) = mpsc::channel(QUEUE_LEN);
    let (replies_sender, replies) = mpsc::channel(2 * MAX_STREAMS);
    let (opened_sender, opened) = mpsc::channel(MAX_STREAMS);
    let router = Router {
        on_stall,
        stall_timeout: STALL_TIMEOUT,
        routes: HashMap::new(),
        opened: Some(opened_sender),
        data: data_sender.downgrade(),
        replies: replies_sender,
    };
    (router, Outbox { replies, data }, Acceptor { opened, _data: data_sender })
}

/// A stream that the client has opened.
pub(super) struct Stream {
    headers: Headers,
    /// Ends when the client finishes or resets the stream, or disconnects. Dropping it discards the input.
    pub input: mpsc::Receiver<Bytes>,
    pub output: Output,
}

impl Stream {
    /// Returns a header's value, which is empty if the header is missing.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }
}

/// The sending half of a stream. Dropping it closes the whole stream.
pub(super) struct Output {
    id: u32,
    data: mpsc::Sender<Outgoing>,
    closed: CancellationToken,
}

impl Output {
    /// Sends data, or discards it if the stream is closed.
    pub async fn send(&self, mut bytes: Bytes) {
        while !bytes.is_empty() {
            self.enqueue(Outgoing::Data(self.id, bytes.split_to(bytes.len().min(MAX_DATA_LEN)))).await;
        }
    }

    /// Tells the client that no more data follows.
    pub async fn finish(&self) {
        self.enqueue(Outgoing::Finish(self.id)).await;
    }

    /// Waits until the stream is reset or the client disconnects.
    pub async fn closed(&self) {
        self.closed.cancelled().await;
    }

    async fn enqueue(&self, message: Outgoing) {
        self.closed.run_until_cancelled(self.data.send(message)).await;
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        self.closed.cancel();
    }
}

/// The source of a session's streams. Once it is dropped, new streams are refused.
pub(super) struct Acceptor {
    opened: mpsc::Receiver<Stream>,
    /// Keeps the outbox open while there are no streams.
    _data: mpsc::Sender<Outgoing>,
}

impl Acceptor {
    /// Returns the next stream, or `None` if the client cannot open any more.
    pub async fn accept(&mut self) -> Option<Stream> {
        self.opened.recv().await
    }
}

/// The messages that the transport has to write.
pub(super) struct Outbox {
    replies: mpsc::Receiver<Outgoing>,
    data: mpsc::Receiver<Outgoing>,
}

impl Outbox {
    /// Returns the next message, or `None` once the session has dropped its acceptor and all its streams.
    ///
    /// If this runs in the same task as the router, a stream's `Accept` precedes its data.
    pub async fn next(&mut self) -> Option<Outgoing> {
        tokio::select! {
            biased;
            Some(reply) = self.replies.recv() => Some(reply),
            message = self.data.recv() => message,
        }
    }
}

/// Distributes the client's messages to their streams. Dropping it closes all streams.
pub(super) struct Router {
    on_stall: OnStall,
    stall_timeout: Duration,
    routes: HashMap<u32, Route>,
    opened: Option<mpsc::Sender<Stream>>,
    data: mpsc::WeakSender<Outgoing>,
    replies: mpsc::Sender<Outgoing>,
}

struct Route {
    /// `None` after the client has finished the stream.
    input: Option<mpsc::Sender<Bytes>>,
    closed: CancellationToken,
    _close_on_drop: DropGuard,
}

impl Router {
    /// Opens a stream, and accepts or refuses it.
    pub async fn open(&mut self, id: u32, headers: Headers) {
        if self.try_open(id, headers).is_none() {
            self.reply(Outgoing::Reset(id, ResetStatus::Refused)).await;
        }
    }

    fn try_open(&mut self, id: u32, headers: Headers) -> Option<()> {
        self.routes.retain(|_, route| !route.closed.is_cancelled());
        if self.routes.len() >= MAX_STREAMS {
            return None;
        }
        // If `Accept` had to wait, the stream's data could overtake it.
        let reply = self.replies.try_reserve().ok()?;
        let (sender, input) = mpsc::channel(QUEUE_LEN);
        let closed = CancellationToken::new();
        let output = Output { id, data: self.data.upgrade()?, closed: closed.clone() };
        self.opened.as_ref()?.try_send(Stream { headers, input, output }).ok()?;
        let route = Route { input: Some(sender), _close_on_drop: closed.clone().drop_guard(), closed };
        self.routes.insert(id, route);
        reply.send(Outgoing::Accept(id));
        Some(())
    }

    /// Tells the session that no more streams follow.
    pub fn stop_opening(&mut self) {
        self.opened = None;
    }

    /// Passes data to a stream, and waits while its queue is full. Data for closed streams is discarded.
    pub async fn deliver(&mut self, id: u32, bytes: Bytes) {
        let Some(input) = self.routes.get(&id).and_then(|route| route.input.clone()) else { return };
        while !bytes.is_empty() {
            match (timeout(self.stall_timeout, input.reserve()).await, self.on_stall) {
                (Ok(Ok(permit)), _) => return permit.send(bytes),
                (Ok(Err(_)), _) => return,
                // While nothing is read, only a failed write reveals that the client is gone.
                (Err(_), OnStall::Wait) => self.reply(Outgoing::Ping(PING_ID)).await,
                (Err(_), OnStall::Reset) => {
                    tracing::warn!("closing a forwarded connection because the pod has stopped reading it");
                    self.reset(id);
                    return self.reply(Outgoing::Reset(id, ResetStatus::Cancel)).await;
                }
            }
        }
    }

    /// Ends a stream's input.
    pub fn finish(&mut self, id: u32) {
        if let Some(route) = self.routes.get_mut(&id) {
            route.input = None;
        }
    }

    /// Closes a stream in both directions. Its queued input can still be read.
    pub fn reset(&mut self, id: u32) {
        self.routes.remove(&id);
    }

    /// Sends a message ahead of all data. Waits only if the client has left thousands of replies unread.
    pub async fn reply(&self, message: Outgoing) {
        // The outbox is dropped only when the connection is ending.
        let _ = self.replies.send(message).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK: Bytes = Bytes::from_static(b"x");

    async fn open(router: &mut Router, outbox: &mut Outbox, acceptor: &mut Acceptor, id: u32) -> Stream {
        router.open(id, Headers::new()).await;
        assert_eq!(outbox.next().await, Some(Outgoing::Accept(id)));
        acceptor.accept().await.unwrap()
    }

    #[tokio::test]
    async fn a_stalled_stream_is_reset_and_the_others_continue() {
        let (mut router, mut outbox, mut acceptor) = new(OnStall::Reset);
        router.stall_timeout = Duration::from_millis(1);
        let stalled = open(&mut router, &mut outbox, &mut acceptor, 1).await;
        let mut other = open(&mut router, &mut outbox, &mut acceptor, 3).await;
        for _ in 0..2 * QUEUE_LEN {
            router.deliver(1, CHUNK).await;
        }
        router.deliver(3, CHUNK).await;
        assert_eq!(other.input.recv().await, Some(CHUNK));
        assert_eq!(outbox.next().await, Some(Outgoing::Reset(1, ResetStatus::Cancel)));
        stalled.output.closed().await;
    }

    #[tokio::test]
    async fn a_process_that_reads_late_loses_no_input() {
        let (mut router, mut outbox, mut acceptor) = new(OnStall::Wait);
        router.stall_timeout = Duration::from_millis(1);
        let mut stream = open(&mut router, &mut outbox, &mut acceptor, 1).await;
        let client = async move {
            for _ in 0..2 * QUEUE_LEN {
                router.deliver(1, CHUNK).await;
            }
        };
        let process = async {
            assert_eq!(outbox.next().await, Some(Outgoing::Ping(PING_ID)));
            let mut count = 0;
            while stream.input.recv().await.is_some() {
                count += 1;
            }
            count
        };
        assert_eq!(tokio::join!(client, process).1, 2 * QUEUE_LEN);
    }

    #[tokio::test]
    async fn streams_beyond_the_limit_are_refused_until_one_is_dropped() {
        let (mut router, mut outbox, mut acceptor) = new(OnStall::Reset);
        let mut streams = Vec::new();
        for id in 0..MAX_STREAMS as u32 {
            streams.push(open(&mut router, &mut outbox, &mut acceptor, id).await);
        }
        router.open(5001, Headers::new()).await;
        assert_eq!(outbox.next().await, Some(Outgoing::Reset(5001, ResetStatus::Refused)));
        streams.pop();
        open(&mut router, &mut outbox, &mut acceptor, 5003).await;
    }
}
