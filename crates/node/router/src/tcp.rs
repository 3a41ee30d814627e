//! Relays raw TCP connections to tasks. Used for TCP routes and for services that have scaled to zero.
//!
//! While a service is scaled to zero, the firewall redirects connections for the service's virtual IPs and
//! ports to the proxy. The proxy then queries the kernel for each connection's original destination.

use crate::backend::{InFlightGuard, Service, Target, WaitingGuard};
use crate::dial::{self, BUFFER_SIZE};
use crate::worker::Worker;
use gantry_model::backoff::Backoff;
use gantry_model::proxy_protocol;
use rustix::net::sockopt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy_bidirectional_with_sizes};
use tokio::net::TcpStream;

/// Default time that a connection waits for a task to accept it.
const TASK_WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Initial and maximum backoff between rounds of connection attempts.
const BACKOFF: Backoff = Backoff::from_millis(5, 250);

/// Relays a connection to one of the service's tasks. If no task is listening yet, waits for a task to accept
/// the connection.
pub async fn pass<S: AsyncRead + AsyncWrite + Unpin>(
    worker: &Worker,
    stream: &mut S,
    service: &Arc<Service>,
    target: &Target,
) -> io::Result<()> {
    let (mut container, _counted) = connect(worker, service, target).await?;
    copy_bidirectional_with_sizes(stream, &mut container, BUFFER_SIZE, BUFFER_SIZE).await.map(drop)
}

/// Connects to one of the service's tasks. The returned guard counts the connection as in flight.
async fn connect(
    worker: &Worker,
    service: &Arc<Service>,
    target: &Target,
) -> io::Result<(TcpStream, InFlightGuard)> {
    let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
    let (begun, mut pause) = (Instant::now(), BACKOFF.initial);
    // Count the connection as waiting until a task accepts it, so that the service is not scaled to zero.
    let _waiting = WaitingGuard::new(&service.counts);
    let (mut service, mut tried) = (Arc::clone(service), Vec::new());
    loop {
        let Some(task) = service.choose(None, &tried, worker.draw()) else {
            let left = service.wait_timeout.unwrap_or(TASK_WAIT_TIMEOUT).saturating_sub(begun.elapsed());
            if left.is_zero() {
                return Err(refused());
            }
            if !tried.is_empty() {
                tried.clear();
                tokio::time::sleep(pause).await;
                pause = BACKOFF.after(pause);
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

/// Serves a connection that arrived while its service had no tasks.
pub async fn wake(worker: &Worker, mut stream: TcpStream, client: SocketAddr) -> io::Result<()> {
    let wanted = original(&stream)?;
    // Ignore direct connections to the wake port.
    let Some((service, port)) = worker.shared.table().woken(wanted) else { return Ok(()) };
    let target = Target { port: Some(port), ..Target::default() };
    let (mut container, _counted) = connect(worker, &service, &target).await?;
    if service.is_function {
        // Without a PROXY header, the function would trust the client's headers as if the reverse proxy had
        // set them.
        container.write_all(&proxy_protocol::encode(client, wanted)).await?;
    }
    copy_bidirectional_with_sizes(&mut stream, &mut container, BUFFER_SIZE, BUFFER_SIZE).await.map(drop)
}

/// Returns a connection's destination before the firewall redirected it (`SO_ORIGINAL_DST`).
fn original(stream: &TcpStream) -> io::Result<SocketAddr> {
    match stream.local_addr()?.ip().to_canonical().is_ipv4() {
        true => Ok(sockopt::ip_original_dst(stream)?.into()),
        false => Ok(sockopt::ipv6_original_dst(stream)?.into()),
    }
}
