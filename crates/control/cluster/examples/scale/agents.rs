//! Simulated agents. Each joins with its own key, holds a session over TLS, sends heartbeats and reports that
//! its tasks have reached their desired state. It reads only its own tasks from the leader's updates.

use crate::Outcome;
use crate::applications::DOOMED_LABEL;
use gantry_cluster::identity::files::NodeIdentity;
use gantry_cluster::identity::{ca, tls};
use gantry_model::id::TaskId;
use gantry_model::node::{NodeDescription, NodePlatform, NodeResources};
use gantry_model::task::{TaskState, TaskStatus};
use gantry_model::task_volume::{Inventory, LocalVolume, inventory_key};
use hyper_util::rt::TokioIo;
use proto::dispatcher_client::DispatcherClient;
use proto::identity_client::IdentityClient;
use proto::{HeartbeatRequest, IssueRequest, Payload, RootRequest, SessionRequest, StatusRequest};
use rustls::ClientConfig;
use serde::Deserialize;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint};

#[allow(clippy::all)]
mod proto {
    tonic::include_proto!("gantry.cluster.v1");
}

/// Maximum number of agents joining concurrently.
const JOIN_CONCURRENCY: usize = 64;

/// Runs agents until the process is killed. The process with the first agent is the one that fails.
pub async fn run(leader: &str, token: &str, numbers: std::ops::Range<u32>) -> Outcome {
    let is_doomed = numbers.start == 0;
    let mut client = IdentityClient::new(connect(leader, tls::unverified_config()?).await?);
    let root = client.get_root(RootRequest {}).await?.into_inner().root_pem;
    let (door, mut agents) = (Arc::new(Semaphore::new(JOIN_CONCURRENCY)), tokio::task::JoinSet::new());
    for number in numbers {
        let (turn, leader) = (Arc::clone(&door).acquire_owned().await?, leader.to_owned());
        let (root, token) = (root.clone(), token.to_owned());
        agents.spawn(async move {
            let config = join(&leader, root, token).await?;
            let (mut turn, request) = (Some(turn), describe(number, is_doomed)?);
            let mut inventory = Inventory::new();
            loop {
                let ended = session(&leader, &config, request.clone(), &mut inventory, &mut turn).await;
                if let Some(error) = ended.err().filter(|_| number % 500 == 0) {
                    eprintln!("agent {number} is reconnecting: {error}");
                }
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        });
    }
    agents.join_next().await.ok_or("no agents")??
}

async fn connect(addr: &str, config: Arc<ClientConfig>) -> Outcome<Channel> {
    let stream = tokio::net::TcpStream::connect(addr).await?;
    stream.set_nodelay(true)?;
    let connector = tokio_rustls::TlsConnector::from(config);
    let mut stream = Some(TokioIo::new(connector.connect("swarm-manager".try_into()?, stream).await?));
    let once = tower::service_fn(move |_| std::future::ready(stream.take().ok_or("connection lost")));
    // Use the same keepalive interval as real agents.
    let endpoint = Endpoint::from_static("http://manager").http2_keep_alive_interval(Duration::from_secs(2));
    Ok(endpoint.connect_with_connector(once).await?)
}

async fn join(leader: &str, root: String, token: String) -> Outcome<Arc<ClientConfig>> {
    let (key, csr_pem) = ca::request()?;
    let mut client = IdentityClient::new(connect(leader, tls::joiner_config(ca::der_of(&root)?)?).await?);
    let issued = client.issue(IssueRequest { csr_pem, token, availability: String::new() }).await?;
    let identity = NodeIdentity::new(root, issued.into_inner().certificate_pem, key)?;
    Ok(Arc::clone(&tls::Credentials::new(identity)?.current().client))
}

fn describe(number: u32, is_doomed: bool) -> Outcome<SessionRequest> {
    let mut description = NodeDescription {
        hostname: format!("agent{number}"),
        platform: NodePlatform { architecture: "x86_64".into(), os: "linux".into() },
        resources: NodeResources {
            nano_cpus: 16_000_000_000,
            memory_bytes: 64 << 30,
            ..NodeResources::default()
        },
        ..NodeDescription::default()
    };
    description.engine.feature_version = gantry_model::swarm::FEATURE_VERSION;
    description.engine.labels.insert(DOOMED_LABEL.into(), is_doomed.to_string());
    let description = serde_json::to_vec(&description)?;
    let addr = Ipv4Addr::from(0xC612_0001 + number).to_string();
    Ok(SessionRequest { description, data_path_addr: addr.clone(), addr })
}

async fn session<T>(
    leader: &str,
    config: &Arc<ClientConfig>,
    request: SessionRequest,
    inventory: &mut Inventory,
    turn: &mut Option<T>,
) -> Outcome {
    let mut client = DispatcherClient::new(connect(leader, Arc::clone(config)).await?);
    let mut messages = client.session(request).await?.into_inner();
    let mut next_update = async || -> Outcome<_> {
        let mut changes = Vec::new();
        loop {
            let message = messages.message().await?.ok_or("the leader closed the session")?;
            changes.extend_from_slice(&message.changes);
            if message.sequence > 0 && !message.is_continued {
                let json = (!changes.is_empty()).then(|| zstd::decode_all(&*changes)).transpose()?;
                let parsed = json.map(|json| serde_json::from_slice::<Changes>(&json));
                return Ok((message, parsed.transpose()?.map(|it| it.tasks.put).unwrap_or_default()));
            }
        }
    };
    let first = next_update().await?;
    *turn = None;
    let (id, period) = (first.0.session_id.clone(), Duration::from_millis(first.0.heartbeat_millis));
    let ((applied, index), (reports, waiting)) = (watch::channel(0), mpsc::unbounded_channel());
    let listen = async {
        let (mut message, mut tasks) = first;
        loop {
            tasks.into_iter().try_for_each(|task| reports.send(task))?;
            applied.send_replace(message.index);
            (message, tasks) = next_update().await?;
        }
    };
    tokio::select! {
        ended = listen => ended,
        ended = beat(client.clone(), &id, period, index) => ended,
        ended = report(client, &id, inventory, waiting) => ended,
    }
}

/// Sends a heartbeat every `period`. Like a real agent, also sends a heartbeat immediately after applying a
/// message from the leader.
async fn beat(
    mut client: DispatcherClient<Channel>,
    id: &str,
    period: Duration,
    mut index: watch::Receiver<u64>,
) -> Outcome {
    let (beats, stream) = mpsc::channel(1);
    let mut replies = client.heartbeats(ReceiverStream::new(stream)).await?.into_inner();
    let mut last = Instant::now();
    loop {
        drop(tokio::time::timeout_at(last + period, index.changed()).await);
        last = Instant::now();
        let (applied, clock) = (*index.borrow_and_update(), jiff::Timestamp::now().as_millisecond());
        let (session_id, connectivity, loads) = (id.into(), b"{}".to_vec(), b"[]".to_vec());
        let heartbeat =
            HeartbeatRequest { session_id, connectivity, applied, loads, clock, silent: Vec::new() };
        beats.send(heartbeat).await?;
        replies.message().await?.ok_or("the leader closed the heartbeat stream")?;
    }
}

/// Reports each task in its desired state. Like a real agent, it first reports the volumes that are new.
async fn report(
    mut client: DispatcherClient<Channel>,
    id: &str,
    inventory: &mut Inventory,
    mut waiting: mpsc::UnboundedReceiver<AssignedTask>,
) -> Outcome {
    let (mut tasks, mut reported) = (Vec::new(), 0);
    while waiting.recv_many(&mut tasks, usize::MAX).await > 0 {
        let mounts = tasks.iter().flat_map(|task| &task.spec.container_spec.mounts);
        inventory.extend(mounts.map(|it| (inventory_key(&it.source), LocalVolume::Data(String::new()))));
        if std::mem::replace(&mut reported, inventory.len()) != inventory.len() {
            let data = serde_json::to_vec(&serde_json::json!([inventory, {}, {}]))?;
            client.report_volumes(Payload { data }).await?;
        }
        let statuses = Vec::from_iter(tasks.drain(..).filter_map(next_status));
        if !statuses.is_empty() {
            let updates = serde_json::to_vec(&statuses)?;
            client.update_status(StatusRequest { session_id: id.into(), updates }).await?;
        }
    }
    Ok(())
}

fn next_status(task: AssignedTask) -> Option<(TaskId, TaskStatus)> {
    let state = task.desired_state.min(TaskState::Shutdown);
    let timestamp = Some(jiff::Timestamp::now().into());
    let status = TaskStatus { state, timestamp, message: state.to_string(), ..TaskStatus::default() };
    (task.status.state < state).then_some((task.id, status))
}

/// What the agents read of a change to their assignment.
#[derive(Deserialize)]
struct Changes {
    tasks: Tasks,
}

#[derive(Deserialize)]
struct Tasks {
    /// The tasks that were added or changed.
    #[serde(default)]
    put: Vec<AssignedTask>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AssignedTask {
    #[serde(rename = "ID")]
    id: TaskId,
    desired_state: TaskState,
    status: TaskStatus,
    spec: Template,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Template {
    container_spec: Container,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Container {
    #[serde(default)]
    mounts: Vec<gantry_model::container::Mount>,
}
