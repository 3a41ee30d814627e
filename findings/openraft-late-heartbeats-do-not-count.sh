#!/usr/bin/env bash
# openraft 0.10.0-alpha.37: `heartbeat_interval` is also the time limit of each heartbeat. An answer that comes later does not count,
# even if it is far within the election timeout. So an idle leader refuses writes although its follower answers every call.
# Answers to entries have no such limit: under the same delay, a leader that is kept busy takes all writes.
#
# Two voters in one process, a heartbeat each 100 ms, an election timeout of 1.5 to 2 s. Each phase takes four seconds.
#
# Seen on 2026-12-29:
#   delay 0 ms, idle: write ok
#   delay 200 ms, busy: write ok
#   delay 200 ms, idle: write refused
#   delay 0 ms, idle: write ok
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
mkdir src
cat >Cargo.toml <<'TOML'
[package]
name = "probe"
edition = "2024"
[dependencies]
openraft = { version = "=0.10.0-alpha.37", default-features = false, features = ["tokio-rt"] }
openraft-macros = "=0.10.0-alpha.37"
openraft-memstore = "=0.10.0-alpha.37"
tokio = { version = "1", features = ["macros", "rt-multi-thread", "time"] }
[profile.dev]
debug = false
TOML
cat >src/main.rs <<'RUST'
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{Config, Raft};
use openraft_memstore::{ClientRequest, MemStateMachine, TypeConfig as C, new_mem_store};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

static NODES: [OnceLock<Raft<C, Arc<MemStateMachine>>>; 2] = [const { OnceLock::new() }; 2];
static DELAY: AtomicU64 = AtomicU64::new(0);

struct To(usize);

impl RaftNetworkFactory<C> for To {
    type Network = To;
    async fn new_client(&mut self, id: u64, _: &()) -> To {
        To(id as usize)
    }
}

impl RaftNetworkV2<C> for To {
    type SnapshotData = std::io::Cursor<Vec<u8>>;
    async fn append_entries(&mut self, call: AppendEntriesRequest<C>, _: RPCOption) -> Result<AppendEntriesResponse<C>, RPCError<C>> {
        let answer = NODES[self.0].wait().append_entries(call).await.unwrap();
        tokio::time::sleep(Duration::from_millis(DELAY.load(Relaxed))).await;
        Ok(answer)
    }
    async fn vote(&mut self, call: VoteRequest<C>, _: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        Ok(NODES[self.0].wait().vote(call).await.unwrap())
    }
    async fn full_snapshot(
        &mut self,
        _: VoteOf<C>,
        _: SnapshotOf<C, Self::SnapshotData>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        unreachable!("the log is short")
    }
}

#[tokio::main]
async fn main() {
    let config = Config { heartbeat_interval: 100, election_timeout_min: 1500, election_timeout_max: 2000, ..Config::default() };
    let config = Arc::new(config.validate().unwrap());
    for (id, place) in (0..).zip(&NODES) {
        let (log, machine) = new_mem_store();
        let _ = place.set(Raft::new(id, config.clone(), To(0), log, machine).await.unwrap());
    }
    let leader = NODES[0].wait();
    leader.initialize(std::collections::BTreeSet::from([0, 1])).await.unwrap();
    let write = || leader.client_write(ClientRequest { client: "a".into(), serial: 0, status: "b".into() });
    for (delay, load) in [(0, "idle"), (200, "busy"), (200, "idle"), (0, "idle")] {
        DELAY.store(delay, Relaxed);
        let begun = Instant::now();
        while begun.elapsed().as_secs() < 4 {
            match load {
                "busy" => drop(write().await.unwrap()),
                _ => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
        println!("delay {delay} ms, {load}: write {}", if write().await.is_ok() { "ok" } else { "refused" });
    }
}
RUST
CARGO_TARGET_DIR=$folder/target cargo run --quiet | tee seen
[ "$(awk '{print $NF}' seen | xargs)" = "ok ok refused ok" ]
