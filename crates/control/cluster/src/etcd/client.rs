//! The client of etcd. It uses one member at a time, and takes the next one when that fails. So every call may be repeated.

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

/// The next member is tried after this time, while the earlier attempts go on.
const STAGGER_DELAY: Duration = Duration::from_millis(100);
/// How long a call may take, or a connection with its log-in.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// For how long failed calls are repeated. An election in etcd takes less.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);

/// A client. Clones share the connection.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
}

struct Shared {
    spec: StoreSpec,
    address: Address,
    tls: Option<Arc<ClientConfig>>,
    /// The last attempt to connect, and when it ended.
    last: Mutex<Option<(Instant, Result<Connection>)>>,
}

/// A connection to one member.
#[derive(Clone)]
struct Connection {
    /// Its place in the list of members.
    member: usize,
    channel: Channel,
    token: Option<MetadataValue<Ascii>>,
    /// Cancelled when a call has failed, so that the others do not wait for their own failure.
    lost: CancellationToken,
}

impl Connection {
    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        // A member without a majority then refuses calls and ends watches. Otherwise they would wait.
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
    /// A client that connects on its first use.
    pub fn new(spec: &StoreSpec) -> Result<Self> {
        let address = Address::parse(spec)?.ok_or_else(|| Error::invalid("the embedded store is no etcd"))?;
        let tls = address.tls.then(|| tls::config(spec)).transpose()?;
        Ok(Self { shared: Arc::new(Shared { spec: spec.clone(), address, tls, last: Mutex::default() }) })
    }

    /// What all our keys begin with.
    pub fn prefix(&self) -> &str {
        &self.shared.address.prefix
    }

    /// Carries out `then` in one step if all conditions hold, and otherwise `otherwise`.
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

    /// Carries out operations in one step.
    pub async fn run(&self, ops: Vec<Op>) -> Result<TxnOutcome> {
        self.txn(Vec::new(), ops, Vec::new()).await
    }

    /// Follows the keys of a folder from a revision on.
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

    /// Makes a lease that lasts at least this long.
    pub async fn grant(&self, life: Duration) -> Result<i64> {
        let ttl = life.as_secs_f64().ceil() as i64;
        let grant = |connection: Connection| async move {
            let request = connection.request(LeaseGrantRequest { ttl });
            Ok(LeaseClient::new(connection.channel).lease_grant(request).await?.into_inner().id)
        };
        self.call(CALL_TIMEOUT, grant).await
    }

    /// Renews a lease. Returns from when on its new life counts, or `None` if it has run out. A member that takes longer than
    /// `limit` is given up.
    pub async fn renew(&self, id: i64, limit: Duration) -> Result<Option<Instant>> {
        let renew = |connection: Connection| async move {
            let (sent, request) = (Instant::now(), connection.request(stream::iter([LeaseId { id }])));
            let mut answers =
                LeaseClient::new(connection.channel).lease_keep_alive(request).await?.into_inner();
            let answer =
                answers.message().await?.ok_or_else(|| Status::unavailable("it does not renew leases"))?;
            // A stream that is dropped before its end is reset, and etcd logs that.
            answers.message().await?;
            Ok((answer.ttl > 0).then_some(sent))
        };
        self.call(limit, renew).await
    }

    /// Ends a lease, and so deletes its keys.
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

    /// The present connection, or one to the first member that works. Callers that wait meanwhile share the outcome.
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

