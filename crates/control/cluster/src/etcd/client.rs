//! An etcd client that uses one etcd member at a time and fails over to the next. Every request must be
//! idempotent because it may be retried.

use super::proto::auth_client::AuthClient;
use super::proto::compare::{Expected, Target};
use super::proto::kv_client::KvClient;
use super::proto::lease_client::LeaseClient;
use super::proto::request_op::Request as Op;
use super::proto::watch_client::WatchClient;
use super::proto::{
    AuthenticateRequest, Compare, DeleteRangeRequest, Event, KeyValue, LeaseGrantRequest, LeaseId,
    PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use super::tls;
use crate::config::store_spec::Address;
use crate::error::{Error, Result, chain};
use crate::rpc::dial::MAX_MESSAGE_BYTES;
use crate::rpc::status::{cause_of, is_transport};
use futures_util::stream::{self, StreamExt};
use futures_util::{TryFutureExt, future};
use gantry_model::store::StoreSpec;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, Streaming};

/// Delay before connecting to the next etcd member. Earlier connection attempts continue in parallel.
const STAGGER_DELAY: Duration = Duration::from_millis(100);
/// Timeout for one request, or for connecting and authenticating.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long failed requests are retried. Long enough to cover an etcd election.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);

/// An etcd client. Clones share the connection.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
}

struct Shared {
    spec: StoreSpec,
    address: Address,
    tls: Option<Arc<ClientConfig>>,
    /// Completion time and result of the last connection attempt.
    last: Mutex<Option<(Instant, Result<Connection>)>>,
}

/// A connection to one member.
#[derive(Clone)]
struct Connection {
    /// Index into the member list.
    member: usize,
    channel: Channel,
    token: Option<MetadataValue<Ascii>>,
    /// Canceled when a request fails, so that concurrent requests fail fast.
    lost: CancellationToken,
}

impl Connection {
    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        // Makes a member without quorum reject requests and close watches instead of blocking.
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }

    async fn txn(self, txn: TxnRequest) -> Result<TxnResponse, Status> {
        let mut client = KvClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
        client.txn(self.request(txn)).await.map(tonic::Response::into_inner)
    }
}

impl Client {
    /// Creates a client that connects on first use.
    pub fn new(spec: &StoreSpec) -> Result<Self> {
        let address = Address::parse(spec)?
            .ok_or_else(|| Error::invalid("expected an etcd store, not the embedded store"))?;
        let tls = address.tls.then(|| tls::config(spec)).transpose()?;
        Ok(Self { shared: Arc::new(Shared { spec: spec.clone(), address, tls, last: Mutex::default() }) })
    }

    /// Returns the key prefix.
    pub fn prefix(&self) -> &str {
        &self.shared.address.prefix
    }

    /// Runs an atomic transaction. If all conditions in `when` hold, etcd executes the operations in `then`.
    /// If any condition fails, etcd executes the operations in `otherwise`.
    pub async fn txn(&self, when: Vec<Compare>, then: Vec<Op>, otherwise: Vec<Op>) -> Result<TxnOutcome> {
        let wrap = |ops: Vec<Op>| ops.into_iter().map(|op| RequestOp { request: Some(op) }).collect();
        let txn = TxnRequest { compare: when, success: wrap(then), failure: wrap(otherwise) };
        let answer = self.call(CALL_TIMEOUT, |connection| connection.txn(txn.clone())).await?;
        let ranges = answer.responses.into_iter().filter_map(|response| response.response_range);
        let (mut found, mut more) = (Vec::new(), false);
        for range in ranges {
            found.extend(range.kvs);
            more |= range.more;
        }
        let revision = answer.header.map_or(0, |header| header.revision);
        Ok(TxnOutcome { held: answer.succeeded, revision, found, more })
    }

    /// Runs `ops` in one unconditional transaction.
    pub async fn run(&self, ops: Vec<Op>) -> Result<TxnOutcome> {
        self.txn(Vec::new(), ops, Vec::new()).await
    }

