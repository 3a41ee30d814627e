//! TCP connections that go to a task as they are: those that a route names, and those that wake a service.
//!
//! While a service has no task, the firewall leads connections to its addresses and ports here. The kernel knows where the
//! client wanted to go.

use crate::backend::{InFlightGuard, Service, Target, WaitingGuard};
use crate::dial::{self, BUFFER_SIZE};
use crate::worker::Worker;
use gantry_model::proxy_protocol;
use rustix::net::sockopt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy_bidirectional_with_sizes};
use tokio::net::TcpStream;

/// How long a connection waits for a task that takes it.
const TASK_WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The first and the longest pause until the tasks are tried again.
const BACKOFF_RANGE: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(250));

/// Passes a connection on to a task. Waits if there is none, or if none listens yet.
pub async fn pass<S: AsyncRead + AsyncWrite + Unpin>(
    worker: &Worker,
    stream: &mut S,
    service: &Arc<Service>,
    target: &Target,
) -> io::Result<()> {
    let (mut container, _counted) = connect(worker, service, target).await?;
    copy_bidirectional_with_sizes(stream, &mut container, BUFFER_SIZE, BUFFER_SIZE).await.map(drop)
}

/// Connects to a task, and counts the connection.
async fn connect(
    worker: &Worker,
    service: &Arc<Service>,
    target: &Target,
) -> io::Result<(TcpStream, InFlightGuard)> {
    let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
    let (begun, mut pause) = (Instant::now(), BACKOFF_RANGE.0);
    // Counts until a task takes the connection. So the service is not put to sleep meanwhile.
    let _waiting = WaitingGuard::new(&service.counts);
    let (mut service, mut tried) = (Arc::clone(service), Vec::new());
    loop {
        let Some(task) = service.choose(None, &tried, worker.draw()) else {
            let left = TASK_WAIT_TIMEOUT.saturating_sub(begun.elapsed());
            if left.is_zero() {
                return Err(refused());
            }
            if !tried.is_empty() {
                tried.clear();
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(BACKOFF_RANGE.1);
            }
            service = worker.wait(&service, left).await.ok_or_else(refused)?;
            continue;
        };
        match dial::connect(service.address(task, target)).await {
            Ok(container) => return Ok((container, InFlightGuard::new(&service, task))),
            Err(_) => {
                task.load.mark_failed();
                tried.push(task.id().clone());
            }
        }
    }
}

/// Serves a connection to a service that had no task when it came.
pub async fn wake(worker: &Worker, mut stream: TcpStream, client: SocketAddr) -> io::Result<()> {
    let wanted = original(&stream)?;
    // Somebody may have found the port by himself.
    let Some((service, port)) = worker.shared.table().woken(wanted) else { return Ok(()) };
    let target = Target { port: Some(port), ..Target::default() };
    let (mut container, _counted) = connect(worker, &service, &target).await?;
    if service.is_function {
        // Otherwise it would take the client's headers for the router's own.
        container.write_all(&proxy_protocol::encode(client, wanted)).await?;
    }
    copy_bidirectional_with_sizes(&mut stream, &mut container, BUFFER_SIZE, BUFFER_SIZE).await.map(drop)
}

/// Where the client wanted to go before the firewall led it here.
fn original(stream: &TcpStream) -> io::Result<SocketAddr> {
    match stream.local_addr()?.ip().to_canonical().is_ipv4() {
        true => Ok(sockopt::ip_original_dst(stream)?.into()),
        false => Ok(sockopt::ipv6_original_dst(stream)?.into()),
    }
}
