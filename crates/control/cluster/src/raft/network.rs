//! Raft RPCs to other managers. TLS verifies the peer's node ID, so the connection fails if a different node
//! has taken over the peer's address.

use super::append_response::AppendResponse;
use super::state_machine::{Snapshot, SnapshotMeta};
use super::{Member, Types, VoteOf};
use crate::proto::Payload;
use crate::proto::raft_client::RaftClient;
use crate::rpc::dial::{Callee, Dialer, MAX_MESSAGE_BYTES};
use crate::rpc::link::{Link, LinkError};
use crate::rpc::status::{cause_of, is_transport};
use bytes::Bytes;
use gantry_model::id::NodeId;
use openraft::OptionalSend;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::error::Elapsed;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// gRPC header that carries the caller's store generation.
pub const GENERATION_HEADER: &str = "gantry-generation";
/// Size of each snapshot chunk.
const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;
/// Minimum RPC timeout. openraft suggests one heartbeat interval, which is too short for slow disks, high
/// latency or heavy load.
const MIN_CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Time added to the RPC timeout for each byte in the request. With a fixed timeout, a large log entry would
/// time out on every attempt and be resent forever.
const TIMEOUT_PER_BYTE: Duration = Duration::from_micros(1);
/// Delay before retrying an unresponsive node.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a new connection stays open without a client. It exceeds the timeouts of connecting.
const MIN_LINK_LIFETIME: Duration = Duration::from_secs(10);

/// Factory for [`Peer`] clients. Clients for the same node share a connection. Snapshots use a separate
/// connection so that they do not delay other RPCs.
#[derive(Clone)]
pub struct Network {
    dialer: Dialer,
    generation: u64,
    links: Arc<Mutex<Links>>,
}

/// Open connections to other managers, keyed by node ID, address and purpose.
type Links = BTreeMap<(NodeId, String, Purpose), Weak<Link>>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Purpose {
    Talk,
    Snapshots,
}

impl Network {
    /// Creates the Raft client factory for the given store generation.
    pub fn new(dialer: Dialer, generation: u64) -> Self {
        Self { dialer, generation, links: Arc::default() }
    }

    fn peer(&self, target: NodeId, node: &Member, purpose: Purpose) -> Peer {
        let mut links = self.links.lock();
        links.retain(|_, link| link.strong_count() > 0);
        let key = (target.clone(), node.addr.clone(), purpose);
        if let Some(link) = links.get(&key).and_then(Weak::upgrade) {
            return Peer { link, generation: self.generation };
        }
        let link = Link::open(self.dialer.clone(), node.addr.clone(), Callee::Node(target));
        links.insert(key, Arc::downgrade(&link));
        // A candidate drops its clients after each round. If that ended the handshake, managers whose
        // handshake takes longer than a round would never elect a leader.
        let kept = Arc::clone(&link);
        gantry_task::spawn(async move {
            tokio::time::sleep(MIN_LINK_LIFETIME).await;
            drop(kept);
        });
        Peer { link, generation: self.generation }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: NodeId, node: &Member) -> Peer {
        self.peer(target, node, Purpose::Talk)
    }

    async fn new_snapshot_client(&mut self, target: NodeId, node: &Member) -> Peer {
        self.peer(target, node, Purpose::Snapshots)
    }
}

/// Raft client for one other manager.
pub struct Peer {
    link: Arc<Link>,
    generation: u64,
}

/// Header message that precedes the snapshot chunks.
#[derive(Serialize, Deserialize)]
pub struct SnapshotHead {
    /// The leader's vote.
    pub vote: VoteOf<Types>,
    /// Log position and membership.
    pub meta: SnapshotMeta,
}

impl Peer {
    /// Returns a gRPC client for the peer, waiting up to `limit` if the connection is still being
    /// established.
    async fn client(&self, limit: Duration) -> Result<RaftClient<Channel>, RPCError<Types>> {
        let channel = self
            .link
            .channel(limit)
            .await
            .map_err(|e| RPCError::Unreachable(Unreachable::from_string(e.to_string())))?;
        Ok(RaftClient::new(channel)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES))
    }

    /// Updates the link's health from an RPC result.
    fn record_result<T>(&self, called: Result<Result<T, Status>, Elapsed>) -> Result<T, RPCError<Types>> {
        match called {
            Ok(Ok(reply)) => {
                self.link.answered();
                Ok(reply)
            }
            Ok(Err(status)) => {
                if is_transport(&status) {
                    self.link.broken(LinkError::Transport(status.clone()));
                } else {
                    self.link.answered();
                }
                Err(failed(&status))
            }
            Err(elapsed) => {
                self.link.silent();
                Err(RPCError::Unreachable(Unreachable::new(&elapsed)))
            }
        }
    }
}

fn request<T>(message: T, generation: u64, limit: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(GENERATION_HEADER, generation.into());
    request.set_timeout(limit);
    request
}

fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, RPCError<Types>> {
    serde_json::to_vec(value).map_err(|e| RPCError::Network(NetworkError::new(&e)))
}

fn decode<T: DeserializeOwned>(payload: &Payload) -> Result<T, RPCError<Types>> {
    crate::json::from_slice(&payload.data).map_err(|e| RPCError::Network(NetworkError::new(&e)))
}

/// Maps an RPC failure to `Unreachable`, which makes openraft back off.
fn failed(status: &Status) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::from_string(cause_of(status)))
}

macro_rules! call {
    ($self:ident, $method:ident, $message:expr, $option:expr) => {{
        let mut client = $self.client($option.hard_ttl()).await?;
        let data = encode(&$message)?;
        let limit = $option.hard_ttl().max(MIN_CALL_TIMEOUT)
            + TIMEOUT_PER_BYTE * u32::try_from(data.len()).unwrap_or(u32::MAX);
        let call = client.$method(request(Payload { data }, $self.generation, limit));
        // The timeout header only informs the peer. The local timer also covers a dead peer.
        let reply = $self.record_result(tokio::time::timeout(limit, call).await)?;
        decode(reply.get_ref())
    }};
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let appended: AppendResponse = call!(self, append, rpc, option)?;
        let impossible =
            || NetworkError::from_string("the follower reported a conflict at the start of the log");
        appended.result(rpc.prev_log_id, rpc.last_log_id()).ok_or_else(|| RPCError::Network(impossible()))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        call!(self, vote, rpc, option)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        call!(self, pre_vote, rpc, option)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let mut client = self.client(option.hard_ttl()).await?;
        let head = encode(&SnapshotHead { vote, meta: snapshot.meta })?;
        let body = snapshot.snapshot;
        let parts = (0..body.len())
            .step_by(SNAPSHOT_CHUNK_BYTES)
            .map(move |from| body.slice(from..body.len().min(from + SNAPSHOT_CHUNK_BYTES)).to_vec());
        let stream =
            futures_util::stream::iter(std::iter::once(head).chain(parts).map(|data| Payload { data }));
        let request = request(stream, self.generation, option.hard_ttl());
        let call = tokio::time::timeout(option.hard_ttl(), client.snapshot(request));
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = call => Ok(decode(self.record_result(sent)?.get_ref())?),
        }
    }

    /// Returns a constant backoff. Retries are cheap because the link handles reconnection itself.
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_DELAY)))
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        call!(self, transfer_leader, req, option)
    }
}
