//! Joins a playground's nodes into a cluster through the public API.

use super::{Error, Node, Playground};
use crate::client::{Client, TypedEndpoint};
use crate::host::Host;
use gantry_api::swarm::{InitBody, JoinBody};
use gantry_endpoints::docker::{InitSwarm, InspectSwarm, JoinSwarm, ListNodes, Ping};
use gantry_model::error::chain;
use gantry_model::node::NodeState;
use std::time::{Duration, Instant};

/// Maximum number of managers. Further nodes join as workers.
const MANAGERS: usize = 3;
const PORT: u16 = gantry_model::ports::CLUSTER;
/// Heartbeat period in nanoseconds. Playgrounds use a shorter period than Docker's default of 5 s to detect
/// failed nodes sooner.
const HEARTBEAT_NANOS: i64 = 2_000_000_000;

/// Initializes the cluster on the first node and joins the others to it.
pub(super) fn form(playground: &Playground, say: &dyn Fn(&str)) -> Result<(), Error> {
    let first = playground.node(1)?;
    let (listen_addr, data_path_addr) = (format!("{}:{PORT}", first.address), first.address.to_string());
    let mut body =
        InitBody { advertise_addr: listen_addr.clone(), listen_addr, data_path_addr, ..InitBody::default() };
    body.spec.dispatcher.heartbeat_period = HEARTBEAT_NANOS;
    request(first, "initialize the cluster", InitSwarm { body })?;
    say(&format!("{} initialized the cluster", first.hostname));
    let tokens = request(first, "read the join tokens", InspectSwarm {})?.join_tokens;
    for node in &playground.nodes[1..] {
        let (role, token) =
            if node.number <= MANAGERS { ("manager", &tokens.manager) } else { ("worker", &tokens.worker) };
        join(node, &[&format!("{}:{PORT}", first.address)], token, "active")?;
        say(&format!("{} joined as {role}", node.hostname));
    }
    wait_until_ready(playground)
}

/// Joins a node to the cluster of `managers`.
pub(super) fn join(node: &Node, managers: &[&str], token: &str, availability: &str) -> Result<(), Error> {
    let address = format!("{}:{PORT}", node.address);
    let body = JoinBody {
        listen_addr: address.clone(),
        advertise_addr: address,
        data_path_addr: node.address.to_string(),
        remote_addrs: managers.iter().map(|it| (*it).to_owned()).collect(),
        join_token: token.into(),
        availability: availability.into(),
    };
    request(node, "join the cluster", JoinSwarm { body })
}

fn wait_until_ready(playground: &Playground) -> Result<(), Error> {
    let first = playground.node(1)?;
    let start = Instant::now();
    loop {
        let nodes = request(first, "list the nodes", ListNodes::default())?;
        let count = nodes.iter().filter(|node| node.status.state == NodeState::Ready).count();
        if count == playground.nodes.len() {
            return Ok(());
        }
        if start.elapsed() > Duration::from_secs(60) {
            let reason = format!("only {count} of {} nodes are ready after a minute", playground.nodes.len());
            return Err(daemon_error(first, reason));
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Returns whether a node's daemon responds.
pub(super) fn answers(node: &Node) -> bool {
    node.socket.exists() && answers_text(node)
}

/// Waits until the daemon responds, failing early if it exits.
pub(super) fn wait_for_answer(node: &Node, limit: Duration) -> Result<(), Error> {
    let start = Instant::now();
    while !answers_text(node) {
        if node.daemon.as_ref().is_some_and(|d| !d.is_alive()) {
            return Err(daemon_error(node, "the daemon exited".to_owned()));
        }
        if start.elapsed() > limit {
            return Err(daemon_error(
                node,
                format!("the daemon did not respond within {} s", limit.as_secs()),
            ));
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

/// Returns whether the daemon responds to a ping. Only the HTTP status is checked, because the response body
/// is not JSON.
fn answers_text(node: &Node) -> bool {
    block_on(async { Client::new(Host::Unix(node.socket.clone())).send(Ping {}).await.is_ok() })
}

fn daemon_error(node: &Node, reason: String) -> Error {
    let text = std::fs::read_to_string(&node.log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    let tail = lines[lines.len().saturating_sub(12)..].join("\n");
    Error::Daemon { node: node.hostname.clone(), reason, log: node.log.clone(), tail }
}

fn request<E: TypedEndpoint + Send>(
    node: &Node,
    operation: &'static str,
    endpoint: E,
) -> Result<gantry_endpoints::Output<E>, Error>
where
    gantry_endpoints::Output<E>: Send,
{
    let outcome = block_on(async { Client::new(Host::Unix(node.socket.clone())).call(endpoint).await });
    outcome.map_err(|error| Error::Request { operation, node: node.hostname.clone(), reason: chain(&error) })
}

/// Runs a future to completion on a dedicated thread with its own runtime, which makes this function safe to
/// call from async code.
fn block_on<T: Send>(future: impl Future<Output = T> + Send) -> T {
    std::thread::scope(|scope| {
        let work = scope.spawn(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            // This fails only on resource exhaustion, which is not recoverable.
            runtime.unwrap_or_else(|e| panic!("failed to start the async runtime: {e}")).block_on(future)
        });
        work.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
