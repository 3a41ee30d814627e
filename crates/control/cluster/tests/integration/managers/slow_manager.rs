//! Tests a manager whose response latency exceeds the heartbeat interval.

use crate::lab::{Machine, Store, WAIT_TIMEOUT, service, until};
use gantry_cluster::{JoinRequest, Timing};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

/// Proxies a connection to `to`, delaying the responses.
async fn relay(near: TcpStream, to: String, delay: watch::Receiver<Duration>) -> std::io::Result<()> {
    let far = TcpStream::connect(to).await?;
    near.set_nodelay(true).and(far.set_nodelay(true))?;
    let ((mut asks, mut hears), (mut answers, mut is_asked)) = (near.into_split(), far.into_split());
    tokio::spawn(async move { tokio::io::copy(&mut asks, &mut is_asked).await });
    let (line, mut arrivals) = mpsc::channel(1000);
    tokio::spawn(async move {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(count @ 1..) = answers.read(&mut buffer).await {
            let due = Instant::now() + *delay.borrow();
            drop(line.send((due, buffer[..count].to_vec())).await);
        }
    });
    while let Some((due, bytes)) = arrivals.recv().await {
        sleep_until(due).await;
        hears.write_all(&bytes).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_that_answers_late_is_a_majority() {
    // Use a longer election timeout than other tests to leave a margin on busy machines.
    let timing = Timing { election: Duration::from_secs(2), ..Timing::fast() };
    let (one, two) = (Machine::with("one", timing.clone()).await, Machine::with("two", timing.clone()).await);
    one.bootstrap(Store::Raft).await;
    let http_ingress = TcpListener::bind((two.addr.split(':').next().unwrap(), 0)).await.unwrap();
    let request = JoinRequest {
        remote_addrs: vec![one.addr.clone()],
        token: one.cluster.swarm().await.unwrap().join_tokens.manager,
        listen_addr: two.addr.clone(),
        advertise_addr: http_ingress.local_addr().unwrap().to_string(),
        ..JoinRequest::default()
    };
    let ((slow_down, delay), behind) = (watch::channel(Duration::ZERO), two.addr.clone());
    tokio::spawn(async move {
        while let Ok((near, _)) = http_ingress.accept().await {
            tokio::spawn(relay(near, behind.clone(), delay.clone()));
        }
    });
    two.cluster.join(request).await.expect("join");
    one.cluster.create_service(service("early", "image", 0)).await.expect("create");

    slow_down.send_replace(timing.raft_heartbeat * 3 / 2);
    let since = Instant::now();
    until("an idle leader has outlived its lease", WAIT_TIMEOUT, || async {
        assert!(one.cluster.log_state().is_some_and(|log| log.leads), "deposed after {:?}", since.elapsed());
        since.elapsed() > timing.election * 3
    })
    .await;
    one.cluster.create_service(service("late", "image", 2)).await.expect("create");
    two.wait_running("late", 2).await;
}