    /// Watches all keys under `dir`, starting at `start_revision`.
    pub async fn watch(&self, dir: &str, start_revision: i64) -> Result<Watch> {
        let create = WatchCreateRequest { key: dir.to_owned(), range_end: end_of(dir), start_revision };
        let open = |connection: Connection| {
            let first = WatchRequest { create_request: Some(create.clone()) };
            let request = connection.request(stream::iter([first]).chain(stream::pending()));
            async move {
                let mut client =
                    WatchClient::new(connection.channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
                Ok(Watch { answers: client.watch(request).await?.into_inner(), lost: connection.lost })
            }
        };
        self.call(CALL_TIMEOUT, open).await
    }

    /// Grants a lease with a TTL of at least `life` and returns its ID.
    pub async fn grant(&self, life: Duration) -> Result<i64> {
        let ttl = life.as_secs_f64().ceil() as i64;
        let grant = |connection: Connection| async move {
            let request = connection.request(LeaseGrantRequest { ttl });
            Ok(LeaseClient::new(connection.channel).lease_grant(request).await?.into_inner().id)
        };
        self.call(CALL_TIMEOUT, grant).await
    }

    /// Renews a lease. Returns the time at which the renewal was sent, from which the caller can compute the
    /// new expiry. If the lease has already expired, returns `None`. If an etcd member does not respond
    /// within `limit`, tries a different member.
    pub async fn renew(&self, id: i64, limit: Duration) -> Result<Option<Instant>> {
        let renew = |connection: Connection| async move {
            let (sent, request) = (Instant::now(), connection.request(stream::iter([LeaseId { id }])));
            let mut answers =
                LeaseClient::new(connection.channel).lease_keep_alive(request).await?.into_inner();
            let answer = answers
                .message()
                .await?
                .ok_or_else(|| Status::unavailable("no response to the lease renewal"))?;
            // Drain the stream: dropping it early causes a reset that etcd logs.
            answers.message().await?;
            Ok((answer.ttl > 0).then_some(sent))
        };
        self.call(limit, renew).await
    }

    /// Revokes a lease, which deletes its keys.
    pub async fn revoke(&self, id: i64) -> Result<()> {
        let revoke = |connection: Connection| async move {
            let request = connection.request(LeaseId { id });
            LeaseClient::new(connection.channel).lease_revoke(request).await.map(drop)
        };
        self.call(CALL_TIMEOUT, revoke).await
    }

    async fn call<T, F>(&self, limit: Duration, ask: impl Fn(Connection) -> F) -> Result<T>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let begun = Instant::now();
        loop {
            let error = match self.connection().await {
                Ok(connection) => {
                    let (lost, member) = (connection.lost.clone(), self.name(connection.member));
                    let cause = match lost
                        .run_until_cancelled(tokio::time::timeout(limit, ask(connection)))
                        .await
                    {
                        Some(Ok(Ok(answer))) => return Ok(answer),
                        Some(Ok(Err(status))) if !may_pass(&status) => return Err(refusal(&member, &status)),
                        Some(Ok(Err(status))) => MemberError::Status(status),
                        Some(Err(_)) | None => MemberError::Timeout,
                    };
                    lost.cancel();
                    waiting(&[(member, cause)])
                }
                Err(error) => error,
            };
            if begun.elapsed() > RETRY_TIMEOUT {
                return Err(error);
            }
            tokio::time::sleep(STAGGER_DELAY / 2).await;
        }
    }