    /// Connects to a member, and checks that it has a majority and lets us read.
    async fn connect(&self, member: usize) -> Result<Connection, MemberError> {
        let Shared { spec, address, tls, .. } = &*self.shared;
        let ((host, port), tls) = (address.members[member].clone(), tls.clone());
        let stream = open(host, port, tls).await.map_err(MemberError::Connect)?;
        // The channel must not connect again by itself, because another member may be the better choice then.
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
    #[error("no answer in time")]
    Timeout,
    #[error("{}", chain(.0))]
    Connect(io::Error),
    #[error("{}", chain(.0))]
    Transport(tonic::transport::Error),
    #[error("{}", reason(.0))]
    Status(Status),
    #[error("{} (does it expect TLS? see --store-cacert)", reason(.0))]
    MayNeedTls(Status),
}

/// The kind of an error that etcd itself has sent.
enum ServerError {
    NoLeader,
    Transient,
    NoSpace,
    Other,
}

/// Returns the kind and the text of an error from etcd, or `None` if the transport failed. etcd uses one gRPC code
/// for several of these errors, so its own client also tells them apart by their text (`rpctypes/error.go`).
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

/// Whether another attempt may succeed, at another member or with another token.
fn may_pass(status: &Status) -> bool {
    is_transport(status)
        || status.code() == Code::Unauthenticated
        || matches!(server_error(status), Some((ServerError::Transient, _)))
}

fn reason(status: &Status) -> String {
    match server_error(status) {
        Some((ServerError::NoLeader, _)) => "it has no majority".to_owned(),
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
            "waiting for room in etcd: its quota is used up, so it takes no writes. `etcdctl compact`, `etcdctl defrag` and \
             `etcdctl alarm disarm` make room; --auto-compaction-retention keeps it. `gantry swarm repair --store embedded` \
             goes on without etcd",
        );
    }
    if status.code() == Code::OutOfRange {
        return waiting(&[(member.to_owned(), MemberError::Status(status.clone()))]);
    }
    Error::internal(format!("etcd at {member} refuses: {}", reason(status)))
}

/// The outcome of a transaction.
pub struct TxnOutcome {
    /// Whether its conditions held.
    pub held: bool,
    /// The revision after it.
    pub revision: i64,
    /// What its reads found.
    pub found: Vec<KeyValue>,
    /// Whether a read stopped at its limit.
    pub more: bool,
}

/// Changes of keys, in the order of their revisions.
pub struct Watch {
    answers: Streaming<WatchResponse>,
    lost: CancellationToken,
}

/// Why a watch has ended.
#[derive(Debug, thiserror::Error)]
pub enum WatchError {
    /// etcd no longer has the next revision.
    #[error("the history is compacted")]
    Compacted,
    /// etcd has cancelled the watch.
    #[error("{cancel_reason}")]
    Cancelled {
        /// As etcd has sent it.
        cancel_reason: String,
    },
    /// The call has failed.
    #[error("{}", reason(.0))]
    Status(Status),
    /// The stream has ended, or another call has given up the connection.
    #[error("the connection has ended")]
    Disconnected,
}

impl Watch {
    /// The next changes, or why there will be none. Nothing is lost if this is cancelled.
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

/// The first key after all those of a folder, whose name ends with a slash.
pub fn end_of(dir: &str) -> String {
    format!("{}0", dir.strip_suffix('/').unwrap_or(dir))
}

/// Reads a key.
pub fn get(key: &str) -> Op {
    range(key, "", 0, 0)
}

/// Reads the keys from one up to another, as they were at a revision. 0 is no limit, and the newest revision.
pub fn range(from: &str, to: &str, limit: i64, revision: i64) -> Op {
    Op::RequestRange(RangeRequest { key: from.to_owned(), range_end: to.to_owned(), limit, revision })
}

/// Writes a key. It ends with its lease, unless that is 0.
pub fn put(key: &str, value: impl Into<Vec<u8>>, lease: i64) -> Op {
    Op::RequestPut(PutRequest { key: key.to_owned(), value: value.into(), lease })
}

/// Deletes the keys from one up to another, or only the first if `to` is empty.
pub fn delete(from: &str, to: &str) -> Op {
    Op::RequestDeleteRange(DeleteRangeRequest { key: from.to_owned(), range_end: to.to_owned() })
}

fn compare(key: &str, target: Target, expected: Expected) -> Compare {
    Compare { target: target.into(), key: key.to_owned(), expected: Some(expected) }
}

/// The key must not exist.
pub fn absent(key: &str) -> Compare {
    compare(key, Target::Create, Expected::CreateRevision(0))
}

/// The key must have this value.
pub fn holds(key: &str, value: impl Into<Vec<u8>>) -> Compare {
    compare(key, Target::Value, Expected::Value(value.into()))
}

/// The key must have this lease.
pub fn leased(key: &str, lease: i64) -> Compare {
    compare(key, Target::Lease, Expected::Lease(lease))
}