    fn name(&self, member: usize) -> String {
        let (host, port) = &self.shared.address.members[member];
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    /// Returns the current connection, or connects to the first healthy member. Concurrent callers share the
    /// result.
    async fn connection(&self) -> Result<Connection> {
        let asked = Instant::now();
        let mut last = self.shared.last.lock().await;
        let first = match &*last {
            Some((_, Ok(connection))) if !connection.lost.is_cancelled() => return Ok(connection.clone()),
            Some((ended, Err(error))) if *ended + STAGGER_DELAY > asked => return Err(error.clone()),
            Some((_, Ok(connection))) => connection.member + 1,
            _ => 0,
        };
        let count = self.shared.address.members.len();
        let attempt = |turn: usize| async move {
            let member = (first + turn) % count;
            tokio::time::sleep(STAGGER_DELAY * u32::try_from(turn).unwrap_or(u32::MAX)).await;
            let tried = tokio::time::timeout(CALL_TIMEOUT, self.connect(member)).await;
            tried.unwrap_or(Err(MemberError::Timeout)).map_err(|reason| (self.name(member), reason))
        };
        let mut attempts: stream::FuturesUnordered<_> = (0..count).map(attempt).collect();
        let mut failures: Vec<(String, MemberError)> = Vec::new();
        let made = loop {
            match attempts.next().await {
                Some(Ok(connection)) => break Ok(connection),
                Some(Err(failure)) => failures.push(failure),
                None => {
                    failures.sort_by(|(one, _), (other, _)| one.cmp(other));
                    break Err(waiting(&failures));
                }
            }
        };
        *last = Some((Instant::now(), made.clone()));
        made
    }

    /// Connects to an etcd member. Verifies that the member is part of a quorum and that this client has read
    /// access.
    async fn connect(&self, member: usize) -> Result<Connection, MemberError> {
        let Shared { spec, address, tls, .. } = &*self.shared;
        let ((host, port), tls) = (address.members[member].clone(), tls.clone());
        let stream = open(host, port, tls).await.map_err(MemberError::Connect)?;
        // Prevent automatic reconnection, because failing over to another member may be better.
        let mut stream = Some(TokioIo::new(stream));
        let once = tower::service_fn(move |_| {
            future::ready(stream.take().ok_or(io::Error::other("connection lost")))
        });
        let endpoint =
            Endpoint::from_shared(format!("http://{}", self.name(member))).map_err(MemberError::Transport)?;
        let channel = endpoint.connect_with_connector(once).await.map_err(MemberError::Transport)?;
        let mut connection = Connection { member, channel, token: None, lost: CancellationToken::new() };
        if !spec.user.is_empty() {
            let login = AuthenticateRequest { name: spec.user.clone(), password: spec.password.clone() };
            let mut client = AuthClient::new(connection.channel.clone());
            let answer = client.authenticate(connection.request(login)).map_err(MemberError::Status).await?;
            connection.token = answer.into_inner().token.parse().ok();
        }
        let probe = RequestOp { request: Some(get(&format!("{}/", address.prefix))) };
        match connection.clone().txn(TxnRequest { success: vec![probe], ..TxnRequest::default() }).await {
            Ok(_) => Ok(connection),
            Err(status) if address.tls || server_error(&status).is_some() => Err(MemberError::Status(status)),
            Err(status) => Err(MemberError::MayNeedTls(status)),
        }
    }
}

type Stream = Either<TcpStream, tokio_rustls::client::TlsStream<TcpStream>>;

async fn open(host: String, port: u16, tls: Option<Arc<ClientConfig>>) -> io::Result<Stream> {
    let stream = TcpStream::connect((host.as_str(), port)).await?;
    stream.set_nodelay(true)?;
    let Some(config) = tls else { return Ok(Either::Left(stream)) };
    let name = ServerName::try_from(host).map_err(io::Error::other)?;
    let shaken = tokio_rustls::TlsConnector::from(config).connect(name, stream).await;
    shaken.map(Either::Right).map_err(|e| io::Error::other(format!("TLS handshake: {e}")))
}

/// Why a member could not be used.
#[derive(Debug, thiserror::Error)]
enum MemberError {
    #[error("timed out")]
    Timeout,
    #[error("{}", chain(.0))]
    Connect(io::Error),
    #[error("{}", chain(.0))]
    Transport(tonic::transport::Error),
    #[error("{}", reason(.0))]
    Status(Status),
    #[error("{} (if etcd requires TLS, set --store-cacert)", reason(.0))]
    MayNeedTls(Status),
}

/// Category of an error returned by the etcd server.
enum ServerError {
    NoLeader,
    Transient,
    NoSpace,
    Other,
}

/// Returns the kind and message of an etcd server error. If `status` is a transport error, returns `None`.
///
/// Several etcd errors share the same gRPC code, so the kind is derived from the message text. The official
/// client does the same (`rpctypes/error.go`).
fn server_error(status: &Status) -> Option<(ServerError, &str)> {
    let text = status.message().strip_prefix("etcdserver: ")?;
    let kind = match text {
        "no leader" => ServerError::NoLeader,
        "too many requests" | "revision of auth store is old" => ServerError::Transient,
        "mvcc: database space exceeded" => ServerError::NoSpace,
        _ => ServerError::Other,
    };
    Some((kind, text))
}

/// Returns whether a failed request may succeed if it is retried on another etcd member or with a new auth
/// token.
fn may_pass(status: &Status) -> bool {
    is_transport(status)
        || status.code() == Code::Unauthenticated
        || matches!(server_error(status), Some((ServerError::Transient, _)))
}

fn reason(status: &Status) -> String {
    match server_error(status) {
        Some((ServerError::NoLeader, _)) => "no quorum".to_owned(),
        Some((_, text)) => text.to_owned(),
        None => cause_of(status),
    }
}

fn waiting(failures: &[(String, MemberError)]) -> Error {
    let each: Vec<String> = failures.iter().map(|(member, reason)| format!("{member}: {reason}")).collect();
    Error::unavailable(format!("waiting for etcd ({})", each.join("; ")))
}

fn refusal(member: &str, status: &Status) -> Error {
    if matches!(server_error(status), Some((ServerError::NoSpace, _))) {
        return Error::internal(
            "etcd has exceeded its space quota and rejects writes. To recover, run (1) `etcdctl compact`, \
             (2) `etcdctl defrag`, (3) `etcdctl alarm disarm`. To keep etcd from filling up again, set \
             etcd's --auto-compaction-retention flag. To continue without etcd instead, run `gantry swarm \
             repair --store embedded`",
        );
    }
    if status.code() == Code::OutOfRange {
        return waiting(&[(member.to_owned(), MemberError::Status(status.clone()))]);
    }
    Error::internal(format!("etcd at {member} rejected the request: {}", reason(status)))
}

/// The outcome of a transaction.
pub struct TxnOutcome {
    /// Whether the transaction's conditions held.
    pub held: bool,
    /// etcd revision after the transaction.
    pub revision: i64,
    /// Key-value pairs returned by the range operations.
    pub found: Vec<KeyValue>,
    /// Whether a range result was truncated by its limit.
    pub more: bool,
}

/// A stream of key events in revision order.
pub struct Watch {
    answers: Streaming<WatchResponse>,
    lost: CancellationToken,
}

/// Why a watch has ended.
#[derive(Debug, thiserror::Error)]
pub enum WatchError {
    /// The next revision that the watch needs was removed by etcd compaction.
    #[error("the revision has been compacted")]
    Compacted,
    /// etcd canceled the watch.
    #[error("{cancel_reason}")]
    Cancelled {
        /// Reason reported by etcd.
        cancel_reason: String,
    },
    /// The RPC failed.
    #[error("{}", reason(.0))]
    Status(Status),
    /// The stream ended, or another request marked the connection as lost.
    #[error("connection closed")]
    Disconnected,
}

impl Watch {
    /// Waits for the next events. Cancel safe.
    pub async fn next(&mut self) -> Result<Vec<Event>, WatchError> {
        let cause = match self.lost.run_until_cancelled(self.answers.message()).await {
            Some(Ok(Some(answer))) if !answer.canceled => return Ok(answer.events),
            Some(Ok(Some(answer))) if answer.compact_revision > 0 => {
                return Err(WatchError::Compacted);
            }
            Some(Ok(Some(answer))) => WatchError::Cancelled { cancel_reason: answer.cancel_reason },
            Some(Err(status)) => WatchError::Status(status),
            Some(Ok(None)) | None => WatchError::Disconnected,
        };
        self.lost.cancel();
        Err(cause)
    }
}

/// Returns the exclusive upper bound of the key range that covers every key under `dir`. `dir` must end with
/// a slash.
pub fn end_of(dir: &str) -> String {
    format!("{}0", dir.strip_suffix('/').unwrap_or(dir))
}

/// Builds an operation that reads one key.
pub fn get(key: &str) -> Op {
    range(key, "", 0, 0)
}

/// Builds an operation that reads the keys in `from..to`. A `limit` of 0 is unlimited, and a `revision` of 0
/// is the latest.
pub fn range(from: &str, to: &str, limit: i64, revision: i64) -> Op {
    Op::RequestRange(RangeRequest { key: from.to_owned(), range_end: to.to_owned(), limit, revision })
}

/// Builds an operation that writes a key. If `lease` is nonzero, etcd deletes the key when that lease
/// expires.
pub fn put(key: &str, value: impl Into<Vec<u8>>, lease: i64) -> Op {
    Op::RequestPut(PutRequest { key: key.to_owned(), value: value.into(), lease })
}

/// Builds an operation that deletes the keys in `from..to`, or only `from` if `to` is empty.
pub fn delete(from: &str, to: &str) -> Op {
    Op::RequestDeleteRange(DeleteRangeRequest { key: from.to_owned(), range_end: to.to_owned() })
}

fn compare(key: &str, target: Target, expected: Expected) -> Compare {
    Compare { target: target.into(), key: key.to_owned(), expected: Some(expected) }
}

/// Builds a condition that `key` does not exist.
pub fn absent(key: &str) -> Compare {
    compare(key, Target::Create, Expected::CreateRevision(0))
}

/// Builds a condition that `key` equals `value`.
pub fn holds(key: &str, value: impl Into<Vec<u8>>) -> Compare {
    compare(key, Target::Value, Expected::Value(value.into()))
}

/// Builds a condition that `key` is attached to `lease`.
pub fn leased(key: &str, lease: i64) -> Compare {
    compare(key, Target::Lease, Expected::Lease(lease))
}
